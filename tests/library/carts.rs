//! Runs the `carts` example under restarts and partitions, and checks what its customers see.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chisme::Cluster;
use chisme_examples::carts::{Cart, Database, Items, Shop};
use chisme_sim::{few_seeds, millis, secs};
use chisme_test::Network;
use tokio::time::{Instant, sleep};

use crate::node;

const CUSTOMERS: u64 = 30;
const QUERY_TIME: Duration = millis(5);

/// A database in memory, whose queries take time.
#[derive(Clone, Default)]
struct Table(Arc<Mutex<Rows>>);

#[derive(Default)]
struct Rows {
    carts: BTreeMap<u64, Items>,
    loads: BTreeMap<u64, u64>,
    /// How much longer the next write takes to arrive.
    next_delay: Duration,
}

impl Table {
    fn lock(&self) -> MutexGuard<'_, Rows> {
        self.0.lock().expect("no task panics")
    }
}

impl Database for Table {
    async fn load(&self, customer: u64) -> io::Result<Cart> {
        sleep(QUERY_TIME).await;
        let mut rows = self.lock();
        let items = rows.carts.get(&customer).cloned().unwrap_or_default();
        let loads = rows.loads.entry(customer).or_default();
        *loads += 1;
        Ok(Cart { items, load: *loads })
    }

    async fn store(&self, customer: u64, cart: &Cart) -> io::Result<()> {
        let delay = std::mem::take(&mut self.lock().next_delay);
        sleep(QUERY_TIME + delay).await;
        let mut rows = self.lock();
        if rows.loads[&customer] != cart.load {
            return Err(io::Error::other("the cart was loaded again"));
        }
        rows.carts.insert(customer, cart.items.clone());
        Ok(())
    }
}

struct Service {
    seed: u64,
    network: Network,
    table: Table,
    instances: BTreeMap<&'static str, (Cluster, Shop)>,
    /// The items that each customer was told are in the cart.
    confirmed: BTreeMap<u64, Items>,
}

impl Service {
    async fn of_three(seed: u64) -> Self {
        let (table, instances, confirmed) = Default::default();
        let mut service = Self { seed, network: Network::new(seed), table, instances, confirmed };
        for host in ["a", "b", "c"] {
            service.start(host).await;
        }
        service.expect_recovery().await;
        service
    }

    async fn start(&mut self, host: &'static str) {
        let cluster = node(host, self.network.host(host)).start().await.expect("start the node");
        let shop = Shop::start(&cluster, 80, self.table.clone()).await.expect("a valid service");
        self.instances.insert(host, (cluster, shop));
    }

    /// Lets each customer call each instance for `time`. Any answer must have the confirmed items.
    async fn shop_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        while Instant::now() < end {
            for customer in 0..CUSTOMERS {
                self.visit(customer).await;
            }
            sleep(millis(100)).await;
        }
    }

    async fn visit(&mut self, customer: u64) {
        let confirmed = self.confirmed.entry(customer).or_default();
        for (host, (_, shop)) in &self.instances {
            let Some(cart) = shop.call(customer, None).await else { continue };
            assert_eq!(cart.len(), confirmed.len(), "seed {}: a cart on {host}", self.seed);
            let item = format!("item {}", confirmed.len());
            if shop.call(customer, Some(item.clone())).await.is_some() {
                confirmed.push(item);
            }
        }
    }

    /// Checks that all customers are served again, and from memory.
    async fn expect_recovery(&mut self) {
        self.shop_for(secs(10)).await;
        let before = self.confirmed.clone();
        let loads = self.table.lock().loads.clone();
        self.shop_for(millis(1)).await;
        for (customer, cart) in &self.confirmed {
            assert_eq!(cart.len(), before[customer].len() + 1, "seed {}", self.seed);
        }
        assert_eq!(self.table.lock().loads, loads, "seed {}", self.seed);
        assert!(self.table.lock().carts == self.confirmed, "seed {}", self.seed);
    }
}

#[tokio::test(start_paused = true)]
async fn carts_keep_their_items_through_restarts_and_partitions() {
    for seed in few_seeds(1, 5) {
        let mut service = Service::of_three(seed).await;
        for crashes in [false, false, true] {
            let (cluster, shop) = service.instances.remove("c").expect("it runs");
            if crashes {
                service.network.kill("c");
            }
            cluster.leave().await;
            drop(shop);
            service.shop_for(secs(4)).await;
            service.start("c").await;
            service.expect_recovery().await;
        }
        for (host, others) in [("a", ["b", "c"]), ("b", ["a", "c"])] {
            service.network.partition(&[host], &others);
            service.shop_for(secs(4)).await;
            service.network.heal();
            service.expect_recovery().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn write_that_arrives_after_its_cart_has_moved_is_refused() {
    let mut service = Service::of_three(1).await;
    let (_, old_owner) = service.instances.remove("a").expect("it runs");
    let mut customer = 0;
    while old_owner.call(customer, None).await.is_none() {
        customer += 1;
    }

    service.table.lock().next_delay = secs(8);
    service.network.partition(&["a"], &["b", "c"]);
    let late_write = old_owner.call(customer, Some("late".to_owned()));
    let (answer, ()) = tokio::join!(biased; late_write, async {
        sleep(secs(5)).await;
        service.visit(customer).await;
    });
    assert_eq!(answer, None);
    service.expect_recovery().await;
}

//! Runs an application's seed source on a dedicated thread, so that a blocking source cannot stop
//! the node from answering probes.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use chisme_proto::Contact;
use tokio::sync::{mpsc, oneshot};

use super::{SeedError, SeedFuture, SeedSource};
use crate::system::thread::spawn_runtime;

type Reply = oneshot::Sender<Result<Vec<Contact>, SeedError>>;

/// A handle to a seed source on another thread. Dropping the handle stops the thread as soon as the
/// source yields.
pub(crate) struct Isolated {
    /// The queue of lookup requests. Its capacity is one, so that requests cannot pile up behind a
    /// blocked source.
    requests: mpsc::Sender<Reply>,
    names: Arc<Mutex<Names>>,
}

/// The cached results of the source's `name` and `full_names` methods.
struct Names {
    name: String,
    full_names: Vec<String>,
}

impl Isolated {
    pub(crate) fn spawn(source: Box<dyn SeedSource>) -> io::Result<Self> {
        let (requests, receiver) = mpsc::channel(1);
        // Use a placeholder until the source's thread has read the real name.
        let names = Names { name: "custom seed source".to_owned(), full_names: Vec::new() };
        let names = Arc::new(Mutex::new(names));
        let task = serve(source.into(), receiver, Arc::clone(&names));
        spawn_runtime("chisme-seeds", Box::pin(task), Box::new(()))?;
        Ok(Self { requests, names })
    }
}

impl SeedSource for Isolated {
    fn name(&self) -> String {
        lock(&self.names).name.clone()
    }

    fn contacts(&self) -> SeedFuture<'_> {
        Box::pin(async {
            let (reply, result) = oneshot::channel();
            // If the thread has exited, the failed send drops `reply`, which causes the error
            // below.
            _ = self.requests.send(reply).await;
            result.await.unwrap_or_else(|_| Err(SeedError::Other("the source panicked".to_owned())))
        })
    }

    fn full_names(&self) -> Vec<String> {
        lock(&self.names).full_names.clone()
    }
}

async fn serve(
    source: Arc<dyn SeedSource>,
    mut requests: mpsc::Receiver<Reply>,
    names: Arc<Mutex<Names>>,
) {
    read_names(&*source, &names);
    while let Some(reply) = requests.recv().await {
        // Spawn a task so that a panic in the source fails only this lookup.
        _ = tokio::spawn(look_up(Arc::clone(&source), reply, Arc::clone(&names))).await;
    }
}

async fn look_up(source: Arc<dyn SeedSource>, mut reply: Reply, names: Arc<Mutex<Names>>) {
    let result = tokio::select! {
        biased;
        // Cancel the lookup if it has timed out or the node has stopped.
        () = reply.closed() => return,
        result = async { source.contacts().await } => result,
    };
    read_names(&*source, &names);
    _ = reply.send(result);
}

/// Refreshes the cached names. Calls the source before taking the lock, so that a blocking source
/// cannot stall the node's thread.
fn read_names(source: &dyn SeedSource, names: &Mutex<Names>) {
    let new = Names { name: source.name(), full_names: source.full_names() };
    *lock(names) = new;
}

fn lock(names: &Mutex<Names>) -> MutexGuard<'_, Names> {
    names.lock().unwrap_or_else(PoisonError::into_inner)
}

//! Runs each crate's examples as their header comments describe.

use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use crate::harness::cli::CHISME;
use crate::harness::http::Api;
use crate::harness::loopback::default_port;
use crate::harness::wait::until_some;
use crate::harness::{Program, Spec, temp_dir, until};

/// The default gossip address. Whichever node starts first binds it, so all nodes use it as a seed.
const FIRST: &str = "127.0.0.1:4747";
const COOKIE: &str = "a cookie of the tests";

/// Starts an example that `cargo test --workspace` has built.
#[track_caller]
fn example(name: &str, arguments: &[&str]) -> Program {
    example_with_cookie(name, arguments, COOKIE)
}

#[track_caller]
fn example_with_cookie(name: &str, arguments: &[&str], cookie: &str) -> Program {
    let file = Path::new(CHISME).with_file_name("examples").join(name);
    assert!(file.exists(), "{} is missing: cargo build --workspace --examples", file.display());
    Program::start(Command::new(file).args(arguments).env("CHISME_COOKIE", cookie))
}

/// The book's tests check that the README has exactly this example's program.
#[test]
#[ignore = "needs the built examples and port 4747"]
fn readme_program_sees_other_copies_join_fail_and_leave() {
    let _port = default_port();
    let name_of = |copy: &Program| copy.expect("I am ").replace("I am ", "");
    let first = example("failure_detection", &[]);
    let first_name = name_of(&first);
    for (signal, news) in [(Signal::KILL, "is down"), (Signal::INT, "has left")] {
        let mut second = example("failure_detection", &[]);
        let name = name_of(&second);
        first.expect(&format!("{name} is up"));
        second.expect(&format!("{first_name} is up"));
        second.signal(signal);
        first.expect(&format!("{name} {news}"));
        second.expect_end();
    }

    let mut stranger = example_with_cookie("failure_detection", &[], "a mistyped cookie");
    assert_eq!(stranger.expect_end(), Some(1));
    stranger.expect("cookie");
}

#[test]
#[ignore = "needs the built examples"]
fn protocol_runs_over_tcp() {
    let a = example("tcp", &["a@one", "127.0.0.1:19001"]);
    let b = example("tcp", &["b@two", "127.0.0.1:19002", "127.0.0.1:19001"]);
    a.expect("b@two is up");
    b.expect("a@one is up");
    drop(b);
    a.expect("b@two is gone");
}

#[test]
#[ignore = "needs the built examples and port 4747"]
fn job_moves_when_its_node_freezes() {
    let _port = default_port();
    let folder = temp_dir();
    let store = folder.path().join("store");
    let store = store.to_str().expect("valid UTF-8");
    let nodes = ["a@127.0.0.1", "b@127.0.0.1", "c@127.0.0.1"];
    let nodes = nodes.map(|name| example("singleton", &[store, name, FIRST]));
    // Waits for a fencing token above `old`, and returns the newest leader and its token.
    let leader_after = |old: &str| {
        until_some("a leader with a higher token", || {
            let tokens = nodes.iter().flat_map(|node| {
                let lines = node.lines().into_iter();
                lines.filter_map(move |line| {
                    Some((node, line.split_once("with token ")?.1.to_owned()))
                })
            });
            tokens.max_by_key(|(_, token)| token.clone()).filter(|(_, token)| token.as_str() > old)
        })
    };
    let (first, old_token) = leader_after("");
    first.signal(Signal::STOP);
    let (_, new_token) = leader_after(&old_token);
    first.signal(Signal::CONT);
    first.expect("stops: ");
    let pieces = |token: &str| {
        let lines = nodes.each_ref().map(Program::lines).concat();
        let lines = lines.into_iter().filter(|line| line.ends_with(token));
        let piece = |line: String| line.split(' ').nth(4)?.trim_end_matches(',').parse().ok();
        lines.filter_map(piece).collect::<Vec<u64>>()
    };
    assert!(pieces(&old_token).iter().max() < pieces(&new_token).iter().min());
}

#[test]
#[ignore = "needs the built examples and port 4747"]
fn calls_fail_over_when_an_instance_is_killed() {
    let _port = default_port();
    let billing = example("calls", &["a@127.0.0.1", "billing:19011", "stock", FIRST]);
    let stock = ["b:19012", "c:19013"].map(|node| {
        let (name, port) = node.split_once(':').expect("a port");
        let node = (format!("{name}@127.0.0.1"), format!("stock:{port}"));
        example("calls", &[&node.0, &node.1, "mail", FIRST])
    });
    let _mail = example("calls", &["d@127.0.0.1", "mail:19014", "billing", FIRST]);
    billing.expect("stock answers");
    let [first, second] = stock;
    first.expect("mail answers");
    second.expect("mail answers");
    drop(first);
    for _ in 0..3 {
        billing.expect_after(billing.lines().len(), "stock answers");
    }
    drop(second);
    billing.expect("no instance of stock is running");
}

#[test]
#[ignore = "needs the built examples and port 4747"]
fn http_service_redirects_to_owner() {
    let _port = default_port();
    let services = [19021, 19022].map(|port| {
        let name = format!("web-{port}@127.0.0.1");
        let service = example("http_service", &[&name, &port.to_string(), FIRST]);
        service.expect("serves http");
        (service, Api::Tcp(format!("127.0.0.1:{port}")))
    });
    let get = |service: usize, path: &str| services[service].1.send("GET", path, "", "");
    until("both know each other and are ready", || {
        (0..2).all(|service| {
            get(service, "/peers").body == r#"["web-19021@127.0.0.1","web-19022@127.0.0.1"]"#
                && get(service, "/ready").status == 200
        })
    });
    let ask = |id: usize| {
        let path = format!("/customers/{id}");
        [0, 1].map(|service| get(service, &path))
    };
    until("each customer has one owner", || {
        (0..20).all(|id| {
            let mut answers = ask(id).map(|answer| answer.status);
            answers.sort();
            answers == [200, 307]
        })
    });
    let [first, second] = ask(0);
    let (owner, other) = if first.status == 200 { (first, second) } else { (second, first) };
    let head = other.head.to_lowercase();
    let target = head.lines().find_map(|line| line.strip_prefix("location: http://"));
    let (addr, path) = target.and_then(|target| target.split_once('/')).expect("a location");
    let redirected = Api::Tcp(addr.to_owned()).send("GET", &format!("/{path}"), "", "");
    assert_eq!((redirected.status, redirected.body), (200, owner.body));
}

#[test]
#[ignore = "needs the built examples and port 4747"]
fn cart_outlives_its_owner() {
    let _port = default_port();
    let folder = temp_dir();
    let folder = folder.path().to_str().expect("valid UTF-8");
    let mut shops = Vec::new();
    for port in ["19041", "19042", "19043"] {
        let shop = example("carts", &[folder, &format!("shop-{port}@127.0.0.1"), port, FIRST]);
        shop.expect("serves http");
        shops.push((shop, Api::Tcp(format!("127.0.0.1:{port}"))));
    }
    until("all have started", || shops.iter().all(|(_, api)| api.get("/started").status == 200));
    let owner = until_some("an instance adds the item", || {
        shops.iter().position(|(_, api)| api.send("POST", "/carts/42", "", "socks").status == 200)
    });
    drop(shops.remove(owner));
    until("another instance has the cart", || {
        shops.iter().any(|(_, api)| api.get("/carts/42").body.trim() == r#"["socks"]"#)
    });
}

#[test]
#[ignore = "needs the built examples and port 4747"]
fn customers_are_divided() {
    let _port = default_port();
    let billing = example("billing", &["a@127.0.0.1", "8001", FIRST]);
    billing.expect("ada belongs to a@127.0.0.1");
    let _other = example("billing", &["b@127.0.0.1", "8002", FIRST]);
    billing.expect("belongs to b@127.0.0.1");
}

#[test]
#[ignore = "needs the built examples and port 4747"]
fn seeds_come_from_a_command() {
    let _port = default_port();
    let first = example("custom_seed_source", &["a@127.0.0.1", "echo 127.0.0.1:4747"]);
    first.expect("Snapshot");
    let _second = example("custom_seed_source", &["b@127.0.0.1", "echo 127.0.0.1:4747"]);
    first.expect("Up(");
}

#[test]
#[ignore = "needs the built examples and port 4747"]
fn cache_catches_up_after_a_freeze() {
    let _port = default_port();
    let folder = temp_dir();
    let folder = folder.path().to_str().expect("valid UTF-8");
    let nodes = ["a@127.0.0.1", "b@127.0.0.1", "c@127.0.0.1"];
    let [a, _b, c] = nodes.map(|name| example("cache", &[folder, name, FIRST]));
    c.expect("has 3 values, 0 outdated");
    c.signal(Signal::STOP);
    let mark = a.lines().len();
    until("the others have changed their values", || a.lines().len() > mark + 5);
    c.signal(Signal::CONT);
    let mark = c.lines().len();
    c.expect_after(mark + 2, "has 3 values, 0 outdated");
}

/// Kubernetes, systemd and Docker all stop services with SIGTERM.
#[test]
#[ignore = "needs the built examples and port 4747"]
fn examples_leave_on_sigterm() {
    let _port = default_port();
    let agent = Spec::plain("n1@chisme.test").cookie(COOKIE).no_seeds().bind(FIRST);
    let agent = agent.args(&["--name", "n1@chisme.test"]).start_ready();
    let folder = temp_dir();
    let store = folder.path().join("store");
    let store = store.to_str().expect("valid UTF-8");
    for (name, arguments) in [
        ("billing", &["billing@127.0.0.1", "19031", FIRST][..]),
        ("http_service", &["http_service@127.0.0.1", "19032", FIRST]),
        (
            "carts",
            &[folder.path().to_str().expect("valid UTF-8"), "carts@127.0.0.1", "19034", FIRST],
        ),
        ("singleton", &[store, "singleton@127.0.0.1", FIRST]),
        ("cache", &[folder.path().to_str().expect("valid UTF-8"), "cache@127.0.0.1", FIRST]),
        ("custom_seed_source", &["custom_seed_source@127.0.0.1"]),
        ("calls", &["calls@127.0.0.1", "mail:19033", "billing", FIRST]),
    ] {
        let mut program = example(name, arguments);
        let member = format!("{name}@127.0.0.1");
        agent.expect("up", &member);
        program.signal(Signal::TERM);
        agent.expect("left", &member);
        assert_eq!(program.expect_end(), Some(0));
    }
}

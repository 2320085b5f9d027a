//! Compares lookups with `getent ahosts`, for many variants of `/etc/resolv.conf` and
//! `/etc/hosts`.
//!
//! Each test re-executes itself in new network and mount namespaces, which requires root.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use chisme::internal::{Resolver, ResolverSettings};
use hickory_server::proto::op::ResponseCode;
use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use crate::name_server::{NameServer, srv};

/// The environment variable that tells the test it has been re-executed inside the namespace. Its
/// value is the outer PID, which serves as a unique run id. The inner PID is the same on every run.
const INSIDE: &str = "CHISME_TEST_INSIDE";

/// The address that `seeds.corp.test` resolves to.
const SEEDS: &str = "10.0.0.1";

struct Case {
    host: &'static str,
    resolv_conf: &'static [u8],
    hosts: &'static [u8],
}

const fn case(host: &'static str, resolv_conf: &'static [u8]) -> Case {
    Case { host, resolv_conf, hosts: b"" }
}

/// The test cases, which use these name servers:
///
/// | address | answer for `seeds.corp.test` |
/// |---|---|
/// | 127.0.0.1, 127.0.0.2 | its address |
/// | 127.0.0.3 | refused, but "no such name" for `seeds` |
/// | 127.0.0.4 | "no such name" |
/// | 127.0.0.5 | none |
/// | 127.0.0.6 | none, because the port is closed |
/// | 127.0.0.7, fe80::1%link1 | its address, after 600 ms |
/// | 127.0.0.8 | its address over TCP, none over UDP |
/// | 127.0.0.9 | its address, but none for names in `silent.test` |
/// | 127.0.0.10 | an outside address, as for every name in `test` |
/// | 127.0.0.11, 127.0.0.12 | SERVFAIL, and refused |
/// | 127.0.0.13 | refused, but it serves `lab.test` |
const CASES: &[Case] = &[
    case("seeds.corp.test", b"nameserver 127.0.0.2\n"),
    case("seeds.corp.test", b"nameserver 127.0.0.3\nnameserver 127.0.0.2\n"),
    case("seeds.corp.test", b"nameserver 127.0.0.2\nnameserver 127.0.0.4\n"),
    case("seeds.corp.test", b"nameserver 127.0.0.6\nnameserver 127.0.0.2\n"),
    case("seeds.corp.test", b"nameserver 127.0.0.7\nnameserver 127.0.0.3\n"),
    case("seeds.corp.test", b"nameserver 127.0.0.7\nnameserver 127.0.0.4\n"),
    case("seeds.corp.test", b"nameserver 127.0.0.5\nnameserver 127.0.0.2\noptions timeout:2\n"),
    case(
        "seeds",
        b"nameserver 127.0.0.5\nnameserver 127.0.0.2\nsearch a.test b.test corp.test\n\
          options timeout:1 attempts:1\n",
    ),
    case(
        "seeds",
        b"nameserver 127.0.0.3\nnameserver 127.0.0.3\nnameserver 127.0.0.2\nnameserver 127.0.0.4\n\
          domain corp.test\n",
    ),
    case("seeds.corp.test", b"nameserver 127.0.0.8\noptions use-vc\n"),
    case(
        "seeds.corp.test",
        b"nameserver 127.0.0.9\nsearch silent.test\noptions ndots:5 timeout:1 attempts:1\n",
    ),
    case("seeds.corp.test", b""),
    case("seeds.corp.test", b"nameserver 0.0.0.0\n"),
    case("seeds.corp.test", b"nameserver fe80::1%link1\n"),
    case("seeds.corp.test", b"nameserver 127.0.0.2\nsearch .\n"),
    case("seeds", b"nameserver 127.0.0.2\nsearch a..b -- *.test \xff corp.test\n"),
    case("seeds", b"domain corp.test\nsearch \nnameserver 127.0.0.2\n"),
    case("seeds.corp", b"nameserver 127.0.0.2\nsearch test\noptions ndots:2 unknown:x\n"),
    case("seeds.corp", b"nameserver 127.0.0.2\nsearch test\noptions ndots:x\n"),
    case(
        "seeds",
        b"# \xff\n; comment\nnameserver\nnameserver none\nnonsense 1\n\tnameserver\n\
          nameserver 127.0.0.2 \t # \xff\nsearch corp.test \t \noptions\n",
    ),
    case(
        "seeds",
        b"nameserver 127.0.0.2\nsearch a.test b.test c.test d.test e.test f.test g.test h.test \
          i.test j.test corp.test\n",
    ),
    Case { host: "seeds", resolv_conf: b"", hosts: b"# \xff\nnonsense\n10.0.0.1 seeds # \xff\n" },
    // The hosts file maps the name only to this host's own address, so the resolver must still
    // query DNS to find a peer.
    Case { host: "seeds.corp.test", resolv_conf: b"", hosts: b"10.9.0.1 seeds.corp.test\n" },
];

#[test]
#[ignore = "needs root, unshare, ip, getent and dnsmasq"]
fn seeds_are_found_whenever_getent_finds_them() {
    in_namespaces("seeds_are_found_whenever_getent_finds_them", compare_cases);
}

#[test]
#[ignore = "needs root, unshare, ip, getent and dnsmasq"]
fn names_mean_the_same_as_to_glibc_with_random_servers() {
    in_namespaces("names_mean_the_same_as_to_glibc_with_random_servers", compare_random_settings);
}

#[test]
#[ignore = "needs root, unshare, ip and dnsmasq"]
fn outage_holds_few_sockets() {
    in_namespaces("outage_holds_few_sockets", count_sockets_in_an_outage);
}

#[test]
#[ignore = "needs root, unshare, ip and dnsmasq"]
fn srv_targets_share_scans_of_a_large_hosts_file() {
    in_namespaces("srv_targets_share_scans_of_a_large_hosts_file", count_reads_of_the_hosts_file);
}

#[tokio::main(flavor = "current_thread")]
async fn count_sockets_in_an_outage(dir: &Path) {
    let text = "nameserver 127.0.0.5\n".repeat(3) + "search a.test b.test\noptions timeout:2\n";
    std::fs::write(dir.join("resolv.conf"), text).expect("write the file");
    let resolver = Resolver::new(ResolverSettings::default());
    let before = descriptors();
    for number in 0..40 {
        let resolver = resolver.clone();
        let seed = format!("seed{number}").parse().expect("a seed");
        let host = format!("web{number}");
        tokio::spawn(
            async move { tokio::join!(resolver.contacts(&seed), resolver.addresses(&host)) },
        );
    }
    let mut most = 0;
    for _ in 0..60 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        most = most.max(descriptors() - before);
    }
    // This leaves room for an agent's other descriptors within the guarantee's 250.
    assert!((40..=220).contains(&most), "the lookups hold {most} descriptors");
}

fn descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd").expect("list the descriptors").count()
}

#[tokio::main(flavor = "current_thread")]
async fn count_reads_of_the_hosts_file(dir: &Path) {
    let server = NameServer::start().await;
    let targets = (0..100).map(|number| srv(0, 0, 7000, &format!("h{number}.test.")));
    server.set("_x._udp.test.", targets).await;
    let mut hosts = "0.0.0.0 ads.example.test\n".repeat(80_000);
    hosts += "10.0.0.7 h77.test\n";
    std::fs::write(dir.join("hosts"), &hosts).expect("write the file");

    let resolver = Resolver::new(ResolverSettings::with_nameservers(vec![server.addr()]));
    let seed = "_x._udp.test".parse().expect("a seed");
    let before = ["self", "thread-self"].map(bytes_read);
    let found = resolver.contacts(&seed).await.expect("one target resolves");
    assert_eq!(found, [SocketAddr::from(([10, 0, 0, 7], 7000)).into()]);
    let scans = (bytes_read("self") - before[0]) / hosts.len();
    assert!((1..=3).contains(&scans), "{scans} scans");
    assert!(bytes_read("thread-self") - before[1] < hosts.len(), "this thread has read the file");
}

/// Returns how much the process or thread with this name in `/proc` has read.
fn bytes_read(task: &str) -> usize {
    let counters = std::fs::read_to_string(format!("/proc/{task}/io")).expect("read the file");
    let bytes = counters.lines().find_map(|line| line.strip_prefix("rchar: "));
    bytes.and_then(|bytes| bytes.parse().ok()).expect("a number")
}

/// Runs `compare` with the directory whose files replace those in `/etc`.
fn in_namespaces(test: &str, compare: fn(&Path)) {
    if std::env::var_os(INSIDE).is_some() {
        with_name_servers(test, compare);
        return;
    }
    let program = std::env::current_exe().expect("a test program");
    let output = Command::new("unshare")
        .args(["--net", "--mount", "--pid", "--fork", "--kill-child"])
        .arg(program)
        .args(["--ignored", "--exact", &format!("glibc_parity::{test}"), "--nocapture"])
        .env(INSIDE, std::process::id().to_string())
        .stderr(Stdio::inherit())
        .output()
        .expect("run unshare");
    let stdout = String::from_utf8_lossy(&output.stdout);
    // Also check the test count because a filter that matches no test exits successfully.
    assert!(output.status.success() && stdout.contains(" 1 passed"), "{stdout}");
}

fn with_name_servers(test: &str, compare: fn(&Path)) {
    let run_id = std::env::var(INSIDE).expect("the outer process has set it");
    let dir = std::env::temp_dir().join(format!("chisme-{test}-{run_id}"));
    std::fs::create_dir_all(&dir).expect("a directory");
    for (name, text) in
        [("resolv.conf", ""), ("hosts", ""), ("nsswitch.conf", "hosts: files dns\n")]
    {
        let file = dir.join(name);
        std::fs::write(&file, text).expect("write the file");
        run("mount", &["--bind", file.to_str().expect("valid UTF-8"), &format!("/etc/{name}")]);
    }
    run("ip", &["link", "set", "lo", "up"]);
    run("ip", &["link", "add", "link0", "type", "veth", "peer", "name", "link1"]);
    run("ip", &["link", "set", "link0", "up"]);
    run("ip", &["link", "set", "link1", "up"]);
    run("ip", &["addr", "add", "10.9.0.1/24", "dev", "link0"]);
    run("ip", &["addr", "add", "fd09::1/64", "dev", "link0", "nodad"]);
    // Give both links the same address. The resolver must then use the scope id to reach the name
    // server on link1.
    run("ip", &["addr", "add", "fe80::1/64", "dev", "link0", "nodad"]);
    run("ip", &["addr", "add", "fe80::1/64", "dev", "link1", "nodad"]);
    let record = format!("--host-record=seeds.corp.test,{SEEDS}");
    let _servers = [
        serve("127.0.0.1", &["--local=/#/", &record]),
        serve(
            "127.0.0.2",
            &[
                "--local=/#/",
                &record,
                "--cname=alias.corp.test,seeds.corp.test",
                "--host-record=seeds.lab.test,10.0.0.2,fd00::2",
            ],
        ),
        serve(
            "127.0.0.10",
            &["--local=/#/", "--address=/test/10.0.0.200", "--address=/test/fd00::200"],
        ),
        serve("127.0.0.13", &["--local=/lab.test/", "--host-record=seeds.lab.test,10.0.0.13"]),
        serve("127.0.0.3", &["--local=/seeds/"]),
        serve("127.0.0.4", &["--local=/#/"]),
        serve("127.0.0.9", &["--local=/#/", "--server=/silent.test/127.0.0.5", &record]),
    ];
    let _silent = UdpSocket::bind("127.0.0.5:53").expect("bind the socket");
    delay("127.0.0.7");
    delay("fe80::1%link1");
    let _silent_over_udp = UdpSocket::bind("127.0.0.8:53").expect("bind the socket");
    pass_on_over_tcp("127.0.0.8:53");
    fail_with("127.0.0.11:53", ResponseCode::ServFail);
    fail_with("127.0.0.12:53", ResponseCode::Refused);
    compare(&dir);
    std::fs::remove_dir_all(dir).expect("remove the directory");
}

fn compare_random_settings(dir: &Path) {
    // Keep this process's system resolver away from DNS, or glibc would be compared with itself.
    std::fs::write(dir.join("nsswitch.conf"), "hosts: files\n").expect("write the file");
    for seed in chisme_sim::few_seeds(10, 30) {
        let text = random_resolv_conf(seed);
        println!("CHISME_SIM_SEED={seed}: {text:?}");
        std::fs::write(dir.join("resolv.conf"), text).expect("write the file");
        std::thread::scope(|scope| {
            for host in ["seeds", "alias", "missing", "seeds.corp.test", "alias.corp.test."] {
                scope.spawn(move || compare_name(host));
            }
        });
    }
}

fn random_resolv_conf(seed: u64) -> String {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let mut text = String::new();
    for _ in 0..rng.random_range(2..=3) {
        let server = [2, 4, 5, 7, 10, 11, 12, 13].choose(&mut rng).expect("not empty");
        text += &format!("nameserver 127.0.0.{server}\n");
    }
    let mut domains = ["a.test", "corp.test", "lab.test"];
    domains.shuffle(&mut rng);
    let search = domains[..rng.random_range(1..=3)].join(" ");
    let ndots = [1, 5].choose(&mut rng).expect("not empty");
    format!("{text}search {search}\noptions ndots:{ndots} timeout:4 attempts:1\n")
}

fn compare_name(host: &'static str) {
    let theirs = std::thread::spawn(move || getent(host));
    let runtime = tokio::runtime::Runtime::new().expect("create a runtime");
    let resolver = Resolver::new(ResolverSettings::default());
    let ours = BTreeSet::from_iter(runtime.block_on(resolver.addresses(host)).unwrap_or_default());
    let theirs = theirs.join().expect("getent runs");
    // On a busy machine, AAAA records may come too late to be included.
    let has_all_ipv4 = theirs.difference(&ours).all(IpAddr::is_ipv6);
    assert!(ours.is_subset(&theirs) && has_all_ipv4, "{host}: {ours:?}, getent {theirs:?}");

    let seed = host.parse().expect("a seed");
    let deadline = Instant::now() + crate::DEADLINE;
    let mut missing = theirs;
    while !missing.is_empty() {
        assert!(Instant::now() < deadline, "the seed {host} lacks {missing:?}");
        for contact in runtime.block_on(resolver.contacts(&seed)).unwrap_or_default() {
            missing.remove(&contact.addr.ip());
        }
    }
}

fn compare_cases(dir: &Path) {
    let mut failures = Vec::new();
    for case in CASES {
        std::fs::write(dir.join("resolv.conf"), case.resolv_conf).expect("write the file");
        std::fs::write(dir.join("hosts"), case.hosts).expect("write the file");
        let start = Instant::now();
        let theirs = getent(case.host);
        let their_time = start.elapsed();
        let start = Instant::now();
        let ours = look_up(case.host);
        let our_time = start.elapsed();
        let text = String::from_utf8_lossy(case.resolv_conf);
        let result = format!(
            "{} with {text:?}: {ours:?} in {our_time:.1?}, getent {theirs:?} in {their_time:.1?}",
            case.host
        );
        println!("{result}");
        let seeds = SEEDS.parse().expect("an address");
        if !ours.is_superset(&theirs) || !ours.contains(&seeds) {
            failures.push(result);
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

fn run(program: &str, arguments: &[&str]) {
    let status = Command::new(program).args(arguments).status().expect("installed");
    assert!(status.success(), "{program} {arguments:?}");
}

/// Starts dnsmasq and waits until it is listening. The server dies with the PID namespace.
fn serve(ip: &str, options: &[&str]) -> Child {
    let server = Command::new("dnsmasq")
        .args(["--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"])
        .args(["--bind-interfaces", "--user=", "--group=", "--pid-file="])
        .arg(format!("--listen-address={ip}"))
        .args(options)
        .stderr(Stdio::null())
        .spawn()
        .expect("spawn");
    let deadline = Instant::now() + crate::DEADLINE;
    while UdpSocket::bind((ip, 53)).is_ok() {
        assert!(Instant::now() < deadline, "dnsmasq does not listen at {ip}");
        std::thread::sleep(Duration::from_millis(20));
    }
    server
}

/// Starts a UDP proxy that forwards queries to 127.0.0.2 after 600 ms.
fn delay(ip: &str) {
    let addr =
        (ip, 53).to_socket_addrs().expect("an address").next().expect("the IP yields an address");
    let socket = UdpSocket::bind(addr).expect("bind the socket");
    std::thread::spawn(move || {
        loop {
            let mut query = [0; 512];
            let (len, client) = socket.recv_from(&mut query).expect("a query");
            let socket = socket.try_clone().expect("clone the handle");
            std::thread::spawn(move || {
                std::thread::sleep(Duration::from_millis(600));
                let upstream = UdpSocket::bind("127.0.0.1:0").expect("bind the socket");
                upstream.send_to(&query[..len], "127.0.0.2:53").expect("send the datagram");
                let mut answer = [0; 4096];
                let len = upstream.recv(&mut answer).expect("an answer");
                // Ignore errors: the client may have closed its socket by now.
                _ = socket.send_to(&answer[..len], client);
            });
        }
    });
}

/// Starts a server that answers each query with an error code.
fn fail_with(at: &str, code: ResponseCode) {
    let socket = UdpSocket::bind(at).expect("bind the socket");
    std::thread::spawn(move || {
        let mut message = [0; 512];
        while let Ok((len, client)) = socket.recv_from(&mut message) {
            // Set the flags "response" and "recursion available".
            message[2] |= 0x80;
            message[3] = 0x80 | code.low();
            _ = socket.send_to(&message[..len], client);
        }
    });
}

/// Starts a TCP proxy that forwards connections to 127.0.0.2.
fn pass_on_over_tcp(at: &str) {
    let listener = TcpListener::bind(at).expect("bind the socket");
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (client, upstream) =
                (client.expect("accepted"), TcpStream::connect("127.0.0.2:53"));
            let upstream = upstream.expect("connected");
            let cloned = (
                client.try_clone().expect("clone the handle"),
                upstream.try_clone().expect("clone the handle"),
            );
            copy(client, upstream);
            copy(cloned.1, cloned.0);
        }
    });
}

fn copy(mut from: TcpStream, mut to: TcpStream) {
    // Ignore the result because either side may close the connection.
    std::thread::spawn(move || std::io::copy(&mut from, &mut to));
}

fn getent(host: &str) -> BTreeSet<IpAddr> {
    let output = Command::new("getent")
        .args(["-s", "hosts:files dns", "ahosts", host])
        .output()
        .expect("run the command");
    let text = String::from_utf8(output.stdout).expect("valid UTF-8");
    let first_words = text.lines().filter_map(|line| line.split(' ').next());
    first_words.map(|ip| ip.parse().expect("an address")).collect()
}

fn look_up(host: &str) -> BTreeSet<IpAddr> {
    let runtime = tokio::runtime::Runtime::new().expect("create a runtime");
    let seed = host.parse().expect("a seed");
    let found = runtime.block_on(Resolver::new(ResolverSettings::default()).contacts(&seed));
    found.unwrap_or_default().iter().map(|contact| contact.addr.ip()).collect()
}

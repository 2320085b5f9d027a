//! Runs the script of socket calls against Linux, in network namespaces.

use std::io;
use std::process::{Child, Command};

use chisme_faults::FaultKind;
use chisme_faults_tests::secs;
use chisme_faults_tests::tcp_script::{Lab, SERVER, serve};
use tokio::net::{TcpListener, TcpStream};

use crate::sockets::whole_script;

/// The environment variable that tells a re-executed test which part it plays.
const PART: &str = "CHISME_TEST_PART";

/// The spare port keeps the bridge up while the server is unplugged. Static neighbours stand
/// for a router, behind which a dead host causes no ARP failure.
const CREATE_SWITCH: &str = "mount -t tmpfs none /run
    ip link set lo up
    ip link add switch address 02:00:00:00:00:01 up type bridge
    ip link add spare master switch up type veth peer name idle
    ip link set idle up
    ip addr add 10.9.0.1/24 dev switch
    ip neigh add 10.9.0.2 lladdr 02:00:00:00:00:02 dev switch nud permanent";

const BOOT: &str = "ip netns add server
    ip link add cable master switch up type veth peer name eth0 netns server
    ip -n server link set eth0 address 02:00:00:00:00:02 up
    ip -n server neigh add 10.9.0.1 lladdr 02:00:00:00:00:01 dev eth0 nud permanent
    ip -n server addr add 10.9.0.2/24 dev eth0";

const DROP_INPUT: &str = "nft 'add table ip cut; add chain ip cut input { type filter hook input priority 0; policy drop; }'";

struct Namespaces {
    server: Child,
}

impl Lab for Namespaces {
    type Stream = TcpStream;

    async fn connect(&self) -> io::Result<TcpStream> {
        TcpStream::connect(SERVER).await
    }

    async fn begin(&mut self, fault: FaultKind) {
        let pid = self.server.id();
        match fault {
            FaultKind::Partition => sh("ip link set cable nomaster"),
            FaultKind::PartitionOneway => sh(DROP_INPUT),
            FaultKind::Freeze => sh(&format!(
                "kill -STOP {pid}; while grep -qv ') T' /proc/{pid}/task/*/stat; do :; done"
            )),
            _ => {
                if fault == FaultKind::PowerOff {
                    sh("ip link delete cable; ip netns delete server");
                }
                self.server.kill().expect("kill the server");
                self.server.wait().expect("wait for the server");
            }
        }
    }

    async fn end(&mut self, fault: FaultKind) {
        match fault {
            FaultKind::Partition => sh("ip link set cable master switch"),
            FaultKind::PartitionOneway => sh("nft delete table ip cut"),
            FaultKind::Freeze => sh(&format!("kill -CONT {}", self.server.id())),
            FaultKind::Kill => self.server = start_server(),
            _ => sh(BOOT),
        }
    }
}

fn sh(script: &str) {
    assert!(
        Command::new("sh").args(["-ec", script]).status().expect("run sh").success(),
        "{script}"
    );
}

/// Returns a command that runs this test again, under `wrapper`.
fn this_test(part: &str, wrapper: &[&str]) -> Command {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(std::env::current_exe().expect("a test program"));
    command.args(["--ignored", "real_tcp_follows_the_script"]).env(PART, part);
    command
}

fn start_server() -> Child {
    this_test("server", &["ip", "netns", "exec", "server"]).spawn().expect("start the server")
}

#[tokio::test]
#[ignore = "needs root, unshare, ip and nft"]
async fn real_tcp_follows_the_script() {
    match std::env::var(PART).as_deref() {
        Ok("server") => serve(TcpListener::bind(SERVER).await.expect("listen")).await,
        Ok(_) => {
            sh(CREATE_SWITCH);
            sh(BOOT);
            let mut lab = Namespaces { server: start_server() };
            let result = tokio::time::timeout(secs(300), whole_script(&mut lab)).await;
            result.expect("nothing hangs").expect("the script passes");
        }
        Err(_) => {
            let unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"];
            let output = this_test("client", &unshare).output().expect("run unshare");
            assert!(String::from_utf8_lossy(&output.stdout).contains(" 1 passed"), "{output:?}");
        }
    }
}

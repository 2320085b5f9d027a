//! Runs dnsmasq in a test network or on loopback, with records that tests can change at run time.

use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::wait::until;
use super::{Host, Loopback, Net, system};

/// A dnsmasq process that serves only the test's records.
pub(crate) struct Dns {
    host: Option<Host>,
    at: SocketAddr,
    dir: TempDir,
    options: Vec<String>,
    process: Option<Child>,
}

impl Dns {
    /// Starts dnsmasq on the network's DNS host.
    pub(crate) fn start(net: &Net) -> Self {
        let host = net.dns_host();
        let at = SocketAddr::new(host.ip().into(), 53);
        Self::launch(Some(host.clone()), at)
    }

    /// Starts dnsmasq on loopback.
    pub(crate) fn on_loopback(loopback: &Loopback) -> Self {
        Self::launch(None, loopback.dns(9))
    }

    fn launch(host: Option<Host>, at: SocketAddr) -> Self {
        let dir = TempDir::with_prefix("chisme-dns").expect("a temporary directory");
        let mut dns = Self { host, at, dir, options: Vec::new(), process: None };
        dns.write_hosts("");
        dns.resume();
        dns
    }

    /// Returns the address to pass to `--dns-server`.
    pub(crate) fn addr(&self) -> String {
        self.at.to_string()
    }

    /// Replaces all A and AAAA records without a restart.
    pub(crate) fn publish<A: Into<IpAddr> + Copy>(&self, records: &[(&str, &[A])]) {
        let mut hosts = String::new();
        for (name, addresses) in records {
            for &address in *addresses {
                let address: IpAddr = address.into();
                writeln!(hosts, "{address} {name}").expect("a String takes everything");
            }
        }
        self.write_hosts(&hosts);
        if let Some(process) = &self.process {
            kill_process(Pid::from_child(process), Signal::HUP).expect("dnsmasq runs");
        }
    }

    /// Adds an SRV record. This restarts the server.
    pub(crate) fn publish_srv(&mut self, name: &str, target: &str, port: u16) {
        self.add_option(&format!("--srv-host={name},{target},{port}"));
    }

    /// Adds a name without an address. This restarts the server.
    pub(crate) fn publish_without_address(&mut self, name: &str) {
        self.add_option(&format!("--txt-record={name},nothing-here"));
    }

    fn add_option(&mut self, option: &str) {
        self.options.push(option.to_owned());
        self.stop();
        self.resume();
    }

    /// Stops the server.
    pub(crate) fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Starts the server again with the same records.
    #[track_caller]
    pub(crate) fn resume(&mut self) {
        let program = system::find_program(&["dnsmasq"]);
        let program = program.to_str().expect("valid UTF-8");
        let mut command = match &self.host {
            Some(host) => host.command(program),
            None => Command::new(program),
        };
        command
            .args(["--keep-in-foreground", "--conf-file=/dev/null", "--no-resolv", "--no-hosts"])
            .args(["--bind-interfaces", "--local=/test/", "--local-ttl=1", "--log-facility=-"])
            .args(["--user=", "--group=", "--pid-file="])
            .arg(format!("--addn-hosts={}", self.hosts_file().display()))
            .arg(format!("--port={}", self.at.port()))
            .arg(format!("--listen-address={}", self.at.ip()))
            .args(&self.options)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        self.process = Some(command.spawn().expect("dnsmasq can be started"));
        self.expect_listening();
    }

    fn expect_listening(&mut self) {
        let process = self.process.as_mut().expect("just started");
        let hosts = self.host.as_ref().map(|host| host.namespace.clone());
        let port = format!("{:04X}", self.at.port());
        until("dnsmasq listens", || {
            let ended = process.try_wait().expect("wait for the child");
            assert!(ended.is_none(), "dnsmasq ended with {ended:?}");
            if hosts.is_none() {
                return answers(self.at);
            }
            let table = std::fs::read_to_string(format!("/proc/{}/net/udp", process.id()));
            table.is_ok_and(|table| table.contains(&format!(":{port} ")))
                && catches_hangup(process.id())
        });
    }

    fn write_hosts(&self, text: &str) {
        let new = self.dir.path().join("new");
        std::fs::write(&new, text).expect("write the file");
        std::fs::rename(new, self.hosts_file()).expect("rename the file");
    }

    fn hosts_file(&self) -> std::path::PathBuf {
        self.dir.path().join("hosts")
    }
}

impl Drop for Dns {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Returns whether the process has installed a SIGHUP handler. dnsmasq binds its port before it
/// installs the handler, and a SIGHUP in between would kill it.
fn catches_hangup(process: u32) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"));
    caught.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & 1 == 1))
}

/// Returns whether the server responds to a query for the root NS records.
fn answers(at: SocketAddr) -> bool {
    const QUESTION: [u8; 17] = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1];
    let Ok(socket) = UdpSocket::bind("127.0.0.1:0") else { return false };
    let _ = socket.set_read_timeout(Some(Duration::from_millis(100)));
    let _ = socket.send_to(&QUESTION, at);
    socket.recv(&mut [0; 512]).is_ok()
}

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::Duration;

use chisme::NodeName;

use super::claim::{Claim, MAX_SOCKET_PATH, is_listening};
use super::directory::RuntimeDir;
use super::ended_leases;
use super::no_agent_hint::agent_elsewhere;
use super::node_file::NodeFile;

fn name(text: &str) -> NodeName {
    NodeName::parse(text).expect("valid")
}

fn node(text: &str, pid: u32) -> NodeFile {
    NodeFile {
        name: text.to_owned(),
        pid,
        session: "1".to_owned(),
        cluster: "default".to_owned(),
        addrs: vec!["0.0.0.0:4747".parse().expect("valid")],
        socket: String::new(),
        cookie_file: None,
    }
}

fn runs(dir: &RuntimeDir, text: &str) -> (Claim, UnixListener) {
    let (claim, listener) = dir.claim(&name(text)).expect("the name is unclaimed");
    claim.publish(node(text, std::process::id())).expect("written");
    (claim, listener)
}

fn fresh() -> (tempfile::TempDir, RuntimeDir) {
    let temp = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
    let dir = RuntimeDir::open(Some(&temp.path().join("run"))).expect("opened");
    (temp, dir)
}

#[test]
fn directory_must_be_private() {
    let (temp, dir) = fresh();
    let mode = |path: &Path| fs::metadata(path).expect("the path exists").mode() & 0o777;
    assert_eq!(mode(&dir.path), 0o700);
    let link = temp.path().join("link");
    std::os::unix::fs::symlink(&dir.path, &link).expect("create a symlink");
    let error = RuntimeDir::open(Some(&link)).expect_err("a link").to_string();
    assert!(error.contains("symbolic link"), "{error}");
    fs::set_permissions(&dir.path, Permissions::from_mode(0o777)).expect("set permissions");
    let error = RuntimeDir::open(Some(&dir.path)).expect_err("open to all").to_string();
    assert!(error.contains("mode 0777") && error.contains("chmod 700"), "{error}");
}

#[test]
fn find_does_not_create_directory() {
    let temp = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
    let path = temp.path().join("run");
    let error = RuntimeDir::find(Some(&path)).expect_err("no agent is running").to_string();
    assert!(error.contains("no agent is running") && !path.exists(), "{error}");
    RuntimeDir::open(Some(&path)).expect("create the directory");
    RuntimeDir::find(Some(&path)).expect("the path exists");
    let error = RuntimeDir::open(Some(Path::new("/proc/none"))).expect_err("no").to_string();
    assert!(error.contains("--runtime-dir"), "{error}");
}

#[test]
fn agents_of_other_users_are_found() {
    let list = |socket: &str| {
        format!(
            "Num RefCount Protocol Flags Type St Inode Path\n\
             0: 3 0 0 0001 03 166\n\
             0: 2 0 00010000 0001 01  2912 /run/docker.sock\n\
             0: 2 0 00010000 0001 01  2913 {socket}\n"
        )
    };
    for (socket, found) in [
        ("/run/chisme/n1@a.sock", Some((0, "/run/chisme"))),
        ("/run/user/1000/chisme/n1@a.sock", Some((1000, "/run/user/1000/chisme"))),
        ("/tmp/chisme-7/n1@a.sock", Some((7, "/tmp/chisme-7"))),
        ("/tmp/chisme-7-00ff/n1@a.sock", Some((7, "/tmp/chisme-7-00ff"))),
        ("/tmp/chisme-7-$(id)/n1@a.sock", None),
        ("/tmp/chisme-8/n1@a.sock", None),
        ("/tmp/chisme-x y/n1@a.sock", None),
        ("/run/user/1000/bus", None),
    ] {
        assert_eq!(agent_elsewhere(&list(socket), Path::new("/tmp/chisme-8")), found);
    }
}

#[test]
fn name_is_claimed_once_and_released() {
    let (_temp, dir) = fresh();
    let (claim, listener) = runs(&dir, "n1@a");
    assert_eq!(fs::metadata(&claim.socket).expect("the path exists").mode() & 0o777, 0o600);
    assert_eq!(fs::metadata(&claim.json).expect("the path exists").mode() & 0o777, 0o600);
    let error = dir.claim(&name("n1@a")).expect_err("held").to_string();
    assert!(error.contains(&format!("pid {}", std::process::id())), "{error}");
    assert_eq!(dir.nodes().len(), 1, "a refused claim leaves the holder's files alone");
    drop((claim, listener));
    assert!(dir.nodes().is_empty());
    runs(&dir, "n1@a");
}

#[test]
fn files_of_dead_agent_are_removed() {
    let (_temp, dir) = fresh();
    let (claim, listener) = dir.claim(&name("n1@a")).expect("the name is unclaimed");
    // Use a PID that cannot exist: Linux allows at most 2^22.
    claim.publish(node("n1@a", 1 << 30)).expect("written");
    assert_eq!(dir.nodes().len(), 1, "its socket answers although its pid does not exist");
    drop(listener);
    // Wait for the socket to close. A child forked by another test may hold it open until `exec`.
    while is_listening(&claim.socket) {
        std::thread::park_timeout(Duration::from_millis(10));
    }
    std::mem::forget(claim);
    assert!(dir.nodes().is_empty());
    let files = fs::read_dir(&dir.path).expect("the path exists").flatten();
    assert_eq!(files.map(|file| file.file_name()).collect::<Vec<_>>(), [".lock"]);
}

#[test]
fn select_needs_name_if_several_agents_run() {
    let (_temp, dir) = fresh();
    let error = dir.select(None).expect_err("none").to_string();
    assert!(error.contains("no agent is running"), "{error}");
    let first = runs(&dir, "n1@a");
    assert_eq!(dir.select(None).expect("the only one"), first.0.socket);
    let second = runs(&dir, "n2@a");
    let error = dir.select(None).expect_err("two").to_string();
    assert!(error.contains("n1@a, n2@a") && error.contains("--node"), "{error}");
    assert_eq!(dir.select(Some("n2")).expect("by its first part"), second.0.socket);
    assert_eq!(dir.select(Some("n1@a")).expect("by its name"), first.0.socket);
    let error = dir.select(Some("n3")).expect_err("unknown").to_string();
    assert!(error.contains("\"n3\"") && error.contains("n1@a, n2@a"), "{error}");
}

#[test]
fn name_too_long_for_socket_is_hashed() {
    let (_temp, dir) = fresh();
    let long = format!("{}@host", "n".repeat(240));
    let (claim, listener) = runs(&dir, &long);
    assert!(claim.socket.as_os_str().len() <= MAX_SOCKET_PATH);
    assert_eq!(dir.select(Some(&long)).expect("found"), claim.socket);
    let other = format!("{}@host", "n".repeat(239));
    assert_ne!(runs(&dir, &other).0.socket, claim.socket);
    drop(listener);
}

#[test]
fn directory_too_long_for_socket_is_rejected() {
    let temp = tempfile::tempdir_in("/tmp").expect("create a temporary directory");
    let path = temp.path().join("d".repeat(120));
    let dir = RuntimeDir::open(Some(&path)).expect("opened");
    let error = dir.claim(&name("n1@a")).expect_err("too long").to_string();
    assert!(error.contains("too long for a socket"), "{error}");
}

#[test]
fn agent_removes_only_the_ended_leases_that_it_has_read() {
    let (_temp, dir) = fresh();
    let [socket, neighbour] = ["n1@a.sock", "n1@a.example.sock"].map(|file| dir.path.join(file));
    ended_leases::add(&socket, "early");
    ended_leases::add(&neighbour, "other");
    let holders = ended_leases::read(&socket);
    assert_eq!(holders, ["early"]);

    ended_leases::add(&socket, "late");
    ended_leases::remove(&socket, &holders);
    assert_eq!(ended_leases::read(&socket), ["late"]);
    assert_eq!(ended_leases::read(&neighbour), ["other"]);
}

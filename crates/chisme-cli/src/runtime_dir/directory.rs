//! The per-user directory with the control sockets of the agents. This module manages the files and
//! their permissions. It does not know the protocol of the sockets.
//!
//! Each agent has two files: `NAME.sock`, its control socket, and `NAME.json`, its [`NodeFile`]. If
//! the socket refuses connections, the agent is dead and both files are removed. `NAME.saved` is for its next start.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Context, bail};
use chisme::NodeName;
use chisme_terminal::{UsageError, system};
use rustix::io::Errno;
use rustix::process::{Pid, getuid, test_kill_process};
use serde::{Deserialize, Serialize};

use super::location::{self, is_ours};
use crate::process::home_dir::tilde;

/// The maximum length of the path of a Unix socket in bytes, on the system with the lowest limit.
const MAX_SOCKET_PATH: usize = 103;

/// The maximum number of agents that are read from the directory.
const MAX_NODES: usize = 1024;

/// The maximum size of a [`NodeFile`] in bytes.
const MAX_NODE_FILE_BYTES: u64 = 4096;

/// The directory of an agent that systemd runs. Commands look there if their user has none.
const SYSTEM_DIR: &str = "/run/chisme";

/// The advice in errors about the directory.
const FIX: &str = "choose another by --runtime-dir or CHISME_RUNTIME_DIR";

/// The description of an agent for other processes of the same user and host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeFile {
    /// Its name.
    pub(crate) name: String,
    /// Its process id.
    pub(crate) pid: u32,
    /// Its session.
    pub(crate) session: String,
    /// The name of its cluster.
    pub(crate) cluster: String,
    /// The addresses that it is bound to.
    pub(crate) addrs: Vec<SocketAddr>,
    /// The file name of its control socket, in the same directory.
    pub(crate) socket: String,
    /// The file from which it has its cookie.
    pub(crate) cookie_file: Option<PathBuf>,
}

/// The directory. It belongs to this user, and nobody else can write to it.
#[derive(Clone, Debug)]
pub(crate) struct RuntimeDir {
    path: PathBuf,
}

/// The exclusive right to run an agent of one name in one directory. Removes the agent's files on
/// drop.
#[derive(Debug)]
pub(crate) struct Claim {
    json: PathBuf,
    socket: PathBuf,
}

/// Returns whether every user can make such a path, as in `/tmp`.
fn is_in_public_folder(path: &Path) -> bool {
    let Ok(path) = path.canonicalize() else { return true };
    for folder in path.ancestors().skip(1) {
        let Ok(metadata) = fs::metadata(folder) else { return true };
        if metadata.mode() & 0o002 != 0 {
            return true;
        }
        if metadata.uid() == 0 {
            // Only the superuser makes something here.
            return false;
        }
    }
    false
}

impl RuntimeDir {
    /// Opens the directory that the user has named, or the default one. Creates it with mode 0700 if it is missing.
    ///
    /// # Errors
    /// If it is a symbolic link, belongs to another user, or others can write to it.
    pub(crate) fn open(named: Option<&Path>) -> anyhow::Result<Self> {
        let path = match named {
            Some(path) => path.to_owned(),
            None => location::default_for_agent(),
        };
        if fs::symlink_metadata(&path).is_err_and(|e| e.kind() == io::ErrorKind::NotFound) {
            DirBuilder::new().recursive(true).mode(0o700).create(&path).map_err(|e| {
                let shown = path.display();
                anyhow::anyhow!("cannot make the runtime directory {shown}: {}; {FIX}", system(&e))
            })?;
        }
        Self::checked(path, getuid().as_raw())
    }

    /// Opens the directory for a command that looks for agents. Does not create it. The superuser may name the directory of
    /// another user, unless everybody could have made it, as in `/tmp`: that user would get the cookies of the superuser.
    ///
    /// # Errors
    /// As for [`open`](Self::open), and if the directory is missing, because then no agent runs.
    pub(crate) fn find(named: Option<&Path>) -> anyhow::Result<Self> {
        let path = match named {
            Some(path) => path.to_owned(),
            None => Self::default_for_command()?,
        };
        let metadata = match fs::symlink_metadata(&path) {
            Ok(metadata) => metadata,
            Err(e) if e.kind() == io::ErrorKind::NotFound => bail!(nobody_in(&path)),
            // The check below says what is wrong.
            Err(_) => return Self::checked(path, getuid().as_raw()),
        };
        // Only the superuser can make the directory of the system.
        let is_safe =
            path == Path::new(SYSTEM_DIR) || (named.is_some() && !is_in_public_folder(&path));
        let owner = if getuid().is_root() && is_safe { metadata.uid() } else { getuid().as_raw() };
        Self::checked(path, owner)
    }

    /// Returns the user's default directory if an agent runs there, else that of the system's agent if this user may use it.
    fn default_for_command() -> anyhow::Result<PathBuf> {
        let system_dir = PathBuf::from(SYSTEM_DIR);
        let may_use_system_dir =
            is_ours(&system_dir) || (getuid().is_root() && system_dir.exists());
        let Some(own) = location::existing_default() else {
            if may_use_system_dir {
                return Ok(system_dir);
            }
            bail!(nobody_in(&location::preferred()));
        };
        if may_use_system_dir && Self::checked(own.clone(), getuid().as_raw())?.nodes().is_empty() {
            return Ok(system_dir);
        }
        Ok(own)
    }

    fn checked(path: PathBuf, owner: u32) -> anyhow::Result<Self> {
        let shown = path.display();
        let metadata = fs::symlink_metadata(&path).map_err(|e| {
            anyhow::anyhow!("cannot look at the runtime directory {shown}: {}; {FIX}", system(&e))
        })?;
        if !metadata.is_dir() {
            bail!("the runtime directory {shown} is a symbolic link or a file; {FIX}");
        }
        if metadata.uid() != owner {
            bail!(
                "the runtime directory {shown} belongs to user {}, not to {owner}; {FIX}",
                metadata.uid()
            );
        }
        let mode = metadata.mode() & 0o7777;
        if mode & 0o022 != 0 {
            bail!(
                "others can write to the runtime directory {shown} (mode {mode:04o}): chmod 700 \
                 it if it is for this alone, or {FIX}"
            );
        }
        Ok(Self { path })
    }

    /// Creates the control socket of `name`, with mode 0600.
    ///
    /// # Errors
    /// If an agent of that name already runs here, or the socket cannot be created.
    pub(crate) fn claim(&self, name: &NodeName) -> anyhow::Result<(Claim, UnixListener)> {
        let stem = self.stem(name.as_str())?;
        let claim = Claim {
            json: self.path.join(format!("{stem}.json")),
            socket: self.path.join(format!("{stem}.sock")),
        };
        let lock = self.lock()?;
        if answers(&claim.socket) {
            let pid = match read_node(&claim.json) {
                Some(node) => format!(", pid {}", node.pid),
                None => String::new(),
            };
            // The files belong to the other agent: do not remove them.
            std::mem::forget(claim);
            bail!(
                "{name} already runs on this host{pid}: choose another name, or another \
                 --runtime-dir for another cluster"
            );
        }
        claim.remove_files();
        let listener = UnixListener::bind(&claim.socket).with_context(|| {
            format!("cannot make the control socket {}", claim.socket.display())
        })?;
        fs::set_permissions(&claim.socket, Permissions::from_mode(0o600))?;
        drop(lock);
        Ok((claim, listener))
    }

    /// Returns all running agents, sorted by name. Removes the files of dead ones.
    pub(crate) fn nodes(&self) -> Vec<NodeFile> {
        let mut nodes = Vec::new();
        for node in self.node_files() {
            if answers(&self.path.join(&node.socket)) {
                nodes.push(node);
            } else {
                self.clean(&node);
            }
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes
    }

    /// Returns whether the agent of `node` seems to run. The check of its process is one system
    /// call, which is cheaper than a connection. Only if no such process is found, this connects to
    /// the socket, because the agent may run in another PID namespace.
    pub(crate) fn seems_live(&self, node: &NodeFile) -> bool {
        let live = process_lives(node.pid) || answers(&self.path.join(&node.socket));
        if !live {
            self.clean(node);
        }
        live
    }

    /// Returns an agent of another cluster that has its cookie from the same file.
    pub(crate) fn other_user_of(&self, cookie_file: &Path, cluster: &str) -> Option<NodeFile> {
        for node in self.node_files() {
            let has_same_file = node.cookie_file.as_deref() == Some(cookie_file);
            if has_same_file && node.cluster != cluster && self.seems_live(&node) {
                return Some(node);
            }
        }
        None
    }

    /// Removes the files of a dead agent.
    fn clean(&self, node: &NodeFile) {
        let socket = self.path.join(&node.socket);
        if let Ok(_lock) = self.lock() {
            // A new agent may have claimed the name in the meantime.
            if !answers(&socket) {
                drop(Claim { json: socket.with_extension("json"), socket });
            }
        }
    }

    /// Returns when an agent last started or ended.
    pub(crate) fn modified(&self) -> Option<SystemTime> {
        fs::metadata(&self.path).and_then(|metadata| metadata.modified()).ok()
    }

    /// Returns the path of the directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the descriptions of all agents, including dead ones.
    pub(crate) fn node_files(&self) -> Vec<NodeFile> {
        let Ok(entries) = fs::read_dir(&self.path) else { return Vec::new() };
        let mut nodes = Vec::new();
        for entry in entries.flatten() {
            let path = entry.path();
            let is_description = path.extension().is_some_and(|extension| extension == "json");
            if is_description && nodes.len() < MAX_NODES {
                nodes.extend(read_node(&path));
            }
        }
        nodes
    }

    /// Returns the control socket of the agent `wanted` (`node1` or `node1@host`), or of the only
    /// agent.
    ///
    /// # Errors
    /// If no agent matches, or several do. The error lists the choices.
    pub(crate) fn select(&self, wanted: Option<&str>) -> anyhow::Result<PathBuf> {
        let all = self.nodes();
        if all.is_empty() {
            bail!(nobody_in(&self.path));
        }
        let mut chosen = all.clone();
        if let Some(wanted) = wanted {
            chosen
                .retain(|node| node.name == wanted || node.name.split('@').next() == Some(wanted));
        }
        let error = match chosen.as_slice() {
            [node] => return Ok(self.path.join(&node.socket)),
            [] => format!(
                "no agent {:?} runs here; running: {}",
                wanted.unwrap_or_default(),
                names(&all)
            ),
            several => format!(
                "several agents run here: choose one of {} by --node NAME or CHISME_NODE",
                names(several)
            ),
        };
        Err(UsageError::new(error).into())
    }

    /// Returns the file name for an agent without its extension: the name itself, or a hash of it
    /// if the path would be too long.
    fn stem(&self, name: &str) -> anyhow::Result<String> {
        let room = MAX_SOCKET_PATH.saturating_sub(self.path.as_os_str().len() + "/.json".len());
        if name.len() <= room {
            return Ok(name.to_owned());
        }
        let hashed = format!("~{:016x}", fnv(name.as_bytes()));
        if hashed.len() > room {
            bail!(
                "the runtime directory {} is too long for a socket in it ({} bytes, at most {}); \
                 choose another by --runtime-dir or CHISME_RUNTIME_DIR",
                self.path.display(),
                self.path.as_os_str().len(),
                MAX_SOCKET_PATH - hashed.len() - "/.json".len()
            );
        }
        Ok(hashed)
    }

    /// Locks the directory itself, so that claims and removals do not overlap.
    fn lock(&self) -> io::Result<File> {
        let dir = File::open(&self.path)?;
        dir.lock()?;
        Ok(dir)
    }
}

impl Claim {
    /// Writes the description of this agent.
    pub(crate) fn publish(&self, mut node: NodeFile) -> anyhow::Result<()> {
        node.socket = self.socket.file_name().unwrap_or_default().to_string_lossy().into_owned();
        replace_file(&self.json, &serde_json::to_vec(&node)?)
            .with_context(|| format!("cannot write {}", self.json.display()))
    }

    /// Returns whether the socket is there, in this directory.
    pub(crate) fn is_in(&self, dir: &RuntimeDir) -> bool {
        self.socket.parent() == Some(&dir.path) && self.socket.exists()
    }

    /// Returns whether others find the description of this agent.
    pub(crate) fn is_described(&self) -> bool {
        self.json.exists()
    }

    /// Returns the path of the control socket.
    pub(crate) fn socket(&self) -> &Path {
        &self.socket
    }

    /// Returns the path of the file for the next agent with this name.
    pub(crate) fn saved(&self) -> PathBuf {
        self.json.with_extension("saved")
    }

    fn remove_files(&self) {
        // They may be missing: an agent that is starting has no JSON file yet.
        _ = fs::remove_file(&self.json);
        _ = fs::remove_file(&self.socket);
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.remove_files();
    }
}

/// Writes a file that only this user can read. It is replaced at once, so that readers never see half of it.
pub(crate) fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut unfinished = path.as_os_str().to_owned();
    unfinished.push(".new");
    let unfinished = PathBuf::from(unfinished);
    fs::write(&unfinished, content)?;
    fs::set_permissions(&unfinished, Permissions::from_mode(0o600))?;
    fs::rename(&unfinished, path)
}

fn names(nodes: &[NodeFile]) -> String {
    let names: Vec<&str> = nodes.iter().map(|node| node.name.as_str()).collect();
    names.join(", ")
}

fn nobody_in(path: &Path) -> String {
    let nobody = format!("no agent runs here (looked in {})", tilde(path));
    let plain = format!("{nobody}; start one with `chisme agent`");
    if path != location::existing_default().unwrap_or_else(location::preferred) {
        return plain;
    }
    // Everybody can read this list of the kernel, but not the directories of other users.
    let sockets = fs::read("/proc/net/unix").unwrap_or_default();
    let sockets = String::from_utf8_lossy(&sockets);
    let Some((user, dir)) = agent_elsewhere(&sockets, path) else { return plain };
    // Any user can put a socket into a directory that is named after somebody else.
    if dir != SYSTEM_DIR && fs::symlink_metadata(dir).is_ok_and(|found| found.uid() != user) {
        return plain;
    }
    let (whose, sudo) = match user {
        _ if user == getuid().as_raw() => ("this user".to_owned(), String::new()),
        0 => ("root".to_owned(), "sudo ".to_owned()),
        _ => (format!("user {user}"), format!("sudo -u '#{user}' ")),
    };
    format!(
        "{nobody}; {whose} runs one elsewhere: ask it by `{sudo}chisme --runtime-dir {dir} members`, or start another with `chisme agent`"
    )
}

/// Returns the user and the directory of an agent that runs in another default directory than `path`. `sockets` is the
/// content of `/proc/net/unix`.
fn agent_elsewhere<'a>(sockets: &'a str, path: &Path) -> Option<(u32, &'a str)> {
    for line in sockets.lines() {
        let Some(start) = line.find('/') else { continue };
        let Some((dir, name)) = line[start..].rsplit_once('/') else { continue };
        if !name.ends_with(".sock") || Path::new(dir) == path {
            continue;
        }
        if let Some(user) = user_of(dir) {
            return Some((user, dir));
        }
    }
    None
}

/// Returns the user whose agents use this directory by default. For the agent that systemd runs, returns root, who can ask it.
fn user_of(dir: &str) -> Option<u32> {
    if dir == SYSTEM_DIR {
        return Some(0);
    }
    if let Some(name) = dir.strip_prefix("/tmp/") {
        return location::user_in_name(name);
    }
    dir.strip_prefix("/run/user/")?.strip_suffix("/chisme")?.parse().ok()
}

fn answers(socket: &Path) -> bool {
    UnixStream::connect(socket).is_ok()
}

fn process_lives(pid: u32) -> bool {
    let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw) else { return false };
    // A process of another user lives, too, although it must not be signalled.
    test_kill_process(pid) != Err(Errno::SRCH)
}

fn read_node(path: &Path) -> Option<NodeFile> {
    if fs::metadata(path).ok()?.len() > MAX_NODE_FILE_BYTES {
        return None;
    }
    let node: NodeFile = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    // Accept only a plain file name, so that the path cannot lead to another directory.
    if Path::new(&node.socket).file_name() != Some(node.socket.as_ref()) {
        return None;
    }
    Some(node)
}

/// FNV-1a with 64 bits. It is the same in all builds, unlike the hash of the standard library.
fn fnv(bytes: &[u8]) -> u64 {
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    for byte in bytes {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let (claim, listener) = dir.claim(&name(text)).expect("free");
        claim.publish(node(text, std::process::id())).expect("written");
        (claim, listener)
    }

    fn fresh() -> (tempfile::TempDir, RuntimeDir) {
        let temp = tempfile::tempdir().expect("made");
        let dir = RuntimeDir::open(Some(&temp.path().join("run"))).expect("opened");
        (temp, dir)
    }

    #[test]
    fn directory_must_be_private() {
        let (temp, dir) = fresh();
        let mode = |path: &Path| fs::metadata(path).expect("there").mode() & 0o777;
        assert_eq!(mode(&dir.path), 0o700);
        let link = temp.path().join("link");
        std::os::unix::fs::symlink(&dir.path, &link).expect("made");
        let error = RuntimeDir::open(Some(&link)).expect_err("a link").to_string();
        assert!(error.contains("symbolic link"), "{error}");
        fs::set_permissions(&dir.path, Permissions::from_mode(0o777)).expect("set");
        let error = RuntimeDir::open(Some(&dir.path)).expect_err("open to all").to_string();
        assert!(error.contains("mode 0777") && error.contains("chmod 700"), "{error}");
    }

    #[test]
    fn find_does_not_create_directory() {
        let temp = tempfile::tempdir().expect("made");
        let path = temp.path().join("run");
        let error = RuntimeDir::find(Some(&path)).expect_err("nobody").to_string();
        assert!(error.contains("no agent runs here") && !path.exists(), "{error}");
        RuntimeDir::open(Some(&path)).expect("made");
        RuntimeDir::find(Some(&path)).expect("there");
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
        assert_eq!(fs::metadata(&claim.socket).expect("there").mode() & 0o777, 0o600);
        assert_eq!(fs::metadata(&claim.json).expect("there").mode() & 0o777, 0o600);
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
        let (claim, listener) = dir.claim(&name("n1@a")).expect("free");
        // No process has this id: Linux allows at most 2^22.
        claim.publish(node("n1@a", 1 << 30)).expect("written");
        assert_eq!(dir.nodes().len(), 1, "its socket answers although its pid does not exist");
        drop(listener);
        std::mem::forget(claim);
        assert!(dir.nodes().is_empty());
        assert_eq!(fs::read_dir(&dir.path).expect("there").count(), 0);
    }

    #[test]
    fn select_needs_name_if_several_agents_run() {
        let (_temp, dir) = fresh();
        let error = dir.select(None).expect_err("none").to_string();
        assert!(error.contains("no agent runs here"), "{error}");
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
        let temp = tempfile::tempdir().expect("made");
        let path = temp.path().join("d".repeat(120));
        let dir = RuntimeDir::open(Some(&path)).expect("opened");
        let error = dir.claim(&name("n1@a")).expect_err("too long").to_string();
        assert!(error.contains("too long for a socket"), "{error}");
    }
}

//! Starts throwaway servers, and lends each to one run at a time.

use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use chisme_test::internal::EPOCH;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use tempfile::TempDir;

use super::control::Control;
use super::sql::Usage;
use super::timeouts::TIMEOUTS;
use crate::world::lock;

/// How many servers wait for a further run. Beyond that, the one that has waited longest stops.
const MAX_IDLE_SERVERS: usize = 8;

/// The user and group `nobody`. Postgres refuses to run as root.
const NOBODY: u32 = 65_534;

const START_POLL_INTERVAL: Duration = Duration::from_millis(20);
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// The superuser that `server.sh` creates.
const ADMIN: &str = "postgres";

/// Nothing runs in the background, and a deadlock is detected while simulated time stands still.
const SETTINGS: [&str; 12] = [
    "listen_addresses=",
    "port=5432",
    "fsync=off",
    "synchronous_commit=off",
    "autovacuum=off",
    "jit=off",
    "max_parallel_workers=0",
    "max_connections=500",
    "shared_buffers=32MB",
    "timezone=UTC",
    "deadlock_timeout=1ms",
    "log_min_error_statement=panic",
];

static IDLE: Mutex<Vec<Server>> = Mutex::new(Vec::new());

/// What a server's database looks like at the start of a run.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Blueprint {
    pub(super) user: String,
    pub(super) database: String,
    pub(super) steps: Vec<(String, String)>,
}

/// A server that a run has to itself. Dropping this gives it back.
pub(super) struct Lease {
    server: Option<Server>,
    /// What the schema and the run have used.
    pub(super) usage: Usage,
}

pub(super) struct Server {
    blueprint: Blueprint,
    schema_usage: Usage,
    /// Runs `server.sh`.
    script: Child,
    /// The file that `clocks.sql` reads.
    clocks: File,
    folder: TempDir,
}

impl Lease {
    /// Returns a server with a new copy of the database.
    pub(super) fn take(blueprint: &Blueprint) -> io::Result<Self> {
        let idle = lock(&IDLE).extract_if(.., |server| server.blueprint == *blueprint).next();
        let server = match idle {
            Some(server) => server,
            None => Server::start(blueprint)?,
        };
        server.copy_template()?;
        let usage = Usage { has_global_changes: false, ..server.schema_usage };
        Ok(Self { server: Some(server), usage })
    }

    pub(super) fn server(&self) -> &Server {
        self.server.as_ref().expect("only the destructor takes the server")
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if self.usage.has_global_changes {
            return;
        }
        let mut idle = lock(&IDLE);
        idle.extend(self.server.take());
        if idle.len() > MAX_IDLE_SERVERS {
            idle.remove(0);
        }
    }
}

impl Server {
    pub(super) fn socket(&self) -> PathBuf {
        self.folder.path().join(".s.PGSQL.5432")
    }

    /// Connects as the superuser, outside the database of the run.
    pub(super) fn connect(&self) -> io::Result<Control> {
        Control::connect(&self.socket(), ADMIN, "template1")
    }

    /// Sets the current time, and when the transactions of the server's processes have started.
    pub(super) fn set_clocks(&self, now: Duration, starts: &[(i32, Duration)]) -> io::Result<()> {
        let mut json = format!(r#"{{"now": {}"#, (EPOCH + now).as_millis());
        for (pid, start) in starts {
            json += &format!(r#", "{pid}": {}"#, (EPOCH + *start).as_millis());
        }
        json.push('}');
        self.clocks.write_all_at(json.as_bytes(), 0)?;
        self.clocks.set_len(json.len() as u64)
    }

    fn start(blueprint: &Blueprint) -> io::Result<Self> {
        let programs = find_programs()?;
        let mut builder = tempfile::Builder::new();
        let folder =
            builder.prefix("chisme-").permissions(Permissions::from_mode(0o700)).tempdir()?;
        let clocks = File::create(folder.path().join("clocks"))?;
        clocks.set_permissions(Permissions::from_mode(0o644))?;
        let mut command = Command::new("/bin/sh");
        command.args(["-c", include_str!("server.sh"), "sh"]).arg(folder.path()).arg(programs);
        command.args(SETTINGS.map(|setting| format!("--{setting}")));
        command.args(TIMEOUTS.map(|name| format!("--chisme.{name}=0")));
        // In a group of its own, the script survives Ctrl-C, and cleans up.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        if folder.path().metadata()?.uid() == 0 {
            chown(folder.path(), Some(NOBODY), Some(NOBODY))?;
            command.uid(NOBODY).gid(NOBODY);
        }
        let script = command.spawn()?;
        let blueprint = blueprint.clone();
        let mut server = Self { blueprint, schema_usage: Usage::default(), script, clocks, folder };
        server.set_clocks(Duration::ZERO, &[])?;
        server.create_template()?;
        Ok(server)
    }

    fn wait_until_ready(&mut self) -> io::Result<Control> {
        let deadline = Instant::now() + START_TIMEOUT;
        while self.script.try_wait()?.is_none() {
            match self.connect() {
                Err(_) if Instant::now() < deadline => std::thread::sleep(START_POLL_INTERVAL),
                result => return result,
            }
        }
        let mut log = String::new();
        self.script.stdout.take().expect("it is piped").read_to_string(&mut log)?;
        Err(io::Error::other(format!(
            "the server has not started:\n{log}Under root it runs as `nobody`, who needs access to the programs and to TMPDIR."
        )))
    }

    /// Applies the schema under the database's own name, which the schema may mention.
    fn create_template(&mut self) -> io::Result<()> {
        let mut control = self.wait_until_ready()?;
        let Blueprint { user, database, steps } = &self.blueprint;
        let (role, name) = (escape_identifier(user), escape_identifier(database));
        if user != ADMIN {
            control.query(&format!("create role {role} login superuser"))?;
        }
        control.query("drop database postgres")?;
        control.query(&format!("create database {name} owner {role} template template0"))?;
        Control::connect(&self.socket(), ADMIN, database)?.query(include_str!("clocks.sql"))?;
        let mut owner = Control::connect(&self.socket(), user, database)?;
        for (step, sql) in steps {
            let result = owner.query(&self.schema_usage.rewrite(sql));
            result.map_err(|error| io::Error::other(format!("{step} fails: {error}")))?;
        }
        drop(owner);
        control.query(&format!("alter database {name} rename to chisme_template"))?;
        Ok(())
    }

    fn copy_template(&self) -> io::Result<()> {
        let Blueprint { user, database, .. } = &self.blueprint;
        let (role, name) = (escape_identifier(user), escape_identifier(database));
        let mut control = self.connect()?;
        control.query(&format!("drop database if exists {name} with (force)"))?;
        control.query(&format!("create database {name} owner {role} template chisme_template"))?;
        // A copy lacks what `ALTER DATABASE ... SET` has set.
        control.query(&format!(
            "insert into pg_db_role_setting
             select copy.oid, setrole, setconfig
             from pg_db_role_setting, pg_database template, pg_database copy
             where setdatabase = template.oid and template.datname = 'chisme_template'
                 and copy.datname = {}",
            escape_literal(database)
        ))?;
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // This closes the script's standard input first.
        _ = self.script.wait();
    }
}

/// Returns the folder with `initdb` and `postgres`. Debian keeps them out of the `PATH`.
fn find_programs() -> io::Result<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut debian = Vec::new();
    for entry in std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten() {
        debian.push(entry?.path().join("bin"));
    }
    debian.sort();
    let mut folders = std::env::split_paths(&path).chain(debian.into_iter().rev());
    let found =
        folders.find(|folder| folder.join("initdb").exists() && folder.join("postgres").exists());
    std::path::absolute(found.ok_or(io::Error::other(
        "initdb and postgres are not in the PATH: install the package `postgresql` of Debian or conda-forge, version 14 or later",
    ))?)
}

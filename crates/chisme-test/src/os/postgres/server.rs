//! Starts throwaway servers, and lends each to one run at a time.

use std::fs::Permissions;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use postgres_protocol::escape::{escape_identifier, escape_literal};

use super::control::Control;
use super::sql::{TIMEOUTS, Usage};
use crate::world::lock;

/// How many servers wait for a further run. Beyond that, the one that has waited longest stops.
const MAX_IDLE_SERVERS: usize = 8;

/// The user and group `nobody`. Postgres refuses to run as root.
const NOBODY: u32 = 65_534;

const START_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Nothing runs in the background, and the bridge detects deadlocks in simulated time.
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
    "deadlock_timeout=1d",
    "log_min_error_statement=panic",
];

/// Makes the functions for the current time read two sequences, which no transaction hides. `now()`
/// keeps its first value for the rest of a transaction.
const CLOCKS: &str = "
    create schema chisme;
    create sequence chisme.clock;
    create sequence chisme.transaction_start;
    grant usage on schema chisme to public;
    grant select on all sequences in schema chisme to public;
    select setval('chisme.clock', 1800000000000), setval('chisme.transaction_start', 1800000000000);
    alter function pg_catalog.now rename to real_now;
    alter function pg_catalog.transaction_timestamp rename to real_transaction_timestamp;
    alter function pg_catalog.statement_timestamp rename to real_statement_timestamp;
    alter function pg_catalog.clock_timestamp rename to real_clock_timestamp;
    create function pg_catalog.now() returns timestamptz stable language sql as $$
        select to_timestamp(coalesce(
            nullif(current_setting('chisme.now', true), ''),
            set_config('chisme.now', (select last_value::text from chisme.transaction_start), true)
        )::bigint / 1000.0) $$;
    create function pg_catalog.transaction_timestamp() returns timestamptz stable language sql
        as 'select now()';
    create function pg_catalog.clock_timestamp() returns timestamptz language sql
        as 'select to_timestamp(last_value / 1000.0) from chisme.clock';
    create function pg_catalog.statement_timestamp() returns timestamptz stable language sql
        as 'select clock_timestamp()';";

static IDLE: Mutex<Vec<Server>> = Mutex::new(Vec::new());

/// What a server's database looks like at the start of a run.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Blueprint {
    pub(super) user: String,
    pub(super) database: String,
    pub(super) steps: Vec<(String, String)>,
}

/// A server that a run has to itself. Dropping this gives it back.
pub(super) struct Lease(Option<Server>);

pub(super) struct Server {
    blueprint: Blueprint,
    /// What the schema uses.
    pub(super) usage: Usage,
    pub(super) socket: PathBuf,
    /// Runs `server.sh`.
    script: Child,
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
        Ok(Self(Some(server)))
    }

    pub(super) fn server(&self) -> &Server {
        self.0.as_ref().expect("only the destructor takes the server")
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let mut idle = lock(&IDLE);
        idle.extend(self.0.take());
        if idle.len() > MAX_IDLE_SERVERS {
            idle.remove(0);
        }
    }
}

impl Server {
    /// Connects to the database of the run.
    pub(super) fn connect(&self) -> io::Result<Control> {
        Control::connect(&self.socket, "chisme", &self.blueprint.database)
    }

    fn start(blueprint: &Blueprint) -> io::Result<Self> {
        let programs = find_programs()?;
        let mut builder = tempfile::Builder::new();
        let folder =
            builder.prefix("chisme-").permissions(Permissions::from_mode(0o700)).tempdir()?;
        let mut command = Command::new("sh");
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
        let socket = folder.keep().join(".s.PGSQL.5432");
        let mut server =
            Self { blueprint: blueprint.clone(), usage: Usage::default(), socket, script };
        server.create_template()?;
        Ok(server)
    }

    fn wait_until_ready(&mut self) -> io::Result<Control> {
        loop {
            if let Ok(control) = self.connect_for_maintenance() {
                return Ok(control);
            }
            if self.script.try_wait()?.is_some() {
                let mut log = String::new();
                self.script.stdout.take().expect("it is piped").read_to_string(&mut log)?;
                return Err(io::Error::other(format!("the server has not started:\n{log}")));
            }
            std::thread::sleep(START_POLL_INTERVAL);
        }
    }

    fn connect_for_maintenance(&self) -> io::Result<Control> {
        Control::connect(&self.socket, "chisme", "template1")
    }

    /// Applies the schema under the database's own name, which the schema may mention.
    fn create_template(&mut self) -> io::Result<()> {
        let mut control = self.wait_until_ready()?;
        let Blueprint { user, database, steps } = &self.blueprint;
        let (role, name) = (escape_identifier(user), escape_identifier(database));
        if user != "chisme" {
            control.query(&format!("create role {role} login superuser"))?;
        }
        control.query("drop database postgres")?;
        control.query(&format!("create database {name} owner {role} template template0"))?;
        let mut owner = Control::connect(&self.socket, user, database)?;
        owner.query(CLOCKS)?;
        for (step, sql) in steps {
            let result = owner.query(&self.usage.rewrite(sql));
            result.map_err(|error| io::Error::other(format!("{step} fails: {error}")))?;
        }
        drop(owner);
        control.query(&format!("alter database {name} rename to chisme_template"))?;
        Ok(())
    }

    fn copy_template(&self) -> io::Result<()> {
        let Blueprint { user, database, .. } = &self.blueprint;
        let (role, name) = (escape_identifier(user), escape_identifier(database));
        let mut control = self.connect_for_maintenance()?;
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
        "initdb and postgres are not in the PATH: install the package `postgresql` of Debian, conda-forge or Homebrew, version 13 or later",
    ))?)
}

//! A simulated host with a real Postgres behind it. See [`Simulation::postgres`].
//!
//! The host forwards its simulated connections to a throwaway server, one request at a time.
//! Simulated time stands still until the server has answered, or waits for a lock. Each commit
//! follows one tick after its statement, so the statements of different sessions can overlap.

mod bridge; // the process that forwards
mod control; // the bridge's own connection
mod lexer; // tells code from strings and comments
mod locks; // who holds locks, and who waits for them
mod server; // starts and reuses servers
mod session; // one forwarded connection
mod sql; // rewrites what would use the real clock
mod steps; // splits a simple query
mod timeouts; // the settings whose timers the bridge runs

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use percent_encoding::percent_decode_str;

use self::bridge::Bridge;
use self::server::Blueprint;
use crate::kernel::thread;
use crate::simulation::Simulation;

const DEFAULT_PORT: u16 = 5432;

/// The SQL that prepares a database: a string, or a folder of [migrations](Self::migrations).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    /// The name and the SQL of each step.
    steps: Vec<(String, String)>,
}

impl Schema {
    /// Reads the migrations in a folder, in the order of the first number in their names.
    ///
    /// A migration is a file `*.sql` other than `*.down.sql`, or a folder with the file `up.sql`.
    /// These are the layouts of sqlx, refinery and Diesel.
    ///
    /// # Panics
    /// Panics if the folder cannot be read, or has no migration.
    #[track_caller]
    pub fn migrations(folder: impl AsRef<Path>) -> Self {
        let folder = folder.as_ref();
        match read_migrations(folder) {
            Ok(steps) if steps.is_empty() => panic!("{} has no migration", folder.display()),
            Ok(steps) => Self { steps },
            Err(error) => panic!("cannot read the migrations in {}: {error}", folder.display()),
        }
    }
}

impl From<&str> for Schema {
    fn from(sql: &str) -> Self {
        let lines = sql.split_inclusive('\n');
        let sql: String = lines.filter(|line| !is_psql_command(line)).collect();
        Self { steps: vec![("the schema".to_owned(), sql)] }
    }
}

/// Recognises the two commands in which pg_dump encloses its output. Only psql knows them.
fn is_psql_command(line: &str) -> bool {
    line.starts_with("\\restrict ") || line.starts_with("\\unrestrict ")
}

impl Simulation {
    /// Adds a [dependency](Self::dependency) that is a real Postgres, prepared with `schema`.
    ///
    /// `url` is the one that your service uses, such as `postgres://app:secret@db:5432/shop`. It
    /// gives the host its name and port, and the database its name and user. If the URL has
    /// `localhost` or an address, the host is called `postgres`. Any password is accepted.
    ///
    /// The bridge starts its own server, from the installed `initdb` and `postgres`, and connects
    /// to no other. `now()` and the server's timeouts follow simulated time.
    ///
    /// # Panics
    /// Panics if the URL is invalid, Postgres is not installed, or the schema has an error.
    #[track_caller]
    pub fn postgres(&mut self, url: &str, schema: impl Into<Schema>) {
        let Some(Url { user, host, port, database }) = Url::parse(url) else {
            panic!("invalid URL: expected postgres://USER[:PASSWORD]@HOST[:PORT]/DATABASE");
        };
        let blueprint = Blueprint { user, database, steps: schema.into().steps };
        let real_calls = thread::enter_kernel();
        let bridge = match Bridge::new(&blueprint) {
            Ok(bridge) => RefCell::new(bridge),
            Err(error) => panic!("cannot set up Postgres: {error}"),
        };
        drop(real_calls);
        let (name, ip): (&str, IpAddr) = match host.trim_matches(['[', ']']).parse() {
            Ok(ip) => ("postgres", ip),
            Err(_) if host == "localhost" => ("postgres", Ipv4Addr::LOCALHOST.into()),
            Err(_) => (&host, Ipv4Addr::UNSPECIFIED.into()),
        };
        let addr = SocketAddr::new(ip, port);
        self.dependency(name, async move |process| {
            Ok(bridge::serve(&bridge, &process, addr).await?)
        });
    }
}

struct Url {
    user: String,
    host: String,
    port: u16,
    database: String,
}

impl Url {
    fn parse(url: &str) -> Option<Self> {
        let rest = url.strip_prefix("postgres://").or(url.strip_prefix("postgresql://"))?;
        let (credentials, rest) = rest.split('?').next()?.rsplit_once('@')?;
        let user = credentials.split(':').next()?;
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        let database = if database.is_empty() { user } else { database };
        let (host, port) = match server.rsplit_once(':') {
            Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()?),
            _ => (server, DEFAULT_PORT),
        };
        if user.is_empty() || host.is_empty() {
            return None;
        }
        let user = percent_decode_str(user).decode_utf8().ok()?.into();
        let database = percent_decode_str(database).decode_utf8().ok()?.into();
        Some(Self { user, host: host.into(), port, database })
    }
}

fn read_migrations(folder: &Path) -> std::io::Result<Vec<(String, String)>> {
    let mut files: Vec<(Option<u64>, PathBuf)> = Vec::new();
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let number = first_number(&name);
        if entry.path().join("up.sql").exists() {
            files.push((number, entry.path().join("up.sql")));
        } else if name.ends_with(".sql") && !name.ends_with(".down.sql") {
            files.push((number, entry.path()));
        }
    }
    files.sort();
    let mut steps = Vec::new();
    for (_, file) in files {
        steps.push((file.display().to_string(), std::fs::read_to_string(file)?));
    }
    Ok(steps)
}

/// Returns the first number in a file name, such as 12 for `V12__add_index.sql`.
fn first_number(name: &str) -> Option<u64> {
    let mut digit_groups = name.split(|char: char| !char.is_ascii_digit());
    digit_groups.find_map(|digits| digits.parse().ok())
}

//! Tests the life of the server, from a test program of its own.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Barrier;
use std::time::Instant;

use crate::{URL, millis, secs};

/// The environment variable that tells the test that it is the program that gets killed.
const VICTIM: &str = "CHISME_TEST_VICTIM";

fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < secs(120), "timed out until {what}");
        std::thread::sleep(millis(20));
    }
}

fn any_process_mentions(folder: &Path) -> bool {
    let processes = fs::read_dir("/proc").expect("list the processes").flatten();
    let mut commands =
        processes.filter_map(|entry| fs::read_to_string(entry.path().join("cmdline")).ok());
    commands.any(|command| command.contains(folder.to_str().expect("a plain path")))
}

#[test]
fn no_server_outlives_a_killed_test() {
    if std::env::var_os(VICTIM).is_some() {
        chisme_faults::replay(|sim| sim.postgres(URL, ""), 1, &[]);
        return std::thread::sleep(secs(120));
    }
    let folder = std::env::temp_dir().join(format!("victim-{}", std::process::id()));
    fs::create_dir(&folder).expect("create a folder");
    // Like the usual temporary folder, because under root the server has another user.
    fs::set_permissions(&folder, fs::Permissions::from_mode(0o1777)).expect("open the folder");
    // Kill the test once during `initdb`, and once while the server runs.
    for file in ["data", ".s.PGSQL.5432"] {
        let mut program = Command::new(std::env::current_exe().expect("a test program"));
        program.arg("no_server_outlives").env(VICTIM, "1").env("TMPDIR", &folder);
        let mut victim = program.stdout(Stdio::null()).spawn().expect("run the test");
        let servers = || fs::read_dir(&folder).expect("list the folder").flatten();
        wait_until(file, || servers().any(|server| server.path().join(file).exists()));
        victim.kill().expect("kill the test");
        victim.wait().expect("wait for the test");
        wait_until("all is gone", || servers().count() == 0 && !any_process_mentions(&folder));
    }
    fs::remove_dir(folder).expect("remove the folder");
}

#[test]
fn parallel_runs_do_not_meet() {
    let both_have_started = Barrier::new(2);
    let run = || {
        chisme_faults::replay(
            |sim| {
                sim.postgres(URL, "create table once (id int primary key)");
                both_have_started.wait();
                sim.client("a", async |_| {
                    let pool = sqlx::PgPool::connect(URL).await?;
                    sqlx::query("insert into once values (1)").execute(&pool).await?;
                    Ok(())
                });
            },
            1,
            &[],
        );
    };
    std::thread::scope(|scope| {
        scope.spawn(run);
        run();
    });
}

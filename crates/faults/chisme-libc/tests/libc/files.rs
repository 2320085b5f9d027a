//! Tests the locks and times of files.

use std::ffi::CString;
use std::fs::{self, File};
use std::future::pending;
use std::io::Write;
use std::os::fd::FromRawFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chisme_faults::{Fault, Process, Result, Simulation, replay};
use chisme_faults_tests::{millis, secs};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::{expect_about, report_of, simulate};

fn age(path: &Path) -> Result<Duration> {
    Ok(fs::metadata(path)?.modified()?.elapsed()?)
}

#[test]
fn times_of_files_follow_the_simulation() {
    simulate(1, async |_| {
        sleep(secs(100)).await;
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("cache");
        let mut file = File::create(&path)?;
        sleep(secs(10)).await;
        expect_about(age(folder.path())?, secs(10));
        expect_about(age(&path)?, secs(10));

        file.write_all(b"entry")?;
        sleep(secs(3)).await;
        let renamed = folder.path().join("renamed");
        fs::rename(&path, &renamed)?;
        expect_about(age(&renamed)?, secs(3));

        file.set_modified(SystemTime::now() - secs(3_600))?;
        expect_about(age(&renamed)?, secs(3_600));
        fs::write(&renamed, "")?;
        expect_about(age(&renamed)?, secs(0));
        Ok(())
    });
}

/// The standard library calls `open64`, but C code such as SQLite may call `open`.
#[test]
fn file_from_open_has_its_mode_and_a_simulated_time() {
    simulate(1, async |_| {
        sleep(secs(100)).await;
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("journal");
        let c_path = CString::new(path.as_os_str().as_bytes())?;
        // SAFETY: `c_path` is a C string, and `O_CREAT` comes with a mode.
        let descriptor =
            unsafe { libc::open(c_path.as_ptr(), libc::O_CREAT | libc::O_RDWR, 0o500) };
        assert!(descriptor >= 0);
        // SAFETY: Nothing else owns the descriptor.
        let file = unsafe { File::from_raw_fd(descriptor) };

        sleep(secs(10)).await;
        assert_eq!(file.metadata()?.mode() & 0o777, 0o500);
        expect_about(age(&path)?, secs(10));
        Ok(())
    });
}

#[test]
fn file_from_before_the_run_is_as_old_as_the_run() {
    simulate(1, async |_| {
        assert_eq!(fs::metadata("Cargo.toml")?.modified()?, UNIX_EPOCH + secs(1_800_000_000));
        Ok(())
    });
}

#[test]
fn description_can_prepare_an_old_file() {
    let system = |sim: &mut Simulation| {
        let file = tempfile::NamedTempFile::new().expect("create a file");
        file.as_file().set_modified(SystemTime::now() - secs(3_600)).expect("set its time");
        sim.client("a", async move |_| {
            assert_eq!(age(file.path())?.as_secs(), 3_600);
            Ok(())
        });
    };
    replay(system, 1, &[]);
}

/// Runs a service that keeps a file locked, beside a client that gets the file's path.
fn beside_a_holder(
    faults: &[Fault],
    client: impl AsyncFn(Process, File) -> Result + Copy + Sync + 'static,
) {
    let file = tempfile::NamedTempFile::new().expect("create a file");
    let system = |sim: &mut Simulation| {
        let (held, wanted) = (file.path().to_owned(), file.path().to_owned());
        sim.service("store", 1, async move |_| {
            // Only the copy of the descriptor stays open.
            let data = File::open(&held)?.try_clone()?;
            data.try_lock()?;
            pending().await
        });
        sim.client("a", async move |process| client(process, File::open(&wanted)?).await);
    };
    replay(system, 1, faults);
}

#[test]
fn ended_process_releases_its_lock_and_can_restart() {
    for fault in [Fault::kill, Fault::power_off, Fault::terminate] {
        beside_a_holder(&[fault("store-0").at(secs(1)).lasting(secs(1))], async |_, file| {
            assert!(file.try_lock().is_err());
            sleep(millis(1_500)).await;
            file.try_lock()?;
            file.unlock()?;
            sleep(secs(1)).await;
            assert!(file.try_lock().is_err());
            Ok(())
        });
    }
}

#[test]
fn blocking_task_can_wait_for_the_lock_of_another_process() {
    let faults = [Fault::freeze("store-0").at(secs(1)), Fault::kill("store-0").at(secs(3))];
    beside_a_holder(&faults, async |process, file| {
        spawn_blocking(move || file.lock()).await??;
        assert_eq!(process.elapsed().as_secs(), 3);
        Ok(())
    });
}

#[test]
fn async_task_that_would_wait_for_a_lock_fails_the_run() {
    let report = report_of(|| beside_a_holder(&[], async |_, file| Ok(file.lock()?)));
    assert!(report.contains("a waits for a file lock in an async task"), "{report}");
}

//! Tests `.ci/nightly status`, which blocks a release until every job has passed on the current
//! code.

use std::process::Command;

use tempfile::TempDir;

/// A git repository with the real `.ci/nightly`, and a job `check` that exits with `$STATUS`.
struct Repository(TempDir);

impl Repository {
    fn new() -> Self {
        let repository = Self(tempfile::tempdir().expect("create a temporary directory"));
        repository.run(
            r#"git init && git config user.name test && git config user.email test@localhost
            mkdir -p .ci/jobs crates && cp "$SCRIPTS"/{nightly,lib.sh,status.sh} .ci
            echo 'exit "${STATUS:-0}"' >.ci/jobs/check && touch crates/{lib.rs,README.md}
            git add . && git commit -m start"#,
        );
        repository
    }

    fn try_run(&self, script: &str) -> (bool, String) {
        let output = Command::new("bash")
            .args(["-ec", &format!("exec 2>&1; {script}")])
            .current_dir(&self.0)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("SCRIPTS", concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci"))
            .output()
            .expect("run bash");
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned())
    }

    #[track_caller]
    fn run(&self, script: &str) {
        let (succeeded, output) = self.try_run(script);
        assert!(succeeded, "{output}");
    }

    #[track_caller]
    fn assert_stale(&self, reason: &str) {
        let (succeeded, output) = self.try_run(".ci/nightly status");
        assert!(!succeeded && output.contains(reason), "{output}");
    }
}

#[test]
fn code_changes_make_a_job_stale_but_documents_do_not() {
    let repository = Repository::new();
    repository.run(".ci/nightly check; echo text >crates/README.md; git commit -am docs");
    repository.run(".ci/nightly status");
    repository.run("echo code >crates/lib.rs; git commit -am code");
    repository.assert_stale("the code has changed");
    repository.run(".ci/nightly status --override check");
}

#[test]
fn failure_outweighs_an_earlier_pass() {
    let repository = Repository::new();
    repository.run(".ci/nightly check; ! STATUS=1 .ci/nightly check");
    repository.assert_stale("failed on");
}

#[test]
fn only_a_complete_run_on_committed_code_counts() {
    let repository = Repository::new();
    repository.run("STATUS=77 .ci/nightly check");
    repository.run("CHISME=/bin/true .ci/nightly check");
    repository.run("touch crates/new.rs; .ci/nightly check; rm crates/new.rs");
    repository.assert_stale("no recorded run");
}

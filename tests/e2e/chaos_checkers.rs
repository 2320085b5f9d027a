//! Runs the chaos suite's unit tests, which verify that each checker can fail and that each promise
//! is still on the guarantees page. The chaos test itself takes minutes and needs root: see
//! `tests/lab/chaos/README.md`.

use std::process::Command;

#[test]
#[ignore = "needs Python 3.10"]
fn checkers_detect_broken_promises_and_quote_the_guarantees() {
    let output = Command::new("python3")
        .args(["-B", "-m", "unittest"])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/lab"))
        .output()
        .expect("Python starts");
    let report = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{report}");
    // Check that tests ran: before Python 3.12, unittest succeeds even if it finds none.
    assert!(!report.contains("Ran 0 tests"), "{report}");
}

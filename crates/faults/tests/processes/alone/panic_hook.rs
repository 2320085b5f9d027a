//! Tests a simulated process that sets a panic hook. The hook is global, so the test has its own
//! binary.

#[test]
#[should_panic(expected = "a panics: in a task")]
fn hook_of_a_process_hides_no_panic() {
    chisme_faults::replay(
        |sim| {
            sim.client("a", async |_| {
                std::panic::set_hook(Box::new(|_| {}));
                _ = tokio::spawn(async { panic!("in a task") }).await;
                Ok(())
            })
        },
        1,
        &[],
    );
}

//! Tests what a service without a check remembers about its port.

use serde_json::json;

use super::Host;
use crate::services::desired::listener::Port;

fn report(host: &mut Host, port: Port) -> String {
    let mut next = host.state.clone();
    next.report_port("web", port, host.now);
    host.commit(next);
    host.services().into_iter().find(|line| line.starts_with("web")).expect("it is registered")
}

fn listening() -> Host {
    let mut host = Host::new();
    host.register("web", "", json!({ "port": 80 })).expect("accepted");
    assert_eq!(report(&mut host, Port::Closed), "web running");
    assert_eq!(report(&mut host, Port::Open), "web running");
    host
}

#[test]
fn service_is_offered_while_the_kernel_cannot_be_asked() {
    let mut host = listening();
    assert_eq!(report(&mut host, Port::Closed), "web failing");
    assert!(host.log.ends_with("web is failing: no program listens on TCP port 80\n"));
    assert_eq!(report(&mut host, Port::Unknown), "web running");
    assert_eq!(report(&mut host, Port::Closed), "web failing");
}

#[test]
fn restart_remembers_that_the_port_was_open_and_a_reboot_waits_for_it() {
    let file = listening().file();
    let (mut restarted, _) = Host::restarted(&file);
    assert_eq!(report(&mut restarted, Port::Closed), "web failing");

    let (mut rebooted, _) = Host::restarted(&file);
    rebooted.state.reboot();
    assert_eq!(report(&mut rebooted, Port::Closed), "web starting");
    assert_eq!(report(&mut rebooted, Port::Open), "web running");
}

#[test]
fn new_registration_starts_afresh() {
    let mut host = listening();
    assert_eq!(report(&mut host, Port::Closed), "web failing");
    host.register("web", "", json!({ "port": 80 })).expect("accepted");
    assert_eq!(report(&mut host, Port::Closed), "web running");
}

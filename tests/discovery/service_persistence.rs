//! Services and their drains outlast a restart of the agent and a logout of its user.

use std::fs;

use rustix::process::Signal;

use super::fixtures::{AgentFixture, web};
use crate::harness::cli::start;
use crate::harness::{Agent, chisme, secs, until, whenever_until};

#[test]
fn agent_restarts_with_all_its_services() {
    let place = AgentFixture::new();
    let config = place.path().join("agent.toml");
    let works = place.path().join("works");
    let text = format!(
        "[tags]\nzone = 'a'\n[[service]]\nname = 'file'\nport = 1\n\
         [[service]]\nname = 'checked'\nport = 2\n\
         check = {{ target = 'exec:test -e {}', rise = 9, fall = 100 }}\n",
        works.display()
    );
    fs::write(&config, text).expect("written");
    let config = ["--config", config.to_str().expect("text")];
    let mut agent = place.start(&config);
    let run = |arguments: &[&str]| chisme(place.path(), arguments).expect_success();
    run(&["tags", "set", "rack=b7"]);
    run(&["services", "register", "mail", "--port", "25", "--version", "2"]);
    run(&["services", "drain", "file"]);
    let serve = [&["run", "--service", "web:19061", "--"][..], &web("19061")].concat();
    let _program = start(place.path(), &serve);
    until("the web server runs", || {
        place.has(&["checked starting", "file draining", "mail running 2", "web running"])
    });
    run(&["services", "drain", "web"]);
    fs::write(works, "").expect("written");
    until("nine checks have succeeded", || {
        place.has(&["checked running", "file draining", "mail running 2", "web draining"])
    });
    for end in [Agent::leave, Agent::crash] {
        run(&["services", "drain", "checked", "--until-restart"]);
        until("others see it", || {
            place.has(&["checked draining", "file draining", "mail running 2", "web draining"])
        });
        end(&mut agent);
        agent = place.start(&config);
        let expected = ["checked running", "file draining", "mail running 2", "web draining"];
        assert_eq!(place.services(), expected);
        assert_eq!(run(&["tags", "list"]), "rack=b7\nzone=a\n");
    }
    run(&["services", "deregister", "mail"]);
    agent.leave();
    let _agent = place.start(&config);
    assert!(!place.services().concat().contains("mail"));
}

#[test]
fn drain_ends_when_the_service_is_registered_again() {
    let place = AgentFixture::new();
    let config = place.path().join("agent.toml");
    let write = |version: u8| {
        let check = "check = { target = 'exec:true', fall = 100 }";
        let text =
            format!("[[service]]\nname = 'web'\nport = 80\nversion = '{version}'\n{check}\n");
        fs::write(&config, text).expect("written");
    };
    write(1);
    let agent = place.start(&["--config", config.to_str().expect("text")]);
    until("it runs", || place.has(&["web running 1"]));
    let run = |arguments: &[&str]| chisme(place.path(), arguments).expect_success();
    run(&["services", "drain", "web"]);
    write(2);
    agent.signal(Signal::HUP);
    until("the file is read", || place.services()[0].ends_with('2'));
    assert_eq!(place.services(), ["web draining 2"]);
    // First a new version, and then the same offer again.
    for _ in 0..2 {
        let register = ["services", "register", "web", "--port", "80", "--version", "3"];
        run(&[&register[..], &["--check", "exec:true", "--fall", "100"]].concat());
        assert_eq!(place.services(), ["web running 3"]);
        run(&["services", "drain", "web"]);
        assert_eq!(place.services(), ["web draining 3"]);
    }
}

/// The system removes the runtime directory of a user who has logged out.
#[test]
fn agent_stays_in_reach_after_logout() {
    let place = AgentFixture::new();
    let agent = place.start(&[]);
    let serve = [&["run", "--service", "web:19062", "--"][..], &web("19062")].concat();
    let _program = start(place.path(), &serve);
    until("it runs", || place.has(&["web running"]));
    fs::remove_dir_all(place.path()).expect("it is there");
    agent.expect_log(&["the control socket was deleted"]);
    // Longer than the lease of the service.
    whenever_until("the service is registered", secs(12), || place.has(&["web running"]));
}

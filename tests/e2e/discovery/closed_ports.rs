//! A service without a check is withdrawn when its port closes.

/// Only Linux lists its listening sockets.
#[cfg(target_os = "linux")]
mod linux {
    use std::fs;
    use std::io::ErrorKind;
    use std::net::TcpListener;

    use serde_json::json;

    use crate::discovery::fixtures::{AgentFixture, put};
    use crate::harness::{holds_for, secs, until};

    #[test]
    #[cfg_attr(chisme_portable, ignore = "needs the code for Linux")]
    fn service_without_a_check_follows_its_listening_socket() {
        let fixture = AgentFixture::new();
        let agent = fixture.start(&[]);
        let own = fixture.loopback.service(1);
        let port = own.port();
        let register = |more: &str| {
            let command = format!("services register {more} --port {port}");
            agent.run(&command.split(' ').collect::<Vec<_>>()).expect_success();
        };
        register("native");
        register(&format!("remote --address {}", own.ip()));
        put(&agent, "/v1/agent/service/register", &json!({ "Name": "consul", "Port": port }));
        let is = |status: &str| {
            fixture.has(&["consul running", &format!("native {status}"), "remote running"])
        };
        holds_for("a port that was never open means nothing", secs(2), || is("running"));

        let listener = TcpListener::bind(own).expect("the port is free");
        until("the agent has saved that the port is open", || {
            let mut files = fs::read_dir(fixture.path()).expect("list the directory").flatten();
            files.any(|file| {
                fs::read_to_string(file.path()).is_ok_and(|one| one.contains("listener"))
            })
        });
        listener.set_nonblocking(true).expect("set the mode");
        let connection = listener.accept().map_err(|error| error.kind());
        assert_eq!(connection.err(), Some(ErrorKind::WouldBlock), "the agent has connected");
        drop(listener);
        until("the service is withdrawn", || is("failing"));
        assert!(agent.run(&["services"]).stdout.contains("no program listens on TCP port"));

        let _wildcard = TcpListener::bind(("0.0.0.0", port)).expect("the port is free");
        until("the service is back", || is("running"));
    }
}

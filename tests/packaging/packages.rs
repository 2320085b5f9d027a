//! The agent as a daemon: systemd, manual pages, the terminal view, and the files in `packaging`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::harness::cli::{CHISME, chisme_json};
use crate::harness::http::Api;
use crate::harness::needs;
use crate::harness::run::clean;
use crate::harness::wait::{DEADLINE, until_some};
use crate::harness::{Agent, Loopback, Program, Run, Spec, chisme, turn, until};

fn packaging(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging").join(file)
}

fn read(file: &str) -> String {
    std::fs::read_to_string(packaging(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// Returns the documents of a YAML file.
fn yaml(file: &str) -> Vec<Value> {
    use serde::Deserialize;
    let text = read(file);
    let documents = serde_yaml_ng::Deserializer::from_str(&text);
    documents.map(|one| Value::deserialize(one).unwrap_or_else(|e| panic!("{file}: {e}"))).collect()
}

#[test]
fn systemd_learns_state_of_agent() {
    let loopback = Loopback::new();
    let dir = tempfile::tempdir().expect("made");
    let path = dir.path().join("notify");
    let socket = UnixDatagram::bind(&path).expect("bound");
    socket.set_read_timeout(Some(DEADLINE)).expect("set");
    let next = || {
        let mut news = [0; 512];
        let len = socket.recv(&mut news).expect("the agent reports");
        String::from_utf8_lossy(&news[..len]).into_owned()
    };
    let mut agent = Spec::named("n1")
        .bind(&loopback.at(1))
        .no_seeds()
        .env("NOTIFY_SOCKET", path.to_str().expect("text"))
        .env("WATCHDOG_USEC", "300000")
        .start();
    assert_eq!(next(), "READY=1\n");
    for _ in 0..3 {
        assert_eq!(next(), "WATCHDOG=1\nSTATUS=1 members alive, 0 suspected\n");
    }
    agent.signal(Signal::TERM);
    until("the agent reports its leave", || next() == "STOPPING=1\n");
    assert_eq!(agent.expect_end(), Some(0));
}

/// A command on a terminal of its own.
struct Terminal {
    process: Child,
    keys: ChildStdin,
    /// What has appeared there.
    screen: NamedTempFile,
}

impl Terminal {
    /// Runs a shell command for an agent. `script` gives it a terminal, and writes what appears there to a file.
    fn run(command: &str, agent: &Agent) -> Self {
        let screen = NamedTempFile::new().expect("made");
        let mut process = Command::new("script")
            .args(["--quiet", "--flush", "--return", "--command", command])
            .arg(screen.path())
            .env("CHISME_RUNTIME_DIR", agent.dir())
            .env("TERM", "xterm")
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .expect("`script` of util-linux");
        let keys = process.stdin.take().expect("a pipe");
        Self { process, keys, screen }
    }

    /// Waits until a text has appeared, and returns what follows it.
    #[track_caller]
    fn expect(&self, text: &str) -> String {
        until_some(&format!("the terminal shows {text:?}"), || {
            let all = std::fs::read(self.screen.path()).expect("it is there");
            let all = String::from_utf8_lossy(&all).into_owned();
            all.split_once(text).map(|(_, rest)| rest.to_owned())
        })
    }

    fn press(&mut self, keys: &[u8]) {
        self.keys.write_all(keys).expect("written");
    }

    #[track_caller]
    fn expect_end(&mut self) -> Option<i32> {
        let ended = || self.process.try_wait().expect("it is our child");
        until_some("the command has ended", ended).code()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Without its terminal, the command gets SIGHUP.
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("--- the terminal showed {:?}", std::fs::read_to_string(self.screen.path()));
        }
    }
}

const SURVIVOR: &str = "
import signal, time
words = iter(['first', 'second', 'third'])
signal.signal(signal.SIGINT, lambda *_: print(next(words), flush=True))
print('ready', flush=True)
while True:
    time.sleep(0.05)  # a signal just before signal.pause() would wait for the next one
";

/// The terminal sends Ctrl-C to the program, too. Other signals are passed on.
#[test]
fn program_gets_each_signal_once() {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").bind(&loopback.at(1)).no_seeds().start_ready();
    let api = Api::of(n1.dir());
    let status = || api.get("/v1/services").json()[0]["service"]["status"].clone();
    let script = NamedTempFile::new().expect("made");
    std::fs::write(script.path(), SURVIVOR).expect("written");
    let run = format!("{CHISME} run --service job:80 --check exec:true --fall 100");
    // The first line on the terminal is the command itself, which must not contain what is expected.
    let run = format!("echo 'pid'=$$.; exec {run} -- python3 {}", script.path().display());
    let mut terminal = Terminal::run(&run, &n1);
    let pid = terminal.expect("pid=");
    let pid = pid.split_once('.').and_then(|(pid, _)| Pid::from_raw(pid.parse().ok()?));
    let pid = pid.expect("a process id");
    terminal.expect("ready");
    until("the service runs", || status() == "running");

    terminal.press(b"\x03");
    terminal.expect("first");
    assert_eq!(status(), "running", "the program goes on");
    kill_process(pid, Signal::INT).expect("it runs");
    terminal.expect("second");
    assert_eq!(status(), "draining");
    kill_process(pid, Signal::TERM).expect("it runs");
    assert_eq!(terminal.expect_end(), Some(143));
    assert!(!terminal.expect("second").contains("third"));
}

#[test]
fn agent_leaves_when_its_terminal_closes() {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").bind(&loopback.at(1)).no_seeds().start_ready();
    // Tests that run under `nohup` ignore SIGHUP, and so would this agent.
    let command = format!(
        "exec env --default-signal=HUP {CHISME} agent --name n2@chisme.test --bind {} --connect {} \
         --cookie 'a cookie that only the tests know'",
        loopback.at(2),
        loopback.at(1)
    );
    let terminal = Terminal::run(&command, &n1);
    n1.expect("up", "n2@chisme.test");
    drop(terminal);
    n1.expect("left", "n2@chisme.test");
}

#[test]
fn background_agent_outlives_its_shell_and_reloads() {
    let n1 = Spec::named("n1").bind("127.0.0.1:0").no_seeds().start_ready();
    let log = n1.dir().join("log");
    // With job control, the agent is not in the foreground, so it gets no SIGHUP when the shell exits.
    let command = format!(
        "set -m; timeout --foreground 120 env --default-signal=HUP {CHISME} agent --name n2@chisme.test \
         --bind 127.0.0.1:0 --connect none --cookie secret 2>{} & read line",
        log.display()
    );
    let has_logged = |text| std::fs::read_to_string(&log).is_ok_and(|log| log.contains(text));
    let mut terminal = Terminal::run(&command, &n1);
    until("it has started", || has_logged("is ready"));
    terminal.press(b"\n");
    until("it notices the exit of the shell", || has_logged("the terminal is gone"));
    let status = chisme_json(n1.dir(), &["status", "--json", "--node", "n2"]);
    let pid = Pid::from_raw(status["pid"].to_string().parse().expect("a number"));
    kill_process(pid.expect("not zero"), Signal::HUP).expect("it runs");
    until("it has reloaded", || has_logged("SIGHUP: neither cookie"));
    n1.run(&["leave", "--node", "n2"]).expect_success();
}

#[test]
fn terminal_shows_members_services_and_events() {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").bind(&loopback.at(1)).no_seeds().start_ready();
    // Tests that run in the background of a shell ignore Ctrl-C, and so would this command.
    let command = format!("exec env --default-signal=INT {CHISME} watch");
    let mut terminal = Terminal::run(&command, &n1);
    terminal.expect("n1@chisme.test (this node)");
    terminal.expect("ready");
    let n2 = Spec::named("n2").bind(&loopback.at(2)).seeds(&[&loopback.at(1)]).start_ready();
    terminal.expect("2 up");
    n2.run(&["services", "register", "billing", "--port", "80"]).expect_success();
    terminal.expect("billing");
    terminal.press(b"\x03");
    assert_eq!(terminal.expect_end(), Some(130));
    let mut terminal = Terminal::run(&command, &n1);
    terminal.expect("q ends this");
    terminal.press(b"q");
    assert_eq!(terminal.expect_end(), Some(0));
}

/// Each value of the configuration file, the environment and the command line is shown with its origin.
#[test]
fn check_shows_settings_with_their_origins() {
    let dir = tempfile::tempdir().expect("made");
    let config = dir.path().join("agent.toml");
    std::fs::write(&config, "cluster = 'red'\nmax_members = 7\n").expect("written");
    let mut check = Command::new(CHISME);
    clean(&mut check).env("CHISME_COOKIE", "a cookie of the tests").env("CHISME_MAX_MEMBERS", "8");
    check.args(["check", "--sname", "n1@a", "--config", config.to_str().expect("text")]);
    let shown = Run::of(&mut check).expect_success();
    let has =
        |words: &[&str]| shown.lines().any(|line| words.iter().all(|word| line.contains(word)));
    assert!(has(&["cluster", "red", "`cluster` in", "agent.toml"]), "{shown}");
    assert!(has(&["max_members", "8", "CHISME_MAX_MEMBERS"]), "{shown}");
    assert!(has(&["sname", "n1@a", "--sname"]) && !shown.contains("a cookie of"), "{shown}");
    check.env("CHISME_MAX_MEMBERS", "many");
    Run::of(&mut check).expect_refused(&["CHISME_MAX_MEMBERS", "above 0"]);
}

#[test]
fn each_command_has_manual_page() {
    let dir = tempfile::tempdir().expect("made");
    let target = dir.path().join("man1");
    chisme(dir.path(), &["man", target.to_str().expect("text")]).expect_success();
    for page in ["chisme.1", "chisme-agent.1", "chisme-services-register.1"] {
        let text = std::fs::read_to_string(target.join(page)).expect(page);
        assert!(text.contains(".SH SYNOPSIS") && !text.contains('\x1b'), "{page}: {text}");
    }
}

#[test]
fn systemd_accepts_unit() {
    let Some(analyze) = needs::tool("systemd-analyze") else { return };
    // The unit must not depend on what is installed here.
    let dir = tempfile::tempdir().expect("made");
    let unit = dir.path().join("chisme.service");
    let text = read("systemd/chisme.service").replace("/usr/bin/chisme", CHISME);
    std::fs::write(&unit, text.replace("Documentation=man:chisme-agent(1)\n", ""))
        .expect("written");
    let path = unit.to_str().expect("text");
    let complaints = Run::of(Command::new(&analyze).args(["verify", "--man=no", path]));
    assert!(complaints.succeeded(), "{complaints}");
    let rating = Run::of(Command::new(&analyze).args([
        "security",
        "--offline=true",
        "--threshold=15",
        path,
    ]));
    assert!(rating.succeeded(), "an exposure above 1.5: {rating}");
}

#[test]
fn debian_package_runs_with_its_own_settings() {
    if needs::tool("dpkg-deb").is_none() {
        return;
    }
    let loopback = Loopback::new();
    let dir = tempfile::tempdir().expect("made");
    let path = |file: &str| dir.path().join(file).to_str().expect("text").to_owned();
    let mut build = Command::new(packaging("build.sh"));
    let build = build.args(["deb", &path("chisme.deb")]).env("BINARY", CHISME);
    // The test binary is large, so compressing it would take a minute.
    Run::of(build.env("DPKG_DEB_COMPRESSOR_TYPE", "none")).expect_success();
    Run::of(Command::new("dpkg-deb").args(["--extract", &path("chisme.deb"), &path("root")]))
        .expect_success();

    let unit = std::fs::read_to_string(path("root/lib/systemd/system/chisme.service"));
    let unit = unit.expect("a unit");
    let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).expect("a command");
    let example = std::fs::read_to_string(path("root/usr/share/doc/chisme/agent.toml"));
    let settings = example.expect("an example").replace("/etc/chisme/cookie", &path("cookie"));
    std::fs::write(path("agent.toml"), settings).expect("written");
    let words: Vec<String> = start
        .split(' ')
        .map(|word| match word {
            "/usr/bin/chisme" => path("root/usr/bin/chisme"),
            "/etc/chisme/agent.toml" => path("agent.toml"),
            "/run/chisme" => path("run"),
            other => other.to_owned(),
        })
        .collect();
    let program = || clean_command(&words[0]);
    Run::of(program().args(["cookie", "--output", &path("cookie")])).expect_success();
    let bind = loopback.at(1);
    let agent =
        Program::start(program().args(&words[1..]).args(["--bind", &bind, "--connect", "none"]));
    agent.expect("is ready");
    let members = chisme(&dir.path().join("run"), &["members"]).expect_success();
    assert!(members.contains("node@"), "{members}");
}

#[test]
fn python_wheel_installs_the_program() {
    if !needs::python_module("wheel") || !needs::python_module("pip") {
        return;
    }
    turn::take();
    let dir = tempfile::tempdir().expect("made");
    let mut build = Command::new(packaging("build.sh"));
    Run::of(build.arg("wheel").arg(dir.path()).env("BINARY", CHISME)).expect_success();
    let mut files = std::fs::read_dir(dir.path()).expect("it is there");
    let wheel = files.next().expect("a wheel").expect("readable").path();
    let target = dir.path().join("installed");
    let mut pip = Command::new("python3");
    pip.args(["-m", "pip", "install", "--quiet", "--no-index", "--target"]);
    Run::of(pip.arg(&target).arg(wheel)).expect_success();
    let version = Run::of(Command::new(target.join("bin/chisme")).arg("--version"));
    assert!(version.expect_success().starts_with("chisme "));
}

fn clean_command(program: &str) -> Command {
    let mut command = Command::new(program);
    clean(&mut command);
    command
}

#[test]
fn metrics_suit_prometheus_and_dashboard() {
    let loopback = Loopback::new();
    let n1 = Spec::named("n1").bind(&loopback.at(1)).no_seeds().start_ready();
    let n2 = Spec::named("n2").bind(&loopback.at(2)).seeds(&[&loopback.at(1)]).start_ready();
    n1.expect("up", "n2@chisme.test");
    let dashboard: Value = serde_json::from_str(&read("grafana.json")).expect("JSON");
    let mut asked = BTreeSet::new();
    for panel in dashboard["panels"].as_array().expect("panels") {
        for target in panel["targets"].as_array().expect("targets") {
            let query = target["expr"].as_str().expect("a query");
            let words = query.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            asked.extend(words.filter(|word| word.starts_with("chisme_")).map(str::to_owned));
        }
    }
    assert!(asked.len() >= 7, "{asked:?}");
    let api = Api::of(n2.dir());
    until(&format!("/metrics has {asked:?}"), || {
        let metrics = api.get("/metrics").body;
        let has = |name| {
            metrics.contains(&format!("\n{name}{{")) || metrics.contains(&format!("\n{name} "))
        };
        asked.iter().all(has)
    });
    let none_down = "chisme_member_events_total{event=\"down\"} 0\n";
    assert!(api.get("/metrics").body.contains(none_down), "Prometheus has to see the first one");
    let Some(promtool) = needs::tool("promtool") else { return };
    let metrics = NamedTempFile::new().expect("made");
    std::fs::write(metrics.path(), api.get("/metrics").body).expect("written");
    let mut check = Command::new("sh");
    check.args(["-c", r#""$0" check metrics <"$1""#]).arg(promtool).arg(metrics.path());
    Run::of(&mut check).expect_success();
}

/// Returns the variables of the agent in a container of a manifest, as the engine would set them.
fn variables(container: &Value) -> BTreeMap<String, String> {
    let entries = container["env"].as_array().expect("variables").iter();
    let named = entries.map(|entry| {
        let name = entry["name"].as_str().expect("a name").to_owned();
        let value = match entry["value"].as_str() {
            Some(value) => value.replace("$(POD_NAME)", "pod-7"),
            None if name == "POD_NAME" => "pod-7".to_owned(),
            None => "a-cookie-from-a-secret".to_owned(),
        };
        (name, value)
    });
    named.collect()
}

#[test]
fn agent_runs_as_kubernetes_manifests_say() {
    // An agent that is alone is ready after 10 s.
    std::thread::scope(|scope| {
        for file in ["agents.yaml", "statefulset.yaml", "sidecar.yaml"] {
            scope.spawn(|| expect_agent_to_run(file));
        }
    });
    let policy = &yaml("kubernetes/network-policy.yaml")[0]["spec"];
    let agents = &yaml("kubernetes/agents.yaml")[1]["spec"];
    assert_eq!(policy["podSelector"], agents["selector"]);
    let ports = |list: &Value, number: &str| -> BTreeSet<String> {
        let ports = list.as_array().expect("ports").iter();
        ports.map(|port| format!("{} {}", port["protocol"], port[number])).collect()
    };
    let rules = policy["ingress"].as_array().expect("rules").iter();
    let allowed: BTreeSet<_> = rules.flat_map(|rule| ports(&rule["ports"], "port")).collect();
    let agent = &agents["template"]["spec"]["containers"][0];
    let mut wanted = ports(&agent["ports"], "containerPort");
    // No container opens it: there, agents ask the kernel.
    wanted.insert("\"UDP\" 4746".to_owned());
    assert_eq!(allowed, wanted);
}

fn find(list: &Value, is_wanted: impl Fn(&Value) -> bool) -> &Value {
    let mut entries = list.as_array().expect("a list").iter();
    entries.find(|one| is_wanted(one)).unwrap_or_else(|| panic!("not in {list:#}"))
}

/// Checks that the parts of a manifest fit together, and runs an agent with its arguments and variables.
fn expect_agent_to_run(file: &str) {
    let documents = yaml(&format!("kubernetes/{file}"));
    let kind = |kind: &str| documents.iter().find(|one| one["kind"] == kind);
    let service = &kind("Service").expect(file)["spec"];
    let workload = &kind("Deployment").or_else(|| kind("StatefulSet")).expect(file)["spec"];
    let pod = &workload["template"];
    assert_eq!(service["selector"], pod["metadata"]["labels"], "{file}");
    assert_eq!(workload["selector"]["matchLabels"], pod["metadata"]["labels"], "{file}");
    let containers = ["containers", "initContainers"].map(|key| pod["spec"][key].as_array());
    let mut containers = containers.into_iter().flatten().flatten();
    let agent = containers.find(|one| one["image"] == "chisme").expect("an agent");
    let ports = agent["ports"].as_array().expect("ports");
    for port in service["ports"].as_array().expect("ports") {
        let same = |one: &&Value| {
            one["containerPort"] == port["port"] && one["protocol"] == port["protocol"]
        };
        assert!(ports.iter().any(|one| same(&one)), "{file}: {port}");
    }

    // Only the addresses are those of this test.
    let loopback = Loopback::new();
    let dir = tempfile::tempdir().expect("made");
    let mut variables = variables(agent);
    let mut spec = Spec::plain(&variables["CHISME_NAME"]).no_seeds();
    let seed = &kind("Service").expect(file)["metadata"]["name"];
    assert_eq!(variables.remove("CHISME_CONNECT").as_deref(), seed.as_str(), "{file}");
    let http = variables.remove("CHISME_HTTP").expect("an address");
    let http = http.replace("[::]", &loopback.ip(1).to_string());
    assert!(http.ends_with(":4780"));
    for (name, value) in variables {
        spec = spec.env(&name, &value);
    }
    let mut arguments = agent["args"].as_array().expect("arguments").clone();
    assert_eq!(arguments.remove(0), "agent", "{file}");
    let mut config_dir = None;
    if let Some(config) = kind("ConfigMap") {
        let name = &config["metadata"]["name"];
        let volume = find(&pod["spec"]["volumes"], |one| one["configMap"]["name"] == *name);
        let mount = find(&agent["volumeMounts"], |one| one["name"] == volume["name"]);
        config_dir = mount["mountPath"].as_str();
        for (name, text) in config["data"].as_object().expect("files") {
            std::fs::write(dir.path().join(name), text.as_str().expect("text")).expect("written");
        }
    }
    for argument in &arguments {
        let argument = argument.as_str().expect("text");
        let file = config_dir.and_then(|mount| argument.strip_prefix(mount));
        let file = file.map(|file| format!("{}{file}", dir.path().display()));
        spec = spec.args(&[file.as_deref().unwrap_or(argument)]);
    }
    let _agent = spec.bind(&loopback.at(1)).args(&["--http", &http]).start_ready();
    let api = Api::Tcp(http);
    for probe in ["readinessProbe", "livenessProbe", "startupProbe"] {
        let Some(path) = agent[probe]["httpGet"]["path"].as_str() else { continue };
        assert_eq!(agent[probe]["httpGet"]["port"], "http");
        until(&format!("{file}: {path} succeeds"), || api.get(path).status == 200);
    }
}

//! Runs agents in local Docker containers, using `packaging/compose.yaml`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::harness::cli::CHISME;
use crate::harness::files::build_script;
use crate::harness::http::Api;
use crate::harness::run::clean;
use crate::harness::wait::until_some;
use crate::harness::{Program, Run, chisme, cpu_lock, until};

/// The image under test. Its base image, [`LIBRARIES`], holds the test binary's shared libraries.
const IMAGE: &str = "chisme-test";
const LIBRARIES: &str = "chisme-test-libraries";

fn run(command: &mut Command) -> String {
    Run::of(command).expect_success()
}

fn docker(arguments: &[&str]) -> String {
    run(Command::new("docker").args(arguments)).trim().to_owned()
}

/// Returns the Compose plugin's command, or else the standalone program's.
fn compose_program() -> &'static str {
    let plugin = Run::of(Command::new("docker").args(["compose", "version"]));
    if plugin.succeeded() { "docker compose" } else { "docker-compose" }
}

/// Builds the image from the binary under test. Unlike a release build, that binary is dynamically
/// linked, so the base image must provide its libraries.
fn build_image() {
    let build = || {
        let mut build = build_script();
        build.arg("image").env("CHISME_IMAGE", IMAGE);
        build
    };
    let refused = Run::of(&mut build());
    assert!(refused.stderr.contains("the binary is not static"), "{refused}");
    assert!(!refused.succeeded());
    let libraries = format!(
        "tar --create --dereference --absolute-names $(ldd {CHISME} | grep -o '/[^ ]*') | docker import - {LIBRARIES}"
    );
    run(Command::new("sh").args(["-c", &libraries]));
    run(build().env("BASE", LIBRARIES));
}

/// A Compose project. Dropping it removes its containers, network and images.
struct Project {
    name: String,
    file: String,
}

impl Project {
    fn compose(&self, arguments: &[&str]) -> String {
        let mut command = Command::new("env");
        command.args(compose_program().split(' '));
        let command = command.args(["--project-name", &self.name, "--file", &self.file]);
        command.env("CHISME_COOKIE", "5a".repeat(32));
        run(command.env("CHISME_IMAGE", IMAGE).env("CHISME_HTTP_WRITE", "true").args(arguments))
    }

    /// Scales the project to `count` containers.
    fn scale(&self, count: usize) {
        self.compose(&["up", "--detach", "--scale", &format!("node={count}")]);
    }

    /// Runs the commands of the Docker guide, and checks that they split and heal the cluster.
    fn follow_partition_recipe(&self, nodes: &[Node]) {
        let guide = include_str!("../../../crates/chisme-book/src/how-to/docker.md");
        let (_, recipe) = guide.split_once("## Partition a Compose cluster").expect("the section");
        let mut blocks = recipe.split("```").filter_map(|block| block.strip_prefix("sh\n"));
        let setup = blocks.next().expect("the guide defines a function");
        for expected in [[2, 2, 3, 3, 3], [5; 5]] {
            let commands = format!("{setup}{}", blocks.next().expect("the guide calls it"));
            // The test runs as root already, and sudo may not be installed.
            let commands = commands.replace("sudo ", "");
            let mut shell = Command::new("sh");
            shell.env("COMPOSE_FILE", &self.file).env("COMPOSE_PROJECT_NAME", &self.name);
            let compose = compose_program();
            run(shell.args(["-ec", &commands.replace("docker compose", compose)]));
            until(&format!("the nodes see {expected:?} members"), || {
                let mut up: Vec<_> = nodes.iter().map(Node::up).collect();
                up.sort_unstable();
                up == expected
            });
        }
    }

    fn nodes(&self) -> Vec<Node> {
        let filter = format!("label=com.docker.compose.project={}", self.name);
        let ids = docker(&["ps", "--quiet", "--filter", &filter]);
        ids.lines().map(|id| Node { id: id.to_owned() }).collect()
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        self.compose(&["down", "--volumes", "--timeout", "2"]);
        docker(&["image", "rm", "--force", IMAGE, LIBRARIES]);
    }
}

/// A container with an agent.
struct Node {
    id: String,
}

impl Node {
    fn name(&self) -> String {
        format!("node@{}", self.id)
    }

    fn volumes(&self) -> BTreeSet<String> {
        let names =
            docker(&["inspect", "--format", "{{range .Mounts}}{{.Name}} {{end}}", &self.id]);
        names.split_whitespace().map(str::to_owned).collect()
    }

    /// Starts the `sidecar.py` example in the container's network namespace.
    fn start_service(&self) -> Program {
        let pid = docker(&["inspect", "--format", "{{.State.Pid}}", &self.id]);
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/sidecar.py");
        let mut python = Command::new("nsenter");
        python.args([
            &format!("--net=/proc/{pid}/ns/net"),
            "python3",
            script,
            "127.0.0.1:4780",
            "8000",
        ]);
        Program::start(&mut python)
    }

    /// Returns how many `hello` instances the agent knows, or `None` while it is still syncing.
    fn services(&self) -> Option<usize> {
        self.query("instances hello").as_array().map(Vec::len)
    }

    /// Returns how many members the agent considers alive.
    fn alive(&self) -> u64 {
        // Default to 0 because the agent may still be starting.
        self.query("status")["health"]["alive"].as_u64().unwrap_or_default()
    }

    /// Returns how many members are alive or suspect, including the agent itself.
    fn up(&self) -> usize {
        docker(&["exec", &self.id, "chisme", "nodes"]).lines().count() + 1
    }

    /// Runs a client command in the container and returns its JSON output or null. Ignores the
    /// exit status, which is nonzero for an empty result.
    fn query(&self, command: &str) -> Value {
        let mut docker = Command::new("docker");
        let docker = docker.args(["exec", &self.id, "chisme"]).args(command.split(' '));
        let run = Run::of(docker.arg("--json"));
        serde_json::from_str(&run.stdout).unwrap_or_default()
    }

    /// Waits for the agent to report `event` for `peer`. Returns the time elapsed between `since`
    /// and the event.
    fn expect(&self, event: &str, peer: &str, since: SystemTime) -> Duration {
        let start = u64::try_from(since.duration_since(UNIX_EPOCH).expect("after 1970").as_nanos())
            .expect("before 2554");
        until_some(&format!("{} sees {event} {peer}", self.name()), || {
            let log =
                Command::new("docker").args(["logs", &self.id]).output().expect("run the command");
            let text = String::from_utf8(log.stdout).expect("valid UTF-8");
            let mut lines = text.lines().map(|line| -> Value {
                serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}"))
            });
            let t = lines.find_map(|line| {
                let t = line["t"].as_u64().filter(|&t| t >= start);
                t.filter(|_| line["event"] == event && line["peer"] == peer)
            });
            t.map(|t| Duration::from_nanos(t - start))
        })
    }
}

fn expect_complete(nodes: &[Node]) {
    until(&format!("{} containers know each other", nodes.len()), || {
        nodes.iter().all(|node| node.alive() == nodes.len() as u64)
    });
}

#[test]
#[ignore = "needs root, Docker Compose, nsenter, nft and python3"]
fn containers_form_cluster_and_survive_faults() {
    cpu_lock::acquire();
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("packaging");
    build_image();
    let file = packaging.join("compose.yaml").to_str().expect("valid UTF-8").to_owned();
    let project = Project { name: format!("chisme-test-{}", std::process::id()), file };

    let started = Instant::now();
    project.scale(5);
    let mut nodes = project.nodes();
    assert_eq!(nodes.len(), 5);
    expect_complete(&nodes);
    let formed = started.elapsed();
    assert_eq!(project.compose(&["exec", "-T", "node", "chisme", "nodes"]).lines().count(), 4);
    let port = docker(&["port", &nodes[0].id, "4780"]);
    let published = Api::Tcp(port.lines().next().expect("a port").to_owned());
    assert_eq!(published.get("/ready").status, 200);
    assert_eq!(published.send("POST", "/v1/leave", "", "").status, 403);

    project.follow_partition_recipe(&nodes);

    let services = [0, 1].map(|n| nodes[n].start_service());
    until("all know both services", || nodes.iter().all(|node| node.services() == Some(2)));
    services.iter().for_each(|service| {
        service.expect("hello from 8000");
    });
    let [first, _second] = services;
    let since = SystemTime::now();
    drop(first);
    let host = nodes[0].name();
    let forgotten =
        nodes[1..].iter().map(|node| node.expect("updated", &host, since)).max().expect("others");
    until("all know one service", || nodes.iter().all(|node| node.services() == Some(1)));

    docker(&["exec", &nodes[0].id, "chisme", "tags", "set", "rack=b7"]);
    docker(&["restart", &nodes[0].id]);
    expect_complete(&nodes);
    assert_eq!(nodes[0].query("tags")["rack"], "b7", "a restart keeps the state");
    assert!(nodes[0].volumes().is_disjoint(&nodes[1].volumes()));

    let killed = nodes.pop().expect("five");
    let since = SystemTime::now();
    docker(&["kill", &killed.id]);
    let known =
        nodes.iter().map(|node| node.expect("down", &killed.name(), since)).max().expect("others");

    let cut_off = nodes.pop().expect("four");
    let network = format!("{}_default", project.name);
    let since = SystemTime::now();
    docker(&["network", "disconnect", &network, &cut_off.id]);
    let missed =
        nodes.iter().map(|node| node.expect("down", &cut_off.name(), since)).max().expect("others");
    let since = SystemTime::now();
    docker(&["network", "connect", &network, &cut_off.id]);
    let back =
        nodes.iter().map(|node| node.expect("up", &cut_off.name(), since)).max().expect("others");
    nodes.push(cut_off);
    expect_complete(&nodes);

    let volumes: Vec<_> = nodes.iter().chain([&killed]).flat_map(Node::volumes).collect();
    project.scale(2);
    // Scaling down may leave volumes behind. Those that are in use cannot be removed.
    Run::of(Command::new("docker").args(["volume", "rm"]).args(volumes));
    let rest = project.nodes();
    assert_eq!(rest.len(), 2);
    expect_complete(&rest);
    println!(
        "containers: 5 started and complete after {formed:.1?}; a service that died unknown to all after \
         {forgotten:.1?}; a killed one known to all after {known:.3?}; a \
         disconnected one after {missed:.1?}; connected again after {back:.1?}"
    );
}

/// Each health check leaves an orphan process. The agent runs as PID 1, so it inherits the orphans
/// and must reap them.
#[test]
#[ignore = "needs root and unshare"]
fn agent_reaps_orphans_as_pid_1() {
    let folder = tempfile::tempdir().expect("create a temp dir");
    // Keep the name short because the kernel truncates process names to 15 characters.
    let name = format!("orphan{}", std::process::id() % 10_000_000);
    let script = folder.path().join(&name);
    std::fs::copy("/bin/sleep", &script).expect("copy the file");
    let checks = folder.path().join("checks");
    let check = format!("exec:echo >>{}; {} 0.01 &", checks.display(), script.display());
    let config = folder.path().join("agent.toml");
    let service = "[[service]]\nname = \"billing\"\nport = 9002\n";
    let text = format!("{service}check = {{ target = {check:?}, interval = \"100ms\" }}\n");
    std::fs::write(&config, text).expect("write the file");
    let mut command = Command::new("unshare");
    command.args(["--pid", "--fork", "--mount-proc", "--kill-child"]);
    command.arg(CHISME);
    command.args(["agent", "--name", "a@b.test", "--connect", "none", "--bind", "127.0.0.1:0"]);
    command.arg("--runtime-dir").arg(folder.path().join("run")).arg("--config").arg(&config);
    clean(&mut command).env("CHISME_COOKIE", "5a".repeat(32));
    let _agent = Program::start(&mut command);
    until("twelve checks have run", || {
        std::fs::read_to_string(&checks).is_ok_and(|lines| lines.lines().count() >= 12)
    });
    // Allow up to two recent zombies. Without reaping, there would be about a dozen by now.
    until("the orphans are reaped", || {
        let processes =
            std::fs::read_dir("/proc").expect("list the directory").filter_map(Result::ok);
        let zombies = processes.filter(|entry| {
            let stat = std::fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
            stat.contains(&format!("({name}) Z"))
        });
        zombies.count() <= 2
    });
    // Check that the agent is still running because its exit would also have cleared the zombies.
    chisme(&folder.path().join("run"), &["status"]).expect_success();
}

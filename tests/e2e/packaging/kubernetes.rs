//! Runs an agent with the settings from each Kubernetes manifest.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::harness::files::read;
use crate::harness::http::Api;
use crate::harness::{Loopback, Spec, temp_dir, until};

/// Returns the documents of a YAML file.
fn yaml(file: &str) -> Vec<Value> {
    use serde::Deserialize;
    let text = read(file);
    let documents = serde_yaml_ng::Deserializer::from_str(&text);
    documents.map(|one| Value::deserialize(one).unwrap_or_else(|e| panic!("{file}: {e}"))).collect()
}

/// Returns a container's environment variables, with sample values for the pod's fields.
fn variables(container: &Value) -> BTreeMap<String, String> {
    let entries = container["env"].as_array().expect("variables").iter();
    let named = entries.map(|entry| {
        let name = entry["name"].as_str().expect("a name").to_owned();
        let value = match entry["value"].as_str() {
            Some(value) => {
                value.replace("$(POD_NAME)", "pod-7").replace("$(POD_NAMESPACE)", "shop")
            }
            None => "from-the-pod".to_owned(),
        };
        (name, value)
    });
    named.collect()
}

#[test]
fn agent_runs_with_each_kubernetes_manifest() {
    std::thread::scope(|scope| {
        for file in ["agents.yaml", "statefulset.yaml", "sidecar.yaml", "leader.yaml"] {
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
    let wanted = ports(&agent["ports"], "containerPort");
    assert_eq!(allowed, wanted);
}

#[test]
fn headless_service_selects_traefik_pods() {
    let service = &yaml("kubernetes/sidecar.yaml")[0]["spec"];
    let pod = &yaml("kubernetes/traefik.yaml")[1]["spec"]["template"];
    assert!(selects(&service["selector"], pod));
}

/// A namespace with a ResourceQuota refuses a pod in which a container lacks one of the requests.
#[test]
fn each_container_requests_cpu_and_memory() {
    for file in ["agents.yaml", "statefulset.yaml", "sidecar.yaml", "leader.yaml", "traefik.yaml"] {
        for document in yaml(&format!("kubernetes/{file}")) {
            for container in containers(&document["spec"]["template"]) {
                let requests = &container["resources"]["requests"];
                let has_both = requests["cpu"].is_string() && requests["memory"].is_string();
                assert!(has_both, "{file}: {} requests {requests}", container["name"]);
            }
        }
    }
}

/// Returns a pod's containers, including its sidecars.
fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let lists = ["containers", "initContainers"].map(|key| pod["spec"][key].as_array());
    lists.into_iter().flatten().flatten()
}

fn selects(selector: &Value, pod: &Value) -> bool {
    let labels = selector.as_object().expect("labels");
    labels.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value)
}

fn find(list: &Value, is_wanted: impl Fn(&Value) -> bool) -> &Value {
    let mut entries = list.as_array().expect("a list").iter();
    entries.find(|one| is_wanted(one)).unwrap_or_else(|| panic!("not in {list:#}"))
}

/// Checks that a manifest is consistent and runs an agent with its arguments and environment.
fn expect_agent_to_run(file: &str) {
    let documents = yaml(&format!("kubernetes/{file}"));
    let kind = |kind: &str| documents.iter().find(|one| one["kind"] == kind);
    let service = &kind("Service").expect(file)["spec"];
    let workload = &kind("Deployment").or_else(|| kind("StatefulSet")).expect(file)["spec"];
    let pod = &workload["template"];
    assert!(selects(&service["selector"], pod), "{file}");
    assert!(selects(&workload["selector"]["matchLabels"], pod), "{file}");
    let agent = containers(pod).find(|one| one["image"] == "chisme").expect("an agent");
    let ports = agent["ports"].as_array().expect("ports");
    for port in service["ports"].as_array().expect("ports") {
        let same = |one: &&Value| {
            one["containerPort"] == port["port"] && one["protocol"] == port["protocol"]
        };
        assert!(ports.iter().any(|one| same(&one)), "{file}: {port}");
    }

    // Run the agent with the manifest's settings, replacing only addresses, seeds, paths and the
    // cookie.
    let loopback = Loopback::new();
    let dir = temp_dir();
    let mut variables = variables(agent);
    let mut spec = Spec::plain(&variables["CHISME_NAME"]).no_seeds();
    let seed = &kind("Service").expect(file)["metadata"]["name"];
    assert_eq!(variables.remove("CHISME_CONNECT").as_deref(), seed.as_str(), "{file}");
    let http = variables.remove("CHISME_HTTP").expect("an address");
    assert_eq!(http, "[::]:4780", "{file}");
    let http = loopback.http(1).to_string();
    let secret = find(&pod["spec"]["volumes"], |one| one["secret"]["secretName"] == "chisme");
    let mount = find(&agent["volumeMounts"], |one| one["name"] == secret["name"]);
    let cookie_file = format!("{}/cookie", mount["mountPath"].as_str().expect("a path"));
    assert_eq!(variables.remove("CHISME_COOKIE_FILE"), Some(cookie_file), "{file}");
    assert_eq!(variables["CHISME_REQUIRE_SEEDS"], "true", "{file}");
    assert!(!variables.contains_key("CHISME_HTTP_WRITE"), "{file}: writes would need a token");
    spec = spec.cookie("a-cookie-from-a-secret");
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
            std::fs::write(dir.path().join(name), text.as_str().expect("a string"))
                .expect("write the file");
        }
    }
    for argument in &arguments {
        let argument = argument.as_str().expect("a string");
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

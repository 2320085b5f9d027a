//! Parses Consul service and check definitions and translates them to chisme's types.
//!
//! Consul ignores the case of field names, and clients rely on that. An unsupported field is
//! rejected if it would change the meaning of a check. So is a field that Consul does not know,
//! which may be a misspelled check.

use std::collections::BTreeMap;
use std::time::Duration;

use chisme::Service;
use chisme::internal::{Location, NodeAddresses, with_location};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::check_status::CheckStatus;
use crate::api::formats::duration;
use crate::api::health_check::{CheckPlan, CheckTarget};
use crate::api::http_request::{Body, Headers, HttpMethod};
use crate::services::desired::change::{NewCheck, Scope};
use crate::services::desired::check::{self, CheckKind};
use crate::services::extras::Extras;

/// The fields of a service and of a check that Consul accepts, and that have no effect here.
const IGNORED_SERVICE_FIELDS: [&str; 7] =
    ["token", "namespace", "partition", "locality", "proxy", "socketpath", "ports"];
const IGNORED_CHECK_FIELDS: [&str; 8] = [
    "token",
    "namespace",
    "partition",
    "outputmaxsize",
    "failuresbeforewarning",
    "h2pingusetls",
    "proxyhttp",
    "proxygrpc",
];

/// Consul's default check timeout.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

/// Consul's default timeout for a script.
const DEFAULT_SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);

const SCRIPT_HINT: &str = "put its file into the agent's --config directory, or use `chisme services register --check exec:COMMAND`";

/// `MAX_ID_CHARS` is the maximum length of a check's ID or name. `MAX_TEXT_CHARS` is the maximum
/// length of its notes or output.
const MAX_ID_CHARS: usize = 256;
const MAX_TEXT_CHARS: usize = 1_024;

/// Where a definition comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A request, which must not be able to run commands on this host.
    Request,
    File,
}

/// The body of `/v1/agent/service/register`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ServiceDefinition {
    name: String,
    id: String,
    address: String,
    port: u16,
    tags: Vec<String>,
    meta: BTreeMap<String, String>,
    weights: Weights,
    #[serde(rename = "taggedaddresses")]
    tagged_addresses: BTreeMap<String, Value>,
    #[serde(rename = "enabletagoverride")]
    enable_tag_override: bool,
    check: Option<CheckDefinition>,
    checks: Vec<CheckDefinition>,
    kind: String,
    connect: Option<Value>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Weights {
    passing: Option<u16>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

/// One of a service's `TaggedAddresses`.
#[derive(Default, Deserialize)]
#[serde(default, expecting = "a tagged address with an Address and a Port")]
struct AddressDefinition {
    address: String,
    port: u16,
}

/// The body of `/v1/agent/check/register`, or a check in a service definition.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct CheckDefinition {
    #[serde(alias = "checkid")]
    id: String,
    name: String,
    notes: String,
    #[serde(rename = "serviceid")]
    service_id: String,
    status: Option<CheckStatus>,
    ttl: Option<Value>,
    http: String,
    tcp: String,
    grpc: String,
    #[serde(alias = "scriptargs")]
    args: Vec<String>,
    script: String,
    interval: Option<Value>,
    timeout: Option<Value>,
    #[serde(rename = "tlsskipverify")]
    tls_skip_verify: bool,
    #[serde(rename = "deregistercriticalserviceafter")]
    deregister_after: Option<Value>,
    #[serde(rename = "successbeforepassing")]
    rise: u16,
    #[serde(rename = "failuresbeforecritical")]
    fall: u16,
    method: Option<HttpMethod>,
    header: Headers,
    body: Option<Body>,
    #[serde(rename = "disableredirects")]
    disable_redirects: bool,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

/// The body of `/v1/agent/check/update`.
#[derive(Deserialize)]
pub(crate) struct CheckUpdate {
    pub(crate) status: CheckStatus,
    #[serde(default)]
    pub(crate) output: String,
}

/// Parses a request body, or a definition in a file.
pub(crate) fn parse<T: DeserializeOwned>(body: Value) -> Result<T, String> {
    serde_json::from_value(normalize(body)).map_err(|error| format!("invalid definition: {error}"))
}

/// Lowercases field names and removes their underscores. Also drops fields that are null, false or
/// empty, because Go clients send these values for unset fields.
fn normalize(value: Value) -> Value {
    let fields = match value {
        Value::Array(items) => return items.into_iter().map(normalize).collect(),
        Value::Object(fields) => fields,
        other => return other,
    };
    let mut normalized = Map::new();
    for (name, value) in fields {
        let name = name.to_ascii_lowercase().replace('_', "");
        let is_zero = [Value::Null, json!(""), json!(false), json!({}), json!([])].contains(&value);
        if is_zero && name != "sidecarservice" {
            continue;
        }
        // Leave these maps untouched because their keys are user data rather than field names.
        let is_user_map = matches!(name.as_str(), "meta" | "taggedaddresses" | "header");
        normalized.insert(name, if is_user_map { value } else { normalize(value) });
    }
    Value::Object(normalized)
}

fn refuse_unknown(
    fields: &BTreeMap<String, Value>,
    ignored: &[&str],
    examples: &str,
) -> Result<(), String> {
    match fields.keys().find(|field| !ignored.contains(&field.as_str())) {
        Some(field) => {
            Err(format!("unknown field {:?}: expected a field such as {examples}", shorten(field)))
        }
        None => Ok(()),
    }
}

pub(crate) fn shorten(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

impl ServiceDefinition {
    /// Converts the definition to a chisme service and its checks.
    pub(crate) fn translate(self, origin: Origin) -> Result<(Service, Vec<NewCheck>), String> {
        refuse_unknown(
            &self.others,
            &IGNORED_SERVICE_FIELDS,
            "Name, ID, Address, Port, Tags, Meta, Weights, Check or Checks",
        )?;
        refuse_unknown(&self.weights.others, &["warning"], "Passing or Warning")?;
        let uses_connect = self.connect.is_some_and(|connect| connect != json!({}));
        if uses_connect || !self.kind.is_empty() {
            return Err("Connect, proxies and gateways are not supported".to_owned());
        }
        let id = if self.id.is_empty() { &self.name } else { &self.id };
        let weight = self.weights.passing.unwrap_or(1);
        if weight == 0 {
            return Err("the Passing weight must be at least 1".to_owned());
        }
        let mut service = Service::new(&self.name, self.port)
            .with_id(id)
            .with_address(&self.address)
            .with_weight(weight)
            .with_tags(self.tags.into_iter().filter(|tag| !tag.is_empty()));
        service.metadata_mut().extend(&self.meta);
        if self.address.is_empty() {
            // As in Consul, a service without an address uses only one address of its node.
            service = with_location(service, Location::Node(NodeAddresses::First));
        }
        consul_fields(self.enable_tag_override, self.tagged_addresses)?.write_to(&mut service);

        // Some clients send a blank `Check` if none is configured.
        let check = self.check.filter(|check| !check.is_blank());
        let definitions: Vec<CheckDefinition> = check.into_iter().chain(self.checks).collect();
        let is_single = definitions.len() == 1;
        let mut checks: Vec<NewCheck> = Vec::new();
        for (number, mut definition) in (1..).zip(definitions) {
            if definition.id.is_empty() {
                let suffix = if is_single { String::new() } else { format!(":{number}") };
                definition.id = format!("service:{}{suffix}", service.id());
            }
            if definition.name.is_empty() {
                definition.name = format!("Service '{}' check", service.name());
            }
            let (_, check) = definition.translate(origin)?;
            // Reject duplicate IDs because one check would replace the other.
            if checks.iter().any(|other| other.definition.id == check.definition.id) {
                return Err(format!("two checks have the ID {:?}", check.definition.id));
            }
            checks.push(check);
        }
        Ok((service, checks))
    }
}

fn consul_fields(
    enable_tag_override: bool,
    addresses: BTreeMap<String, Value>,
) -> Result<Extras, String> {
    let mut fields = Extras { enable_tag_override, tagged_addresses: BTreeMap::new() };
    for (tag, value) in addresses {
        let AddressDefinition { address, port } = parse(value)?;
        fields.tagged_addresses.insert(tag, (address, port));
    }
    fields.check()?;
    Ok(fields)
}

impl CheckDefinition {
    /// Fields that select an unsupported check type or option.
    const UNSUPPORTED: [&str; 10] = [
        "docker_container_id",
        "alias_node",
        "alias_service",
        "h2ping",
        "udp",
        "os_service",
        "tls_server_name",
        "grpc_use_tls",
        "tcp_use_tls",
        "shell",
    ];

    /// Converts the definition to a chisme check. Also returns the check's scope, which is either
    /// the node or a service.
    pub(crate) fn translate(self, origin: Origin) -> Result<(Scope, NewCheck), String> {
        let kind = self.kind(origin)?;
        let id = if self.id.is_empty() { &self.name } else { &self.id };
        if !(1..=MAX_ID_CHARS).contains(&id.chars().count()) {
            return Err(format!(
                "a check needs an ID or a Name of at most {MAX_ID_CHARS} characters"
            ));
        }
        let definition = check::CheckDefinition {
            id: id.clone(),
            name: self.name.chars().take(MAX_ID_CHARS).collect(),
            notes: shorten(&self.notes),
            kind,
            deregister_after: time(
                "DeregisterCriticalServiceAfter",
                self.deregister_after.as_ref(),
            )?,
        };
        let scope =
            if self.service_id.is_empty() { Scope::Node } else { Scope::Service(self.service_id) };
        Ok((scope, NewCheck { definition, health: self.status.unwrap_or_default().into() }))
    }

    /// Returns whether the client has defined no check. A check with only a name or an interval is
    /// not blank: Consul's CLI sends script checks that way, without their command.
    fn is_blank(&self) -> bool {
        if self.has_target() || !self.id.is_empty() || !self.name.is_empty() {
            return false;
        }
        if self.others.keys().any(|field| !IGNORED_CHECK_FIELDS.contains(&field.as_str())) {
            return false;
        }
        let times = [&self.ttl, &self.interval, &self.timeout];
        times.iter().all(|value| time("time", value.as_ref()) == Ok(None))
    }

    fn has_target(&self) -> bool {
        self.has_script() || [&self.http, &self.tcp, &self.grpc].iter().any(|one| !one.is_empty())
    }

    const fn has_script(&self) -> bool {
        !self.args.is_empty() || !self.script.is_empty()
    }

    fn kind(&self, origin: Origin) -> Result<CheckKind, String> {
        if self.has_script() && origin == Origin::Request {
            return Err(format!("script checks cannot be registered over HTTP: {SCRIPT_HINT}"));
        }
        if let Some(field) =
            Self::UNSUPPORTED.iter().find(|field| self.others.contains_key(&field.replace('_', "")))
        {
            return Err(format!(
                "the field {field:?} of a check is not supported: remove it, or use a script or another kind of check"
            ));
        }
        refuse_unknown(
            &self.others,
            &IGNORED_CHECK_FIELDS,
            "TTL, HTTP, TCP, GRPC, Interval or Timeout",
        )?;
        if let Some(ttl) = time("TTL", self.ttl.as_ref())? {
            if self.has_target() || time("Interval", self.interval.as_ref())?.is_some() {
                return Err("a check cannot have both a TTL and a target or an Interval".to_owned());
            }
            return Ok(CheckKind::Ttl(ttl));
        }
        let mut plan = CheckPlan::from(self.target()?);
        plan.interval =
            time("Interval", self.interval.as_ref())?.ok_or("a check needs an Interval")?;
        let default = if self.has_script() { DEFAULT_SCRIPT_TIMEOUT } else { DEFAULT_TIMEOUT };
        plan.timeout = Some(time("Timeout", self.timeout.as_ref())?.unwrap_or(default));
        // Like Consul, ignore the HTTP options unless this is an HTTP check. Some clients send them
        // with every type of check.
        if matches!(plan.target, CheckTarget::Http(_)) {
            plan.method.clone_from(&self.method);
            plan.headers.clone_from(&self.header);
            plan.body.clone_from(&self.body);
            plan.disable_redirects = self.disable_redirects;
        }
        plan.tls_skip_verify = self.tls_skip_verify;
        plan.rise = self.rise.try_into().unwrap_or(plan.rise);
        plan.fall = self.fall.try_into().unwrap_or(plan.fall);
        Ok(CheckKind::Probe(plan))
    }

    fn target(&self) -> Result<CheckTarget, String> {
        if self.has_script() {
            let text = format!("exec:{}", self.command()?);
            return text.parse::<CheckTarget>().map_err(|error| error.to_string());
        }
        let text = if !self.tcp.is_empty() {
            format!("tcp://{}", self.tcp)
        } else if !self.grpc.is_empty() {
            format!("grpc://{}", self.grpc)
        } else if self.http.starts_with("http://") || self.http.starts_with("https://") {
            self.http.clone()
        } else {
            // Consul's CLI sends a script check without its command.
            return Err(format!(
                "a check needs TTL, TCP, GRPC, or HTTP with an http or https URL; for a script check, {SCRIPT_HINT}"
            ));
        };
        // Like Go, treat a missing host as localhost.
        text.replacen("://:", "://localhost:", 1)
            .parse::<CheckTarget>()
            .map_err(|error| error.to_string())
    }

    /// Returns the script as a shell command. Consul passes `args` on without a shell, so they are
    /// quoted.
    fn command(&self) -> Result<String, String> {
        if self.args.is_empty() {
            return Ok(self.script.clone());
        }
        let command = shlex::try_join(self.args.iter().map(String::as_str));
        command.map_err(|error| format!("invalid args: {error}"))
    }
}

/// Parses a Go duration: a string such as `1m30s`, or a number of nanoseconds. Zero means unset.
fn time(field: &str, value: Option<&Value>) -> Result<Option<Duration>, String> {
    let Some(value) = value else { return Ok(None) };
    let parsed = match value {
        Value::String(text) => duration::parse(text).ok(),
        other => other.as_u64().map(|nanos| Duration::from_nanos(nanos).min(duration::MAX)),
    };
    let time = parsed
        .ok_or_else(|| format!("invalid {field} {value}: expected a duration such as 10s"))?;
    Ok(Some(time).filter(|time| !time.is_zero()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translate(body: Value) -> Result<(Service, Vec<NewCheck>), String> {
        parse::<ServiceDefinition>(body)?.translate(Origin::Request)
    }

    #[test]
    fn field_names_may_have_any_case_and_zero_values() {
        let (service, checks) = translate(json!({
            "ID": "web-1", "name": "web", "PORT": 80, "Tags": null, "Meta": {"Zone_A": "x"}, "Kind": "",
            "Check": {"TTL": "", "HTTP": "http://a/", "interval": "1s", "Header": {}, "Method": "GET"},
            "checks": [{"ttl": 5_000_000_000_u64, "CheckID": "beat"}],
        }))
        .expect("valid");
        let web = Service::new("web", 80).with_id("web-1").with_metadata("Zone_A", "x");
        assert_eq!(service, with_location(web, Location::Node(NodeAddresses::First)));
        assert_eq!(
            [&checks[0].definition.id, &checks[1].definition.id],
            ["service:web-1:1", "beat"]
        );
        let CheckKind::Probe(plan) = &checks[0].definition.kind else { panic!("an HTTP check") };
        assert_eq!((plan.interval, plan.timeout), (Duration::from_secs(1), Some(DEFAULT_TIMEOUT)));
        assert_eq!(checks[1].definition.kind, CheckKind::Ttl(Duration::from_secs(5)));
    }

    #[test]
    fn only_fields_that_consul_knows_are_ignored() {
        let check = json!({"TTL": "1s", "OutputMaxSize": 9, "FailuresBeforeWarning": 2});
        let known = json!({"Name": "web", "Token": "t", "Weights": {"Warning": 1}, "Check": check});
        assert_eq!(translate(known).expect("valid").1.len(), 1);
        let blank = json!({"Interval": "0s", "TTL": 0});
        assert!(translate(json!({"Name": "web", "Check": blank})).is_ok());
        assert!(translate(json!({"Name": "web", "Checks": [blank]})).is_err());
        let error = translate(json!({"Name": "web", "HealthCheck": check})).expect_err("unknown");
        assert!(error.contains("\"healthcheck\"") && error.contains("Check or Checks"), "{error}");
    }

    #[test]
    fn invalid_or_unsupported_definitions_are_rejected() {
        for (check, why) in [
            (json!({"Args": ["/bin/true"], "Interval": "1s"}), "script checks"),
            (json!({"Script": "true", "Interval": "1s"}), "script checks"),
            (json!({"ScriptArgs": ["true"], "TCP": "a:1", "Interval": "1s"}), "script checks"),
            (json!({"Interval": "1s"}), "exec:COMMAND"),
            (json!({"Name": "disk"}), "a check needs TTL"),
            (json!({"HTTP": "exec:true", "Interval": "1s"}), "http or https URL"),
            (json!({"HTTP": "http://a/", "Interval": "1s", "Method": "P T"}), "check method"),
            (json!({"HTTP": "http://a/", "Interval": "1s", "Header": {"a": ["\n"]}}), "header a"),
            (json!({"HTTP": "http://a/"}), "needs an Interval"),
            (json!({"TTL": "soon"}), "invalid TTL"),
            (json!({"URL": "http://a/"}), "unknown field \"url\""),
            (json!({"TTL": "1s", "Interval": "1s"}), "both"),
        ] {
            let error = translate(json!({"Name": "web", "Check": check})).expect_err(why);
            assert!(error.contains(why), "{error}");
        }
        let error = translate(json!({"Name": "web", "Connect": {"SidecarService": {}}}));
        assert!(error.expect_err("a mesh").contains("not supported"));
        let error = translate(json!({"Name": "web", "TaggedAddresses": {"wan": {"Port": "80"}}}));
        assert!(error.expect_err("a port in quotes").contains("expected u16"));
    }
}

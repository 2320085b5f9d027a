//! Turns fuzzer input into HTTP API requests.
//!
//! Paths come from the router, and their methods, parameters and bodies from `openapi.json`, so new
//! routes are fuzzed automatically. `consul.json` describes the Consul API routes that
//! `openapi.json` omits.
//!
//! After each input, the agent's tags, services and checks must survive a restart.

use std::fmt::Write;
use std::time::Duration;

use arbitrary::{Result, Unstructured};
use chisme_cli::fuzzing::{Agent, OPENAPI, Socket, paths};
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha512};

/// How long to wait for a response. Kept short because some requests block on the network.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(5);

/// Raw requests that contain these strings are skipped. A health check could contact other hosts,
/// and a JSON `\u` escape could disguise the word `check`.
const FORBIDDEN: [&[u8]; 2] = [b"check", b"\\u"];

/// The targets of generated health checks. They are on loopback so that fuzzing never contacts
/// other hosts.
const CHECK_TARGETS: [&str; 2] = ["tcp://127.0.0.1:9", "http://127.0.0.1:9/"];

const CONSUL: &str = include_str!("consul.json");

/// Boundary values for integer fields.
const INTEGERS: [u64; 5] = [0, 1, u16::MAX as u64, u32::MAX as u64, u64::MAX];

/// Numbers to embed in strings, since random mutation rarely produces them.
///
/// The list has a small value, a value that rolls over into the next unit (1,000 ms is 1 s), and
/// two values that cause overflows. Keep it short, because adding entries makes any given
/// combination less likely.
const NUMBERS: [u64; 4] = [1, 1_000, u32::MAX as u64, u64::MAX];

/// Duration suffixes to append to [`NUMBERS`].
const UNITS: [&str; 4] = ["", "ms", "s", "y"];

/// Strings that parse as valid names, addresses, statuses or booleans.
const WORDS: [&str; 7] = ["web", "n1@fuzz", "n2@fuzz", "127.0.0.1:9", "draining", "true", "a:b"];

/// The agent under test, and the operations that its API supports.
pub struct Api {
    agent: Agent,
    description: Value,
    operations: Vec<Operation>,
}

/// An OpenAPI operation: one HTTP method on one path.
#[derive(Debug)]
struct Operation {
    method: String,
    path: String,
    parameters: Vec<Value>,
    /// The request body's schema, or null if there is no body.
    body: Value,
}

impl Api {
    /// Starts an agent.
    ///
    /// # Panics
    /// If a route is missing from both `openapi.json` and `consul.json`.
    pub fn start() -> Self {
        let mut description: Value = serde_json::from_str(OPENAPI).expect("JSON");
        let consul: Value = serde_json::from_str(CONSUL).expect("JSON");
        description["consul"] = consul["consul"].clone();
        let mut operations = Vec::new();
        for path in paths() {
            let item = description["paths"].get(&path).unwrap_or(&consul["paths"][&path]);
            for (method, operation) in item.as_object().expect("each path is described") {
                if method == "parameters" {
                    continue;
                }
                let mut parameters = item["parameters"].as_array().cloned().unwrap_or_default();
                parameters.extend(operation["parameters"].as_array().cloned().unwrap_or_default());
                // `consul.json` omits path parameters, so derive them from the path template.
                if let Some((_, name)) = path.split_once('{')
                    && !parameters.iter().any(|parameter| parameter["in"] == "path")
                {
                    parameters.push(json!({ "name": name.trim_end_matches('}'), "in": "path" }));
                }
                let body =
                    operation["requestBody"]["content"]["application/json"]["schema"].clone();
                let method = method.to_uppercase();
                operations.push(Operation { method, path: path.clone(), parameters, body });
            }
        }
        Self { agent: Agent::start(), description, operations }
    }

    /// Sends one request and checks that the agent's state survives a restart.
    pub fn fuzz(&mut self, input: &[u8]) {
        self.send(input);
        self.agent.restart_state();
    }

    /// Sends `input` as a raw HTTP request if it starts with a capital letter. Otherwise, uses
    /// `input` to pick an operation and generate its arguments.
    fn send(&mut self, input: &[u8]) {
        if input.first().is_some_and(u8::is_ascii_uppercase) {
            if !FORBIDDEN.iter().any(|word| contains(input, word)) {
                self.agent.request(Socket::Http, input, RESPONSE_TIMEOUT);
            }
            return;
        }
        let input = padded(input);
        let mut input = Unstructured::new(&input);
        let Ok(operation) = input.choose(&self.operations) else { return };
        let Ok(request) = self.request(operation, &mut input) else { return };
        self.agent.request(Socket::Control, request.as_bytes(), RESPONSE_TIMEOUT);
    }

    fn request(&self, operation: &Operation, input: &mut Unstructured<'_>) -> Result<String> {
        let mut path = operation.path.clone();
        let mut query = String::new();
        let mut headers = String::new();
        for parameter in &operation.parameters {
            let name = parameter["name"].as_str().expect("a parameter has a name");
            let location = parameter["in"].as_str().expect("a parameter has a location");
            if location != "path" && !input.arbitrary::<bool>()? {
                continue;
            }
            let value = percent_encode(&text(input)?);
            match location {
                "path" => path = path.replace(&format!("{{{name}}}"), &value),
                "query" => query += &format!("{name}={value}&"),
                "header" => headers += &format!("{name}: {value}\r\n"),
                _ => panic!("a parameter in {location} is not supported"),
            }
        }
        let body = match &operation.body {
            Value::Null => String::new(),
            schema => self.value(schema, input)?.to_string(),
        };
        let method = &operation.method;
        let length = body.len();
        Ok(format!(
            "{method} {path}?{query} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {length}\r\n\r\n{body}"
        ))
    }

    /// Returns a value of the type that `schema` describes.
    fn value(&self, schema: &Value, input: &mut Unstructured<'_>) -> Result<Value> {
        if let Some(reference) = schema["$ref"].as_str() {
            let schema = self.description.pointer(reference.trim_start_matches('#'));
            return self.value(schema.expect("a valid reference"), input);
        }
        if let Some(choices) = schema["enum"].as_array() {
            return input.choose(choices).cloned();
        }
        if let Some(variants) = schema["oneOf"].as_array() {
            let variant = input.choose(variants)?;
            return self.value(variant, input);
        }
        let kind = match &schema["type"] {
            Value::Array(kinds) => input.choose(kinds)?,
            kind => kind,
        };
        Ok(match kind.as_str() {
            Some("null") => Value::Null,
            Some("boolean") => json!(input.arbitrary::<bool>()?),
            Some("integer") => json!(input.choose(&INTEGERS)?),
            Some("string") => json!(text(input)?),
            Some("array") => json!([self.value(&schema["items"], input)?]),
            Some("object") => self.object(schema, input)?,
            _ => panic!("this schema is not supported: {schema}"),
        })
    }

    fn object(&self, schema: &Value, input: &mut Unstructured<'_>) -> Result<Value> {
        let required = schema["required"].as_array().cloned().unwrap_or_default();
        let mut object = Map::new();
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            if name == "target" {
                object.insert(name.clone(), json!(input.choose(&CHECK_TARGETS)?));
            } else if required.contains(&json!(name)) || input.arbitrary()? {
                object.insert(name.clone(), self.value(property, input)?);
            }
        }
        let others = &schema["additionalProperties"];
        while others.is_object() && input.arbitrary()? {
            object.insert(text(input)?, self.value(others, input)?);
        }
        Ok(Value::Object(object))
    }
}

/// Appends the input's hash as extra entropy. Otherwise, all values generated past the end of a
/// short input would be zero, and a mutation would change at most one value.
fn padded(input: &[u8]) -> Vec<u8> {
    [input, &Sha512::digest(input)].concat()
}

/// Generates one of [`WORDS`], a duration-like string, or arbitrary text.
fn text(input: &mut Unstructured<'_>) -> Result<String> {
    let terms = match input.int_in_range(0..=4)? {
        0 => return Ok((*input.choose(&WORDS)?).to_owned()),
        4 => return input.arbitrary(),
        terms => terms,
    };
    let mut text = String::new();
    for _ in 0..terms {
        // Derive the number and the unit from one byte so that a single mutation can change both.
        let term = input.choose_index(NUMBERS.len() * UNITS.len())?;
        text += &NUMBERS[term % NUMBERS.len()].to_string();
        text += UNITS[term / NUMBERS.len()];
    }
    Ok(text)
}

fn percent_encode(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || byte == b'-' {
            encoded.push(byte.into());
        } else {
            write!(encoded, "%{byte:02X}").expect("a string takes everything");
        }
    }
    encoded
}

fn contains(bytes: &[u8], word: &[u8]) -> bool {
    bytes.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "slow: many random cases"]
    fn every_operation_is_reached() {
        let mut api = Api::start();
        assert!(api.operations.len() > paths().len());
        // Order the operations so that services are registered before they are updated or deleted.
        // The `/leave` request comes last.
        api.operations.sort_by_key(|operation| {
            let Operation { method, path, .. } = operation;
            let removes = method == "DELETE" || path.contains("deregister");
            (path.ends_with("/leave"), removes, method != "PUT", !path.ends_with("register"))
        });
        let mut most_services = 0;
        for operation in &api.operations {
            if operation.method == "DELETE" {
                // Register `web` again because the Consul deregister route may have removed it.
                let register =
                    b"PUT /v1/services/web HTTP/1.1\r\nContent-Length: 10\r\n\r\n{\"port\":1}";
                api.agent.request(Socket::Control, register, Duration::from_secs(60));
            }
            // An input filled with ones generates a request with every optional parameter and
            // field. An empty input generates a request with none of them.
            for input in [&[1; 64][..], &[]] {
                let request = api.request(operation, &mut Unstructured::new(input));
                let request = request.expect("any input is a request");
                let limit = Duration::from_secs(60);
                let status = api.agent.request(Socket::Control, request.as_bytes(), limit);
                let status = status.unwrap_or_else(|| panic!("no response to {request}"));
                assert!(![403, 405, 500].contains(&status), "{status} for {request}");
                // Only the empty input is guaranteed to name a registered service. No input names a
                // member, because the agent has no peers.
                let needs_member = ["/v1/ping", "/v1/forget"].contains(&operation.path.as_str());
                let may_be_unknown = needs_member || !input.is_empty();
                assert!(status != 404 || may_be_unknown, "{status} for {request}");
                most_services = most_services.max(api.agent.restart_state());
            }
        }
        assert!(most_services > 0, "no service was restarted");
    }
}

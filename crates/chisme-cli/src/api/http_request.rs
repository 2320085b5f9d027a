//! The method, headers and body of an HTTP health check.
//!
//! Header values and bodies often hold credentials, so neither errors nor `Debug` show them.

use std::collections::BTreeMap;
use std::fmt;

use hyper::header::{CONTENT_LENGTH, HeaderName, HeaderValue, TRANSFER_ENCODING};
use hyper::{HeaderMap, Method};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;

/// The maximum size of a check's body, and also the maximum total size of its headers. This bounds
/// the size of the state file, which holds all checks.
const MAX_BYTES: usize = 4_096;

/// The maximum length of a method in bytes.
const MAX_METHOD_BYTES: usize = 32;

/// A request method such as `POST`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct HttpMethod(pub(crate) Method);

/// Request headers. In JSON and TOML, each name maps to a string or a list of strings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct Headers(pub(crate) Box<HeaderMap>);

/// A request body.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub(crate) struct Body(pub(crate) String);

/// An invalid method, header or body.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error("invalid check method {0:?}: expected a word such as GET or POST")]
    Method(String),
    #[error("invalid check headers: expected names, each with a string or a list of strings")]
    Headers,
    #[error("invalid check header name: expected letters, digits and hyphens, without the value")]
    HeaderName,
    #[error("invalid value of the check header {0}: expected a string without control characters")]
    HeaderValue(HeaderName),
    #[error("the {0} of a check may have at most {MAX_BYTES} bytes")]
    TooLong(&'static str),
}

impl TryFrom<String> for HttpMethod {
    type Error = RequestError;

    fn try_from(text: String) -> Result<Self, RequestError> {
        match text.to_ascii_uppercase().parse() {
            Ok(method) if text.len() <= MAX_METHOD_BYTES => Ok(Self(method)),
            _ => Err(RequestError::Method(text)),
        }
    }
}

impl From<HttpMethod> for String {
    fn from(method: HttpMethod) -> Self {
        method.0.to_string()
    }
}

impl Headers {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl TryFrom<Value> for Headers {
    type Error = RequestError;

    fn try_from(json: Value) -> Result<Self, RequestError> {
        let Value::Object(fields) = json else { return Err(RequestError::Headers) };
        let mut headers = HeaderMap::new();
        let mut bytes = 0;
        for (name, values) in fields {
            let name: HeaderName = name.parse().map_err(|_| RequestError::HeaderName)?;
            // Skip the framing headers, which are derived from the body.
            if name == CONTENT_LENGTH || name == TRANSFER_ENCODING {
                continue;
            }
            let values = match values {
                Value::Array(values) => values,
                Value::Null => Vec::new(),
                value => vec![value],
            };
            for value in values {
                // `from_str` would accept only ASCII.
                let value =
                    value.as_str().and_then(|text| HeaderValue::from_bytes(text.as_bytes()).ok());
                let Some(mut value) = value else { return Err(RequestError::HeaderValue(name)) };
                bytes += name.as_str().len() + value.len();
                if bytes > MAX_BYTES {
                    return Err(RequestError::TooLong("headers"));
                }
                value.set_sensitive(true);
                headers.append(&name, value);
            }
        }
        Ok(Self(Box::new(headers)))
    }
}

impl Serialize for Headers {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut fields: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (name, value) in self.0.iter() {
            let text = String::from_utf8_lossy(value.as_bytes());
            fields.entry(name.as_str()).or_default().push(text);
        }
        fields.serialize(to)
    }
}

impl TryFrom<String> for Body {
    type Error = RequestError;

    fn try_from(text: String) -> Result<Self, RequestError> {
        if text.len() > MAX_BYTES {
            return Err(RequestError::TooLong("body"));
        }
        Ok(Self(text))
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Body({} bytes)", self.0.len())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn headers_round_trip_through_json() {
        let headers = Headers::try_from(json!({"X-One": "ü", "x-two": ["a", "b"]})).expect("valid");
        let json = serde_json::to_value(&headers).expect("JSON");
        assert_eq!(json, json!({"x-one": ["ü"], "x-two": ["a", "b"]}));
        assert_eq!(Headers::try_from(json).expect("valid"), headers);
    }

    #[test]
    fn header_values_are_redacted() {
        for json in [
            json!("Authorization: hunter2"),
            json!(["Authorization: hunter2"]),
            json!({"Authorization: hunter2": ""}),
            json!({"Authorization": "hunter2\n"}),
            json!({"Authorization": {"Bearer": "hunter2"}}),
            json!({"Authorization": "hunter2".repeat(MAX_BYTES)}),
        ] {
            let error = serde_json::from_value::<Headers>(json).expect_err("invalid").to_string();
            assert!(!error.contains("hunter2"), "{error}");
        }
        let headers = Headers::try_from(json!({"Authorization": "hunter2"})).expect("valid");
        assert!(!format!("{headers:?}").contains("hunter2"));
    }
}

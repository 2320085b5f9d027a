//! Parses the JSON of one of Consul's files with services and checks.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

/// The definitions in one file.
#[derive(Debug, Default)]
pub(super) struct ConsulFile {
    pub(super) services: Vec<Value>,
    pub(super) checks: Vec<Value>,
}

impl ConsulFile {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text.trim().is_empty() {
            return Ok(Self::default());
        }
        serde_json::from_str::<UniqueKeys>(text)
            .map_err(|error| format!("invalid JSON: {error}"))?;
        let keys: Map<String, Value> =
            serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
        let mut file = Self::default();
        for (key, value) in keys {
            let definitions = match key.to_ascii_lowercase().as_str() {
                "service" | "services" => &mut file.services,
                "check" | "checks" => &mut file.checks,
                _ => {
                    return Err(format!(
                        "unknown key `{key}`: a JSON file may only have Consul's `service`, `services`, `check` and `checks`. Remove the key or the file, and put the agent's settings into a .toml file"
                    ));
                }
            };
            match value {
                Value::Array(list) => definitions.extend(list),
                one => definitions.push(one),
            }
        }
        Ok(file)
    }
}

/// Any JSON in which no object repeats a key. A [`Value`] would keep only the last of two checks.
struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut keys = BTreeSet::new();
        while let Some((key, Self)) = map.next_entry::<String, Self>()? {
            if let Some(key) = keys.replace(key) {
                let advice = "list several under `checks` or `services`";
                return Err(A::Error::custom(format!("the key `{key}` is repeated ({advice})")));
            }
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self, A::Error> {
        while items.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }
}

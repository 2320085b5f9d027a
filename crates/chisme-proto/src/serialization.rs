//! Serde for the values that users store. Names and enums are strings, and are validated when read.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Error, Unexpected, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

use crate::{
    AgentDetails, Cookie, DownReason, KeyId, Location, MemberState, NodeAddresses, NodeName,
    NodeState, Reachability, Service, ServiceStatus, Session, Tags, Term,
};

/// Implements serde's traits through `Display` and `FromStr`.
macro_rules! as_text {
    ($($type:ty),*) => {$(
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
            }
        }
    )*};
}

as_text!(
    DownReason,
    KeyId,
    MemberState,
    NodeName,
    NodeAddresses,
    NodeState,
    Reachability,
    ServiceStatus
);

/// Reads a string. `Serialize` is not implemented, so that a configuration dump cannot leak the
/// secret.
impl<'de> Deserialize<'de> for Cookie {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            // If asked for a string, a deserializer quotes the number that it finds instead.
            return deserializer.deserialize_any(CookieVisitor);
        }
        deserializer.deserialize_str(CookieVisitor)
    }
}

/// Keeps an unquoted, numeric secret out of the error message.
struct CookieVisitor;

impl CookieVisitor {
    fn number<E: Error>(&self) -> E {
        E::invalid_type(Unexpected::Other("number"), self)
    }
}

impl Visitor<'_> for CookieVisitor {
    type Value = Cookie;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a cookie as a string in quotes")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Cookie, E> {
        Cookie::new(text).map_err(E::custom)
    }

    fn visit_string<E: Error>(self, text: String) -> Result<Cookie, E> {
        self.visit_str(&Zeroizing::new(text))
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Cookie, E> {
        Err(self.number())
    }

    fn visit_u128<E: Error>(self, _: u128) -> Result<Cookie, E> {
        Err(self.number())
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Cookie, E> {
        Err(self.number())
    }

    fn visit_i128<E: Error>(self, _: i128) -> Result<Cookie, E> {
        Err(self.number())
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Cookie, E> {
        Err(self.number())
    }
}

/// All fields are written, so that binary formats work too.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Service", expecting = "a service with a name and a port")]
struct StoredService {
    name: String,
    id: Option<String>,
    port: u16,
    address: Option<String>,
    /// Which of the member's addresses the service uses, if it has no `address`.
    #[serde(default)]
    node_addresses: NodeAddresses,
    #[serde(default)]
    tags: Vec<String>,
    version: Option<String>,
    #[serde(default)]
    status: ServiceStatus,
    reason: Option<String>,
    weight: Option<u16>,
    #[serde(default)]
    metadata: Tags,
}

impl Serialize for Service {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let stored = StoredService {
            name: self.name.clone(),
            id: Some(self.id.clone()),
            port: self.port,
            address: self.address().map(str::to_owned),
            node_addresses: self.location.node_addresses().unwrap_or_default(),
            tags: self.tags.clone(),
            version: self.version().map(str::to_owned),
            status: self.status,
            reason: self.reason().map(str::to_owned),
            weight: Some(self.weight),
            metadata: self.metadata.clone(),
        };
        stored.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Service {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = StoredService::deserialize(deserializer)?;
        let default = Self::new(&stored.name, stored.port);
        let location = match &stored.address {
            Some(address) => Location::of_address(address),
            None => Location::Node(stored.node_addresses),
        };
        let reason = stored.reason.map(String::into_boxed_str);
        Ok(Self {
            id: stored.id.unwrap_or(default.id),
            location,
            tags: stored.tags,
            version: stored.version.unwrap_or(default.version),
            status: stored.status,
            weight: stored.weight.unwrap_or(default.weight),
            metadata: stored.metadata,
            agent: AgentDetails { reason, ..AgentDetails::default() },
            ..default
        })
    }
}

impl Serialize for Tags {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Binary formats need the length in advance.
        let mut map = serializer.serialize_map(Some(self.len()))?;
        for (key, value) in self {
            map.serialize_entry(key, value)?;
        }
        map.end()
    }
}

impl<'de> Deserialize<'de> for Tags {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self::from(&BTreeMap::deserialize(deserializer)?))
    }
}

/// A session is a hexadecimal string, because JavaScript would round the number.
impl Serialize for Session {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Session {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let Ok(session) = u64::from_str_radix(&text, 16) else {
            let message = format!("invalid session {text:?}: expected 16 hexadecimal digits");
            return Err(D::Error::custom(message));
        };
        Ok(Self::from_u64(session))
    }
}

impl Serialize for Term {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(self.get())
    }
}

impl<'de> Deserialize<'de> for Term {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let term = Self(u64::deserialize(deserializer)?);
        if term > Self::MAX {
            return Err(D::Error::custom("a term is less than 2^63"));
        }
        Ok(term)
    }
}

//! Serializes a service's definition for the state file, as `#[serde(with = "saved_service")]`.

use chisme::Service;
use chisme::internal::{Location, NodeAddresses, location, with_location};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::api::services::ServiceSpec;
use crate::services::extras::Extras;

/// A service as chisme's own API registers it, and what only other APIs can set.
#[derive(Serialize, Deserialize)]
struct SavedService {
    spec: ServiceSpec,
    has_one_address: bool,
    #[serde(flatten)]
    extras: Extras,
}

pub(super) fn serialize<S: Serializer>(service: &Service, to: S) -> Result<S::Ok, S::Error> {
    let saved = SavedService {
        spec: ServiceSpec::of(service),
        has_one_address: *location(service) == Location::Node(NodeAddresses::First),
        extras: Extras::of(service),
    };
    saved.serialize(to)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Service, D::Error> {
    let saved = SavedService::deserialize(from)?;
    let mut service = saved.spec.service("");
    if saved.has_one_address {
        service = with_location(service, Location::Node(NodeAddresses::First));
    }
    saved.extras.write_to(&mut service);
    Ok(service)
}

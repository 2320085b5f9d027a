//! Serializes a service's definition for the state file, as `#[serde(with = "saved_service")]`.

use std::collections::BTreeMap;

use chisme::Service;
use chisme_proto::{
    Location, NodeAddresses, TaggedAddress, agent_details, agent_details_mut, location,
    with_location,
};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::api::services::ServiceSpec;

/// A service as chisme's own API registers it, and what only the Consul API can set.
#[derive(Serialize, Deserialize)]
struct SavedService {
    spec: ServiceSpec,
    has_one_address: bool,
    enable_tag_override: bool,
    /// The address and port for each tag.
    tagged_addresses: BTreeMap<String, (String, u16)>,
}

pub(super) fn serialize<S: Serializer>(service: &Service, to: S) -> Result<S::Ok, S::Error> {
    let details = agent_details(service);
    let mut tagged_addresses = BTreeMap::new();
    for TaggedAddress { tag, address, port } in &details.tagged_addresses {
        tagged_addresses.insert(tag.clone(), (address.clone(), *port));
    }
    let saved = SavedService {
        spec: ServiceSpec::of(service),
        has_one_address: *location(service) == Location::Node(NodeAddresses::First),
        enable_tag_override: details.enable_tag_override,
        tagged_addresses,
    };
    saved.serialize(to)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Service, D::Error> {
    let saved = SavedService::deserialize(from)?;
    let mut service = saved.spec.service("");
    if saved.has_one_address {
        service = with_location(service, Location::Node(NodeAddresses::First));
    }
    let mut tagged_addresses = Vec::new();
    for (tag, (address, port)) in saved.tagged_addresses {
        tagged_addresses.push(TaggedAddress { tag, address, port });
    }
    let details = agent_details_mut(&mut service);
    details.enable_tag_override = saved.enable_tag_override;
    details.tagged_addresses = tagged_addresses.into();
    Ok(service)
}

//! The encoding of a service within a record. See protocol.md, "Records and messages".

use std::sync::Arc;

use super::codec::de::BorrowDecoder;
use super::codec::de::read::BorrowReader;
use super::codec::enc::Encoder;
use super::codec::enc::write::Writer;
use super::codec::error::{DecodeError, EncodeError};
use super::codec::{BorrowDecode, Decode, Encode, Extensible};
use crate::{AgentDetails, Location, NodeAddresses, Service, ServiceStatus, Services, Tags};

/// The flags of a service. A reader ignores the other bits, which a later release may use.
const OUTLIVES_NODE: u32 = 1;
const IS_UNCHECKED: u32 = 2;
const IS_SLOW: u32 = 4;
const HAS_ID: u32 = 8;
const HAS_REASON: u32 = 16;
const HAS_EXTENSION: u32 = 32;

/// The variant of a location that is followed by an address. The lower ones are [`NodeAddresses`].
const OWN_ADDRESS: u8 = 4;

impl Encode for Services {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (self.len() as u64).encode(encoder)?;
        for service in self.values() {
            Extensible(service).encode(encoder)?;
        }
        Ok(())
    }
}

impl<'de, C> BorrowDecode<'de, C> for Services {
    fn borrow_decode<D: BorrowDecoder<'de, Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, DecodeError> {
        let list = Vec::<Extensible<Service>>::borrow_decode(decoder)?;
        // Avoid `collect`, which would reuse the much larger allocation of `list`.
        let mut services = Vec::with_capacity(list.len());
        for Extensible(service) in list {
            services.push(Arc::new(service));
        }
        Self::from_sorted(services).ok_or(DecodeError::Other("not sorted by id"))
    }
}

impl Encode for &Service {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let flags = flags_of(self);
        self.name.encode(encoder)?;
        self.location.encode(encoder)?;
        self.port.encode(encoder)?;
        (self.status as u8).encode(encoder)?;
        self.weight.encode(encoder)?;
        self.version.encode(encoder)?;
        self.tags.encode(encoder)?;
        self.metadata.encode(encoder)?;
        flags.encode(encoder)?;
        if flags & HAS_ID != 0 {
            self.id.encode(encoder)?;
        }
        if let Some(reason) = self.reason() {
            reason.encode(encoder)?;
        }
        if flags & HAS_EXTENSION != 0 {
            // A varint would take a byte more for a long extension, and the services in a full
            // state file would no longer fit. Anything longer exceeds the record's limit anyway.
            let len = u16::try_from(self.agent.extension.len()).unwrap_or(u16::MAX);
            encoder.writer().write(&len.to_be_bytes())?;
            encoder.writer().write(&self.agent.extension)?;
        }
        Ok(())
    }
}

fn flags_of(service: &Service) -> u32 {
    let mut flags = 0;
    for (flag, is_set) in [
        (OUTLIVES_NODE, service.agent.outlives_node),
        (IS_UNCHECKED, service.agent.is_unchecked),
        (IS_SLOW, service.agent.is_slow),
        (HAS_ID, service.id != service.name),
        (HAS_REASON, service.agent.reason.is_some()),
        (HAS_EXTENSION, !service.agent.extension.is_empty()),
    ] {
        if is_set {
            flags |= flag;
        }
    }
    flags
}

impl<'de, C> BorrowDecode<'de, C> for Service {
    fn borrow_decode<D: BorrowDecoder<'de, Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, DecodeError> {
        let name = String::borrow_decode(decoder)?;
        let location = Location::borrow_decode(decoder)?;
        let port = u16::borrow_decode(decoder)?;
        // Treat an unknown status as `Paused`, so that no traffic is routed to the service.
        let status = ServiceStatus::from_u8(u8::borrow_decode(decoder)?);
        let status = status.unwrap_or(ServiceStatus::Paused);
        let weight = u16::borrow_decode(decoder)?;
        let version = String::borrow_decode(decoder)?;
        let tags = Vec::borrow_decode(decoder)?;
        let metadata = Tags::borrow_decode(decoder)?;
        let flags = u32::borrow_decode(decoder)?;
        let id = if flags & HAS_ID == 0 { name.clone() } else { String::borrow_decode(decoder)? };
        let mut agent = AgentDetails {
            outlives_node: flags & OUTLIVES_NODE != 0,
            is_unchecked: flags & IS_UNCHECKED != 0,
            is_slow: flags & IS_SLOW != 0,
            ..AgentDetails::default()
        };
        if flags & HAS_REASON != 0 {
            agent.reason = Some(String::borrow_decode(decoder)?.into());
        }
        if flags & HAS_EXTENSION != 0 {
            let len = u16::from_be_bytes(Decode::decode(decoder)?);
            agent.extension = decoder.borrow_reader().take_bytes(len.into())?.into();
        }
        Ok(Self { name, id, location, tags, version, port, status, weight, metadata, agent })
    }
}

impl Encode for Location {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        match self {
            Self::Node(addresses) => (*addresses as u8).encode(encoder),
            Self::Own(address) => {
                OWN_ADDRESS.encode(encoder)?;
                address.encode(encoder)
            }
        }
    }
}

impl<'de, C> BorrowDecode<'de, C> for Location {
    fn borrow_decode<D: BorrowDecoder<'de, Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, DecodeError> {
        let variant = u8::borrow_decode(decoder)?;
        if variant == OWN_ADDRESS {
            // A caller that took a wildcard for an address would dial its own host.
            return Ok(Self::of_address(&String::borrow_decode(decoder)?));
        }
        NodeAddresses::from_u8(variant).map(Self::Node).ok_or(DecodeError::Other("not a location"))
    }
}

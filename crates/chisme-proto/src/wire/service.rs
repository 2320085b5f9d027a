//! The encoding of a service within a record. See protocol.md, "Records and messages".

use std::sync::Arc;

use super::codec::de::BorrowDecoder;
use super::codec::enc::Encoder;
use super::codec::error::{DecodeError, EncodeError};
use super::codec::{BorrowDecode, Encode, Extensible};
use crate::{AgentDetails, Location, NodeAddresses, Service, ServiceStatus, Services, Tags};

/// The flags of a service. A reader ignores the other bits, which a later release may use.
const OUTLIVES_NODE: u32 = 1;
const IS_UNCHECKED: u32 = 2;
const IS_SLOW: u32 = 4;
const HAS_REASON: u32 = 8;
const HAS_EXTENSION: u32 = 16;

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
        let id = if self.id == self.name { None } else { Some(self.id()) };
        self.name.encode(encoder)?;
        id.encode(encoder)?;
        self.location.encode(encoder)?;
        self.port.encode(encoder)?;
        (self.status as u8).encode(encoder)?;
        self.weight.encode(encoder)?;
        self.version.encode(encoder)?;
        self.tags.encode(encoder)?;
        self.metadata.encode(encoder)?;
        self.agent.encode(encoder)
    }
}

impl<'de, C> BorrowDecode<'de, C> for Service {
    fn borrow_decode<D: BorrowDecoder<'de, Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, DecodeError> {
        let name = String::borrow_decode(decoder)?;
        let id = Option::borrow_decode(decoder)?.unwrap_or_else(|| name.clone());
        let location = Location::borrow_decode(decoder)?;
        let port = u16::borrow_decode(decoder)?;
        // Treat an unknown status as `Paused`, so that no traffic is routed to the service.
        let status = ServiceStatus::from_u8(u8::borrow_decode(decoder)?);
        let status = status.unwrap_or(ServiceStatus::Paused);
        let weight = u16::borrow_decode(decoder)?;
        let version = String::borrow_decode(decoder)?;
        let tags = Vec::borrow_decode(decoder)?;
        let metadata = Tags::borrow_decode(decoder)?;
        let agent = AgentDetails::borrow_decode(decoder)?;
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

impl Encode for AgentDetails {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        let mut flags = 0;
        if self.outlives_node {
            flags |= OUTLIVES_NODE;
        }
        if self.is_unchecked {
            flags |= IS_UNCHECKED;
        }
        if self.is_slow {
            flags |= IS_SLOW;
        }
        if self.reason.is_some() {
            flags |= HAS_REASON;
        }
        if !self.extension.is_empty() {
            flags |= HAS_EXTENSION;
        }
        flags.encode(encoder)?;
        if let Some(reason) = self.reason.as_deref() {
            reason.encode(encoder)?;
        }
        if !self.extension.is_empty() {
            (&*self.extension).encode(encoder)?;
        }
        Ok(())
    }
}

impl<'de, C> BorrowDecode<'de, C> for AgentDetails {
    fn borrow_decode<D: BorrowDecoder<'de, Context = C>>(
        decoder: &mut D,
    ) -> Result<Self, DecodeError> {
        let flags = u32::borrow_decode(decoder)?;
        let mut details = Self {
            outlives_node: flags & OUTLIVES_NODE != 0,
            is_unchecked: flags & IS_UNCHECKED != 0,
            is_slow: flags & IS_SLOW != 0,
            ..Self::default()
        };
        if flags & HAS_REASON != 0 {
            details.reason = Some(String::borrow_decode(decoder)?.into());
        }
        if flags & HAS_EXTENSION != 0 {
            details.extension = Vec::<u8>::borrow_decode(decoder)?.into();
        }
        Ok(details)
    }
}

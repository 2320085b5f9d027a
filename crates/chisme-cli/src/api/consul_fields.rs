//! The fields of a service that only Consul's clients use. Agents carry them in the service's
//! extension, which means nothing to the library. See protocol.md, "Records and messages".

use std::collections::BTreeMap;

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bincode::error::DecodeError;
use chisme::{MAX_RECORD_BYTES, Service};
use chisme_proto::{MAX_KEY_BYTES, agent_details, agent_details_mut, check_address};
use serde::{Deserialize, Serialize};

/// The limit keeps a forged length from being allocated. It counts decoded bytes, of which a length
/// has eight.
const ENCODING: Configuration<LittleEndian, Varint, Limit<{ 8 * MAX_RECORD_BYTES }>> =
    bincode::config::standard().with_limit();

/// What Consul's clients register and read back, although it has no effect.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ConsulFields {
    pub(crate) enable_tag_override: bool,
    /// The address, which may be empty, and the port for each tag, such as `wan`.
    pub(crate) tagged_addresses: BTreeMap<String, (String, u16)>,
}

impl ConsulFields {
    /// Reads the fields of a service. An extension that cannot be decoded counts as empty.
    pub(crate) fn of(service: &Service) -> Self {
        Self::decode(&agent_details(service).extension).unwrap_or_default()
    }

    /// Checks the tags and the addresses of a registration.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (tag, (address, _)) in &self.tagged_addresses {
            if !(1..=MAX_KEY_BYTES).contains(&tag.len()) || tag.contains(char::is_control) {
                return Err(format!(
                    "the tag of an address must have 1 to {MAX_KEY_BYTES} bytes, and no control characters"
                ));
            }
            if !address.is_empty() {
                check_address(address).map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }

    /// Replaces the fields of a service.
    pub(crate) fn write_to(&self, service: &mut Service) {
        let mut bytes = Vec::new();
        if *self != Self::default() {
            let count = self.tagged_addresses.len() as u64;
            append(2 * count + u64::from(self.enable_tag_override), &mut bytes);
            for entry in &self.tagged_addresses {
                append(entry, &mut bytes);
            }
        }
        agent_details_mut(service).extension = bytes.into();
    }

    /// Ignores the bytes after the last address, which a later release may use.
    fn decode(mut bytes: &[u8]) -> Result<Self, DecodeError> {
        let head: u64 = bincode::decode_from_std_read(&mut bytes, ENCODING)?;
        let mut tagged_addresses = BTreeMap::new();
        for _ in 0..head / 2 {
            let (tag, address) = bincode::decode_from_std_read(&mut bytes, ENCODING)?;
            tagged_addresses.insert(tag, address);
        }
        Ok(Self { enable_tag_override: head % 2 == 1, tagged_addresses })
    }
}

fn append(value: impl bincode::Encode, bytes: &mut Vec<u8>) {
    bincode::encode_into_std_write(value, bytes, ENCODING).expect("a vector takes any bytes");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_extension(bytes: &[u8]) -> Service {
        let mut service = Service::new("web", 80);
        agent_details_mut(&mut service).extension = bytes.into();
        service
    }

    fn wan(tag: &str, address: &str) -> ConsulFields {
        let tagged_addresses = [(tag.to_owned(), (address.to_owned(), 443))].into();
        ConsulFields { enable_tag_override: true, tagged_addresses }
    }

    /// Agents of other releases read these bytes.
    #[test]
    fn encoding_is_stable() {
        for (fields, bytes) in [
            (ConsulFields::default(), &b""[..]),
            (ConsulFields { enable_tag_override: true, ..ConsulFields::default() }, b"\x01"),
            (wan("wan", "a.example"), b"\x03\x03wan\x09a.example\xfb\xbb\x01"),
        ] {
            let mut service = with_extension(b"replaced");
            fields.write_to(&mut service);
            assert_eq!(service, with_extension(bytes));
            assert_eq!(ConsulFields::of(&service), fields);
        }
        assert!(ConsulFields::of(&with_extension(b"\x01a later field")).enable_tag_override);
    }

    #[test]
    fn forged_counts_and_lengths_count_as_no_fields() {
        let huge = [253, 0, 0, 0, 0, 0, 1, 0, 0];
        for bytes in [&huge[..], &[&[3][..], &huge].concat(), b"\x03\x03wa", b"\x03\x01\xff\0\0"] {
            assert_eq!(ConsulFields::of(&with_extension(bytes)), ConsulFields::default());
        }
    }

    #[test]
    fn tags_and_addresses_are_checked() {
        assert_eq!(wan("wan", "").check().and(wan("wan", "::1").check()), Ok(()));
        for (tag, address) in [("", "a"), ("w\n", "a"), (&"w".repeat(129), "a"), ("wan", "a:80")] {
            assert!(wan(tag, address).check().is_err(), "{tag:?} {address:?}");
        }
    }
}

//! The fields of a service that clients can register and read back, although they have no effect.
//! Agents carry them in the service's extension, which means nothing to the library. See
//! protocol.md, "Records and messages".

use std::collections::BTreeMap;

use bincode::config::standard;
use chisme::Service;
use chisme::internal::{MAX_KEY_BYTES, agent_details, agent_details_mut, check_address};
use serde::{Deserialize, Serialize};

/// A tag, an address and a port.
type Entry<'a> = (&'a str, &'a str, u16);

/// The decoded extension of a service.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extras {
    pub(crate) enable_tag_override: bool,
    /// The address, which may be empty, and the port for each tag, such as `wan`.
    pub(crate) tagged_addresses: BTreeMap<String, (String, u16)>,
}

impl Extras {
    /// Reads the fields of a service, which may come from any member. Skips invalid addresses.
    pub(crate) fn of(service: &Service) -> Self {
        let mut fields = Self::default();
        let Some((flags, mut rest)) = agent_details(service).extension.split_first() else {
            return fields;
        };
        fields.enable_tag_override = flags & 1 == 1;
        // This needs no size limit, because an entry only borrows its texts.
        while let Ok((entry, len)) = bincode::borrow_decode_from_slice(rest, standard()) {
            rest = &rest[len..];
            let (tag, address, port): Entry<'_> = entry;
            if check_entry(tag, address).is_ok() {
                fields.tagged_addresses.insert(tag.to_owned(), (address.to_owned(), port));
            }
        }
        fields
    }

    /// Checks the tags and the addresses of a registration.
    pub(crate) fn check(&self) -> Result<(), String> {
        for (tag, (address, _)) in &self.tagged_addresses {
            check_entry(tag, address)?;
        }
        Ok(())
    }

    /// Replaces the fields of a service.
    pub(crate) fn write_to(&self, service: &mut Service) {
        let mut bytes = Vec::new();
        if *self != Self::default() {
            bytes.push(u8::from(self.enable_tag_override));
        }
        for (tag, (address, port)) in &self.tagged_addresses {
            let entry: Entry<'_> = (tag, address, *port);
            bincode::encode_into_std_write(entry, &mut bytes, standard())
                .expect("a vector takes any bytes");
        }
        agent_details_mut(service).extension = bytes.into();
    }
}

fn check_entry(tag: &str, address: &str) -> Result<(), String> {
    if !(1..=MAX_KEY_BYTES).contains(&tag.len()) || tag.contains(char::is_control) {
        return Err(format!(
            "the tag of an address must have 1 to {MAX_KEY_BYTES} bytes, and no control characters"
        ));
    }
    if address.is_empty() {
        return Ok(());
    }
    check_address(address).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_extension(bytes: &[u8]) -> Service {
        let mut service = Service::new("web", 80);
        agent_details_mut(&mut service).extension = bytes.into();
        service
    }

    fn wan(tag: &str, address: &str) -> Extras {
        let tagged_addresses = [(tag.to_owned(), (address.to_owned(), 443))].into();
        Extras { enable_tag_override: true, tagged_addresses }
    }

    /// Agents of other releases read these bytes.
    #[test]
    fn encoding_is_stable() {
        for (fields, bytes) in [
            (Extras::default(), &b""[..]),
            (Extras { enable_tag_override: true, ..Extras::default() }, b"\x01"),
            (wan("wan", "a.example"), b"\x01\x03wan\x09a.example\xfb\xbb\x01"),
        ] {
            let mut service = with_extension(b"replaced");
            fields.write_to(&mut service);
            assert_eq!(service, with_extension(bytes));
            assert_eq!(Extras::of(&service), fields);
        }
    }

    #[test]
    fn forged_lengths_and_invalid_addresses_are_skipped() {
        let huge = [0, 253, 0, 0, 0, 0, 0, 1, 0, 0];
        for bytes in [&huge[..], b"\0\x03wa", b"\0\x01\xff\0\0", b"\0\x03wan\x02a\n\x50"] {
            assert_eq!(Extras::of(&with_extension(bytes)), Extras::default());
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

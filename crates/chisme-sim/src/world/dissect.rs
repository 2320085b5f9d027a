//! Classifies datagrams by their header and plain-text body. Nothing is encrypted.
//!
//! This is a second implementation of the format in protocol.md, so reports and captures need no
//! key.

use chisme_proto::{Kind, SwimMessage};

const HEADER_LEN: usize = 30;
const TAG_LEN: usize = 16;
const SECTION_BODY: u8 = 2;

/// Returns every name that [`kind`] can return for a node's datagrams.
pub fn kinds() -> impl Iterator<Item = &'static str> {
    let mut names = Vec::new();
    for kind in Kind::ALL {
        if *kind != Kind::Swim {
            names.push(kind.as_str());
        }
    }
    names.extend(SwimMessage::ALL.iter().map(|message| message.as_str()));
    names.into_iter()
}

/// Returns the name of the datagram's kind, or of the SWIM message inside.
pub fn kind(datagram: &[u8]) -> &'static str {
    let [_, kind, ..] = *datagram else { return "garbage" };
    match Kind::decode(kind) {
        None => "unknown",
        Some(Kind::Swim) => swim_message(datagram).map_or(Kind::Swim.as_str(), SwimMessage::as_str),
        Some(kind) => kind.as_str(),
    }
}

fn swim_message(datagram: &[u8]) -> Option<SwimMessage> {
    let message = swim_section(datagram)?.first()?;
    SwimMessage::decode(*message)
}

fn swim_section(datagram: &[u8]) -> Option<&[u8]> {
    let mut body = datagram.get(HEADER_LEN..datagram.len().checked_sub(TAG_LEN)?)?;
    while let [tag, high, low, rest @ ..] = body {
        let len = usize::from(u16::from_be_bytes([*high, *low]));
        let payload = rest.get(..len)?;
        if *tag == SECTION_BODY {
            return Some(payload);
        }
        body = &rest[len..];
    }
    None
}

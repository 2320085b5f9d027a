//! Names the kinds of datagrams, for reports and captures.

use chisme_proto::{Kind, SwimMessage};

/// Returns every name that [`Datagram::kind`](super::Datagram::kind) returns for a node's
/// datagrams.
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

/// Returns the name of the kind in a datagram's header.
pub fn kind(datagram: &[u8]) -> &'static str {
    let [_, kind, ..] = *datagram else { return "garbage" };
    Kind::decode(kind).map_or("unknown", Kind::as_str)
}

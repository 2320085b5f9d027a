//! Divides updates, rows and the items of a Transfer among datagrams.

use super::codec::Encode;
use super::encoded_len;

/// The most bytes that the count before a list takes.
const COUNT_LEN: usize = 3;

/// Divides `elements` into lists that each fit `room` bytes with their count. A list has at least one element, because a
/// very long name may exceed the room of a short datagram.
pub(crate) fn pack<T: Encode>(mut elements: &[T], room: usize) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let mut len = COUNT_LEN + encoded_len(elements.first()?);
        let mut count = 1;
        while let Some(next) = elements.get(count) {
            len += encoded_len(next);
            if len > room {
                break;
            }
            count += 1;
        }
        let (list, rest) = elements.split_at(count);
        elements = rest;
        Some(list)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_as_long_as_the_room_allows() {
        // Each takes one byte more than it has.
        let texts =
            ["aaaa", "bbbb", "cccc", "a text that exceeds the room", "dd"].map(String::from);
        let lengths: Vec<usize> = pack(&texts, COUNT_LEN + 10).map(<[String]>::len).collect();
        assert_eq!(lengths, [2, 1, 1, 1]);
        assert_eq!(pack::<String>(&[], 100).count(), 0);
    }
}

//! Splits lists of updates, Sync rows or Transfer items across datagrams.

use super::codec::Encode;
use super::encoded_len;

/// The maximum size of a list's length prefix.
const COUNT_LEN: usize = 3;

/// Splits `elements` into chunks that each fit in `room` bytes, including the length prefix. An
/// oversized element, such as one with a very long name, gets a chunk of its own.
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
    fn chunks_are_filled_up_to_the_size_limit() {
        // Each string is encoded with a one-byte length prefix.
        let texts =
            ["aaaa", "bbbb", "cccc", "a text that exceeds the room", "dd"].map(String::from);
        let lengths: Vec<usize> = pack(&texts, COUNT_LEN + 10).map(<[String]>::len).collect();
        assert_eq!(lengths, [2, 1, 1, 1]);
        assert_eq!(pack::<String>(&[], 100).count(), 0);
    }
}

//! Keeps a bounded piece of a check's output.

/// How many bytes are kept at each end. Monitoring plugins print their result first, whereas a
/// stack trace ends with its message.
const BYTES_PER_END: usize = 256;

/// The beginning and the end of a script's output or a response body.
#[derive(Debug, Default)]
pub(super) struct Excerpt {
    bytes: Vec<u8>,
    has_gap: bool,
}

impl Excerpt {
    pub(super) fn push(&mut self, chunk: &[u8]) {
        self.bytes.extend(chunk);
        if self.bytes.len() > 2 * BYTES_PER_END {
            self.bytes.drain(BYTES_PER_END..self.bytes.len() - BYTES_PER_END);
            self.has_gap = true;
        }
    }

    pub(super) fn into_text(mut self) -> String {
        if self.has_gap {
            self.bytes.splice(BYTES_PER_END..BYTES_PER_END, *b" [...] ");
        }
        String::from_utf8_lossy(&self.bytes).trim().to_owned()
    }
}

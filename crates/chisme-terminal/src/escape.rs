//! Makes text from other hosts safe to print on a terminal.

use std::fmt::Write;

/// Returns `text` with its control characters escaped.
pub fn escape_controls(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_control(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Escapes the control characters that JSON allows in its strings: DEL, C1 and the bidirectional
/// ones. A JSON parser reads the result as the same value.
///
/// Line ends and colours are kept, so this suits any finished output.
pub fn escape_output(output: &str) -> String {
    let mut shown = String::with_capacity(output.len());
    for character in output.chars() {
        if character > '~' && is_control(character) {
            _ = write!(shown, "\\u{:04x}", u32::from(character));
        } else {
            shown.push(character);
        }
    }
    shown
}

fn is_control(character: char) -> bool {
    // Unicode's `Bidi_Control` characters change the order in which text is shown.
    let is_bidi = matches!(
        character,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    character.is_control() || is_bidi
}

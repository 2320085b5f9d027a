//! The cookie, which is the shared secret of a cluster, and its key stretching.

use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;
use std::sync::Arc;

use ring::pbkdf2;
use secrecy::{ExposeSecret, SecretBox};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::cookie_mistakes;
use crate::ParseError;

const MAX_COOKIE_BYTES: usize = 1024;

/// The PBKDF2 iteration count for HMAC-SHA-512.
///
/// OWASP recommends 210,000 iterations for SHA-512 and 600,000 for SHA-256. By that ratio, this
/// count is equivalent to 120,000 iterations of HMAC-SHA-256.
const PBKDF2_ROUNDS: NonZeroU32 = NonZeroU32::new(42_000).expect("not zero");
const PBKDF2_SALT: &[u8] = b"chisme cookie v1";

/// The shared secret of a cluster. `Debug` does not reveal it.
#[derive(Clone)]
pub struct Cookie(SecretBox<[u8]>);

impl Cookie {
    /// Creates a cookie of 1 to 1,024 bytes.
    ///
    /// A byte-order mark and surrounding whitespace are ignored, because files and environment
    /// variables often have them.
    ///
    /// # Errors
    /// [`ParseError`] if the text is empty or too long, or was evidently not meant as the secret: a
    /// placeholder such as `${SECRET}`, the path of a file, or a cookie with quotes or a comment.
    /// The error names the cause, and does not quote the text.
    pub fn new(text: &str) -> Result<Self, ParseError> {
        let text = text.trim_prefix('\u{feff}').trim();
        if text.len() > MAX_COOKIE_BYTES {
            let problem =
                format!("the cookie is too long: at most {MAX_COOKIE_BYTES} bytes are allowed");
            return Err(ParseError(problem));
        }
        if let Some(mistake) = cookie_mistakes::find(text) {
            return Err(ParseError(format!("the cookie {mistake}")));
        }
        Ok(Self(SecretBox::from(text.as_bytes().to_vec())))
    }

    /// Returns a cookie of 32 random bytes, which needs no stretching: for tests, and for clusters
    /// within one process. To share a cookie between hosts, generate it with `chisme cookie`.
    ///
    /// This is the only function of the crate that uses the randomness of the operating system. No
    /// node calls it.
    ///
    /// # Panics
    /// If the operating system's random number generator fails.
    pub fn random() -> Self {
        let mut key = Zeroizing::new([0; 32]);
        getrandom::getrandom(key.as_mut()).expect("the system RNG is available");
        Self::from_key(&key)
    }

    /// Hex-encodes `key` as a cookie.
    fn from_key(key: &[u8; 32]) -> Self {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        // Allocate up front because reallocating would leave copies of the secret in memory.
        let mut text = Vec::with_capacity(64);
        for byte in key {
            text.push(DIGITS[usize::from(byte >> 4)]);
            text.push(DIGITS[usize::from(byte & 15)]);
        }
        Self(SecretBox::from(text))
    }

    /// Returns the text of the cookie so that it can be saved. Do not log it.
    pub fn expose_secret(&self) -> &[u8] {
        self.0.expose_secret()
    }

    /// Returns whether the cookie is not 64 hexadecimal digits, the form of [`Cookie::random`] and
    /// `chisme cookie`.
    ///
    /// Length does not show how hard a text is to guess, so every other cookie counts as weak.
    pub fn is_weak(&self) -> bool {
        self.as_random_key().is_none()
    }

    /// Decodes the cookie as a raw key, or returns `None` if it is not 64 hexadecimal digits.
    fn as_random_key(&self) -> Option<Zeroizing<[u8; 32]>> {
        let digits = self.0.expose_secret();
        if digits.len() != 64 {
            return None;
        }
        let mut key = Zeroizing::new([0; 32]);
        let (pairs, _) = digits.as_chunks();
        for (byte, &[high, low]) in key.iter_mut().zip(pairs) {
            let high = char::from(high).to_digit(16)?;
            let low = char::from(low).to_digit(16)?;
            *byte = u8::try_from(high << 4 | low).expect("two hexadecimal digits are one byte");
        }
        Some(key)
    }
}

impl FromStr for Cookie {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        Self::new(text)
    }
}

impl fmt::Debug for Cookie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cookie(..)")
    }
}

impl PartialEq for Cookie {
    fn eq(&self, other: &Self) -> bool {
        self.0.expose_secret().ct_eq(other.0.expose_secret()).into()
    }
}

impl Eq for Cookie {}

/// A 32-byte secret derived from a cookie. Stretching takes about 30 ms, so do it once per process.
#[derive(Clone)]
pub struct StretchedCookie(Arc<SecretBox<[u8; 32]>>);

impl StretchedCookie {
    /// Stretches `cookie` with PBKDF2. A random key of 64 hexadecimal digits is used as it is.
    pub fn stretch(cookie: &Cookie) -> Self {
        if let Some(key) = cookie.as_random_key() {
            return Self::from_bytes(*key);
        }
        let mut key = Zeroizing::new([0; 32]);
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA512,
            PBKDF2_ROUNDS,
            PBKDF2_SALT,
            cookie.0.expose_secret(),
            key.as_mut(),
        );
        Self::from_bytes(*key)
    }

    pub(crate) fn from_bytes(key: [u8; 32]) -> Self {
        Self(Arc::new(SecretBox::new(Box::new(key))))
    }

    pub(crate) fn expose_secret(&self) -> &[u8; 32] {
        self.0.expose_secret()
    }

    /// Returns a cookie of 64 hexadecimal digits that yields the same keys as the original cookie.
    pub fn to_cookie(&self) -> Cookie {
        Cookie::from_key(self.0.expose_secret())
    }
}

impl PartialEq for StretchedCookie {
    fn eq(&self, other: &Self) -> bool {
        self.0.expose_secret().ct_eq(other.0.expose_secret()).into()
    }
}

impl Eq for StretchedCookie {}

impl fmt::Debug for StretchedCookie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StretchedCookie(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_cookies_differ_and_need_no_stretching() {
        let [a, b] = [Cookie::random(), Cookie::random()];
        assert!(a != b && a.as_random_key().is_some());
    }

    #[test]
    fn hexadecimal_cookie_is_used_without_stretching() {
        let digits = "00ff".repeat(16);
        let key = Cookie::new(&digits).expect("valid").as_random_key().expect("is one");
        assert_eq!(key[..4], [0x00, 0xff, 0x00, 0xff]);
        for around in ["\u{feff}", " ", "\r\n", "\u{a0}"] {
            let same = Cookie::new(&format!("{around}{digits}  \n")).expect("valid");
            assert_eq!(same.as_random_key(), Some(key.clone()), "{around:?}");
        }
        assert!(Cookie::new(&digits[1..]).expect("valid").as_random_key().is_none());
        assert!(Cookie::new(&"g0".repeat(32)).expect("valid").as_random_key().is_none());
    }

    #[test]
    fn only_random_keys_are_strong() {
        for text in ["passwordpassword", "KQZXWJHTRBNMLPDFGSVC", &"0f".repeat(31), &"x".repeat(64)]
        {
            assert!(Cookie::new(text).expect("valid").is_weak(), "{text}");
        }
        assert!(!Cookie::random().is_weak());
    }

    #[test]
    fn cookie_debug_output_is_redacted() {
        let cookie = Cookie::new("malla_secret").expect("valid");
        let stretched = StretchedCookie::stretch(&cookie);
        assert_eq!(format!("{cookie:?} {stretched:?}"), "Cookie(..) StretchedCookie(..)");
        assert!(Cookie::new("").is_err_and(|error| error.to_string().contains("is empty")));
    }
}

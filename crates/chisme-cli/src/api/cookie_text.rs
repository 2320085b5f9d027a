//! A cookie passed as text in a flag or a request. It is zeroized on drop, and redacted in errors
//! and `Debug` output.

use std::fmt;

use serde::Serialize;
use serde::de::{self, Deserialize, Visitor};
use zeroize::Zeroize;

/// A cookie as the user wrote it. Its `Debug` output hides the text.
#[derive(Clone, PartialEq, Eq, Serialize)]
pub(crate) struct CookieText(pub(crate) String);

impl Drop for CookieText {
    fn drop(&mut self) {
        self.0.zeroize();
    }
}

impl fmt::Debug for CookieText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CookieText(..)")
    }
}

impl std::str::FromStr for CookieText {
    type Err = !;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Ok(Self(text.to_owned()))
    }
}

impl<'de> Deserialize<'de> for CookieText {
    fn deserialize<D: de::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(CookieVisitor)
    }
}

/// A visitor that rejects numbers and booleans with a custom error. Serde's default error quotes
/// the value and could therefore leak a cookie.
struct CookieVisitor;

impl CookieVisitor {
    fn refuse<E: de::Error>() -> Result<CookieText, E> {
        Err(E::custom("`cookie` must be a string"))
    }
}

impl<'de> Visitor<'de> for CookieVisitor {
    type Value = CookieText;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<CookieText, E> {
        Ok(CookieText(text.to_owned()))
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<CookieText, E> {
        Self::refuse()
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<CookieText, E> {
        Self::refuse()
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<CookieText, E> {
        Self::refuse()
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<CookieText, E> {
        Self::refuse()
    }
}

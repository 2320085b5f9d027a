//! The `numbered!` macro, for enums that have a wire number and a stable name for each variant.

/// The error returned when a string doesn't match any variant of an enum.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not one of {}", known.join(", "))]
pub struct UnknownName {
    pub(crate) text: String,
    pub(crate) known: Vec<&'static str>,
}

/// Defines an enum whose variants each have a wire number and a stable string name.
macro_rules! numbered {
    (
        $(#[$of_enum:meta])*
        pub enum $enum:ident {
            $($(#[$of_variant:meta])* $variant:ident = $number:literal $name:literal,)+
        }
    ) => {
        $(#[$of_enum])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(u8)]
        pub enum $enum {
            $($(#[$of_variant])* $variant = $number,)+
        }

        impl $enum {
            /// All variants, by number.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// Returns the variant with the given number, if any.
            pub const fn from_u8(number: u8) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)+
                    _ => None,
                }
            }

            /// Returns the stable name, as in reports and metrics.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }

        impl std::fmt::Display for $enum {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.as_str())
            }
        }

        impl std::str::FromStr for $enum {
            type Err = $crate::UnknownName;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let named = Self::ALL.iter().copied().find(|variant| variant.as_str() == text);
                named.ok_or_else(|| $crate::UnknownName {
                    text: text.to_owned(),
                    known: Self::ALL.iter().map(|variant| variant.as_str()).collect(),
                })
            }
        }
    };
}

pub(crate) use numbered;

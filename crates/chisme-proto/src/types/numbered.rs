//! The `numbered!` macro, for enums that have a wire number and a stable name for each variant.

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
        pub enum $enum {
            $($(#[$of_variant])* $variant = $number,)+
        }

        impl $enum {
            /// All variants.
            pub const ALL: &'static [Self] = &[$(Self::$variant),+];

            /// Returns the variant with the given number, if any.
            #[allow(dead_code, reason = "not every enum is decoded")]
            pub(crate) const fn from_u8(number: u8) -> Option<Self> {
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
            type Err = $crate::ParseError;

            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let named = Self::ALL.iter().copied().find(|variant| variant.as_str() == text);
                named.ok_or_else(|| {
                    let known = [$($name),+].join(", ");
                    $crate::ParseError(format!("{text:?} is not one of {known}"))
                })
            }
        }
    };
}

pub(crate) use numbered;

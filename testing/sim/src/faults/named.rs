//! A macro for enums whose variants have command-line names.

/// Defines an enum whose variants have a name, for the command line and summaries, and a description taken from their
/// doc comment.
macro_rules! named {
    ($(#[doc = $about:literal])+ $enum:ident { $($(#[doc = $doc:literal])+ $member:ident = $name:literal,)+ }) => {
        $(#[doc = $about])+
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $enum {
            $($(#[doc = $doc])+ $member,)+
        }

        impl $enum {
            pub const ALL: &[$enum] = &[$($enum::$member,)+];

            /// Returns the name used on the command line and in summaries.
            pub fn name(self) -> &'static str {
                match self {
                    $($enum::$member => $name,)+
                }
            }

            /// Returns a one-sentence description.
            pub fn about(self) -> &'static str {
                match self {
                    $($enum::$member => concat!($($doc),+).trim_ascii(),)+
                }
            }
        }

        impl std::fmt::Display for $enum {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(self.name())
            }
        }

        impl std::str::FromStr for $enum {
            type Err = String;

            fn from_str(name: &str) -> Result<$enum, String> {
                $enum::ALL.iter().copied().find(|member| member.name() == name).ok_or_else(|| {
                    let names: Vec<&str> = $enum::ALL.iter().map(|member| member.name()).collect();
                    format!("valid values: {}", names.join(", "))
                })
            }
        }
    };
}
pub(super) use named;

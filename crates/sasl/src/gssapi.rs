//! GSSAPI (RFC 4752): Kerberos through the system library. The library reads keytabs, ticket caches and `krb5.conf`
//! itself, and a client's first step may contact the KDC, so a step can block on file or network I/O.
//!
//! ```text
//! client                                server
//!   ticket                       -->
//!                                <--    proof that the server is the right one
//!   an empty token               -->
//!                                <--    security layers on offer: none
//!   the layer chosen: none       -->
//!                                <--    null
//! ```

pub(crate) mod client;
pub(crate) mod server;

use crate::{Failure, SectionError};

/// IANA name of the mechanism.
pub(crate) const NAME: &str = "GSSAPI";

/// Active Directory lets a ticket grow to 65,535 bytes (its setting MaxTokenSize).
const MAX_TOKEN_BYTES: usize = 1 << 16;

/// Security layer message, for both offer and choice: bit 1 for "no security layer", and a buffer size of 0.
const NO_LAYER: [u8; 4] = [1, 0, 0, 0];

impl From<libgssapi::error::Error> for Failure {
    fn from(error: libgssapi::error::Error) -> Failure {
        Failure::Kerberos(message(&error))
    }
}

/// Formats the library's error on one line.
fn message(error: &libgssapi::error::Error) -> String {
    cause(&error.to_string()).replace(char::is_control, " ")
}

/// Extracts the cause in parentheses if the text before it is only the generic GSS message.
fn cause(text: &str) -> &str {
    const EMPTY_WORDS: &str = "Unspecified GSS failure.  Minor code may provide more information";
    let in_brackets = || text.strip_prefix(EMPTY_WORDS)?.trim().strip_prefix('(')?.strip_suffix(')');
    in_brackets().filter(|cause| !cause.is_empty()).unwrap_or(text)
}

/// Checks that the file named in the JAAS file matches the environment variable `variable`, which is the only way to
/// pass a path to the library.
fn check_file(section: &str, file: Option<&str>, variable: &'static str) -> Result<(), SectionError> {
    let Some(file) = file else { return Ok(()) };
    let path = |text: &str| text.strip_prefix("FILE:").unwrap_or(text).to_owned();
    if std::env::var(variable).is_ok_and(|set| path(&set) == path(file)) {
        return Ok(());
    }
    Err(SectionError::Environment { section: section.to_owned(), variable, value: file.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::cause;

    #[test]
    fn a_reason_begins_with_the_cause() {
        let empty = "Unspecified GSS failure.  Minor code may provide more information";
        assert_eq!(cause(&format!("{empty} (Clock skew too great)")), "Clock skew too great");
        for text in [empty, "Invalid token was supplied (Unknown error)"] {
            assert_eq!(cause(text), text);
        }
    }
}

//! Four-letter words: ZooKeeper's plain-text reports for operators and monitoring.
//!
//! [`Reporter`] collects the data and performs the resets of `crst` and `srst`. The functions here only format
//! responses. Formats and key names were recorded from Apache ZooKeeper 3.9.5, except for [`path`](fn@path) and [`wcha`],
//! which are Ostler extensions. `docs/reference/admin-commands.md` lists the differences, all deliberate.
//!
//! A word is handled in this order:
//!
//! 1. Parse the connection's first four bytes with [`Word::from_bytes`].
//! 2. Reply with [`not_whitelisted`] unless the whitelist allows the word.
//! 3. Reply with [`NOT_SERVING`] if [`Word::needs_serving`] and the server is not serving.
//! 4. Apply [`Word::effect`], send the response and close the connection.

mod connections;
mod environment;
mod monitor;
mod not_serving;
mod number;
mod paths;
mod reporter;
mod server;
mod sessions;
mod settings;
mod text_stream;
mod watches;

use ostler_config::Word;

use connections::cons;
#[cfg(test)]
pub(crate) use connections::tests::fresh as fresh_connection;
pub use environment::envi;
pub use monitor::mntr;
pub(crate) use monitor::mntr_verbatim;
pub use not_serving::NotServingResponder;
pub use paths::path;
pub use reporter::Reporter;
pub(crate) use server::{hash, isro, srvr, stat};
pub use sessions::dump;
pub use settings::{conf, dirs};
pub use watches::{wcha, wchc, wchp, wchs};

/// Response to `ruok`, even when the server is not serving. No trailing newline.
pub const IMOK: &str = "imok";

/// Response to most words while the server is not serving; see [`Word::needs_serving`].
pub const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests\n";

/// Returns [`NOT_SERVING`] and a line with the reason. Tools match on the first line.
pub(crate) fn not_serving_because(reason: impl std::fmt::Display) -> String {
    format!("{NOT_SERVING}Reason: {}\n", ostler_diagnosis::health::line_text::encode(&reason.to_string()))
}

/// Formats the response to a word that the whitelist does not allow.
pub fn not_whitelisted(word: Word) -> String {
    format!("{word} is not executed because it is not in the whitelist.\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_answers() {
        assert_eq!(not_whitelisted(Word::Mntr), "mntr is not executed because it is not in the whitelist.\n");
    }
}

//! The encoding of the state that a proxy keeps across a reload: [`MAGIC`], a version, and MessagePack with named fields.
//!
//! The names of all serialized fields and variants are part of the format, also those in `ostler-wire`. A release that changes them
//! raises [`VERSION`], and keeps earlier states readable with `#[serde(default)]` or `#[serde(alias)]`.

use std::io::{self, Read, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::link::Phase;
use super::{CloseReason, Relay, RelayOptions};

pub const MAGIC: [u8; 8] = *b"OSTPROXY";
/// 2: the server connections have sent a fence, so they may get frames that release 0.4 rejects.
pub const VERSION: u32 = 2;
/// Bounds the recursion for unknown fields. The state itself has about ten levels.
const MAX_DEPTH: usize = 32;

#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error("the running proxy's state has version {0}, and this release reads only versions 1 to {VERSION}")]
    Version(u32),
    /// Carries no detail, because the decoder's message may quote a secret.
    #[error("the running proxy's state is malformed")]
    Malformed,
}

/// # Errors
/// Writing has failed.
pub fn encode(state: &impl Serialize, mut out: impl Write) -> io::Result<()> {
    out.write_all(&MAGIC)?;
    out.write_all(&VERSION.to_be_bytes())?;
    rmp_serde::encode::write_named(&mut out, state).map_err(io::Error::other)?;
    out.flush()
}

/// Checks the form, but not the invariants of the types: a state comes only from the proxy itself.
///
/// # Errors
/// See [`StateError`].
pub fn decode<T: DeserializeOwned>(mut input: impl Read) -> Result<T, StateError> {
    let (mut magic, mut version) = ([0; MAGIC.len()], [0; size_of::<u32>()]);
    if input.read_exact(&mut magic).and_then(|()| input.read_exact(&mut version)).is_err() || magic != MAGIC {
        return Err(StateError::Malformed);
    }
    let version = u32::from_be_bytes(version);
    if !(1..=VERSION).contains(&version) {
        return Err(StateError::Version(version));
    }
    let mut decoder = rmp_serde::Deserializer::new(input);
    decoder.set_max_depth(MAX_DEPTH);
    T::deserialize(&mut decoder).map_err(|_| StateError::Malformed)
}

impl Relay {
    /// Completes a decoded relay.
    pub fn reloaded(&mut self, options: RelayOptions) {
        self.options = options;
        // The state of release 0.4 lacks the generation.
        if let Some(session) = self.session.as_mut().filter(|session| session.generation.0 == 0) {
            session.generation.0 = self.requests.written_in.0.max(1);
        }
        // That attach can still be lost, and its generation go to another connection.
        if self.link.was_answered_early {
            self.close(CloseReason::ProxyStopped);
        }
    }

    /// Whether the loss of the server connection would now disconnect a client that has a session.
    pub fn needs_connection(&self) -> bool {
        self.close_reason.is_none()
            && !self.is_four_letter_word()
            && (matches!(self.link.phase, Phase::Plain) || self.obstacle().is_some())
    }

    /// Whether nothing is in progress on the server connection.
    pub fn is_at_rest(&self) -> bool {
        (self.link.is_serving() && !self.is_waiting() || self.close_reason.is_some())
            && self.to_server().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::time::MonoTime;

    use super::*;

    fn encoded(state: &impl Serialize) -> Vec<u8> {
        let mut bytes = Vec::new();
        encode(state, &mut bytes).unwrap();
        bytes
    }

    fn state() -> Vec<u8> {
        let mut relay = Relay::new(RelayOptions::default(), MonoTime(7));
        relay.client_sent(b"ruok", MonoTime(8));
        encoded(&relay)
    }

    #[test]
    fn a_relay_continues_after_decoding() {
        let mut relay: Relay = decode(&state()[..]).unwrap();
        relay.connecting(None, MonoTime(9));
        assert_eq!(relay.to_server(), b"ruok");
    }

    #[test]
    fn a_later_version_is_refused() {
        let mut state = state();
        state[MAGIC.len()..][..4].copy_from_slice(&(VERSION + 1).to_be_bytes());
        assert!(
            matches!(decode::<Relay>(&state[..]), Err(StateError::Version(found)) if found == VERSION + 1)
        );
    }

    #[test]
    fn a_truncated_state_is_refused() {
        let state = state();
        for len in 0..state.len() {
            assert!(matches!(decode::<Relay>(&state[..len]), Err(StateError::Malformed)), "{len}");
        }
    }
}

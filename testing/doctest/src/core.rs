//! The client's state machine without I/O, for examples that send nothing.

use std::time::Duration;

use ostler_client::Zxid;
use ostler_client::machine::{Caller, Config, Machine};

/// A stub caller that waits for a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StubCaller;

impl Caller for StubCaller {}

/// Returns a machine configuration that does not resolve writes in doubt.
pub fn config() -> Config {
    Config {
        session_timeout: Duration::from_secs(30),
        timeout_jitter: 0.0,
        read_only: false,
        resume: None,
        last_zxid_seen: Zxid::ZERO,
        backoff: Default::default(),
        attempt_timeout: None,
        expire_by_clock: true,
        successor: false,
        retry: Default::default(),
        exactly_once: false,
        max_outstanding: 100,
        max_reply_bytes: 1 << 20,
        max_watches_bytes: 1 << 17,
        seed: 7,
        plants: Default::default(),
    }
}

/// Returns a new machine. Its first action is to request the server addresses.
pub fn machine() -> Machine<StubCaller> {
    Machine::new(config(), Duration::ZERO)
}

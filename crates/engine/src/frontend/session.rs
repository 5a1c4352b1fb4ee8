//! The session of a connection: the handshake, authentication, the serving lease, read-only sessions, and why a session was lost.
//!
//! This folder may use `request`, `connection`, `stats` and `limits`. The stages of a session, and the rule for serving it, are in
//! [`session_state`](super::connection::session_state).

pub(super) mod assessment;
pub(super) mod credentials;
pub(super) mod disconnects;
pub(super) mod handshake;
pub(super) mod leases;
pub(super) mod login;
pub(super) mod read_only;

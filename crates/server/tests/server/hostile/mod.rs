//! Sends malformed input over real sockets. After each test the server must still serve, and its log must be
//! replayable.

mod clients;
mod framing;
mod requests;
mod sessions;
mod support;

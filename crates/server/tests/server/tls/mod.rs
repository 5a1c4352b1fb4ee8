//! Tests TLS clients against a real server.

mod identities;
mod ports;
mod refusals;
mod support;
mod traffic;

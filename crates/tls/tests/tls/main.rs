//! Tests of key stores and handshakes through the public API.

mod common;
mod damage;
mod formats;
mod handshakes;
mod reload;
mod revocation;
mod trust;

//! Tests of the client through its public API.

mod features;
mod sasl;
mod shell;
mod tls;

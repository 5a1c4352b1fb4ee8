//! `ostler proxy`: a client connection that outlives its server (`docs/manual/proxy.md`).
//!
//! [`machine`] makes all decisions and does no I/O. [`Proxy`] runs it for all connections on one thread. Name resolution, the
//! reloading of certificates and HTTP have threads of their own.

pub mod machine;
mod metrics;
mod net;
mod settings;

pub use net::{Proxy, StartError, Stopper};
pub use settings::Settings;

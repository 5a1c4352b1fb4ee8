//! `ostler proxy`: a client connection that outlives its server (`docs/manual/proxy.md`).
//!
//! [`machine`] makes all decisions and does no I/O. [`Proxy`] runs it for all connections on one thread. Name resolution, the
//! reloading of certificates, HTTP and the preparation of a reload have threads of their own.

pub mod machine;
mod metrics;
mod net;
mod settings;

pub use net::{Proxy, ReloadRequest, RequestError, StartError, Stopper, TRIAL_OPTION, hold_signals};
pub use ostler_wire::zone::MAX_BYTES as MAX_ZONE_BYTES;
pub use settings::Settings;

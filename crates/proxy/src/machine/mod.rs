//! The proxy's decisions, without sockets or clocks (decision 19).
//!
//! A [`Relay`] serves one client connection. It keeps four promises:
//!
//! * **P1** The client receives only bytes that one healthy server could have sent.
//! * **P2** If that is impossible, the relay ends with a [`CloseReason`]. It never invents a reply.
//! * **P3** It neither answers nor sends heartbeats, and does not attach the session of a silent client.
//! * **P4** The client has the identities that it has proven itself, and no others.

mod buffer;
mod candidate;
mod close_reason;
mod config_znode;
mod handshake;
mod link;
mod relay;
mod replies;
mod requests;
mod resume;
mod servers;
#[cfg(all(test, target_os = "linux"))]
pub(crate) mod stages;
pub mod state;
mod watches;

pub use close_reason::CloseReason;
pub use relay::{Event, Relay, RelayOptions};
pub use servers::{Health, MonitorAction, MonitorEnd, Name, Purpose, Server, ServerKey, Servers, ZoneSearch};
pub(crate) use servers::{StatusScan, scan_status};

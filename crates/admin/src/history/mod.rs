//! This server's copy of the ensemble's history ([`ostler_diagnosis::events`]).
//!
//! ```text
//!  ostler-observe:  the state of this server, its counters ---.
//!  ostler-history:  the journals of the peers ----------------+--> Journal --> events, losses, history
//!                   on the leader: lost sessions, the tree ---'       '------> ostler-journal: files
//! ```

pub(crate) mod charts;
pub(crate) mod exchange;
mod journal;
mod logged_slowdowns;
pub(crate) mod lost_sessions;
mod reading;
mod refusals;
mod threads;
pub(crate) mod timeline;

pub use journal::History;
pub use threads::{HistoryThreads, StoppingHistory};

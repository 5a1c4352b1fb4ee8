//! Diagnoses why a session ended, from the servers' session records, and assesses the [health] of an ensemble, from the
//! servers' status reports.
//!
//! ```
//! use ostler_diagnosis::{Life, Record, diagnose, timeline};
//!
//! // A server's response (docs/reference/protocol.md, "Session records").
//! let record: Record = serde_json::from_str(
//!     r#"{"version": 1, "state": "live", "server": 1, "up_since_ms": 0, "now_ms": 9000, "owner": 1,
//!         "timeout_ms": 30000, "attached": 1, "stalls": [],
//!         "connections": [{"attach": 1, "peer": "10.0.0.7:4711", "timeout_ms": 30000, "opened_ms": 8000}]}"#,
//! )?;
//! let life = Life::of("0x1".to_owned(), vec![record]).expect("there is a record");
//! assert_eq!(
//!     diagnose(&life).explanation,
//!     "The session is live. Client 10.0.0.7:4711 is connected to server 1; the timeout is 30 s."
//! );
//! assert_eq!(timeline(&life)[0].text, "opened on server 1 by 10.0.0.7:4711, timeout 30 s");
//! # Ok::<(), serde_json::Error>(())
//! ```

mod cause;
mod circumstances;
pub mod events;
mod format;
pub mod health;
mod leaks;
pub mod load;
mod losses;
mod record;
mod search;
#[doc(hidden)]
pub mod survival;
mod timeline;

pub use cause::{Cause, Diagnosis, diagnose, diagnose_with};
pub use circumstances::{Circumstances, Denied, FailedHandshakes, FullRecord, LimitReached};
pub use format::{Several, counted, seconds};
pub use leaks::{Finding, FindingKind, FindingsBuilder, findings};
pub use losses::{Loss, MassLoss, mass_losses};
pub use record::{
    CameBack, Connection, End, Evidence, LateHeartbeats, Life, List, Listed, Notes, Packet, Parent, Record,
    Series, Slowed, Stall, State, VERSION, Witness, merge,
};
pub use search::{ClientAddress, PathMatch};
pub use timeline::{Event, EventKind, timeline};

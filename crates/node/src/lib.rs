//! What a server does with its data, in the one order that is safe: who begins an ensemble, what a start goes on from, and what is
//! durable before anybody hears of it. The server runs it on threads, and the simulator in virtual time, so a mistake shows there
//! too. Nothing here has a clock, a thread or a socket, and all files are behind [`Disk`](ostler_storage::Disk).
//!
//! From a start to a stop:
//!
//! * [`Home`] is where the data is. [`Home::start`] says what there is to go on from, and [`LostData`] what becomes of data that is
//!   damaged or old.
//! * [`Nursery`] knows whether a server without data founds an ensemble or joins one; [`Home::begin_life`] makes its data then.
//! * [`Recovered`] is what a start reads: the newest usable snapshot, and the log after it.
//! * [`CoreTurns`] says in which order a core is told of events and time, and when.
//! * [`Rounds`] has what the core wants durable, and the frames that must wait for it.
//! * [`SnapshotInProgress`] writes a snapshot while the state goes on.
//! * [`Rejoin`] knows when a running member must give its data up.

mod birth;
mod files;
mod founding;
mod home;
mod lost_data;
mod recovery;
mod rejoin;
mod rounds;
mod snapshots;
mod turns;

pub use birth::{
    Age, Birth, Caller, Nursery, Past, Standing, WORD, introduction, may_join, members_text, own_line,
};
pub use founding::{founded, write_founding};
pub use home::{Home, Host, Place, SECRET_FILE, Start, Unborn};
pub use lost_data::{LostData, SetAside};
pub use recovery::{DataError, Recovered, log_entries, replicator, restore};
pub use rejoin::Rejoin;
pub use rounds::{Durable, Rounds};
pub use snapshots::{SnapshotInProgress, SnapshotRequest, Written, offer, ticket_from};
pub use turns::CoreTurns;

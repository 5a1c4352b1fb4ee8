//! Transport between the servers of an ensemble.
//!
//! Each server dials every other one to *send*, and receives on the connections that the others dialed. A link
//! therefore has one direction, and its loss identifies exactly which frames are in doubt. Frames are opaque to this
//! crate. They arrive in order and at most once; frames in flight are lost when a link breaks.
//! `docs/reference/peer-protocol.md` describes the wire format and the refusals.
//!
//! * [`Peers`] is the handle; [`PeerEvent`] is everything it reports.
//! * [`Myself`] identifies this server, and [`KnownServers`] provides the membership status of the others.
//! * An uninitialized server, which has no cluster, exchanges only handshakes ([`PeerEvent::Heard`]) and no frames.
//! * [`Peers::fetch_snapshot`] copies a snapshot file from another server, and [`Peers::ask`] sends a request, each on
//!   a separate connection.
//!
//! One thread, "ostler-peers", does all I/O, except that a sending thread writes short frames to the socket itself. The
//! thread never waits for a disk, and users of the handle do not wait for the thread.

mod certificate;
mod complaints;
mod dialer;
mod event;
mod event_loop;
mod frame;
mod greet;
mod handle;
mod hello;
mod inbound_links;
mod incoming;
mod judge;
mod links;
mod listening;
mod membership;
mod proof;
mod question;
mod secret;
mod secure;
mod settings;
mod shared;
mod socket;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod tls_error;
mod transfer;
mod trust;

pub use event::{Credit, FetchError, PeerEvent};
pub use frame::{BadFrame, FrameReader, MAX_FRAME_BYTES};
pub use handle::Peers;
pub use hello::{
    BadGreeting, Greeting, Hello, MAX_MEMBERS_BYTES, Myself, PROTOCOL, Purpose, Refusal, RefusalCode,
    Versions,
};
pub use incoming::STRANGERS;
pub use links::{Delivery, Sent};
pub use listening::BACKLOG;
pub use membership::{KnownServers, PeerAddress, PeerTarget};
pub use ostler_node::Standing;
pub use question::{AskError, Asked, MAX_ANSWER_BYTES, MAX_QUESTION_BYTES};
pub use secret::{SECRET_FILE, Secret, SecretError};
pub use secure::PeerTls;
pub use settings::PeerSettings;
pub use shared::{Answering, QUESTIONS, TRANSFERS};
pub use trust::Secrets;

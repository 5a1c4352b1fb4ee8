//! Transport between the servers of an ensemble.
//!
//! Each server dials every other one to *send*, and receives on the connections that the others dialed. A link
//! therefore has one direction, and its loss identifies exactly which frames are in doubt. Frames arrive at most once,
//! and in order, except that urgent ones may overtake [bulk](ostler_engine::is_bulk) ones. Frames in flight are lost when
//! a link breaks.
//! `docs/reference/peer-protocol.md` describes the wire format and the refusals.
//!
//! * [`Peers`] is the handle; [`PeerEvent`] is everything it reports.
//! * [`Myself`] identifies this server, and [`KnownServers`] provides the membership status of the others.
//! * An uninitialized server, which has no cluster, exchanges only handshakes ([`PeerEvent::Heard`]) and no frames.
//! * [`Peers::fetch_snapshot`] copies a snapshot file from another server, and [`Peers::ask`] sends a request, each on
//!   a separate connection.
//! * A server that cannot be dialed offers connections, which its peers use as if they had dialed them.
//!
//! One thread, "ostler-peers", does all I/O, except that a sending thread writes short frames to the socket itself. The
//! thread never waits for a disk, and users of the handle do not wait for the thread.

mod certificate;
mod compatibility;
mod dialer;
mod event;
mod event_loop;
mod frame;
mod handle;
mod handshake;
mod hello;
mod inbound_links;
mod incoming;
mod link_frame;
mod link_reader;
mod links;
mod listeners;
mod located;
mod loopback;
mod membership;
mod offering;
mod offers;
mod origin;
mod proof;
mod reassembly;
mod reply_checks;
mod request;
mod request_connection;
mod resolver;
mod secret;
mod send_queue;
mod settings;
mod shared;
mod snapshot_transfer;
mod socket;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod tls;
mod tls_error;
mod trust;
mod window;

pub use event::{Credit, FetchError, PeerEvent};
pub use frame::{BadFrame, BadLinkFrame, FrameReader, MAX_FRAME_BYTES};
pub use handle::Peers;
pub use hello::{
    BadGreeting, Greeting, Hello, MAX_MEMBERS_BYTES, Myself, PROTOCOL, Purpose, Refusal, RefusalCode,
    Versions,
};
pub use incoming::STRANGERS;
pub use links::{Delivery, Sent};
pub use listeners::BACKLOG;
pub use membership::{KnownServers, PeerAddress, PeerTarget};
pub use ostler_node::PeerStatus;
/// The name of [`PeerStatus`] in release 0.2.0.
#[doc(hidden)]
pub use ostler_node::PeerStatus as Standing;
pub use reassembly::Reassembly;
pub use request::{AskError, Asked, MAX_ANSWER_BYTES, MAX_QUESTION_BYTES};
pub use secret::{SECRET_FILE, Secret, SecretError};
pub use settings::PeerSettings;
pub use shared::{Answering, QUESTIONS, TRANSFERS};
pub use socket::CONNECT_ATTEMPTS;
pub use tls::PeerTls;
pub use trust::{Secrets, SharedSecrets};

//! An asynchronous client for Apache ZooKeeper and compatible servers, such as Ostler.
//!
//! [`Client`] is a handle to a session. It connects, keeps the session alive, and fails over to another server when
//! needed. Clones share the session and can be used from any number of tasks.
//!
//! ```
//! # ostler_doctest::serve(async |servers| {
//! use ostler_client::{Client, CreateMode, Version};
//!
//! // "zk1:2181,zk2:2181,zk3:2181/app", for instance.
//! let client = Client::connect(servers).await?;
//! client.create("/config", b"v1", CreateMode::Persistent).await?;
//!
//! let (data, stat, changed) = client.get_data_and_watch("/config").await?;
//! assert_eq!(data, b"v1");
//! client.set_data("/config", b"v2", Version::Exactly(stat.version)).await?;
//! println!("{:?}", changed.await?.kind);
//! client.close().await?;
//! # Ok(()) });
//! ```
//!
//! # Guarantees
//!
//! **Connection loss.** Reads are retried ([`Retry`]). A write whose connection is lost before the reply may or may not
//! have been applied. Ostler servers record the outcome, so the caller still gets the reply
//! ([`Options::exactly_once`]). Apache ZooKeeper does not, so the write fails with [`Error::OutcomeUnknown`]. For every
//! error, [`Error::outcome`] reports whether the write may have been applied, and [`Error::responsible`] which party
//! can resolve it.
//!
//! **Session expiry.** When the session timeout has elapsed since the last confirmed contact with a server, the state
//! becomes [`State::Expired`]. The client uses its own clock for this, so expiry is detected even if no server is
//! reachable. Observe it with [`Client::status`] or [`Client::session_ended`]. With [`Options::successor`] the client
//! opens a new session: it restores watches, recreates the ephemeral znodes of [`Client::create_registered`], and
//! reports any losses to [`Options::on_succession`]. Code that relies on a resource owned by the session should use a
//! [pinned](Client::pin) handle, which does not switch to the successor.
//!
//! **Watches** are futures ([`OneshotWatch`]) and streams ([`Watcher`]). Dropping either removes the watch. A future
//! never misses its event, even across reconnects and sessions. Nor does the stream of
//! [`Client::add_resumable_watch`], if the server can replay the events; ZooKeeper cannot. Where there may be a gap, a
//! stream yields [`Watched::Missed`]; read the znodes again to resynchronize.
//!
//! **Ordering.** Requests are sent, executed and answered in the order of the method calls.
//!
//! # Architecture
//!
//! The modules `client`, `operations`, `multi` and `watch` contain the public methods. They send commands to a
//! background task (`net`) that drives a [`machine`], a state machine without I/O whose inputs are times, bytes and
//! commands. The task performs the machine's actions with tokio's sockets and timers. [`connection`] is a separate
//! low-level API for a single connection, intended for load generators and tests.

#![warn(missing_docs)]

mod address;
mod changes;
mod client;
mod error;
mod listing;
pub mod machine;
mod metrics;
mod multi;
mod net;
mod operations;
mod options;
#[doc(hidden)]
pub mod pipeline;
mod removal;
#[cfg(feature = "sasl")]
pub mod sasl;
mod state;
#[cfg(feature = "tls")]
pub mod tls;
mod transport;
mod watch;

/// The former name of [`machine`].
#[doc(hidden)]
pub mod core {
    pub use crate::machine::{Machine as Core, *};
}

pub use address::{AddressError, Chroot, ConnectString, DEFAULT_PORT, ServerAddress, Servers};
pub use changes::{ChangeStream, HistoryError, RecentChanges};
pub use client::{Client, Pending};
pub use error::{AttemptError, ConnectError, Error, Invalid, Outcome, RequestName, Responsible};
pub use listing::Child;
pub use machine::{Backoff, Recreated, Reply, Retry, Succession};
pub use metrics::Metrics;
pub use multi::{Multi, MultiRead, ReadResult, WriteResult};
pub use operations::{CreateOptions, Created, Members, Reconfig, Registration, Version};
pub use options::{Clock, Options, SystemClock};
#[doc(no_inline)]
pub use ostler_connection::{self as connection, LossCause, exchange};
pub use ostler_types::{
    Acl, AddWatchMode, AuthId, CreateMode, ErrorCode, EventType, PathError, Perms, SessionId, Stat,
    WatcherKind, Xid, Zxid, open_acl,
};
pub use ostler_wire::changes::{Author, Change as ZnodeChange, ChangeKind, ChangeScope, Transaction};
pub use ostler_wire::keeper::Feature;
pub use ostler_wire::{OpCode, Request, Response};
pub use state::{Credentials, EndCause, SessionEnd, SessionInfo, State, Status};
pub use transport::{Connecting, Stream, Tcp, Transport};
pub use watch::{OneshotWatch, WatchEnded, Watched, WatchedEvent, Watcher};

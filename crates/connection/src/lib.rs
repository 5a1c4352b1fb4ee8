//! A single ZooKeeper connection with a session. It does not reconnect or restore watches, so the caller observes every
//! connection loss. It is meant for load generators, fault tests and tools; applications should use
//! `ostler_client::Client`.
//!
//! [`Client`] is the connection. It uses [`exchange`] to match replies to requests and [`frames`] to split received
//! bytes into frames. [`subtree`] reads and removes whole subtrees. [`raw`] is a plain socket for tests that send
//! invalid input. The transport is a [`Stream`]: TCP, or a custom implementation such as TLS. [`net`] opens TCP connections
//! to host names.
//!
//! **Connection loss is not failure.** A request that was in flight when the connection closed may or may not have been
//! applied: [`Error::OutcomeUnknown`]. Only [`Error::NotSent`] and [`Error::Server`] guarantee that it was not.
//!
//! ```
//! # ostler_doctest::serve(async |servers| {
//! use ostler_connection::{Client, ConnectOptions};
//! use ostler_types::{CreateMode, open_acl};
//!
//! let (client, mut events) = Client::connect(servers, &ConnectOptions::default()).await?;
//! client.create("/app", b"v1", &open_acl(), CreateMode::Persistent).await?;
//! let (data, stat) = client.get_data("/app", true).await?;
//! assert_eq!((data.as_deref(), stat.version), (Some(&b"v1"[..]), 0));
//!
//! client.set_data("/app", b"v2", 0).await?;
//! // The event of a client's own write arrives before the write's reply.
//! assert_eq!(events.try_recv()?.path, "/app");
//! client.close().await?;
//! # Ok(()) });
//! ```

#![warn(missing_docs)]

mod client;
mod error;
pub mod exchange;
pub mod frames;
mod handshake;
pub mod net;
mod operations;
#[doc(hidden)]
pub mod ping_timer;
pub mod raw;
mod stream;
pub mod subtree;
mod task;

pub use client::{Client, ConnectOptions, Event, Pending, Reply};
pub use error::{ConnectError, Error, LossCause};
pub use handshake::Session;
pub use ostler_wire::SetWatches;
pub use ostler_wire::multi::{OpResult, ReadOp, WriteOp};
pub use stream::{Stream, ask};

//! Locks, elections and other recipes on [`ostler_client`], for Apache ZooKeeper and every server that speaks its protocol.
//!
//! ```
//! # ostler_doctest::serve(async |servers| {
//! # let setup = ostler_client::Client::connect(servers).await?;
//! # setup.create("/report", b"", ostler_client::CreateMode::Persistent).await?;
//! use ostler_client::{Client, Version};
//! use ostler_recipes::Lock;
//!
//! // "zk1:2181,zk2:2181,zk3:2181", for instance.
//! let client = Client::connect(servers).await?;
//! let held = Lock::new(&client, "/locks/report").acquire().await?;
//! // Applied only if the lock is still held.
//! held.multi().set_data("/report", b"done", Version::Any).commit().await?;
//! held.release().await?;
//! # Ok(()) });
//! ```
//!
//! | to | use |
//! |---|---|
//! | let one program at a time do something | [`Lock`] |
//! | let many programs read, or one write | [`ReadWriteLock`] |
//! | let a limited number of programs work at a time | [`Semaphore`] |
//! | have one leader, and others ready to take over | [`Election`] |
//! | track the members of a group | [`Group`] |
//! | keep an ephemeral znode in place | [`Presence`] |
//! | find the instances of services | [`Services`] |
//! | start or finish together | [`Barrier`], [`DoubleBarrier`] |
//! | hand out work to free workers | [`Queue`] |
//! | keep a copy of a subtree up to date | [`Cache`] |
//! | share a counter | [`Counter`] |
//!
//! # Guarantees and limits
//!
//! **A lock can be lost**, when its session ends or another client deletes its znode. The same applies to leases and
//! leadership. The holder gets a [`Held`], which reports the loss: [`Fence::lost`], [`Fence::while_held`]. That alone
//! does not prevent two holders from writing at once; see [`Fence`] for the protection that does.
//!
//! **Dropping releases.** Every waiting future can be cancelled, for example by `tokio::time::timeout` or `select!`. It
//! leaves behind neither a watch nor a znode that others would wait for, even while disconnected. A connection loss
//! does not interrupt the wait.
//!
//! **No herd effect.** Each contender watches one other, and a release wakes only the contenders that can proceed.
//!
//! **Access control comes from the client.** Recipes create their znodes, including parents, with the client's default
//! ACL. Use [`Client::with_default_acl`](ostler_client::Client::with_default_acl) to restrict access.
//!
//! **Interoperability.** Programs that use the recipes of Apache Curator or kazoo can share the same locks and
//! elections; see [`Layout`].

#![warn(missing_docs)]

mod barrier;
mod cache;
mod counter;
mod election;
mod ephemeral_node;
mod error;
mod fence;
mod group;
mod lock;
mod order;
mod presence;
mod queue;
mod semaphore;
mod service;
mod wait_queue;

pub use barrier::{Barrier, DoubleBarrier, Entered};
pub use cache::{Cache, Change, Node};
pub use counter::{Counter, CounterFormat};
pub use election::{Candidate, Election, ElectionLayout, Term};
pub use error::{Error, Lost};
pub use fence::{Fence, FencedMulti, Held};
pub use group::Group;
pub use lock::{Lock, ReadWriteLock};
pub use presence::{Announced, Presence};
pub use queue::{Entry, Queue};
pub use semaphore::Semaphore;
pub use service::{Instance, Services};
pub use wait_queue::{Contender, Layout};

//! Encoding and decoding of ZooKeeper's client protocol, for clients and servers. The crate contains no I/O and no
//! server logic.
//!
//! `docs/reference/protocol.md` describes the protocol, and the modules follow it: [`jute`] primitives, [`frame`]s, the
//! [`connect`] handshake, [`RequestHeader`] and [`ReplyHeader`], [`Request`] bodies, [`multi`], replies
//! ([`ReplyWriter`] writes them, [`Response`] reads them), watch [`event`]s and writes [`in_doubt`]. [`keeper`] has the
//! requests of ClickHouse Keeper, and [`put_back`] the format for restoring a subtree. [`replay`] and [`proxy`] continue
//! a session on another server. [`changes`] queries the change history.
//!
//! Decoding borrows from the frame where possible and never panics on any input. It never preallocates from a count
//! that the peer sent: a vector grows only as its elements are decoded.
//!
//! ```
//! use ostler_types::{Stat, Xid, Zxid};
//! use ostler_wire::{Limits, OpCode, ReplyWriter, Request, RequestHeader, frame};
//!
//! // A client asks for the data of "/a" ...
//! let mut bytes = Vec::new();
//! Request::GetData { path: "/a".into(), watch: false }.encode(Xid(1), &mut bytes);
//!
//! // ... a server finds the frame in what it has read so far, and decodes it ...
//! let frame::Scan::Frame(payload) = frame::scan(&bytes, frame::DEFAULT_MAX_BUFFER) else { panic!() };
//! let (header, body) = RequestHeader::decode(&bytes[payload]).unwrap();
//! let op = OpCode::from_code(header.op).unwrap();
//! let request = Request::decode(op, body, Limits::default()).unwrap();
//! assert_eq!(request, Request::GetData { path: "/a".into(), watch: false });
//!
//! // ... and appends its reply to the connection's output.
//! let mut out = Vec::new();
//! ReplyWriter::begin(&mut out, header.xid, Zxid(7), None).data_and_stat(Some(b"hello"), &Stat::default());
//! assert_eq!(out.len(), 4 + 16 + (4 + 5) + 68);
//! ```

pub mod changes;
pub mod connect;
pub mod event;
pub mod fence;
mod first_path;
pub mod frame;
mod header;
pub mod host_report;
pub mod in_doubt;
pub mod inquiry;
pub mod jute;
pub mod keeper;
mod legacy;
pub mod multi;
mod opcode;
pub mod proxy;
pub mod put_back;
pub mod replay;
mod request;
mod response;
mod set_watches;
pub mod xid_report;
pub mod zone;

pub use connect::{ConnectRequest, ConnectResponse};
pub use event::WatchEvent;
pub use first_path::first_path;
pub use header::{ReplyHeader, RequestHeader};
pub use in_doubt::{WriteEnd, WritesInDoubt};
pub use jute::{DecodeError, Limits};
#[doc(hidden)]
pub use legacy::ChildrenReply;
pub use opcode::OpCode;
pub use request::{AclEntry, Create, CreateForm, Request, SetWatches};
pub use response::{ReplyWriter, Response};
pub use set_watches::{SetWatchesReader, WatchList};

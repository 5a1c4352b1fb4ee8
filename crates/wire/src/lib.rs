//! ZooKeeper's client protocol: converts bytes to values and back, for clients and servers. There is no I/O here, and
//! no rule of the server.
//!
//! `docs/reference/protocol.md` describes the protocol, and the modules follow it: [`jute`] primitives, [`frame`]s, the
//! [`connect`] handshake, [`RequestHeader`] and [`ReplyHeader`], [`Request`] bodies, [`multi`], replies
//! ([`ReplyWriter`] writes them, [`Response`] reads them), watch [`event`]s and writes [`in_doubt`]. [`keeper`] has
//! the requests of ClickHouse Keeper, and [`put_back`] the way to bring back a subtree.
//!
//! Decoding borrows from the frame wherever it can. It never panics, whatever the bytes. It never allocates by a number
//! that the peer sent: a vector grows only as its elements are found.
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

pub mod connect;
pub mod event;
pub mod frame;
mod header;
pub mod in_doubt;
pub mod jute;
pub mod keeper;
pub mod multi;
mod opcode;
pub mod put_back;
mod request;
mod response;
mod set_watches;

pub use connect::{ConnectRequest, ConnectResponse};
pub use event::WatchEvent;
pub use header::{ReplyHeader, RequestHeader};
pub use in_doubt::{WriteEnd, WritesInDoubt};
pub use jute::{DecodeError, Limits};
pub use opcode::OpCode;
pub use request::{AclEntry, Create, CreateForm, Request, SetWatches};
pub use response::{ReplyWriter, Response};
pub use set_watches::{SetWatchesReader, WatchList};

//! Keeps Curator's ensemble tracker from bypassing the proxy.
//!
//! The tracker watches `/zookeeper/config`, and replaces the connection string by the client addresses in it. If no line has one, it
//! keeps the connection string. Tools that edit the membership read the znode without a watch, and get it unchanged.

use ostler_types::{Stat, Xid, Zxid};
use ostler_wire::{Limits, OpCode, ReplyWriter, Request, Response, frame};

const PATH: &str = "/zookeeper/config";

/// Whether the body of a getData reads the membership and watches it.
pub(super) fn is_tracking(body: &[u8]) -> bool {
    body.get(frame::LENGTH_BYTES..).is_some_and(|rest| rest.starts_with(PATH.as_bytes()))
        && Request::decode(OpCode::GetData, body, Limits::default())
            == Ok(Request::GetData { path: PATH.into(), watch: true })
}

/// Returns the frame of a successful reply, without the client address of each line.
pub(super) fn without_client_addresses(xid: Xid, zxid: Zxid, body: &[u8]) -> Option<Vec<u8>> {
    let Ok(Response::DataAndStat { data: Some(data), stat }) = Response::decode(OpCode::GetData, body) else {
        return None;
    };
    let lines = data.split(|&byte| byte == b'\n').filter_map(|line| line.split(|&byte| byte == b';').next());
    let data = lines.collect::<Vec<_>>().join(&b'\n');
    let mut reply = Vec::new();
    ReplyWriter::begin(&mut reply, xid, zxid, None)
        .data_and_stat(Some(&data), &Stat { data_length: data.len() as i32, ..stat });
    Some(reply)
}

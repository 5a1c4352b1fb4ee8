//! Tells the flight recorder of large packets and denied reads.

use ostler_recorder::{LargePacket, near};
use ostler_types::time::MonoTime;
use ostler_wire::{OpCode, first_path, frame};

use crate::frontend::FrontendSettings;
use crate::frontend::connection::Connection;
use crate::frontend::request::ClientRequest;

/// The longest reply that the Java client accepts by default (`jute.maxbuffer`), with its length prefix.
const JAVA_REPLY_BYTES: usize = frame::DEFAULT_MAX_BUFFER + frame::LENGTH_BYTES;
/// A shorter reply is near no limit.
pub(in crate::frontend) const LARGE_REPLY_BYTES: usize = near(frame::DEFAULT_MAX_BUFFER as u64) as usize;

/// Records a reply if it is too long for some clients, or nearly. `bytes` includes the length prefix.
#[cold]
pub(in crate::frontend) fn large_reply(
    connection: &Connection,
    settings: &FrontendSettings,
    op: OpCode,
    path: &[u8],
    bytes: usize,
    now: MonoTime,
) {
    let recorder = &settings.recorder;
    if bytes <= LARGE_REPLY_BYTES || !connection.session.is_attached() || connection.keeper.is_recognised() {
        return;
    }
    let reply = LargePacket::new(op.code(), path, bytes - frame::LENGTH_BYTES);
    match op {
        _ if connection.is_ostler_client => {}
        OpCode::MultiRead | OpCode::GetEphemerals => record_if_near(
            connection,
            settings,
            &reply,
            settings.max_frame.max(frame::DEFAULT_MAX_BUFFER),
            now,
        ),
        _ => recorder.large_znode(path),
    }
    if bytes > JAVA_REPLY_BYTES {
        recorder.large_reply(connection.session.id(), connection.session.generation(), reply, now);
    }
}

/// Records a write that may be near `jute.maxbuffer`. A single value is judged in the tree, where its remedy shows.
#[cold]
pub(in crate::frontend) fn large_write(
    connection: &Connection,
    settings: &FrontendSettings,
    request: &ClientRequest<'_>,
    now: MonoTime,
) {
    let (op, limit) = (request.operation.nearest(), settings.max_frame_of(connection, request.operation));
    let (path, bytes) = (first_path(op.code(), &request.body), request.frame_len());
    match op {
        OpCode::Multi | OpCode::SetAcl => {
            record_if_near(connection, settings, &LargePacket::new(op.code(), path, bytes), limit, now)
        }
        _ if bytes as u64 >= near(limit as u64) => settings.recorder.large_znode(path),
        _ => {}
    }
}

fn record_if_near(
    connection: &Connection,
    settings: &FrontendSettings,
    packet: &LargePacket,
    limit: usize,
    now: MonoTime,
) {
    if u64::from(packet.bytes) >= near(limit as u64) {
        let left = limit.saturating_sub(packet.bytes as usize);
        settings.recorder.nearly_oversized(connection.session.id(), packet.path.clone(), left, now);
    }
}

/// Records a request that is denied before it reaches the log. `offset` is that of the denied read in a multiRead.
#[cold]
pub(in crate::frontend) fn denied(
    connection: &Connection,
    settings: &FrontendSettings,
    request: &ClientRequest<'_>,
    offset: Option<usize>,
    now: MonoTime,
) {
    let (op, read) =
        (request.operation.nearest(), offset.and_then(|at| request.reads(settings.limits).at(at).ok()?));
    let path = read
        .as_ref()
        .map_or_else(|| first_path(op.code(), &request.body), |(read, _)| read.path().as_bytes());
    settings.recorder.denied(connection.session.id(), op.name(), path, now);
}

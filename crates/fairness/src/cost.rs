//! Estimates the time that requests take, in microseconds of a current processor.
//!
//! Shares depend only on the ratios. The absolute values determine how much work fits in the log's window and in one round of an
//! I/O thread. Estimates are used instead of measurements because a write is scheduled before it runs.

/// Replicating and applying a command of `bytes` that changes or checks `znodes`.
#[inline]
pub fn of_write(bytes: usize, znodes: u64) -> u64 {
    4 + 2 * znodes + bytes as u64 / 256
}

/// Opening, resuming or ending a session, with its records and its connection.
#[inline]
pub fn of_session(ephemerals: u64) -> u64 {
    32 + 2 * ephemerals
}

/// Building ACLs that take `bytes` of memory. Entries of the scheme `auth` can make them much larger than the command.
#[inline]
pub fn of_acls(bytes: u64) -> u64 {
    bytes / 512
}

/// Queueing and sending watch events.
#[inline]
pub fn of_events(events: u64) -> u64 {
    events / 2
}

/// Building and sending a reply.
#[inline]
pub fn of_read(reply_bytes: usize, is_list: bool) -> u64 {
    1 + of_content(reply_bytes, is_list)
}

/// The part of that which grows with the reply. A list takes a cache miss for each name, whereas data is copied in one piece.
#[inline]
pub fn of_content(bytes: usize, is_list: bool) -> u64 {
    bytes as u64 / if is_list { 256 } else { 2_048 }
}

/// Visiting znodes that do not appear in the reply.
#[inline]
pub fn of_visits(znodes: usize) -> u64 {
    znodes as u64 / 16
}

/// Decoding a request with many paths, and looking them up or watching them.
#[inline]
pub fn of_paths(request_bytes: usize) -> u64 {
    request_bytes as u64 / 128
}

/// Decoding a request and refusing it.
pub(crate) fn of_refusal(request_bytes: usize) -> u64 {
    1 + request_bytes.div_ceil(512) as u64
}

/// Answering a request that is neither a read nor a write.
#[inline]
pub fn of_control(request_bytes: usize) -> u64 {
    2 + request_bytes as u64 / 512
}

/// The system calls that read from a socket and write to it.
pub(crate) const SOCKET: u64 = 8;

//! Bounds the kernel's memory for a client connection, which no budget of the server covers.

use socket2::SockRef;

/// Makes writes block while the kernel has this many bytes that it cannot transmit yet. Bytes in flight are not limited. Returns the
/// previous value, if the system has this option.
#[cfg(target_os = "linux")]
pub(super) fn limit_unsent(socket: &SockRef<'_>, bytes: u32) -> Option<u32> {
    let previous = socket.tcp_notsent_lowat().ok()?;
    socket.set_tcp_notsent_lowat(bytes).ok().map(|()| previous)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn limit_unsent(_socket: &SockRef<'_>, _bytes: u32) -> Option<u32> {
    None
}

//! A connection across a reload.

use std::io::{self, ErrorKind};

use mio::net::TcpStream;
use mio::{Registry, Token};
use serde::{Deserialize, Serialize};

use super::Socket;
use crate::net::reload::parcel::{Incoming, Outgoing, Slot};

#[derive(Serialize, Deserialize)]
pub(in crate::net) struct SocketState {
    slot: Slot,
    is_readable: bool,
    may_have_ended: bool,
    is_connected: bool,
    has_write_failed: bool,
    is_write_closed: bool,
}

impl Socket {
    pub(in crate::net) fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// While it is held, the socket appears to have no input.
    pub(in crate::net) fn hold(&mut self, is_held: bool) {
        self.is_held = is_held;
    }

    /// Returns `None` for TLS, whose state cannot leave the library.
    pub(in crate::net) fn save<'a>(&'a self, descriptors: &mut Outgoing<'a>) -> Option<SocketState> {
        self.tls.is_none().then(|| SocketState {
            slot: descriptors.add(&self.stream),
            is_readable: self.is_readable,
            may_have_ended: self.may_have_ended,
            is_connected: self.is_connected,
            has_write_failed: self.write_error.is_some(),
            is_write_closed: self.is_write_closed,
        })
    }
}

impl SocketState {
    /// Makes the first read precede any judgement of a timeout, even if the socket's event comes later.
    pub(in crate::net) fn maybe_readable(self) -> SocketState {
        SocketState { is_readable: true, ..self }
    }

    /// The registration reports the socket's current readiness as an event.
    pub(in crate::net) fn restore(
        self,
        descriptors: &mut Incoming,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Socket> {
        let stream = TcpStream::from_std(descriptors.take(self.slot)?);
        Ok(Socket {
            is_readable: self.is_readable,
            may_have_ended: self.may_have_ended,
            is_connected: self.is_connected,
            write_error: self.has_write_failed.then(|| ErrorKind::BrokenPipe.into()),
            is_write_closed: self.is_write_closed,
            ..Socket::register(stream, None, registry, token)?
        })
    }
}

//! A non-blocking socket, with TLS or without.

use std::io::{self, Read, Write};

use mio::net::TcpStream;
use ostler_tls::rustls::{ClientConnection, StreamOwned};

pub(super) enum Stream {
    Plain(TcpStream),
    Encrypted(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    /// `session` is that of a new connection, if it is to be encrypted.
    pub(super) fn new(socket: TcpStream, session: Option<ClientConnection>) -> Stream {
        match session {
            None => Stream::Plain(socket),
            Some(session) => Stream::Encrypted(Box::new(StreamOwned::new(session, socket))),
        }
    }

    pub(super) fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(socket) => socket,
            Stream::Encrypted(stream) => &stream.sock,
        }
    }

    /// Whether a read that fills less than its buffer has emptied the socket.
    pub(super) fn is_empty_after_short_read(&self) -> bool {
        matches!(self, Stream::Plain(_))
    }

    /// Whether encrypted bytes are waiting for the socket to become writable.
    pub(super) fn has_unsent(&self) -> bool {
        matches!(self, Stream::Encrypted(stream) if stream.conn.wants_write())
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.read(buffer),
            // Treat a close without TLS close_notify as a normal EOF.
            Stream::Encrypted(stream) => match stream.read(buffer) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(0),
                read => read,
            },
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(socket) => socket.write(bytes),
            Stream::Encrypted(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(socket) => socket.flush(),
            Stream::Encrypted(stream) => stream.flush(),
        }
    }
}

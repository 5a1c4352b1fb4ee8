//! A connection that carries [requests](crate::request) and their responses.

use std::io;

use bytes::Bytes;

use crate::frame::{FrameReader, ReadError, write_frame};
use crate::proof::Mac;
use crate::socket::Stream;

/// Either end of a connection whose handshake is complete.
pub(crate) struct RequestConnection {
    pub(crate) stream: Stream,
    pub(crate) frames: FrameReader,
    /// The MAC for this server's frames.
    pub(crate) mac: Option<Mac>,
}

impl RequestConnection {
    pub(crate) async fn read(&mut self) -> Result<Bytes, ReadError> {
        self.frames.read(&mut self.stream).await
    }

    pub(crate) async fn write(&mut self, payload: &[u8]) -> io::Result<()> {
        write_frame(&mut self.stream, &mut self.mac, payload).await
    }
}

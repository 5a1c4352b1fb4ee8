//! Connections with TLS: the same as the others, with records between socket and frontend.

use std::net::SocketAddr;

use ostler_engine::{ConnId, ConnectionEnd, Millis};
use ostler_platform::log_rate_limit::{self, Line};

use super::Worker;
use crate::client_io::tls::Beginner;
use crate::tls_stream::{Failure, Reading, SEAL_BYTES, Secured};

/// Room for what was in records is kept up to this size, bytes.
const KEEP_OPENED: usize = 128 << 10;

impl Worker {
    /// Goes on where the handshake has ended.
    pub(super) fn begin_encrypted(&mut self, id: ConnId, secured: Secured, now: Millis) {
        let Secured { encryption, early } = secured;
        if self.sealed.is_empty() {
            self.sealed = vec![0; SEAL_BYTES].into();
        }
        let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize) else { return };
        let (has_unsent, has_ended) = (encryption.has_unsent(), encryption.has_peer_ended());
        socket.encryption = Some(Box::new(encryption));
        if !early.is_empty() {
            socket.reads.note(now, self.turn);
            self.frontend.receive(id, &early, now);
        }
        if has_ended {
            self.mark_readable(id, false, now);
        }
        if has_unsent {
            self.flush(id, now);
        }
    }

    /// Where the clients are that speak TLS.
    pub(super) fn encrypted_peers(&self) -> Vec<SocketAddr> {
        let encrypted = self.sockets.iter().flatten().filter(|socket| socket.encryption.is_some());
        encrypted.map(|socket| socket.peer).collect()
    }

    pub(super) fn read_encrypted(&mut self, id: ConnId, scratch: &mut [u8], now: Millis) {
        let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize) else { return };
        let Some(encryption) = &mut socket.encryption else { return };
        let mut opened = std::mem::take(&mut self.opened);
        let reading = encryption.read(&mut socket.stream, scratch, &mut opened);
        let must_write = encryption.has_unsent();
        if !opened.is_empty() {
            socket.reads.note(now, self.turn);
            self.readers.note(id);
            self.frontend.receive(id, &opened, now);
        }
        opened.clear();
        opened.shrink_to(KEEP_OPENED);
        self.opened = opened;
        match reading {
            Ok(Reading::End) if self.frontend.input_ended(id) => socket.readable = false,
            Ok(Reading::End) => return self.drop_connection(id, ConnectionEnd::PeerClosed, now),
            Ok(Reading::Part) => self.unfinished.push(id),
            // No edge tells of the end of what it has sent.
            Ok(Reading::All) if socket.read_closed => self.unfinished.push(id),
            Ok(Reading::All | Reading::Nothing) => socket.readable = false,
            Err(failure) => {
                // With the reason, if it can have it.
                let _ = encryption.flush(&mut socket.stream);
                if let Failure::Tls(error) = failure
                    && let Some(text) =
                        log_rate_limit::due(Line::warning("what a client sends is no TLS any more"))
                {
                    tracing::warn!(peer = %socket.peer, %error, "{text}");
                }
                return self.drop_connection(id, ConnectionEnd::SocketError, now);
            }
        }
        if must_write {
            self.flush(id, now);
        }
    }

    /// A client speaks TLS where others speak plain text.
    pub(super) fn begin_handshake(&mut self, id: ConnId, received: &[u8], now: Millis) {
        let Some(mut socket) = self.sockets.get_mut(id.0 as usize).and_then(Option::take) else { return };
        self.is_gone();
        // What has come is no ConnectRequest.
        self.frontend.remove(id, ConnectionEnd::BadHandshake, now);
        let Some(handshakes) = &self.handshakes else {
            let line = "a client speaks TLS on a port for plain text";
            if let Some(text) = log_rate_limit::due(Line::warning(line)) {
                tracing::warn!(
                    peer = %socket.peer,
                    "{text}: it must connect to secureClientPort, or client.portUnification=true lets this port take both"
                );
            }
            return;
        };
        // It fails only for a socket that is not registered.
        let _ = self.poll.registry().deregister(&mut socket.stream);
        handshakes.begin(Beginner {
            stream: socket.stream.into(),
            peer: socket.peer,
            place: socket.place,
            is_linearizable: socket.is_linearizable,
            received: received.to_vec(),
        });
    }

    /// Whether a connection has been told everything, also that nothing more comes.
    pub(super) fn has_said_goodbye(&mut self, id: ConnId) -> bool {
        let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize) else { return true };
        let stream = &mut socket.stream;
        socket.lingering || socket.encryption.as_mut().is_none_or(|encryption| encryption.end(stream))
    }
}

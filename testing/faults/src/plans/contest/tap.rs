//! Relays the connections of one session, records them, and can keep the client away from the servers.

use std::cell::RefCell;
use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;

use super::wire::{Connection, Transcript};
use crate::timeline::Timeline;

/// Delays the end of a failed attempt, because the crate `zookeeper` reconnects in a busy loop.
const REFUSAL_DELAY: Duration = Duration::from_millis(50);

pub struct Tap {
    pub transcript: RefCell<Transcript>,
    is_blocked: watch::Sender<bool>,
    timeline: Timeline,
    /// Replaces the library's own limit on connecting, which the relay satisfies at once. Go's and Node's do not cover the handshake.
    connect_timeout: Duration,
}

impl Tap {
    pub fn new(timeline: &Timeline, session_timeout: Duration) -> Tap {
        Tap {
            transcript: RefCell::default(),
            is_blocked: watch::Sender::new(false),
            timeline: timeline.clone(),
            connect_timeout: session_timeout / 3,
        }
    }

    /// Blocking closes the client's connection, and makes new ones wait.
    pub fn set_blocked(&self, is_blocked: bool) {
        self.is_blocked.send_replace(is_blocked);
    }

    pub async fn relay<S: AsyncRead + AsyncWrite>(
        &self,
        mut client: TcpStream,
        dial: impl Future<Output = io::Result<S>>,
    ) {
        let connection = RefCell::default();
        // An error ends the connection like a close.
        let _ = self.forward(&mut client, dial, &connection).await;
        if !connection.into_inner().is_established {
            tokio::time::sleep(REFUSAL_DELAY).await;
        }
    }

    async fn forward<S: AsyncRead + AsyncWrite>(
        &self,
        client: &mut TcpStream,
        dial: impl Future<Output = io::Result<S>>,
        connection: &RefCell<Connection>,
    ) -> io::Result<()> {
        let (mut from_client, to_client) = client.split();
        let (mut is_blocked, mut early) = (self.is_blocked.subscribe(), Vec::new());
        let admitted = async {
            // Some libraries replace an expired session by themselves, and would continue their calls in the new one.
            let _ = is_blocked
                .wait_for(|&blocked| !blocked && self.transcript.borrow().told_expired.is_none())
                .await;
            tokio::time::timeout(self.connect_timeout, dial).await?
        };
        let abandoned =
            async { while from_client.read_buf(&mut early).await.is_ok_and(|count| count > 0) {} };
        let (from_server, to_server) = tokio::select! {
            server = admitted => tokio::io::split(server?),
            () = abandoned => return Ok(()),
        };
        let now = || self.timeline.elapsed();
        let request = |bytes: &[u8]| connection.borrow_mut().client_sent(bytes, now());
        let reply = |bytes: &[u8]| {
            connection.borrow_mut().server_sent(bytes, now(), &mut self.transcript.borrow_mut())
        };
        tokio::select! {
            biased;
            _ = is_blocked.wait_for(|&blocked| blocked) => Ok(()),
            end = copy(from_server, to_client, reply) => end,
            end = copy(early.as_slice().chain(from_client), to_server, request) => end,
        }
    }
}

async fn copy(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    observe: impl Fn(&[u8]),
) -> io::Result<()> {
    let mut buffer = [0; 4_096];
    while let count @ 1.. = from.read(&mut buffer).await? {
        observe(&buffer[..count]);
        to.write_all(&buffer[..count]).await?;
        to.flush().await?;
    }
    Ok(())
}

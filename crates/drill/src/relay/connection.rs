//! Relays one connection, and passes the effects of its traffic to the observer.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ostler_connection::Session;
use ostler_connection::frames::FrameBuffer;
use ostler_connection::net::connect_to_any;
use ostler_types::{SessionId, Xid};
use ostler_wire::frame::LENGTH_BYTES;
use ostler_wire::keeper::Handshake;
use ostler_wire::{ConnectRequest, ConnectResponse, OpCode, ReplyHeader, RequestHeader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Notify;

use super::{DRAIN_POLL, Shared, Silenced, State};
use crate::effect;
use crate::observer::{Delivery, Party};

/// Longest first frame that is taken for a handshake, in bytes. A four-letter word reads as a far greater length.
const MAX_HANDSHAKE_BYTES: u32 = 1_024;
/// The first two bytes of a TLS handshake.
const TLS_START: [u8; 2] = [0x16, 0x03];
const READ_BYTES: usize = 16 << 10;
/// During a silence, this many bytes are read from a client in order to notice that it closes the connection.
const MAX_HELD_BYTES: usize = 1 << 20;
/// Time to wait for the replies that were outstanding when the client's connection ended.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn relay(
    client: TcpStream,
    id: u64,
    replica: Option<usize>,
    cut: Arc<Notify>,
    shared: Arc<Shared>,
) {
    let connection = Connection { id, replica, shared: &shared, outstanding: Mutex::default() };
    // An error only means that one side has closed the connection.
    let _ = connection.run(client, &cut).await;
    shared.state().links.remove(&id);
}

/// The receiving half of a socket.
struct Input {
    socket: OwnedReadHalf,
    frames: FrameBuffer,
}

impl Input {
    fn split(socket: TcpStream) -> io::Result<(Input, OwnedWriteHalf)> {
        socket.set_nodelay(true)?;
        let (socket, output) = socket.into_split();
        Ok((Input { socket, frames: FrameBuffer::new(usize::MAX) }, output))
    }

    /// Discards the frames that were taken, and waits for more bytes.
    async fn fill(&mut self) -> io::Result<()> {
        self.frames.compact();
        self.frames.bytes.reserve(READ_BYTES);
        match self.socket.read_buf(&mut self.frames.bytes).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }

    fn next_frame(&mut self) -> io::Result<Option<Range<usize>>> {
        self.frames.next_frame().map_err(io::Error::other)
    }

    async fn first_frame(&mut self) -> io::Result<Range<usize>> {
        loop {
            match self.next_frame()? {
                Some(payload) => return Ok(payload),
                None => self.fill().await?,
            }
        }
    }
}

/// The four socket halves of a connection with a session.
struct Established {
    session: SessionId,
    from_client: Input,
    to_client: OwnedWriteHalf,
    from_server: Input,
    to_server: OwnedWriteHalf,
    /// The server's response to the handshake, which the client has not received yet.
    response: Vec<u8>,
}

struct Connection<'a> {
    id: u64,
    replica: Option<usize>,
    shared: &'a Shared,
    /// The requests that await a reply, with their bodies.
    outstanding: Mutex<VecDeque<(Xid, OpCode, Vec<u8>)>>,
}

impl Connection<'_> {
    async fn run(&self, client: TcpStream, cut: &Notify) -> io::Result<()> {
        let established = tokio::select! {
            established = self.establish(client) => established?,
            () = cut.notified() => None,
        };
        let Some(Established {
            session,
            mut from_client,
            mut to_client,
            mut from_server,
            mut to_server,
            response,
        }) = established
        else {
            return Ok(());
        };
        let replies = async {
            self.await_end_of_silence(session).await;
            to_client.write_all(&response).await?;
            self.forward_replies(session, &mut from_server, &mut to_client).await
        };
        tokio::select! {
            _ = self.forward_requests(session, &mut from_client, &mut to_server) => {}
            _ = replies => {}
            () = cut.notified() => {}
        }
        self.detach(session);
        drop((from_client, to_client));
        // The server applies the outstanding writes whether or not the client learns of it.
        let drain = async {
            loop {
                self.record_replies(session, &mut from_server, Delivery::Lost)?;
                if self.outstanding().is_empty() {
                    return Ok(());
                }
                from_server.fill().await?;
            }
        };
        tokio::time::timeout(DRAIN_TIMEOUT, drain).await?
    }

    /// Performs the handshake. A connection that gets no session is served to its end.
    async fn establish(&self, client: TcpStream) -> io::Result<Option<Established>> {
        let (mut from_client, mut to_client) = Input::split(client)?;
        let start = loop {
            match from_client.frames.bytes.first_chunk::<LENGTH_BYTES>() {
                Some(start) => break *start,
                None => from_client.fill().await?,
            }
        };
        if start.starts_with(&TLS_START) {
            self.shared.state().unsupported = Some("TLS");
            return Ok(None);
        }
        if u32::from_be_bytes(start) > MAX_HANDSHAKE_BYTES {
            return self.pass_through(from_client, to_client).await.map(|()| None);
        }
        let payload = from_client.first_frame().await?;
        if Handshake::scan(&from_client.frames.bytes) != Handshake::Other {
            self.shared.state().unsupported = Some("ClickHouse Keeper's compression or 64-bit xids");
            return self.pass_through(from_client, to_client).await.map(|()| None);
        }
        let handshake = from_client.frames.bytes[..payload.end].to_vec();
        let request = ConnectRequest::decode(&handshake[payload]).map_err(io::Error::other)?;
        self.hold_requests(request.session, &mut from_client).await?;
        // The server would close the session's previous connection, and discard the replies that are still to be recorded.
        while self
            .shared
            .state()
            .links
            .values()
            .any(|link| link.is_draining && link.session == Some(request.session))
        {
            tokio::time::sleep(DRAIN_POLL).await;
        }
        let Some((mut from_server, mut to_server)) = self.connect(request.session).await? else {
            return Ok(None);
        };
        to_server.write_all(&handshake).await?;
        let payload = from_server.first_frame().await?;
        let response = from_server.frames.bytes[..payload.end].to_vec();
        let granted = ConnectResponse::decode(&response[payload]).map_err(io::Error::other)?;
        let Some(session) = self.record_handshake(&request, &granted) else {
            return to_client.write_all(&response).await.map(|()| None);
        };
        from_client.frames.compact();
        from_server.frames.compact();
        Ok(Some(Established { session, from_client, to_client, from_server, to_server, response }))
    }

    fn is_silenced(&self, session: SessionId, silenced: Option<Silenced>) -> bool {
        match silenced {
            None => false,
            Some(Silenced::All) => true,
            Some(Silenced::Party(Party::Replica(index))) => self.replica == Some(index),
            Some(Silenced::Party(Party::Session(id))) => id == session,
        }
    }

    async fn await_end_of_silence(&self, session: SessionId) {
        let mut silence = self.shared.silence.subscribe();
        // The sender outlives every connection.
        let _ = silence.wait_for(|silenced| !self.is_silenced(session, *silenced)).await;
    }

    /// Waits for the end of a silence, and fails if the client gives up before.
    async fn hold_requests(&self, session: SessionId, from_client: &mut Input) -> io::Result<()> {
        loop {
            let has_room = from_client.frames.bytes.len() < MAX_HELD_BYTES;
            tokio::select! {
                biased;
                () = self.await_end_of_silence(session) => return Ok(()),
                filled = from_client.fill(), if has_room => filled?,
            }
        }
    }

    /// Connects to the server for `session`. Returns `None` if the client must try another port.
    async fn connect(&self, session: SessionId) -> io::Result<Option<(Input, OwnedWriteHalf)>> {
        let server = {
            let State { links, moves, .. } = &mut *self.shared.state();
            let route =
                &mut links.get_mut(&self.id).expect("a link is removed after its connection has ended").route;
            if let Some(pending) = moves.get_mut(&session) {
                if route.port == pending.from.port && std::mem::take(&mut pending.refuses_port) {
                    return Ok(None);
                }
                if route.server == pending.from.server {
                    route.server = (route.server + 1) % self.shared.servers.len();
                }
            }
            route.server
        };
        let addresses = tokio::net::lookup_host(&self.shared.servers[server]).await?.collect();
        Input::split(connect_to_any(addresses).await?).map(Some)
    }

    async fn pass_through(&self, mut from_client: Input, mut to_client: OwnedWriteHalf) -> io::Result<()> {
        self.await_end_of_silence(SessionId::NONE).await;
        let Some((mut from_server, mut to_server)) = self.connect(SessionId::NONE).await? else {
            return Ok(());
        };
        let requests = async {
            to_server.write_all(&from_client.frames.bytes).await?;
            tokio::io::copy(&mut from_client.socket, &mut to_server).await?;
            to_server.shutdown().await?;
            std::future::pending::<io::Result<u64>>().await
        };
        tokio::select! {
            ended = requests => ended.map(drop),
            ended = tokio::io::copy(&mut from_server.socket, &mut to_client) => ended.map(drop),
        }
    }

    /// Returns the session, unless the server has refused it.
    fn record_handshake(
        &self,
        request: &ConnectRequest<'_>,
        response: &ConnectResponse<'_>,
    ) -> Option<SessionId> {
        let mut state = self.shared.state();
        state.moves.remove(&request.session);
        if response.is_expired() {
            // A wrong password gets the same response, and does not end the session.
            let known = state.observer.ledger.credentials(request.session);
            if known.is_some_and(|known| Some(&known.password[..]) == request.password) {
                state.observer.end_session(request.session, Instant::now());
            }
            return None;
        }
        let credentials = Session {
            id: response.session,
            password: response.password.unwrap_or_default().to_vec(),
            timeout: Duration::from_millis(response.timeout_ms.unsigned_abs().into()),
            read_only: response.read_only,
        };
        state.observer.ledger.attach(credentials, self.id, Instant::now());
        state.observer.replicas.extend(self.replica.map(|index| (response.session, index)));
        state.links.get_mut(&self.id)?.session = Some(response.session);
        Some(response.session)
    }

    fn detach(&self, session: SessionId) {
        let mut state = self.shared.state();
        state.observer.ledger.detach(session, self.id, Instant::now());
        state.links.entry(self.id).and_modify(|link| link.is_draining = true);
    }

    async fn forward_requests(
        &self,
        session: SessionId,
        input: &mut Input,
        output: &mut OwnedWriteHalf,
    ) -> io::Result<()> {
        loop {
            self.hold_requests(session, input).await?;
            let mut end = 0;
            while let Some(payload) = input.next_frame()? {
                end = payload.end;
                let Ok((header, body)) = RequestHeader::decode(&input.frames.bytes[payload]) else {
                    continue;
                };
                match OpCode::from_code(header.op) {
                    Some(OpCode::Ping | OpCode::Auth | OpCode::Sasl) | None => {}
                    Some(op @ (OpCode::SetWatches | OpCode::SetWatches2)) => {
                        let effects = effect::of_set_watches(op, body);
                        self.shared.state().observer.record(
                            session,
                            effects,
                            Delivery::Delivered,
                            Instant::now(),
                        );
                    }
                    Some(op) => self.outstanding().push_back((header.xid, op, body.to_vec())),
                }
            }
            output.write_all(&input.frames.bytes[..end]).await?;
            input.fill().await?;
        }
    }

    /// Returns when a reply is to be lost.
    async fn forward_replies(
        &self,
        session: SessionId,
        input: &mut Input,
        output: &mut OwnedWriteHalf,
    ) -> io::Result<()> {
        loop {
            let (end, delivery) = self.record_replies(session, input, Delivery::Delivered)?;
            output.write_all(&input.frames.bytes[..end]).await?;
            if delivery == Delivery::Lost {
                return Ok(());
            }
            // A silence also hides that the server has closed the connection.
            let filled = input.fill().await;
            self.await_end_of_silence(session).await;
            filled?;
        }
    }

    /// Records all complete frames. Returns the number of bytes to deliver, and whether the frames after them are lost.
    fn record_replies(
        &self,
        session: SessionId,
        input: &mut Input,
        mut delivery: Delivery,
    ) -> io::Result<(usize, Delivery)> {
        let mut end = 0;
        while let Some(payload) = input.next_frame()? {
            let (header, body) =
                ReplyHeader::decode(&input.frames.bytes[payload.clone()]).map_err(io::Error::other)?;
            let request = self.take_request(header.xid);
            let effects = match &request {
                Some((op, request)) => {
                    let mut effects = effect::of_reply(*op, request, header.err, body);
                    effects.extend(effect::of_error(*op, request, header.err, body));
                    effects
                }
                None if header.xid == Xid::AUTH => {
                    Vec::from_iter(effect::of_error(OpCode::Auth, &[], header.err, body))
                }
                None if header.xid == Xid::NOTIFICATION => effect::of_event(body),
                None => Vec::new(),
            };
            let observer = &mut self.shared.state().observer;
            observer.requests += u64::from(request.is_some());
            delivery = observer.record(session, effects, delivery, Instant::now());
            if delivery == Delivery::Delivered {
                end = payload.end;
            }
        }
        Ok((end, delivery))
    }

    /// The requests that are answered out of order are never recorded, so a reply can only belong to the oldest one.
    fn take_request(&self, xid: Xid) -> Option<(OpCode, Vec<u8>)> {
        let mut outstanding = self.outstanding();
        outstanding.front().filter(|(sent, ..)| *sent == xid)?;
        outstanding.pop_front().map(|(_, op, body)| (op, body))
    }

    fn outstanding(&self) -> MutexGuard<'_, VecDeque<(Xid, OpCode, Vec<u8>)>> {
        self.outstanding.lock().expect("a panic aborts the process")
    }
}

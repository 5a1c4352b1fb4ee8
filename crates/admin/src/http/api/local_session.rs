//! An in-process client session for writes that arrive over HTTP, so that they are validated, logged and answered on
//! the same path as all other writes. The connection is a socket pair that a worker serves like any client connection.

use std::io::{ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use ostler_types::{AuthId, ErrorCode, SessionId, Stat, Xid, Zxid};
use ostler_wire::keeper::{ANY_STAT, AnyWrite, Write as KeeperWrite, Writes};
use ostler_wire::multi::{OpResult, WriteOp};
use ostler_wire::{ConnectRequest, ConnectResponse, OpCode, ReplyHeader, Request, Response};

use crate::handle::ServerHandle;
use crate::http::{ApiError, Caller, Result};

/// The requested session timeout. The server may grant a longer one.
const SESSION_TIMEOUT_MS: i32 = 10_000;
/// Timeout for opening the session, which needs a quorum.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a write.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval between pings while waiting for a reply.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a reply. Replies to a multi are the largest.
const MAX_REPLY_BYTES: usize = 64 << 20;

/// An in-process client session, closed when dropped.
pub(super) struct Session {
    stream: UnixStream,
    xid: i32,
}

impl Session {
    /// Opens a session with the identities of `caller`.
    pub(super) fn open(caller: &Caller, server: &ServerHandle) -> Result<Session> {
        Session::open_as(caller.address(), caller.identities.clone(), server)
    }

    pub(super) fn open_as(
        address: SocketAddr,
        identities: Vec<AuthId>,
        server: &ServerHandle,
    ) -> Result<Session> {
        let refused = |why: &str| ApiError::not_serving(format!("The server cannot accept writes: {why}."));
        let system = |error: std::io::Error| refused(&error.to_string());
        let (ours, theirs) = UnixStream::pair().map_err(system)?;
        theirs.set_nonblocking(true).map_err(system)?;
        ours.set_write_timeout(Some(WRITE_TIMEOUT)).map_err(system)?;
        server
            .serve_client(OwnedFd::from(theirs).into(), address, identities)
            .map_err(|_| refused("it has too many connections"))?;
        let mut session = Session { stream: ours, xid: 0 };
        let mut request = Vec::new();
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: Zxid(0),
            timeout_ms: SESSION_TIMEOUT_MS,
            session: SessionId::NONE,
            password: Some(&ostler_wire::connect::OSTLER_CLIENT),
            read_only: Some(false),
        }
        .encode(&mut request);
        session.stream.write_all(&request).map_err(system)?;
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let no_majority = |_| refused("it cannot reach a quorum, or too many sessions are being opened");
        let answer = session.frame(deadline).map_err(no_majority)?;
        match ConnectResponse::decode(&answer) {
            Ok(answer) if !answer.is_expired() => Ok(session),
            Ok(_) | Err(_) => Err(refused("it refused to open a session")),
        }
    }

    /// Executes a write to the znode at `path`.
    pub(super) fn change(&mut self, request: &Request<'_>, path: &str) -> Result<Response> {
        let answer = self.call(request, Instant::now() + WRITE_TIMEOUT).map_err(ApiError::unknown)?;
        answer.map_err(|code| ApiError::refused(code, path))
    }

    /// Executes writes, each only if the transaction beside it, if any, has created the znode at its path. Returns their results, or the index and
    /// the error of the write that has failed.
    pub(super) fn multi(
        &mut self,
        writes: Vec<(&str, Option<Zxid>, WriteOp<'_>)>,
    ) -> Result<Result<Vec<OpResult>, (usize, ErrorCode)>> {
        let (first, mut operations, mut owners) = (writes[0].0, Vec::new(), Vec::new());
        for (at, (path, czxid, write)) in writes.into_iter().enumerate() {
            let check = |czxid| KeeperWrite::CheckStat {
                path: path.into(),
                version: -1,
                stat: Stat { czxid, ..ANY_STAT },
            };
            operations.extend(
                czxid.map(check).map(AnyWrite::Keeper).into_iter().chain([AnyWrite::ZooKeeper(write)]),
            );
            owners.resize(operations.len(), at);
        }
        let mut frame = Vec::new();
        Writes::Multi(operations).encode(&mut frame);
        let answer = self.exchange(OpCode::Multi, frame, Instant::now() + WRITE_TIMEOUT);
        let answer = answer.map_err(ApiError::unknown)?.map_err(|code| ApiError::refused(code, first))?;
        let Response::Multi { results } = answer else {
            unreachable!("a multi is answered with its results")
        };
        Ok(failure(&results).map_or(Ok(results), |(at, code)| Err((owners[at], code))))
    }

    /// Sends a request and waits for its reply. The outer error is a transport failure, the inner error the server's.
    pub(super) fn call(
        &mut self,
        request: &Request<'_>,
        deadline: Instant,
    ) -> Result<Result<Response, ErrorCode>, std::io::Error> {
        let mut frame = Vec::new();
        request.encode(Xid(0), &mut frame);
        self.exchange(request.op(), frame, deadline)
    }

    fn exchange(
        &mut self,
        op: OpCode,
        mut request: Vec<u8>,
        deadline: Instant,
    ) -> Result<Result<Response, ErrorCode>, std::io::Error> {
        self.xid += 1;
        // The xid follows the length.
        request[4..8].copy_from_slice(&self.xid.to_be_bytes());
        self.stream.write_all(&request)?;
        let broken = |why: &str| std::io::Error::new(ErrorKind::InvalidData, why.to_owned());
        loop {
            let frame = self.frame(deadline)?;
            let (header, body) = ReplyHeader::decode(&frame).map_err(|error| broken(&error.to_string()))?;
            // Skip replies to pings.
            if header.xid != Xid(self.xid) {
                continue;
            }
            if header.err != 0 {
                return Ok(Err(ErrorCode::from_code(header.err).ok_or_else(|| broken("unknown error"))?));
            }
            let response = Response::decode(op, body).map_err(|error| broken(&error.to_string()))?;
            return Ok(Ok(response));
        }
    }

    /// Reads the next frame, without its length prefix. Sends pings while waiting.
    fn frame(&mut self, deadline: Instant) -> std::io::Result<Vec<u8>> {
        let mut length = [0; 4];
        self.read(&mut length, deadline)?;
        let length =
            usize::try_from(i32::from_be_bytes(length)).ok().filter(|&length| length <= MAX_REPLY_BYTES);
        let mut frame = vec![0; length.ok_or(ErrorKind::InvalidData)?];
        self.read(&mut frame, deadline)?;
        Ok(frame)
    }

    fn read(&mut self, mut into: &mut [u8], deadline: Instant) -> std::io::Result<()> {
        while !into.is_empty() {
            let left = deadline.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(std::io::Error::new(ErrorKind::TimedOut, "timed out waiting for the server"));
            }
            self.stream.set_read_timeout(Some(left.min(PING_INTERVAL)))?;
            match self.stream.read(into) {
                Ok(0) => {
                    return Err(std::io::Error::new(ErrorKind::UnexpectedEof, "the connection was closed"));
                }
                Ok(count) => into = &mut into[count..],
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                    // Safe during the handshake too: the server treats the ping as pipelined input.
                    self.send(&Request::Ping, Xid::PING)?;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn send(&mut self, request: &Request<'_>, xid: Xid) -> std::io::Result<()> {
        let mut frame = Vec::new();
        request.encode(xid, &mut frame);
        self.stream.write_all(&frame)
    }
}

/// Returns the index and the error of the operation that has made a multi fail.
fn failure(results: &[OpResult]) -> Option<(usize, ErrorCode)> {
    results.iter().enumerate().find_map(|(at, result)| match result {
        OpResult::Error(code) if *code != 0 => {
            Some((at, ErrorCode::from_code(*code).unwrap_or(ErrorCode::RuntimeInconsistency)))
        }
        _ => None,
    })
}

impl Drop for Session {
    fn drop(&mut self) {
        // If the close request cannot be sent, the session expires.
        let _ = self.send(&Request::CloseSession, Xid(self.xid + 1));
        let _ = self.stream.shutdown(std::net::Shutdown::Write);
    }
}

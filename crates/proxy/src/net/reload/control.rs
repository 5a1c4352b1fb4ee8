//! The Unix socket on which `ostler proxy --reload` asks for a reload, and learns the outcome. No descriptor or state passes here.
//!
//! A request is a MessagePack map, whose unknown fields are ignored. The response is one line.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use ostler_platform::log_rate_limit::{self, Line};
use serde::{Deserialize, Serialize};
use tokio::net::unix::UCred;

use super::{invocation, system};

const DONE: &str = "done: ";
const FAILED: &str = "failed: ";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Longer than a reload and one before it, and shorter than the 90 s that systemd allows by default.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(80);
const MAX_MESSAGE_BYTES: u64 = 1 << 20;

/// The changes of a reload. The program is always the file at the proxy's own path.
#[derive(Default, Serialize, Deserialize)]
pub struct ReloadRequest {
    pub(super) arguments: Option<Vec<OsString>>,
    pub(super) variables: Option<Vec<(OsString, OsString)>>,
}

#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    #[error(
        "process {0} is not a proxy that can reload; remedy: check the process id, run this command in the proxy's container, or \
         restart the proxy if its release is 0.3"
    )]
    NoProxy(u32),
    #[error("the proxy belongs to user {0}; remedy: run this command as that user or as root")]
    OtherUser(u32),
    #[error("the proxy was not reloaded, and continues as before: {0}")]
    Failed(String),
    #[error("the proxy has not reported the outcome of the reload; remedy: see its log")]
    NoResponse,
    #[error("cannot ask the proxy to reload: {0}")]
    System(#[from] io::Error),
}

impl ReloadRequest {
    /// Replaces the arguments after `ostler proxy`.
    #[must_use]
    pub fn with_arguments(self, arguments: Vec<OsString>) -> ReloadRequest {
        ReloadRequest { arguments: Some(arguments), ..self }
    }

    /// Replaces the proxy's `OSTLER_` variables by those of this process.
    #[must_use]
    pub fn with_environment(self) -> ReloadRequest {
        let variables = std::env::vars_os().filter(|(name, _)| invocation::is_setting(name));
        ReloadRequest { variables: Some(variables.collect()), ..self }
    }

    /// Reloads the proxy with this process id, and returns its summary.
    ///
    /// # Errors
    /// See [`RequestError`].
    pub fn send(&self, pid: u32) -> Result<String, RequestError> {
        let stream = match UnixStream::connect_addr(&system::control_address(pid)?) {
            Err(error) if error.kind() == ErrorKind::ConnectionRefused => {
                return Err(RequestError::NoProxy(pid));
            }
            stream => stream?,
        };
        let proxy = peer(&stream)?;
        // Any process can bind an abstract address.
        if proxy.pid() != Some(pid.cast_signed()) {
            return Err(RequestError::NoProxy(pid));
        }
        if !may_reload(own_uid(), proxy.uid()) {
            return Err(RequestError::OtherUser(proxy.uid()));
        }
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        // If the proxy has refused the connection, its response has the reason.
        let _ = (&stream).write_all(&rmp_serde::to_vec_named(self).map_err(io::Error::other)?);
        let mut line = String::new();
        BufReader::new(stream.take(MAX_MESSAGE_BYTES))
            .read_line(&mut line)
            .map_err(|_| RequestError::NoResponse)?;
        match (line.trim_end().strip_prefix(DONE), line.trim_end().strip_prefix(FAILED)) {
            (Some(summary), _) => Ok(summary.to_owned()),
            (_, Some(cause)) => Err(RequestError::Failed(cause.to_owned())),
            _ => Err(RequestError::NoResponse),
        }
    }
}

/// Without this socket, the proxy still reloads on SIGHUP.
pub(in crate::net) fn listen() -> Option<UnixListener> {
    let bind = || {
        let listener = UnixListener::bind_addr(&system::control_address(std::process::id())?)?;
        listener.set_nonblocking(true).map(|()| listener)
    };
    let warn = |error: &io::Error| tracing::warn!(%error, "cannot open the socket for --reload; remedy: reload with SIGHUP");
    system::IS_SUPPORTED.then(bind)?.inspect_err(warn).ok()
}

/// Returns the request on a new connection, unless it is refused.
pub(super) fn read_request(stream: &UnixStream) -> Option<ReloadRequest> {
    let read = || {
        let uid = peer(stream)?.uid();
        if !may_reload(uid, own_uid()) {
            return Err(io::Error::other(format!(
                "user {uid} may not reload it; remedy: ask as user {} or as root",
                own_uid()
            )));
        }
        stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        rmp_serde::from_read(BufReader::new(stream.take(MAX_MESSAGE_BYTES)))
            .map_err(|_| io::Error::other("the request is malformed; remedy: use ostler proxy --reload"))
    };
    let refuse = |cause: &io::Error| {
        if let Some(text) = log_rate_limit::due(Line::warning("refused a request to reload the proxy")) {
            tracing::warn!(%cause, "{text}");
        }
        respond(stream, Err(cause));
    };
    read().inspect_err(refuse).ok()
}

pub(super) fn respond(mut stream: &UnixStream, outcome: Result<&dyn Display, &dyn Display>) {
    let line =
        outcome.map_or_else(|cause| format!("{FAILED}{cause}\n"), |summary| format!("{DONE}{summary}\n"));
    // The requester may have gone, and the log has the outcome too.
    let _ = stream.write_all(line.as_bytes());
}

fn may_reload(requester: u32, proxy: u32) -> bool {
    requester == proxy || requester == 0
}

fn own_uid() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Uses tokio, because rustix cannot represent the process id 0 of a peer in another namespace.
fn peer(stream: &UnixStream) -> io::Result<UCred> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    let _context = runtime.enter();
    stream.set_nonblocking(true)?;
    let credentials = tokio::net::UnixStream::from_std(stream.try_clone()?)?.peer_cred();
    stream.set_nonblocking(false)?;
    credentials
}

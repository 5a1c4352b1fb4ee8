//! The thread that waits for SIGHUP and for requests, and starts one trial at a time.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use mio::Waker;
use rustix::event::{PollFd, PollFlags, poll};

use super::invocation::Invocation;
use super::trial::Trial;
use super::{ReloadError, ReloadRequest, Signals, control, system};
use crate::net::http::{Gate, Pause};

/// Delay after a failure to wait or to accept, such as a lack of descriptors.
const BACKOFF: Duration = Duration::from_millis(100);

/// A reload whose trial waits for the state. When it is dropped, HTTP and the launcher continue.
pub(in crate::net) struct Attempt {
    pub(super) invocation: Invocation,
    pub(super) trial: Trial,
    pub(super) requester: Option<UnixStream>,
    _http: Option<Pause>,
    _launcher: Sender<()>,
}

impl Attempt {
    pub(in crate::net) fn fail(self, error: &ReloadError) {
        report(self.requester.as_ref(), error);
    }
}

pub(super) struct Launcher {
    pub(super) program: io::Result<PathBuf>,
    pub(super) signals: Arc<Signals>,
    pub(super) control: Option<Arc<UnixListener>>,
    pub(super) http: Gate,
    pub(super) attempts: Sender<Attempt>,
    pub(super) waker: Arc<Waker>,
}

impl Launcher {
    pub(super) fn run(&self) {
        loop {
            match self.next_request() {
                Ok(Some(_)) if !system::IS_SUPPORTED => {
                    tracing::warn!("ignoring SIGHUP: a reload needs Linux")
                }
                Ok(Some((request, requester))) => self.launch(request, requester),
                Ok(None) => {}
                Err(_) => std::thread::sleep(BACKOFF),
            }
        }
    }

    fn next_request(&self) -> io::Result<Option<(ReloadRequest, Option<UnixStream>)>> {
        let sources = [Some(self.signals.hangups.as_fd()), self.control.as_ref().map(AsFd::as_fd)];
        let readable = |source| PollFd::from_borrowed_fd(source, PollFlags::IN);
        poll(&mut sources.into_iter().flatten().map(readable).collect::<Vec<_>>(), None)?;
        if self.signals.take_hangup() {
            return Ok(Some((ReloadRequest::default(), None)));
        }
        let Some(control) = &self.control else { return Ok(None) };
        let (stream, _) = control.accept()?;
        Ok(control::read_request(&stream).map(|request| (request, Some(stream))))
    }

    /// Returns when the reload has failed.
    fn launch(&self, request: ReloadRequest, requester: Option<UnixStream>) {
        let started = Invocation::new(&self.program, request).and_then(|invocation| {
            tracing::info!(program = %invocation.program.display(), "reloading");
            Ok((Trial::start(&invocation)?, invocation))
        });
        let (trial, invocation) = match started {
            Ok(started) => started,
            Err(error) => return report(requester.as_ref(), &error),
        };
        let (_launcher, dropped) = mpsc::channel();
        // The first two fail only if the proxy has stopped, and the last one ends the wait.
        let _ =
            self.attempts.send(Attempt { invocation, trial, requester, _http: self.http.pause(), _launcher });
        let _ = self.waker.wake();
        let _ = dropped.recv();
    }
}

fn report(requester: Option<&UnixStream>, error: &ReloadError) {
    tracing::warn!("not reloaded, continuing as before: {error}");
    if let Some(requester) = requester {
        control::respond(requester, Err(error));
    }
}

//! Signals during a reload. `exec` removes the handlers, but keeps blocked signals pending.
//!
//! Only the event loop's thread takes signals. Once it blocks them, each one is either known to it or reaches the next program.

use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use nix::sys::signal::{SigSet, Signal};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

const HANDLED: [Signal; 3] = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM];
/// These stay blocked, so that a write returns its error. A failed `exec` resets the action for SIGPIPE, and the state may exceed the
/// limit for file sizes.
const UNWANTED: [Signal; 2] = [Signal::SIGPIPE, Signal::SIGXFSZ];

/// Defers signals until [`Proxy::run`](crate::Proxy::run). Call it before any thread starts.
pub fn hold_signals() {
    SigSet::from_iter(HANDLED.into_iter().chain(UNWANTED)).thread_block().expect("the signals are valid");
}

pub(super) fn release_signals() {
    SigSet::from_iter(HANDLED).thread_unblock().expect("the signals are valid");
}

pub(in crate::net) struct Signals {
    /// Readable after a SIGHUP.
    pub(super) hangups: UnixStream,
    is_ending: Arc<AtomicBool>,
}

impl Signals {
    pub(in crate::net) fn register() -> io::Result<Signals> {
        let ((hangups, writer), is_ending) = (UnixStream::pair()?, Arc::<AtomicBool>::default());
        hangups.set_nonblocking(true)?;
        signal_hook::low_level::pipe::register(SIGHUP, writer)?;
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, is_ending.clone())?;
        }
        Ok(Signals { hangups, is_ending })
    }

    /// Returns whether SIGHUP has arrived since the last call.
    pub(super) fn take_hangup(&self) -> bool {
        let mut has_arrived = false;
        while let Ok(1..) = (&self.hangups).read(&mut [0; 64]) {
            has_arrived = true;
        }
        has_arrived
    }

    /// Runs `exec` with the signals blocked, unless the process is to end.
    pub(super) fn around_exec<T>(&self, exec: impl FnOnce() -> T) -> Option<T> {
        hold_signals();
        if self.take_hangup() {
            // The program may have changed again, so the next one must reload too.
            let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::HUP);
        }
        let failure = (!self.is_ending.load(Ordering::SeqCst)).then(exec);
        release_signals();
        failure
    }
}

//! Finds the local process that owns a client's connection, for `--close-on-exit`.
//!
//! The result is a pidfd, which a reused pid cannot be confused with. Any doubt yields none, and the session then expires as always.

#[cfg(target_os = "linux")]
mod linux;

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

use mio::Waker;

/// A client connection that has sent its handshake, and has had no response yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Query {
    /// The client's index in the event loop.
    pub(super) index: usize,
    pub(super) peer: SocketAddr,
    pub(super) local: SocketAddr,
}

/// A pidfd that becomes readable when the process has exited, or the reason why there is none.
pub(super) type Answer = Result<OwnedFd, String>;

/// The thread that searches `/proc`, which takes milliseconds.
pub(super) struct Owners {
    queries: Sender<Query>,
    pub(super) answers: Receiver<(Query, Answer)>,
}

impl Owners {
    /// Only processes that run one of `programs` are candidates.
    #[cfg(target_os = "linux")]
    pub(super) fn start(programs: Vec<String>, waker: Arc<Waker>) -> io::Result<Owners> {
        use std::sync::mpsc;

        linux::check_support()?;
        let ((queries, pending), (sender, answers)) = (mpsc::channel::<Query>(), mpsc::channel());
        std::thread::Builder::new().name("ostler-owners".to_owned()).spawn(move || {
            while let Ok(first) = pending.recv() {
                // One search serves all waiting clients, so a herd of them costs no quadratic time.
                let batch: Vec<_> = [first].into_iter().chain(pending.try_iter()).collect();
                let search = linux::Search::new(&programs);
                for query in batch {
                    let answer =
                        search.as_ref().map_err(ToString::to_string).and_then(|search| search.owner(query));
                    // Both fail only if the proxy has stopped.
                    let _ = sender.send((query, answer));
                }
                let _ = waker.wake();
            }
        })?;
        Ok(Owners { queries, answers })
    }

    #[cfg(not(target_os = "linux"))]
    pub(super) fn start(_programs: Vec<String>, _waker: Arc<Waker>) -> io::Result<Owners> {
        Err(io::Error::other("--close-on-exit needs Linux"))
    }

    pub(super) fn ask(&self, query: Query) {
        // The thread ends only with this sender, or with a panic that aborts the process.
        let _ = self.queries.send(query);
    }
}

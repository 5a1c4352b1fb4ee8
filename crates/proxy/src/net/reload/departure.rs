//! The running program's side of a reload.

use std::convert::Infallible;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};

use mio::Waker;
use ostler_platform::clock;
use ostler_types::time::MonoTime;
use rustix::stdio::dup2_stdout;

use super::launcher::Launcher;
use super::parcel::{Outgoing, Parcel};
use super::{Attempt, ReloadError, Signals, State, signals};
use crate::net::event_loop::EventLoop;
use crate::net::http::Gate;
use crate::net::port::{Port, PortState};

pub(in crate::net) struct Reloads {
    pub(in crate::net) attempts: Receiver<Attempt>,
    /// The attempt that waits for TLS connections to come to rest, and since when.
    pub(in crate::net) waiting: Option<(Attempt, MonoTime)>,
    signals: Arc<Signals>,
    control: Option<Arc<UnixListener>>,
    http: Option<Port>,
}

impl Reloads {
    /// Starts the last thread, and lets the calling one take signals.
    pub(in crate::net) fn start(
        program: io::Result<PathBuf>,
        signals: Signals,
        control: Option<UnixListener>,
        (http, gate): (Option<Port>, Gate),
        waker: Arc<Waker>,
    ) -> io::Result<Reloads> {
        let (signals, control, (sender, attempts)) =
            (Arc::new(signals), control.map(Arc::new), mpsc::channel());
        let launcher = Launcher {
            program,
            signals: signals.clone(),
            control: control.clone(),
            http: gate,
            attempts: sender,
            waker,
        };
        std::thread::Builder::new().name("ostler-reload".to_owned()).spawn(move || launcher.run())?;
        signals::release_signals();
        Ok(Reloads { attempts, waiting: None, signals, control, http })
    }

    /// Executes the new program. Returns only if the reload has failed.
    pub(in crate::net) fn depart(
        &self,
        event_loop: &EventLoop,
        attempt: &mut Attempt,
    ) -> Result<Infallible, ReloadError> {
        let (stdout, mut descriptors) = (io::stdout().as_fd().try_clone_to_owned()?, Outgoing::default());
        let state = State {
            paused_at: clock::now(),
            stdout: descriptors.add(&stdout),
            control: self.control.as_ref().map(|control| descriptors.add(control)),
            requester: attempt.requester.as_ref().map(|requester| descriptors.add(requester)),
            listen: event_loop.save_port(&mut descriptors),
            http: self
                .http
                .as_ref()
                .map(|port| PortState::new(&port.address, &port.listeners, &mut descriptors)),
            event_loop: event_loop.save(&mut descriptors),
        };
        let parcel = Parcel::new(&state, descriptors)?;
        attempt.trial.restore(&parcel)?;
        let (sender, receiver) = UnixStream::pair()?;
        parcel.send(&sender)?;
        if attempt.invocation.is_replaced() {
            return Err(ReloadError::Replaced);
        }
        // Without `unsafe`, a program can use only the standard streams among its inherited descriptors.
        dup2_stdout(&receiver).map_err(io::Error::from)?;
        let failure = self.signals.around_exec(|| attempt.invocation.command(None).exec());
        dup2_stdout(&stdout).map_err(io::Error::from)?;
        Err(failure.map_or(ReloadError::Stopping, |error| attempt.invocation.failed(error)))
    }
}

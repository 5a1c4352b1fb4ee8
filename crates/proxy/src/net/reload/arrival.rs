//! The new program's side of a reload.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::{UnixListener, UnixStream};

use ostler_platform::clock;
use ostler_types::time::MonoTime;

use super::parcel::{self, Incoming};
use super::{State, control, invocation, trial};
use crate::net::event_loop::EventLoop;
use crate::net::event_loop::reload::LoopState;
use crate::net::port::Port;

/// The state and sockets of the earlier program.
pub(in crate::net) struct Arrival {
    pub(in crate::net) listen: Option<Port>,
    pub(in crate::net) http: Option<Port>,
    pub(in crate::net) control: Option<UnixListener>,
    pub(in crate::net) is_trial: bool,
    paused_at: MonoTime,
    requester: Option<UnixStream>,
    event_loop: Option<LoopState>,
    descriptors: Incoming,
}

impl Arrival {
    /// Returns `None` unless a reload has executed this program.
    pub(in crate::net) fn find() -> io::Result<Option<Arrival>> {
        // The variable may have been copied from a running proxy.
        let has_parcel =
            || rustix::io::ioctl_fionread(io::stdout()).is_ok_and(|bytes| bytes > 0) && is_socket();
        if std::env::var_os(invocation::CONTINUES).is_none() || !has_parcel() {
            return Ok(None);
        }
        let (arrival, stdout) = Arrival::receive(false)?;
        rustix::stdio::dup2_stdout(stdout)?;
        Ok(Some(arrival))
    }

    /// Also returns the process's original standard output.
    fn receive(is_trial: bool) -> io::Result<(Arrival, OwnedFd)> {
        let (state, mut descriptors): (State, _) = parcel::receive(io::stdout())?;
        let stdout = descriptors.take(state.stdout)?;
        let arrival = Arrival {
            listen: Some(state.listen.restore(&mut descriptors)?),
            http: state.http.map(|port| port.restore(&mut descriptors)).transpose()?,
            control: state.control.map(|slot| descriptors.take(slot)).transpose()?,
            is_trial,
            paused_at: state.paused_at,
            requester: state.requester.map(|slot| descriptors.take(slot)).transpose()?,
            event_loop: Some(state.event_loop),
            descriptors,
        };
        Ok((arrival, stdout))
    }

    pub(in crate::net) fn needs_server(&self) -> bool {
        self.event_loop.as_ref().is_some_and(LoopState::needs_server)
    }

    pub(in crate::net) fn restore(&mut self, event_loop: &mut EventLoop) -> io::Result<()> {
        self.event_loop
            .take()
            .map_or(Ok(()), |state| event_loop.restore(state, &mut self.descriptors, clock::now()))
    }

    /// Reports the success.
    pub(in crate::net) fn finish(self, address: SocketAddr, clients: usize) {
        let (version, pause_ms) = (env!("CARGO_PKG_VERSION"), clock::now().since(self.paused_at).get());
        tracing::info!(version, %address, clients, pause_ms, "reloaded");
        if let Some(requester) = &self.requester {
            control::respond(
                requester,
                Ok(&format_args!(
                    "version {version}, address {address}, clients {clients}, pause {pause_ms} ms"
                )),
            );
        }
    }
}

fn is_socket() -> bool {
    rustix::net::sockopt::socket_type(io::stdout()).is_ok()
}

/// The messages of a trial to the running proxy.
pub(in crate::net) struct Rehearsal;

impl Rehearsal {
    /// Makes the running proxy pause and send its state.
    pub(in crate::net) fn begin() -> io::Result<Arrival> {
        io::stdout().write_all(&trial::READY)?;
        Arrival::receive(true).map(|(arrival, _)| arrival)
    }

    pub(in crate::net) fn confirm() -> io::Result<()> {
        io::stdout().write_all(&trial::RESTORED)
    }
}

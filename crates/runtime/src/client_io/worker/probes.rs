//! Probes the hosts of silent connections.

use ostler_engine::{ConnId, ConnectionEnd};
use ostler_platform::host_probe::HostProbe;
use ostler_types::time::MonoTime;

use super::Worker;

/// Each takes a few system calls. When thousands of clients fall silent at once, the others are served in between.
const PROBES_PER_ITERATION: usize = 16;

impl Worker {
    /// Starts, samples and ends the probes that are due. The state is on the socket, so an entry for a reused slot is harmless.
    #[cold]
    pub(super) fn advance_probes(&mut self, now: MonoTime) {
        for _ in 0..PROBES_PER_ITERATION {
            let Some(&(due, slot)) = self.probes.first().filter(|(due, _)| *due <= now) else { break };
            self.probes.remove(&(due, slot));
            let Some(Some(socket)) = self.sockets.get_mut(slot as usize) else { continue };
            let id = ConnId(slot);
            if self.frontend.is_closing(id) && socket.close_by.is_none() {
                // The pending flush resumes the probe.
                continue;
            }
            let has_sample =
                HostProbe::advance(&mut socket.probe, &socket.stream, self.frontend.silent_since(id), now);
            let Some(probe) = &socket.probe else { continue };
            if has_sample {
                self.frontend.probed(id, probe.host_answers());
            }
            if probe.due() < MonoTime::MAX {
                self.probes.insert((probe.due(), slot));
            } else if socket.close_by.is_some_and(|until| until <= now) {
                self.drop_connection(id, ConnectionEnd::PeerClosed, now);
            }
        }
    }

    /// Lets the probe of a closing connection, if it has one, observe the FIN.
    pub(super) fn probe_close(&mut self, id: ConnId, now: MonoTime) {
        if let Some(Some(socket)) = self.sockets.get_mut(id.0 as usize)
            && let Some(probe) = &mut socket.probe
        {
            probe.close(now);
            if probe.due() < MonoTime::MAX {
                self.probes.insert((probe.due(), id.0));
            }
        }
    }
}

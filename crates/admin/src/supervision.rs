//! Gives the [service manager](service_manager) the status of a running server, and the proof that its threads respond.

use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel, sync_channel};
use std::time::Duration;

use ostler_platform::{service_manager, side_task};
use ostler_runtime::messages::{CoreEvent, WorkerMessage};

use crate::handle::ServerHandle;
use crate::health::unavailability::Unavailability;

/// Intervals between checks: until the server first serves, and afterwards.
const INTERVAL: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

/// Reports on a server until it is dropped.
pub struct Supervision {
    _running: Sender<()>,
}

impl Supervision {
    /// Returns `None` without a service manager. All threads of the server must be running.
    pub fn start(server: &Arc<ServerHandle>) -> std::io::Result<Option<Supervision>> {
        if !service_manager::is_present() {
            return Ok(None);
        }
        let (server, (running, stop), mut interval) = (server.clone(), channel(), INTERVAL.0);
        // Detached, because it may wait for a thread that is stuck.
        side_task::spawn("supervise", move || {
            while stop.recv_timeout(interval) == Err(RecvTimeoutError::Timeout) {
                let is_serving = server.metrics.mode().is_some();
                service_manager::set_status(status(&server));
                if is_serving {
                    service_manager::ready();
                    interval = INTERVAL.1;
                }
                wait_for_threads(&server);
                service_manager::progress();
            }
            // During a live migration the process outlives its server.
            service_manager::set_status("not serving".to_owned());
        })?;
        service_manager::watch(true);
        Ok(Some(Supervision { _running: running }))
    }
}

impl Drop for Supervision {
    fn drop(&mut self) {
        service_manager::watch(false);
    }
}

/// Returns when the core and all I/O threads have replied. None of them waits for the disk or for a quorum.
fn wait_for_threads(server: &ServerHandle) {
    let (reply, replies) = sync_channel(server.workers.len() + 1);
    server.workers.iter().for_each(|worker| worker.send(WorkerMessage::Pulse(reply.clone())));
    // Sending fails only during shutdown.
    let _ = server.core.send(CoreEvent::Pulse(reply));
    replies.iter().for_each(drop);
}

fn status(server: &ServerHandle) -> String {
    let metrics = &server.metrics;
    let role = match metrics.mode() {
        Some(mode) => format!("serving ({mode})"),
        None => format!("not serving: {}", Unavailability::of(server).summary),
    };
    let troubles = metrics.troubles().map(|trouble| trouble.to_string());
    let slowdowns = metrics.slowdowns().into_iter().map(|slowdown| slowdown.condition());
    let drained = metrics.is_drained().then(|| "drained".to_owned());
    troubles.chain(slowdowns).chain(drained).fold(role, |status, note| format!("{status}; {note}"))
}

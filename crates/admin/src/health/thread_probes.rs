//! Detects threads that have stopped making progress.

use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::{Duration, Instant};

use ostler_runtime::messages::{CoreEvent, WorkerMessage};
use parking_lot::Mutex;

use crate::handle::ServerHandle;

/// A thread that has not answered a probe for this long is stuck. Under the heaviest load a reply takes one or two
/// seconds.
const STUCK_AFTER: Duration = Duration::from_secs(30);

/// Liveness probes of the core and I/O threads. A thread is probed again only after it has replied, so checking never
/// blocks.
#[derive(Default)]
pub(crate) struct ThreadProbes(Mutex<Vec<Probe>>);

/// The time and reply channel of the last probe sent to a thread.
type Probe = Option<(Instant, Receiver<()>)>;

impl ThreadProbes {
    pub(super) fn fault(&self, server: &ServerHandle) -> Option<String> {
        let mut probes = self.0.lock();
        probes.resize_with(server.workers.len() + 1, || None);
        let (core, workers) = probes.split_first_mut().expect("the first probe belongs to the core");
        let ask_core = |answer| {
            // Sending fails only during shutdown.
            let _ = server.core.send(CoreEvent::Pulse(answer));
        };
        let core = [("core".to_owned(), pending_time(core, ask_core))];
        let workers = workers.iter_mut().zip(&server.workers).enumerate().map(|(index, (probe, worker))| {
            (format!("io-{index}"), pending_time(probe, |answer| worker.send(WorkerMessage::Pulse(answer))))
        });
        // Probe all threads, even if an earlier one is stuck.
        let all: Vec<_> = core.into_iter().chain(workers).collect();
        let stuck = all.into_iter().find(|(_, pending_time)| *pending_time >= STUCK_AFTER);
        stuck.map(|(name, pending_time)| {
            format!("the thread ostler-{name} has not responded for {} s", pending_time.as_secs())
        })
    }
}

/// Returns how long a thread's probe has been pending. Sends a new probe if none is.
fn pending_time(probe: &mut Probe, ask: impl FnOnce(SyncSender<()>)) -> Duration {
    if let Some((since, answer)) = probe
        && answer.try_recv() == Err(TryRecvError::Empty)
    {
        return since.elapsed();
    }
    let (sender, answer) = sync_channel(1);
    ask(sender);
    *probe = Some((Instant::now(), answer));
    Duration::ZERO
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_has_one_pending_probe_at_a_time() {
        let (mut probe, mut asked) = (None, Vec::new());
        assert_eq!(pending_time(&mut probe, |answer| asked.push(answer)), Duration::ZERO);
        while pending_time(&mut probe, |answer| asked.push(answer)) < Duration::from_millis(2) {}
        assert_eq!(asked.len(), 1);
        asked.pop().unwrap().send(()).unwrap();
        assert_eq!(pending_time(&mut probe, |answer| asked.push(answer)), Duration::ZERO);
        assert_eq!(asked.len(), 1, "it has answered, and is asked again");
        // A thread that has exited is not stuck.
        asked.clear();
        assert_eq!(pending_time(&mut probe, drop), Duration::ZERO);
        assert_eq!(pending_time(&mut probe, drop), Duration::ZERO);
    }
}

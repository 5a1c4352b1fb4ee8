//! The main loop of an I/O thread: runs a worker, and writes the log inline for a sole client.

use mio::Events;
use ostler_platform::clock;

use super::{EVENTS, READ_BYTES, StandbySlot, Worker};

/// Per-thread buffers, usable with any worker.
pub(super) struct Buffers {
    pub(super) events: Events,
    pub(super) scratch: Vec<u8>,
}

/// The thread's next step after an iteration.
pub(super) enum Next {
    Continue,
    /// Write the log inline. The standby thread may take over the worker meanwhile.
    Write,
    Stop,
}

/// Runs an I/O thread. Without a worker, the thread acts as the standby.
pub fn serve(mut worker: Option<Box<Worker>>, standby: &StandbySlot) {
    let mut buffers = Buffers { events: Events::with_capacity(EVENTS), scratch: vec![0; READ_BYTES] };
    while let Some(mut mine) = worker.take().or_else(|| standby.wait()) {
        let next = mine.iterate(&mut buffers, clock::now);
        worker = match next {
            Next::Continue => Some(mine),
            Next::Write => write(mine, standby),
            Next::Stop => {
                standby.ended();
                None
            }
        };
    }
}

/// Writes the log and runs the core. Returns `None` if the standby thread has taken over the worker.
pub(super) fn write(worker: Box<Worker>, standby: &StandbySlot) -> Option<Box<Worker>> {
    let (core, log) = (worker.core.clone(), worker.log.clone());
    let Some(mut writer) = log.begin() else { return Some(worker) };
    standby.leave(worker);
    writer.write();
    let mut worker = standby.take_back();
    drop(writer);
    let follow_up = core.run_inline(worker.as_ref().map(|worker| worker.frontend_id));
    if follow_up.has_rounds && worker.is_some() {
        log.wake();
    }
    if let Some(worker) = &mut worker {
        worker.has_inbox_work |= follow_up.has_inbox_work;
    }
    worker
}

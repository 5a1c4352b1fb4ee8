//! What an I/O thread does: turns of a worker, and the log for a client that is alone.

use mio::Events;
use ostler_platform::clock;

use super::{EVENTS, READ_BYTES, StandbySlot, Worker};

/// What a thread needs to serve any worker.
pub(super) struct Buffers {
    pub(super) events: Events,
    pub(super) scratch: Vec<u8>,
}

/// What comes after a turn.
pub(super) enum Next {
    Continue,
    /// The log, while another thread may have the worker.
    Write,
    Stop,
}

/// An I/O thread, which serves a worker. Without one it stands by for another.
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

/// Writes the log, and has the core hear of it. The worker is gone if that took long.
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

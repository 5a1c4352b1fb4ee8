//! What an I/O thread does: turns of a worker, and the log for a client that is alone.

use mio::Events;
use ostler_platform::clock;

use super::{EVENTS, READ_BYTES, StandIn, Worker};

/// What a thread needs to serve any worker.
pub(super) struct Room {
    pub(super) events: Events,
    pub(super) scratch: Vec<u8>,
}

/// What comes after a turn.
pub(super) enum Next {
    Turn,
    /// The log, while another thread may have the worker.
    Write,
    End,
}

/// An I/O thread, which serves a worker. Without one it stands by for another.
pub fn serve(mut worker: Option<Box<Worker>>, stand_in: &StandIn) {
    let mut room = Room { events: Events::with_capacity(EVENTS), scratch: vec![0; READ_BYTES] };
    while let Some(mut mine) = worker.take().or_else(|| stand_in.wait()) {
        let next = mine.turn(&mut room, clock::now);
        worker = match next {
            Next::Turn => Some(mine),
            Next::Write => write(mine, stand_in),
            Next::End => {
                stand_in.ended();
                None
            }
        };
    }
}

/// Writes the log, and has the core hear of it. The worker is gone if that took long.
pub(super) fn write(worker: Box<Worker>, stand_in: &StandIn) -> Option<Box<Worker>> {
    let (core, log) = (worker.core.clone(), worker.log.clone());
    let Some(mut turn) = log.begin() else { return Some(worker) };
    stand_in.leave(worker);
    turn.write();
    let mut worker = stand_in.take_back();
    drop(turn);
    let turned = core.turn(worker.as_ref().map(|worker| worker.frontend_id));
    if turned.has_rounds && worker.is_some() {
        log.wake();
    }
    if let Some(worker) = &mut worker {
        worker.has_mail |= turned.has_mail;
    }
    worker
}

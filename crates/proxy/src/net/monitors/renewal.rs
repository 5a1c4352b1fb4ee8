//! Shows a server the proxy's renewed certificate, so that it stops warning of the old one on the open connections.
//!
//! A second connection replaces the monitor only after it has had a status. A refused certificate must not make the server look down.

use ostler_types::time::{Millis, MonoTime};
use ostler_wire::proxy::STATUS_REQUEST;

use super::super::event_loop::{Context, Source};
use super::super::socket::{Input, Socket};
use crate::machine::{ServerKey, StatusScan, scan_status};

/// An attempt that has no status after this time is repeated.
const RETRY: Millis = Millis(30_000);

#[derive(Default)]
pub(super) struct Renewal {
    pub(super) socket: Option<Socket>,
    unsent: &'static [u8],
    input: Vec<u8>,
    retry_at: Option<MonoTime>,
}

impl Renewal {
    /// Returns the new connection if it has had its status, and otherwise starts an attempt if one is due.
    pub(super) fn take(&mut self, key: ServerKey, cx: &mut Context, now: MonoTime) -> Option<Socket> {
        if self.socket.is_some() && matches!(scan_status(&self.input), StatusScan::Whole(..)) {
            return self.socket.take();
        }
        if self.retry_at.is_none_or(|at| now >= at) {
            let socket = cx.connect(key, Source::Monitor(key)).ok();
            *self =
                Renewal { socket, unsent: STATUS_REQUEST, input: Vec::new(), retry_at: Some(now + RETRY) };
        }
        None
    }

    pub(super) fn serve(&mut self, cx: &mut Context) {
        while let Some(socket) = &mut self.socket {
            match (socket.exchange(&mut self.unsent, &mut cx.scratch), scan_status(&self.input)) {
                (Input::Bytes(count), StatusScan::Partial) => {
                    self.input.extend_from_slice(&cx.scratch[..count])
                }
                (Input::Bytes(_) | Input::Ended(_), _) => self.socket = None,
                (Input::Blocked, _) if socket.is_readable() => {}
                (Input::Blocked, _) => return,
            }
        }
    }
}

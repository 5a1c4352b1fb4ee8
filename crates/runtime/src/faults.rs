//! Faults that the server's threads report for the event history and the status. No request takes these locks.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ostler_diagnosis::events::{Burst, BurstKind};
use ostler_engine::TransferReason;
use ostler_types::{ServerId, Term};
use parking_lot::Mutex;

/// A completed transfer of leadership from this server.
#[derive(Clone, Copy, Debug)]
pub struct Transfer {
    pub to: ServerId,
    pub term: Term,
    pub reason: TransferReason,
    pub at_ms: i64,
}

#[derive(Debug, Default)]
pub struct Faults {
    /// At most one of each kind.
    bursts: Mutex<Vec<Burst>>,
    refusing: Mutex<BTreeSet<ServerId>>,
    transfers: Mutex<Vec<Transfer>>,
    lines: Mutex<Option<String>>,
}

impl Faults {
    /// Counts a fault. `size` is its duration in milliseconds, or the limit that refused the client at `address`.
    pub(crate) fn count(&self, kind: BurstKind, size: u64, address: Option<IpAddr>) {
        let burst = Burst { kind, count: 1, size: size.try_into().unwrap_or(u32::MAX), address };
        let mut bursts = self.bursts.lock();
        match bursts.iter_mut().find(|known| known.kind == kind) {
            Some(known) => known.add(burst),
            None => bursts.push(burst),
        }
    }

    /// Returns the faults since the last call.
    pub fn take(&self) -> Vec<Burst> {
        std::mem::take(&mut self.bursts.lock())
    }

    pub(crate) fn transferred(&self, transfer: Transfer) {
        self.transfers.lock().push(transfer);
    }

    /// Returns the transfers since the last call.
    pub fn take_transfers(&self) -> Vec<Transfer> {
        std::mem::take(&mut self.transfers.lock())
    }

    /// Records whether a peer has refused a connection since its last link.
    pub(crate) fn set_refusing(&self, server: ServerId, is_refusing: bool) {
        let mut refusing = self.refusing.lock();
        if is_refusing {
            refusing.insert(server);
        } else {
            refusing.remove(&server);
        }
    }

    pub(crate) fn set_lines_notice(&self, notice: Option<String>) {
        *self.lines.lock() = notice;
    }

    /// Returns the warning that the `server.N` lines differ from the membership.
    pub fn lines_notice(&self) -> Option<String> {
        self.lines.lock().clone()
    }

    /// Returns the peers whose processes have exited.
    pub fn refusing(&self) -> Vec<i64> {
        self.refusing.lock().iter().map(|server| server.get()).collect()
    }
}

//! Faults that the server's threads report for the event history and the status. No request takes these locks.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ostler_diagnosis::events::{Burst, BurstKind};
use ostler_engine::TransferReason;
use ostler_node::LinesNotice;
use ostler_types::{ServerId, Term};
use parking_lot::Mutex;

/// Time for which the refusal of an offered connection is reported: several of its repetitions.
const REFUSAL_SHOWN_FOR: Duration = Duration::from_secs(3);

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
    lines: Mutex<Option<LinesNotice>>,
    isolation: Mutex<Option<String>>,
    /// A peer does not find this server at its address.
    pub(crate) refused: RecentRefusal,
    /// This server does not find a peer at its address.
    pub(crate) misplaced: RecentRefusal,
    /// A peer belongs to another cluster.
    pub(crate) other_cluster: RecentRefusal,
}

/// The reason of a refusal, for as long as it repeats.
#[derive(Debug, Default)]
pub(crate) struct RecentRefusal(Mutex<Option<(String, Instant)>>);

impl RecentRefusal {
    pub(crate) fn set(&self, reason: String) {
        *self.0.lock() = Some((reason, Instant::now()));
    }

    pub(crate) fn get(&self) -> Option<String> {
        self.0
            .lock()
            .as_ref()
            .filter(|(_, at)| at.elapsed() < REFUSAL_SHOWN_FOR)
            .map(|(reason, _)| reason.clone())
    }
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

    /// Returns whether the notice has changed.
    pub(crate) fn set_lines_notice(&self, notice: Option<&LinesNotice>) -> bool {
        std::mem::replace(&mut *self.lines.lock(), notice.cloned()).as_ref() != notice
    }

    /// Returns the most important problem with the `server.N` lines: a difference from the membership, or a process that is not at the address of
    /// its server.
    pub fn lines_notice(&self) -> Option<LinesNotice> {
        let (lines, warning) = (self.lines.lock().clone(), |text| LinesNotice { text, is_trouble: false });
        let of_process = || self.refused.get().or_else(|| self.misplaced.get()).map(warning);
        let trouble = lines.clone().filter(|notice| notice.is_trouble);
        trouble.or_else(of_process).or(lines).or_else(|| self.isolation.lock().clone().map(warning))
    }

    /// Returns whether the reason has changed.
    pub(crate) fn set_isolation(&self, reason: Option<&String>) -> bool {
        std::mem::replace(&mut *self.isolation.lock(), reason.cloned()).as_ref() != reason
    }

    /// Returns the cause and the remedy if this server and its members are not where they expect each other.
    pub fn isolation(&self) -> Option<String> {
        self.refused.get().or_else(|| self.other_cluster.get()).or_else(|| self.isolation.lock().clone())
    }

    /// Returns the peers whose processes have exited.
    pub fn refusing(&self) -> Vec<i64> {
        self.refusing.lock().iter().map(|server| server.get()).collect()
    }
}

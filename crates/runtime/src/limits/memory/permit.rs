//! Permits for work whose memory grows with the state.
//!
//! Work asks before each step that allocates, and the answer depends on the measured usage. So an estimate covers one step only,
//! and its error does not accumulate.

use std::fmt;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::{Memory, MemoryUsage};

/// Every permit starts with this many bytes, so that small work needs no measurement and is never refused.
const MIN_PERMIT: u64 = 1 << 20;
/// Beyond a request, a permit gets this fraction of the available memory for its next steps, up to [`MAX_CREDIT`].
const CREDIT_DIVISOR: u64 = 16;
const MAX_CREDIT: u64 = 16 << 20;
/// Memory that a recovery keeps for reading the rest of the log, and for writing a snapshot.
const COMPACTION_BYTES: u64 = 7 << 20;
/// The allocator returns freed memory gradually. It has finished when the usage has not fallen for this long.
const SETTLE_TIME: Duration = Duration::from_millis(1_500);
const SETTLE_POLL: Duration = Duration::from_millis(20);

/// The kind of work, which decides how much memory it must leave free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// The server cannot start without it. It waits for freed memory before it fails.
    Recovery,
    /// An operator needs it, also while memory is short.
    Report,
    /// The leader's snapshot, beside the old state.
    CatchUp,
    /// It must not cause a refusal of clients' writes.
    Background,
}

impl Purpose {
    fn margin(self, usage: MemoryUsage) -> u64 {
        match self {
            Purpose::Recovery => (usage.reserve() / 4).max(COMPACTION_BYTES),
            Purpose::Report => usage.floor(),
            Purpose::CatchUp => usage.reserve(),
            Purpose::Background => usage.reserve() * 2,
        }
    }
}

/// A refusal. `Display` gives the cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoMemory {
    needed: u64,
    available: u64,
    usage: MemoryUsage,
}

impl NoMemory {
    pub const REMEDY: &str = "Try again, ask another server, or raise the memory limit.";
}

impl fmt::Display for NoMemory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (needed, available) = (self.needed.div_ceil(1 << 20), self.available >> 20);
        write!(
            f,
            "Not enough memory: this request needs another {needed} MiB, and the server can spare {available} MiB ({} in use).",
            self.usage
        )
    }
}

impl std::error::Error for NoMemory {}

/// The right of one piece of work to allocate. Other permits cannot take its latest grant until it asks again or is dropped.
#[derive(Debug)]
pub struct Permit<'m> {
    memory: &'m Memory,
    purpose: Purpose,
    grant: Mutex<Grant>,
}

#[derive(Debug)]
struct Grant {
    /// The part of [`Memory::granted`].
    bytes: u64,
    unused: u64,
}

impl Memory {
    pub fn permit(&self, purpose: Purpose) -> Permit<'_> {
        Permit { memory: self, purpose, grant: Mutex::new(Grant { bytes: 0, unused: MIN_PERMIT }) }
    }
}

impl Permit<'_> {
    /// Asks for the memory of the next step. That of the earlier steps must be allocated by now, or be freed.
    ///
    /// # Errors
    /// The server cannot spare it.
    pub fn take(&self, bytes: u64) -> Result<(), NoMemory> {
        let mut result = self.take_now(bytes);
        let (mut least, mut fell) = (u64::MAX, None);
        while let Err(NoMemory { usage, .. }) = result
            && self.purpose == Purpose::Recovery
        {
            if usage.used + MIN_PERMIT < least {
                (least, fell) = (usage.used, Some(Instant::now()));
            } else if fell.is_some_and(|fell| fell.elapsed() > SETTLE_TIME) {
                break;
            }
            std::thread::sleep(SETTLE_POLL);
            result = self.take_now(bytes);
        }
        result
    }

    /// For work that can do with less: takes a quarter of the available memory at most, and 1 MiB in any case.
    pub fn take_up_to(&self, wanted: u64) -> u64 {
        let available = self
            .memory
            .measure()
            .map_or(u64::MAX, |usage| self.available(usage, *self.memory.granted.lock()));
        let bytes = wanted.min(available / 4);
        if bytes > MIN_PERMIT && self.take(bytes).is_ok() { bytes } else { wanted.min(MIN_PERMIT) }
    }

    fn take_now(&self, bytes: u64) -> Result<(), NoMemory> {
        let mut grant = self.grant.lock();
        if bytes > grant.unused {
            let Some(usage) = self.memory.measure() else {
                grant.unused = u64::MAX;
                return Ok(());
            };
            self.renew(&mut grant, bytes, usage)?;
        }
        grant.unused -= bytes;
        Ok(())
    }

    fn renew(&self, grant: &mut Grant, needed: u64, usage: MemoryUsage) -> Result<(), NoMemory> {
        let mut granted = self.memory.granted.lock();
        *granted -= std::mem::replace(grant, Grant { bytes: 0, unused: 0 }).bytes;
        let available = self.available(usage, *granted);
        let rest = available.checked_sub(needed).ok_or(NoMemory { needed, available, usage })?;
        let bytes = needed + (rest / CREDIT_DIVISOR).min(MAX_CREDIT);
        (*grant, *granted) = (Grant { bytes, unused: bytes }, *granted + bytes);
        Ok(())
    }

    fn available(&self, usage: MemoryUsage, granted: u64) -> u64 {
        usage.left().saturating_sub(self.purpose.margin(usage) + granted)
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        *self.memory.granted.lock() -= self.grant.get_mut().bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::super::LimitSource;
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The reserve is 16 MiB.
    fn renew(permit: &Permit<'_>, mib: u64, used_mib: u64) -> bool {
        let usage =
            MemoryUsage { limit: 128 * MIB, used: used_mib * MIB, sockets: 0, whose: LimitSource::Container };
        permit.renew(&mut permit.grant.lock(), mib * MIB, usage).is_ok()
    }

    #[test]
    fn each_purpose_leaves_its_margin() {
        let memory = Memory::default();
        let most = |purpose| (0..).take_while(|&mib| renew(&memory.permit(purpose), mib, 80)).last();
        let purposes = [Purpose::Recovery, Purpose::Report, Purpose::CatchUp, Purpose::Background];
        assert_eq!(purposes.map(most), [41, 36, 32, 16].map(Some));
    }

    #[test]
    fn memory_is_granted_once_until_it_is_allocated_or_the_work_ends() {
        let memory = Memory::default();
        let [first, second] = [Purpose::Report; 2].map(|purpose| memory.permit(purpose));
        assert!(renew(&first, 30, 80) && !renew(&second, 30, 80));
        assert!(renew(&first, 1, 110) && renew(&second, 4, 110) && !renew(&first, 2, 110));
        drop((first, second));
        assert_eq!(*memory.granted.lock(), 0);
    }

    #[test]
    fn without_a_limit_nothing_is_refused() {
        let memory = Memory::default();
        let permit = memory.permit(Purpose::Background);
        assert_eq!((permit.take(1 << 50), permit.take_up_to(1 << 40)), (Ok(()), 1 << 40));
    }
}

//! After each kind of failure the ensemble accepts writes again within the documented time
//! (`docs/reference/ensemble.md`, "Stops and failures, as clients see them").

use super::{CheckResult, violation};
use crate::Micros;

/// A failure of one server in a healthy ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The leader's process dies.
    Process,
    /// The leader's machine loses power.
    Host,
    /// The leader is paused.
    Pause,
    /// The leader is isolated.
    Links,
    /// The leader hands over and shuts down.
    Stop,
    /// The process of a follower dies.
    Follower,
    /// All processes die, and restart together.
    All,
}

impl Loss {
    pub(crate) const ALL: &[Loss] =
        &[Loss::Process, Loss::Host, Loss::Pause, Loss::Links, Loss::Stop, Loss::Follower, Loss::All];

    /// Returns the longest permitted write outage, in milliseconds.
    fn most_ms(self, servers: u8) -> u64 {
        match self {
            // Each server starts its campaign 30 ms after the previous one.
            Loss::Process => 60 + 30 * u64::from(servers),
            // The longest election timeout, plus the election.
            Loss::Host | Loss::Pause | Loss::Links | Loss::All => 900,
            Loss::Stop => 50,
            Loss::Follower => 0,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Available {
    pub(crate) checks: u64,
}

impl Available {
    /// Checks the length of a write outage.
    pub(crate) fn check(&mut self, loss: Loss, servers: u8, gap: Micros) -> CheckResult {
        self.checks += 1;
        let (gap_ms, most_ms) = (gap / 1_000, loss.most_ms(servers));
        if gap_ms > most_ms {
            return violation!(
                Available,
                "after failure {loss:?}, {servers} servers accept no writes for {gap_ms} ms; the limit is {most_ms} ms"
            );
        }
        Ok(())
    }
}

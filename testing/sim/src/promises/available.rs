//! After each kind of failure somebody takes writes again as soon as is promised (`docs/manual/operations.md`, "Stops and failures, as clients see
//! them").

use super::{Verdict, broken};
use crate::Micros;

/// What happens to one server of an ensemble in which all is well.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The leader's process dies.
    Process,
    /// The leader's machine loses power.
    Host,
    /// The leader stands still.
    Pause,
    /// Nothing gets to the leader, or from it.
    Links,
    /// The leader's disk does nothing.
    Disk,
    /// The leader hands over, to be stopped.
    Stop,
    /// The process of a follower dies.
    Follower,
    /// All processes die, and start again together.
    All,
}

impl Loss {
    pub(crate) const ALL: &[Loss] = &[
        Loss::Process,
        Loss::Host,
        Loss::Pause,
        Loss::Links,
        Loss::Disk,
        Loss::Stop,
        Loss::Follower,
        Loss::All,
    ];

    /// How long nobody may take writes, milliseconds.
    fn most_ms(self, servers: u8) -> u64 {
        match self {
            // Each server stands 30 ms after the one before it.
            Loss::Process => 60 + 30 * u64::from(servers),
            // The longest time before an election, and the election.
            Loss::Host | Loss::Pause | Loss::Links | Loss::All => 900,
            // A leader hands over when its disk has not moved for the longest time before an election.
            Loss::Disk => 1_000,
            Loss::Stop => 50,
            Loss::Follower => 0,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Available {
    pub(crate) judged: u64,
}

impl Available {
    /// Nobody took writes for so long.
    pub(crate) fn judge(&mut self, loss: Loss, servers: u8, gap: Micros) -> Verdict {
        self.judged += 1;
        let (gap_ms, most_ms) = (gap / 1_000, loss.most_ms(servers));
        if gap_ms > most_ms {
            return broken!(
                Available,
                "{loss:?} is lost, and none of {servers} servers takes writes for {gap_ms} ms, where {most_ms} are promised"
            );
        }
        Ok(())
    }
}

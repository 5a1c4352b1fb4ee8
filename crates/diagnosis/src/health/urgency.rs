//! The order of the problems that are not critical (docs/reference/health.md, "The order of problems").

use super::note::Kind;

/// When a problem does harm, and to whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The service is impaired.
    Now,
    /// Servers or znodes fail within a week.
    Soon,
    /// Servers or znodes can fail without further notice.
    AnyTime,
    /// One client fails within a week.
    SoonForClient,
    /// A limit is further away, or its time is unknown.
    Later,
    /// A state that an operator has chosen, or should know of.
    Never,
}

/// The place of a problem among those of its [level](super::Level). The least comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Urgency {
    stage: Stage,
    /// `u64::MAX` if unknown.
    seconds_left: u64,
    /// Decides between equal times: the greatest harm has the least number.
    harm: usize,
}

/// The stage of each kind of note. Within a stage, the greatest harm comes first.
const ORDER: [(Stage, &[Kind]); 5] = {
    use Kind::*;
    [
        (
            Stage::Now,
            &[
                WritesRefused,
                CreatesRefused,
                SlowRequests,
                WeakQuorum,
                SnapshotsFailing,
                SlowDisk,
                Other,
                SessionsExpiring,
                SessionsLost,
            ],
        ),
        (Stage::Soon, &[DiskFilling]),
        (
            Stage::AnyTime,
            &[MemoryLow, NextStart, BackupsFailing, ServerLines, ReloadFailed, SettingsDiffer, Certificate],
        ),
        (Stage::Later, &[SequenceNumbers, Limit]),
        (Stage::Never, &[DataSetAside, Placement, Drained, FeatureLevel, Migration, MembershipChange]),
    ]
};

impl Urgency {
    /// A server does not serve.
    pub(super) const OUTAGE: Urgency = Urgency::new(Stage::Now, None, 0);
    /// A server is behind.
    pub(super) const LAG: Urgency = Urgency::new(Stage::Now, None, usize::MAX);

    pub const fn new(stage: Stage, seconds_left: Option<u64>, harm: usize) -> Urgency {
        let seconds_left = if let Some(seconds) = seconds_left { seconds } else { u64::MAX };
        Urgency { stage, seconds_left, harm }
    }

    pub fn of(kind: Kind, seconds_left: Option<u64>) -> Urgency {
        let place = |&(stage, kinds): &(Stage, &[Kind])| {
            Some(Urgency::new(stage, seconds_left, kinds.iter().position(|it| *it == kind)?))
        };
        ORDER.iter().find_map(place).expect("every kind has a stage")
    }

    pub(super) fn seconds_left(self) -> Option<u64> {
        Some(self.seconds_left).filter(|&seconds| seconds != u64::MAX)
    }
}

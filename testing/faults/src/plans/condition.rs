//! A condition: a fault with its degree, its servers and its schedule.

use std::iter::successors;
use std::ops::Range;
use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;

use super::links::Quality;
use super::parameters::{Parameters, Parsed, bytes, count, duration, percent};

#[derive(Clone, Debug)]
pub struct Condition {
    pub text: String,
    pub fault: Fault,
    pub on: Target,
    /// The first occurrence, from the start of the fault phase.
    pub at: Duration,
    /// `None` lasts until the end of the fault phase.
    pub lasts: Option<Duration>,
    pub every: Option<Duration>,
    /// The factor by which `lasts` and `every` grow with each occurrence.
    pub growth: f64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Fault {
    SlowDisk(Duration),
    /// The time of a sync grows linearly up to this value.
    DecayingDisk(Duration),
    StalledDisk,
    FullDisk,
    Link(Quality),
    Outage,
    Pause,
    /// The fraction of each scheduling period in which the process runs.
    Cpu(f64),
    Down,
    Dns,
    /// Packets to or from a number of the other servers are lost.
    Partition {
        inbound: bool,
        outbound: bool,
        peers: u32,
    },
    /// The connections to other servers fall silent, and new ones work. The server may restart unnoticed by its peers.
    HalfOpen {
        restart: bool,
    },
    /// An outage that includes the clients.
    Unplug,
    /// Packets to and from the clients' host are lost. The servers still reach each other.
    Blackout,
    /// The offset of the wall clock in milliseconds.
    Clock(i64),
    Stop,
    ReadOnlyDisk,
    /// The server is removed from the ensemble, and added at the end.
    Reconfig,
    Data(Damage),
}

/// A loss of data, followed by its remedy. See `disk_faults`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Damage {
    Corrupt,
    Wipe,
    Restore,
    LostWrites,
    /// All servers return to old copies. The checkers must detect this.
    Forget,
}

impl Fault {
    pub fn is_network(self) -> bool {
        use Fault::*;
        matches!(self, Link(_) | Outage | Partition { .. } | HalfOpen { .. } | Unplug)
    }

    /// Whether the fault acts on the calls that `preload.c` intercepts, other than name lookups.
    pub fn is_preloaded(self) -> bool {
        use Fault::*;
        matches!(
            self,
            SlowDisk(_) | DecayingDisk(_) | StalledDisk | ReadOnlyDisk | Clock(_) | Data(Damage::LostWrites)
        )
    }

    /// Whether all servers must be free of other faults: the others must have all data, or be a majority without this one.
    pub fn is_exclusive(self) -> bool {
        matches!(self, Fault::Reconfig | Fault::Data(_))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Target {
    /// The leader at the start of each occurrence.
    Leader,
    /// The first follower of the calm phase.
    Follower,
    /// All servers except that follower.
    Others,
    /// The last follower of the calm phase.
    LastFollower,
    /// The largest minority that includes the leader of the calm phase.
    Minority,
    /// A random majority.
    Majority,
    All,
    /// The current leader, or a random server if the leader has another fault.
    FreeLeader,
    /// A random server that has no other fault, and is not the current leader if possible.
    FreeFollower,
}

impl Target {
    pub fn is_single(self) -> bool {
        matches!(
            self,
            Target::Leader
                | Target::Follower
                | Target::LastFollower
                | Target::FreeLeader
                | Target::FreeFollower
        )
    }
}

impl Condition {
    /// Returns the times of the occurrences in a fault phase of `length`. The last one may outlast it.
    pub fn occurrences(&self, length: Duration) -> impl Iterator<Item = Range<Duration>> {
        let next = |&(start, scale): &(Duration, f64)| {
            Some((start + self.every?.mul_f64(scale), scale * self.growth))
        };
        successors(Some((self.at, 1.0)), next)
            .take_while(move |&(start, _)| start < length)
            .map(move |(start, scale)| start..self.lasts.map_or(length, |lasts| start + lasts.mul_f64(scale)))
    }

    /// Returns the occurrence that is active at `now`.
    pub fn occurrence(&self, now: Duration, length: Duration) -> Option<Range<Duration>> {
        self.occurrences(length).find(|it| it.end > now).filter(|it| it.start <= now && now < length)
    }

    /// Returns the elapsed fraction of the occurrence that is active at `now`.
    pub fn progress(&self, now: Duration, length: Duration) -> Option<f64> {
        self.occurrence(now, length).map(|it| (now - it.start).div_duration_f64(it.end - it.start))
    }

    /// Returns the first start of an occurrence after `now`.
    pub fn next_start(&self, now: Duration, length: Duration) -> Option<Duration> {
        self.occurrences(length).map(|it| it.start).find(|&start| start > now)
    }

    /// Returns the end of the last occurrence, or `Duration::MAX` if only the end of the fault phase limits it.
    pub fn end(&self) -> Duration {
        self.lasts.filter(|_| self.every.is_none()).map_or(Duration::MAX, |lasts| self.at + lasts)
    }

    pub fn least_servers(&self) -> u8 {
        match (self.fault, self.on) {
            (Fault::Reconfig | Fault::Data(Damage::Wipe | Damage::Restore | Damage::LostWrites), _) => 3,
            (_, Target::Minority | Target::Majority) => 3,
            (Fault::Unplug, Target::Leader | Target::FreeLeader | Target::All) => 1,
            (fault, Target::Leader | Target::FreeLeader | Target::All) => {
                1 + u8::from(fault.is_network() || fault == Fault::Dns)
            }
            _ => 2,
        }
    }
}

impl FromStr for Condition {
    type Err = String;

    fn from_str(text: &str) -> Parsed<Condition> {
        let (kind, mut parameters) = Parameters::split(text)?;
        let fault = match kind {
            "slow-disk" => Fault::SlowDisk(parameters.required("sync", duration)?),
            "decaying-disk" => Fault::DecayingDisk(parameters.required("sync", duration)?),
            "stalled-disk" => Fault::StalledDisk,
            "full-disk" => Fault::FullDisk,
            "link" => Fault::Link(Quality {
                round_trip: parameters.optional("rtt", duration)?.unwrap_or_default(),
                jitter: parameters.optional("jitter", duration)?.unwrap_or_default(),
                loss: parameters.optional("loss", percent)?.unwrap_or_default(),
                rate: parameters.optional("rate", bytes)?,
            }),
            "outage" => Fault::Outage,
            "pause" => Fault::Pause,
            "cpu" => Fault::Cpu(parameters.required("share", percent)?),
            "down" => Fault::Down,
            "dns" => Fault::Dns,
            "partition" => {
                let directions = |text: &str| match text {
                    "in" | "out" | "both" => Ok((text != "out", text != "in")),
                    _ => Err("expected in, out or both".into()),
                };
                let (inbound, outbound) = parameters.optional("drop", directions)?.unwrap_or((true, true));
                Fault::Partition {
                    inbound,
                    outbound,
                    peers: parameters.optional("peers", count)?.unwrap_or(u32::MAX),
                }
            }
            "half-open" => Fault::HalfOpen { restart: false },
            "silent-restart" => Fault::HalfOpen { restart: true },
            "unplug" => Fault::Unplug,
            "blackout" => Fault::Blackout,
            "clock-ahead" => Fault::Clock(parameters.required("by", duration)?.as_millis() as i64),
            "clock-back" => Fault::Clock(-(parameters.required("by", duration)?.as_millis() as i64)),
            "stop" => Fault::Stop,
            "read-only-disk" => Fault::ReadOnlyDisk,
            "reconfig" => Fault::Reconfig,
            "corrupt" => Fault::Data(Damage::Corrupt),
            "wipe" => Fault::Data(Damage::Wipe),
            "restore" => Fault::Data(Damage::Restore),
            "lost-writes" => Fault::Data(Damage::LostWrites),
            "forget" => Fault::Data(Damage::Forget),
            _ => return Err(format!("unknown condition `{kind}`; see --help")),
        };
        let mut target = |default| {
            parameters.optional("on", |text| Target::from_str(text, false)).map(|on| on.unwrap_or(default))
        };
        let on = match fault {
            Fault::Data(Damage::Forget) => Target::All,
            // Only the leader can detect these faults.
            Fault::Data(Damage::Restore | Damage::LostWrites) => Target::FreeFollower,
            Fault::Data(_) | Fault::Reconfig => Some(target(Target::FreeLeader)?)
                .filter(|on| on.is_single())
                .ok_or("on: expected one server")?,
            Fault::Partition { .. } => Some(target(Target::Leader)?)
                .filter(|&on| on != Target::All)
                .ok_or("on: expected one side")?,
            _ => target(Target::All)?,
        };
        let at = parameters.optional("at", duration)?.unwrap_or_default();
        let lasts = match fault {
            // The schedule stands still until the remedy has worked.
            Fault::Data(_) => Some(Duration::from_millis(1)),
            _ => parameters.optional("for", duration)?,
        };
        let every = parameters.optional("every", duration)?;
        if every.is_some_and(|every| lasts.is_none_or(|lasts| lasts >= every)) {
            return Err("`every` needs a shorter `for`".into());
        }
        let grow = parameters.optional("grow", percent)?;
        if grow.is_some() && every.is_none() {
            return Err("`grow` needs `every`".into());
        }
        if lasts == Some(Duration::ZERO) || fault == Fault::Link(Quality::default()) {
            return Err("this condition has no effect".into());
        }
        parameters.finish()?;
        Ok(Condition {
            text: text.into(),
            fault,
            on,
            at,
            lasts,
            every,
            growth: 1.0 + grow.unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_condition_recurs_until_the_phase_ends() {
        let condition: Condition = "pause:at=1s,for=2s,every=4s".parse().unwrap();
        let length = Duration::from_secs(10);
        let is_active = |&second: &u64| condition.progress(Duration::from_secs(second), length).is_some();
        assert_eq!((0..20).filter(is_active).collect::<Vec<_>>(), [1, 2, 5, 6, 9]);
        assert_eq!(condition.occurrences(length).count(), 3);
        let next = |second| condition.next_start(Duration::from_secs(second), length).unwrap().as_secs();
        assert_eq!([0, 1, 4, 5].map(next), [1, 5, 5, 9]);
    }

    #[test]
    fn occurrences_and_the_rests_between_them_grow() {
        let condition: Condition = "blackout:at=1s,for=1s,every=3s,grow=100%".parse().unwrap();
        let times =
            condition.occurrences(Duration::from_secs(20)).map(|it| it.start.as_secs()..it.end.as_secs());
        assert_eq!(times.collect::<Vec<_>>(), [1..2, 4..6, 10..14]);
    }

    #[test]
    fn mistakes_are_refused() {
        for text in [
            "fire",
            "slow-disk",
            "pause:sync=1s",
            "pause:every=1s",
            "pause:for=1s,grow=50%",
            "link",
            "link:loss=1",
            "down:on=all,on=all",
            "wipe:on=all",
            "wipe:for=1s",
            "restore:on=leader",
            "partition:on=all",
        ] {
            assert!(text.parse::<Condition>().is_err(), "{text}");
        }
    }
}

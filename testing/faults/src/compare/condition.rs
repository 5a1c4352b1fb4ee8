//! A condition: a fault with its degree, its servers and its schedule.

use std::str::FromStr;
use std::time::Duration;

use clap::ValueEnum;

use super::links::Quality;
use super::parameters::{Parameters, Parsed, bytes, duration, percent};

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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Target {
    /// The leader at the start of each occurrence.
    Leader,
    /// The first follower of the calm phase.
    Follower,
    /// All servers except that follower.
    Others,
    /// The largest minority that includes the leader of the calm phase.
    Minority,
    All,
}

impl Condition {
    /// Returns the elapsed fraction of the occurrence that is active at `now`, in a fault phase of `length`.
    pub fn progress(&self, now: Duration, length: Duration) -> Option<f64> {
        let since = now.checked_sub(self.at).filter(|_| now < length)?.as_secs_f64();
        let since = self.every.map_or(since, |every| since % every.as_secs_f64());
        Some(since / self.lasts.unwrap_or(length - self.at).as_secs_f64()).filter(|&part| part < 1.0)
    }

    pub fn occurrences(&self, length: Duration) -> u64 {
        self.every.map_or(1, |every| (length - self.at).div_duration_f64(every).ceil() as u64)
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
                loss: parameters.optional("loss", percent)?.unwrap_or_default(),
                rate: parameters.optional("rate", bytes)?,
            }),
            "outage" => Fault::Outage,
            "pause" => Fault::Pause,
            "cpu" => Fault::Cpu(parameters.required("share", percent)?),
            "down" => Fault::Down,
            "dns" => Fault::Dns,
            _ => return Err(format!("unknown condition `{kind}`; see --help")),
        };
        let on = parameters.optional("on", |text| Target::from_str(text, false))?.unwrap_or(Target::All);
        let at = parameters.optional("at", duration)?.unwrap_or_default();
        let (lasts, every) = (parameters.optional("for", duration)?, parameters.optional("every", duration)?);
        if every.is_some_and(|every| lasts.is_none_or(|lasts| lasts >= every)) {
            return Err("`every` needs a shorter `for`".into());
        }
        if lasts == Some(Duration::ZERO) || fault == Fault::Link(Quality::default()) {
            return Err("this condition has no effect".into());
        }
        parameters.finish()?;
        Ok(Condition { text: text.into(), fault, on, at, lasts, every })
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
        assert_eq!(condition.occurrences(length), 3);
    }

    #[test]
    fn mistakes_are_refused() {
        for text in [
            "fire",
            "slow-disk",
            "pause:sync=1s",
            "pause:every=1s",
            "link",
            "link:loss=1",
            "down:on=all,on=all",
        ] {
            assert!(text.parse::<Condition>().is_err(), "{text}");
        }
    }
}

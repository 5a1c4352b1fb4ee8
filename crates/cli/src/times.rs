//! Times on the command line and in output. Both are in UTC, unless the user names a zone.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use ostler_values::moment;
use time::OffsetDateTime;

/// A time in Unix milliseconds. Displayed in UTC with milliseconds, or without them as `{:#}`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Timestamp(pub(crate) i64);

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(time) = utc(self.0) else { return write!(f, "{} ms", self.0) };
        let (hour, minute, second, ms) = time.to_hms_milli();
        write!(f, "{} {hour:02}:{minute:02}:{second:02}", time.date())?;
        if f.alternate() { Ok(()) } else { write!(f, ".{ms:03}") }
    }
}

/// A range of time.
#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct Period {
    /// Start of the period: an age (10m, "2 hours ago"), a time of day (14:05), a date and time ("2026-12-20 14:05:30",
    /// "yesterday 14:05") or Unix time. UTC unless a zone follows, as in 14:05+01:00
    #[arg(long, value_name = "TIME", value_parser = parse)]
    pub(crate) since: Option<Timestamp>,
    /// End of the period, in the same forms. A date without a time includes that day
    #[arg(long, value_name = "TIME", value_parser = parse_end)]
    pub(crate) until: Option<Timestamp>,
}

/// Displays the limits that are set, each after a space.
impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.since, self.until) {
            (Some(since), Some(until)) => write!(f, " between {since:#} and {until:#} UTC"),
            (Some(since), None) => write!(f, " since {since:#} UTC"),
            (None, Some(until)) => write!(f, " until {until:#} UTC"),
            (None, None) => Ok(()),
        }
    }
}

pub(crate) fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

fn utc(ms: i64) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok()
}

pub(crate) fn parse(text: &str) -> Result<Timestamp, &'static str> {
    moment::parse(text, now_ms()).map(|moment| Timestamp(moment.ms))
}

fn parse_end(text: &str) -> Result<Timestamp, &'static str> {
    moment::parse(text, now_ms()).map(|moment| Timestamp(moment.last_ms()))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        period: Period,
    }

    #[test]
    fn a_period_includes_its_last_day() {
        for (until, expected) in [("2026-12-20", "23:59:59"), ("2026-12-20 00:00", "00:00:00")] {
            let period = Program::parse_from(["events", "--since", "2026-12-20", "--until", until]).period;
            assert_eq!(
                period.to_string(),
                format!(" between 2026-12-20 00:00:00 and 2026-12-20 {expected} UTC")
            );
        }
    }
}

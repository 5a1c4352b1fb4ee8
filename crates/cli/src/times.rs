//! Times on the command line and in output. Both are in UTC, unless the user names a zone.

use std::fmt;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use time::format_description::well_known::Iso8601;
use time::{OffsetDateTime, UtcOffset};

pub(crate) const DAY_MS: i64 = 86_400_000;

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
    /// End of the period, in the same forms
    #[arg(long, value_name = "TIME", value_parser = parse)]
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
    let time = parse_at(text.trim(), now_ms()).filter(|&ms| utc(ms).is_some());
    time.map(Timestamp).ok_or("expected a time such as 10m, 14:05 or \"2026-12-20 14:05:30+01:00\"")
}

fn parse_at(text: &str, now_ms: i64) -> Option<i64> {
    if let Ok(number) = text.parse::<i64>() {
        return match text.len() {
            10 => Some(number * 1_000),
            13 => Some(number),
            _ => None,
        };
    }
    if let Ok(age) = humantime::parse_duration(text.trim_end_matches("ago")) {
        return now_ms.checked_sub(age.as_millis().try_into().ok()?);
    }
    let text = text.to_uppercase().replace("UTC", "Z");
    let date = |days: i64| Some(utc(now_ms + days * DAY_MS)?.date().to_string());
    let on = |date: &str, time: &str| {
        let time = time.replace(' ', "");
        let padding = if time.find(':') == Some(1) { "0" } else { "" };
        let text = format!("{date}T{padding}{}", if time.is_empty() { "00:00" } else { &time });
        let zoned = OffsetDateTime::parse(&text, &Iso8601::PARSING);
        let time = zoned.or_else(|_| OffsetDateTime::parse(&format!("{text}Z"), &Iso8601::PARSING)).ok()?;
        Some((time.checked_to_offset(UtcOffset::UTC)?.unix_timestamp_nanos() / 1_000_000) as i64)
    };
    match text.split_once(' ').unwrap_or((&text, "")) {
        ("NOW", "") => Some(now_ms),
        ("TODAY", time) => on(&date(0)?, time),
        ("YESTERDAY", time) => on(&date(-1)?, time),
        // A time of day means its latest occurrence.
        _ if text.find(':').is_some_and(|colon| colon <= 2) => {
            let days = [1, 0, -1, -2].into_iter();
            days.filter_map(|days| on(&date(days)?, &text)).find(|&ms| ms <= now_ms)
        }
        _ => {
            let (date, time) = text.split_once([' ', 'T']).unwrap_or((&text, ""));
            on(date, time)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_understood_as_people_type_them() {
        const NOW_MS: i64 = 1_797_732_600_000;
        for (text, expected) in [
            ("now", "2026-12-20 02:10:00.000"),
            ("10m", "2026-12-20 02:00:00.000"),
            ("1h 30min", "2026-12-20 00:40:00.000"),
            ("2 days ago", "2026-12-18 02:10:00.000"),
            ("2:05", "2026-12-20 02:05:00.000"),
            ("23:59:30", "2026-12-19 23:59:30.000"),
            ("03:05+01:00", "2026-12-20 02:05:00.000"),
            ("21:05 -05", "2026-12-20 02:05:00.000"),
            ("today", "2026-12-20 00:00:00.000"),
            ("yesterday 14:05", "2026-12-19 14:05:00.000"),
            ("2026-12-01", "2026-12-01 00:00:00.000"),
            ("2026-12-01t14:05z", "2026-12-01 14:05:00.000"),
            ("2026-12-01 14:05:30 UTC", "2026-12-01 14:05:30.000"),
            ("2026-12-01 14:05:30,250", "2026-12-01 14:05:30.250"),
            ("1797732600", "2026-12-20 02:10:00.000"),
            ("1797732600005", "2026-12-20 02:10:00.005"),
        ] {
            assert_eq!(
                parse_at(text, NOW_MS).map(|ms| Timestamp(ms).to_string()).as_deref(),
                Some(expected),
                "{text}"
            );
        }
        for wrong in ["", "10", "soon", "25:00", "2026-13-01", "20.12.2026", "99999999999y", "zk1:2181"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}

//! Points in time, as people type them and as programs print them.

mod words;

use time::format_description::well_known::Iso8601;
use time::{OffsetDateTime, UtcOffset};

use self::words::Words;
use crate::duration;

pub const DAY_MS: i64 = 86_400_000;

const EXPECTED: &str = "expected a time such as 10m, 14:05 or \"2026-12-20 14:05:30+01:00\"";
const UNKNOWN_ZONE: &str = "the time zone is unknown or ambiguous: give its offset instead, such as +08:00";

/// A time given by a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// Unix milliseconds.
    pub ms: i64,
    /// False if the text depends on a time zone and names none. It was then read as UTC.
    pub has_zone: bool,
    /// Whether the text names a whole day, which starts at `ms`.
    pub is_day: bool,
}

impl Moment {
    /// Returns the last millisecond that the text covers, for the end of a period.
    pub fn last_ms(self) -> i64 {
        if self.is_day { self.ms + DAY_MS - 1 } else { self.ms }
    }
}

/// Parses a time. Ages, and times without a date or a year, are relative to `now_ms`.
pub fn parse(text: &str, now_ms: i64) -> Result<Moment, &'static str> {
    let text = text.trim().trim_matches(['[', ']']);
    let now = text.eq_ignore_ascii_case("now").then_some(now_ms);
    let moment = match now.or_else(|| unix(text)).or_else(|| age(text, now_ms)) {
        Some(ms) => Moment { ms, has_zone: true, is_day: false },
        None => {
            let words = Words::of(text).ok_or(EXPECTED)?;
            let moment = calendar(&words, now_ms).ok_or(EXPECTED)?;
            if words.zone == Some(None) && !moment.has_zone {
                return Err(UNKNOWN_ZONE);
            }
            moment
        }
    };
    utc(moment.ms).map(|_| moment).ok_or(EXPECTED)
}

fn utc(ms: i64) -> Option<OffsetDateTime> {
    OffsetDateTime::from_unix_timestamp_nanos(i128::from(ms) * 1_000_000).ok()
}

/// The number of digits tells seconds from milliseconds, and both from a number that lacks its unit.
fn unix(text: &str) -> Option<i64> {
    let text = text.strip_prefix('@').unwrap_or(text);
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let number = whole.parse::<i64>().ok().filter(|_| fraction.bytes().all(|byte| byte.is_ascii_digit()))?;
    match whole.len() {
        10 => Some(number * 1_000 + format!("{fraction:0<3.3}").parse::<i64>().ok()?),
        13 => Some(number),
        _ => None,
    }
}

fn age(text: &str, now_ms: i64) -> Option<i64> {
    let age = duration::sum(text.trim_end_matches("ago"), "months")?;
    now_ms.checked_sub(age.as_millis().try_into().ok()?)
}

fn calendar(words: &Words, now_ms: i64) -> Option<Moment> {
    let day = |days: i64| Some(utc(now_ms + days * DAY_MS)?.date().to_string());
    let rest: Vec<&str> = words.rest.iter().map(String::as_str).collect();
    if let Some(month) = words.month {
        return with_month(words, month, &rest, now_ms);
    }
    let (&first, others) = rest.split_first()?;
    match first {
        "TODAY" => on(&day(0)?, &others.concat(), words),
        "YESTERDAY" => on(&day(-1)?, &others.concat(), words),
        // A time of day means its latest occurrence.
        _ if first.find(':').is_some_and(|colon| colon <= 2) => [1, 0, -1, -2]
            .into_iter()
            .filter_map(|days| on(&day(days)?, &rest.concat(), words))
            .find(|moment| moment.ms <= now_ms),
        _ => {
            let (date, clock) = first.split_once('T').unwrap_or((first, ""));
            on(&date.replace(['.', '/'], "-"), &format!("{clock}{}", others.concat()), words)
        }
    }
}

/// Reads a date with the name of a month. The length of a number tells the day from the year, in any order.
fn with_month(words: &Words, month: u8, rest: &[&str], now_ms: i64) -> Option<Moment> {
    let (numbers, clock): (Vec<&str>, Vec<&str>) =
        rest.iter().partition(|word| word.bytes().all(|byte| byte.is_ascii_digit()));
    let in_year = |year: &str, day: &str| on(&format!("{year}-{month:02}-{day:0>2}"), &clock.concat(), words);
    match numbers[..] {
        [year, day] | [day, year] if year.len() == 4 => in_year(year, day),
        // The latest occurrence, which for February 29 can be eight years ago. A local time may be ahead of UTC.
        [day] => {
            let this_year = utc(now_ms)?.year();
            let years = (this_year - 8..=this_year + 1).rev();
            years.filter_map(|year| in_year(&year.to_string(), day)).find(|it| it.ms <= now_ms + DAY_MS)
        }
        _ => None,
    }
}

/// Reads an ISO 8601 date with a `clock`: a time of day, an offset, both or neither. An offset overrides a zone's name.
fn on(date: &str, clock: &str, words: &Words) -> Option<Moment> {
    let is_day = clock.is_empty() || clock.starts_with(['+', '-', 'Z']);
    let mut clock = match clock.find(':') {
        _ if is_day => format!("00:00{clock}"),
        Some(1) => format!("0{clock}"),
        _ => clock.to_owned(),
    };
    if let Some(is_afternoon) = words.is_afternoon {
        let hour = clock.get(..2)?.parse::<u8>().ok().filter(|hour| (1..=12).contains(hour))?;
        clock.replace_range(..2, &format!("{:02}", hour % 12 + 12 * u8::from(is_afternoon)));
    }
    let with =
        |offset: &str| OffsetDateTime::parse(&format!("{date}T{clock}{offset}"), &Iso8601::PARSING).ok();
    let zone = words.zone.flatten();
    let (time, has_zone) = match with("") {
        Some(time) => (time, true),
        None => (with(zone.unwrap_or("Z"))?, zone.is_some()),
    };
    let ms = time.checked_to_offset(UtcOffset::UTC)?.unix_timestamp_nanos().div_euclid(1_000_000);
    Some(Moment { ms: ms.try_into().ok()?, has_zone, is_day })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// 2026-12-20 02:10 UTC, a Sunday.
    const NOW_MS: i64 = 1_797_732_600_000;

    fn shown(ms: i64) -> String {
        let time = utc(ms).unwrap();
        let (hour, minute, second, ms) = time.to_hms_milli();
        format!("{} {hour:02}:{minute:02}:{second:02}.{ms:03}", time.date())
    }

    fn check(cases: &[(&str, &str)]) {
        for &(text, expected) in cases {
            assert_eq!(parse(text, NOW_MS).map(|moment| shown(moment.ms)).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn times_are_understood_as_people_type_them() {
        check(&[
            ("now", "2026-12-20 02:10:00.000"),
            ("10m", "2026-12-20 02:00:00.000"),
            ("1h 30min", "2026-12-20 00:40:00.000"),
            ("2 days ago", "2026-12-18 02:10:00.000"),
            ("1M", "2026-11-19 15:36:24.000"),
            ("2:05", "2026-12-20 02:05:00.000"),
            ("23:59:30", "2026-12-19 23:59:30.000"),
            ("03:05+01:00", "2026-12-20 02:05:00.000"),
            ("21:05 -05", "2026-12-20 02:05:00.000"),
            ("2:05pm", "2026-12-19 14:05:00.000"),
            ("today", "2026-12-20 00:00:00.000"),
            ("yesterday 14:05", "2026-12-19 14:05:00.000"),
            ("2026-12-01", "2026-12-01 00:00:00.000"),
            ("2026-12-01 +01:00", "2026-11-30 23:00:00.000"),
            ("2026-12-01t14:05z", "2026-12-01 14:05:00.000"),
            ("2026-12-01T14:05utc", "2026-12-01 14:05:00.000"),
            ("20261201T1405 +01", "2026-12-01 13:05:00.000"),
            ("2026-W49-2 14:05", "2026-12-01 14:05:00.000"),
            ("1797732600", "2026-12-20 02:10:00.000"),
            ("1797732600005", "2026-12-20 02:10:00.005"),
            ("@1797732600.25", "2026-12-20 02:10:00.250"),
        ]);
    }

    #[test]
    fn times_are_understood_as_programs_print_them() {
        check(&[
            // ClickHouse, log4j, Go, systemd.
            ("2026.12.20 14:05:30.123456", "2026-12-20 14:05:30.123"),
            ("[2026-12-01 14:05:30,250]", "2026-12-01 14:05:30.250"),
            ("2026/12/01 14:05:30", "2026-12-01 14:05:30.000"),
            ("2026-12-01 14:05:30.5 +0800 CST", "2026-12-01 06:05:30.500"),
            ("Tue 2026-12-01 14:05:30 UTC", "2026-12-01 14:05:30.000"),
            // syslog.
            ("Dec  5 14:05:30", "2026-12-05 14:05:30.000"),
            ("Dec 20 14:05:30.123456", "2026-12-20 14:05:30.123"),
            ("Dec 24 14:05:30", "2025-12-24 14:05:30.000"),
            ("Feb 29 00:00:01", "2024-02-29 00:00:01.000"),
            // `date` in several locales and zones, and with -R.
            ("Sun Dec 20 14:05:30 UTC 2026", "2026-12-20 14:05:30.000"),
            ("Sun Dec 20 02:05:30 PM CET 2026", "2026-12-20 13:05:30.000"),
            ("Sun 20 Dec 2026 12:05:30 AM EST", "2026-12-20 05:05:30.000"),
            ("Sun 20 Dec 14:05:30 +03 2026", "2026-12-20 11:05:30.000"),
            ("Sun, 20 Dec 2026 14:05:30 +0530", "2026-12-20 08:35:30.000"),
            ("December 20, 2026", "2026-12-20 00:00:00.000"),
        ]);
    }

    #[test]
    fn unclear_times_are_refused() {
        for wrong in [
            "",
            "10",
            "soon",
            "25:00",
            "13:00 PM",
            "today PM",
            "2026-13-01",
            "20.12.2026",
            "01/02/2026",
            "Dec 2026",
            "Dec 20 26",
            "Dec Jan 5",
            "14:05 CET EST",
            "99999999999y",
            "zk1:2181",
        ] {
            assert_eq!(parse(wrong, NOW_MS), Err(EXPECTED), "{wrong}");
        }
        for ambiguous in ["Sun Dec 20 14:05:30 CST 2026", "14:05 IST"] {
            assert_eq!(parse(ambiguous, NOW_MS), Err(UNKNOWN_ZONE), "{ambiguous}");
        }
    }

    #[test]
    fn a_day_lasts_until_its_end_and_a_missing_zone_is_reported() {
        for (text, last, has_zone) in [
            ("2026-12-01", "2026-12-01 23:59:59.999", false),
            ("yesterday", "2026-12-19 23:59:59.999", false),
            ("Dec 1 CET", "2026-12-01 22:59:59.999", true),
            ("2026-12-01 00:00", "2026-12-01 00:00:00.000", false),
            ("2026-12-01 00:00 UTC", "2026-12-01 00:00:00.000", true),
            ("10m", "2026-12-20 02:00:00.000", true),
        ] {
            let moment = parse(text, NOW_MS).unwrap();
            assert_eq!((&*shown(moment.last_ms()), moment.has_zone), (last, has_zone), "{text}");
        }
    }

    proptest! {
        #[test]
        fn every_form_of_a_time_has_the_same_value(ms in 1_000_000_000_000..4_000_000_000_000i64) {
            let (time, iso) = (utc(ms).unwrap(), shown(ms));
            let (clock, month, day, year) = (&iso[11..], time.month(), time.day(), time.year());
            let half = if time.hour() < 12 { "AM" } else { "PM" };
            let twelve = format!("{}{} {half}", (time.hour() + 11) % 12 + 1, &clock[2..]);
            for text in [
                iso.replace('-', "."),
                format!("{}+02:00", shown(ms + 7_200_000).replace(' ', "T")),
                format!("{month} {day} {clock}"),
                format!("{} {month} {day} {twelve} GMT {year}", time.weekday()),
                ms.to_string(),
                iso.clone(),
            ] {
                prop_assert_eq!(parse(&text, ms + 100 * DAY_MS).map(|moment| moment.ms), Ok(ms), "{}", text);
            }
        }
    }
}

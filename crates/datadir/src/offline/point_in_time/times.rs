//! Parsing and formatting of times.

use std::fmt;
use std::str::FromStr;

use time::format_description::well_known::Iso8601;
use time::{Date, OffsetDateTime, PrimitiveDateTime, Time};

/// Length of a date without a time.
const DAY: usize = "2026-12-20".len();

/// A time given by the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GivenTime {
    /// Milliseconds since 1970.
    pub ms: i64,
    /// Whether a time zone was given. Otherwise it is in UTC.
    pub has_zone: bool,
}

impl FromStr for GivenTime {
    type Err = &'static str;

    /// ISO 8601, which RFC 3339 is a part of: `2026-12-20T02:10Z`, `2026-12-20 03:10:05.5+01:00`, `2026-12-20 02:10`, `2026-12-20`.
    fn from_str(text: &str) -> Result<GivenTime, &'static str> {
        // A space may stand before the time and before the zone, which may be called UTC, as in this program's own output.
        let text = text.trim().to_uppercase().replace("UTC", "Z");
        let text = match text.split_once(' ') {
            Some((day, rest)) if day.len() == DAY => format!("{day}T{rest}"),
            _ => text,
        };
        let text = text.replace(' ', "");
        let is_day = text.len() == DAY;
        let without_zone = || match is_day {
            true => Date::parse(&text, &Iso8601::PARSING).ok().map(|day| day.with_time(Time::MIDNIGHT)),
            false => PrimitiveDateTime::parse(&text, &Iso8601::PARSING).ok(),
        };
        let (time, has_zone) = match OffsetDateTime::parse(&text, &Iso8601::PARSING) {
            Ok(time) => (time, true),
            Err(_) => match without_zone() {
                Some(time) => (time.assume_utc(), false),
                None => return Err("expected a time such as 2026-12-20T02:10Z or 2026-12-20 03:10:05+01:00"),
            },
        };
        let ms = time.unix_timestamp_nanos().div_euclid(1_000_000);
        Ok(GivenTime { ms: ms as i64, has_zone })
    }
}

/// Formats Unix milliseconds as an ISO 8601 time in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Utc(pub i64);

impl fmt::Display for Utc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ok(time) = OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.0) * 1_000_000) else {
            return write!(f, "{} ms", self.0);
        };
        let (hour, minute, second, ms) = time.to_hms_milli();
        let (year, month, day) = time.to_calendar_date();
        let month = u8::from(month);
        write!(f, "{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_understood_as_people_write_them() {
        const TEN_PAST_TWO: i64 = 1_797_732_600_000;
        for (text, ms, has_zone) in [
            ("2026-12-20T02:10Z", TEN_PAST_TWO, true),
            ("2026-12-20t02:10:00.250z", TEN_PAST_TWO + 250, true),
            ("2026-12-20 03:10+01:00", TEN_PAST_TWO, true),
            ("2026-12-19 21:10 -05", TEN_PAST_TWO, true),
            ("2026-12-20T02:10 UTC", TEN_PAST_TWO, true),
            (" 2026-12-20 02:10:07 UTC ", TEN_PAST_TWO + 7_000, true),
            ("2026-12-20 02:10", TEN_PAST_TWO, false),
            ("2026-12-20T02:10:01", TEN_PAST_TWO + 1_000, false),
            ("2026-12-20", TEN_PAST_TWO - 7_800_000, false),
        ] {
            assert_eq!(text.parse(), Ok(GivenTime { ms, has_zone }), "{text}");
        }
        for wrong in
            ["", "02:10", "yesterday", "2026-13-20T02:10Z", "2026-12-20T25:10Z", "20.12.2026", "1797732600"]
        {
            assert!(wrong.parse::<GivenTime>().is_err(), "{wrong}");
        }
        assert_eq!(Utc(TEN_PAST_TWO + 5).to_string(), "2026-12-20T02:10:00.005Z");
        assert_eq!(Utc(TEN_PAST_TWO).to_string().parse(), Ok(GivenTime { ms: TEN_PAST_TWO, has_zone: true }));
    }
}

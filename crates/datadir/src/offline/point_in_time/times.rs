//! Parsing and formatting of times.

use std::fmt;
use std::str::FromStr;

use ostler_platform::clock;
use ostler_values::moment::{self, Moment};
use time::OffsetDateTime;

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

    fn from_str(text: &str) -> Result<GivenTime, &'static str> {
        moment::parse(text, clock::wall_ms()).map(|Moment { ms, has_zone, .. }| GivenTime { ms, has_zone })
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
            ("Sun Dec 20 03:10:00 CET 2026", TEN_PAST_TWO, true),
            ("2026-12-20 02:10", TEN_PAST_TWO, false),
            ("2026-12-20T02:10:01", TEN_PAST_TWO + 1_000, false),
            ("2026-12-20", TEN_PAST_TWO - 7_800_000, false),
        ] {
            assert_eq!(text.parse(), Ok(GivenTime { ms, has_zone }), "{text}");
        }
        for wrong in ["", "2026-13-20T02:10Z", "2026-12-20T25:10Z", "20.12.2026"] {
            assert!(wrong.parse::<GivenTime>().is_err(), "{wrong}");
        }
        assert_eq!(Utc(TEN_PAST_TWO + 5).to_string(), "2026-12-20T02:10:00.005Z");
        assert_eq!(Utc(TEN_PAST_TWO).to_string().parse(), Ok(GivenTime { ms: TEN_PAST_TWO, has_zone: true }));
    }
}

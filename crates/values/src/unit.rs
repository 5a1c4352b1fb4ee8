//! Sizes and durations of settings and options that count whole units.

use std::fmt::Display;
use std::ops::RangeInclusive;
use std::time::Duration;

use crate::{duration, size};

/// The unit in which a setting or an option counts. A number without a unit is in this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    Kibibytes,
    Milliseconds,
    Seconds,
    Hours,
    Days,
}

impl Unit {
    /// Parses an integer, or a size or duration that is a whole number of this unit.
    pub fn count(self, text: &str) -> Result<i64, String> {
        if let Ok(number) = text.trim().parse() {
            return Ok(number);
        }
        let bytes = |unit| size::parse(text, unit).map(|bytes| (u128::from(bytes), u128::from(unit)));
        let nanos = |unit| duration::parse(text, unit).map(|time| (time.as_nanos(), unit.as_nanos()));
        let (amount, unit) = match self {
            Unit::Bytes => bytes(1),
            Unit::Kibibytes => bytes(1 << 10),
            Unit::Milliseconds => nanos(Duration::from_millis(1)),
            Unit::Seconds => nanos(Duration::from_secs(1)),
            Unit::Hours => nanos(Duration::from_hours(1)),
            Unit::Days => nanos(Duration::from_hours(24)),
        }?;
        if amount % unit != 0 {
            return Err(format!("expected a whole number of {}", self.name()));
        }
        (amount / unit).try_into().map_err(|_| format!("expected at most {} {}", i64::MAX, self.name()))
    }

    /// Returns the parser of an option whose count must be in `range`.
    pub fn within<T>(self, range: RangeInclusive<T>) -> impl Fn(&str) -> Result<T, String> + Clone
    where
        T: TryFrom<i64> + PartialOrd + Display + Clone,
    {
        move |text| {
            let count = T::try_from(self.count(text)?).ok().filter(|count| range.contains(count));
            count.ok_or_else(|| format!("expected {} to {} {}", range.start(), range.end(), self.name()))
        }
    }

    fn name(self) -> &'static str {
        match self {
            Unit::Bytes => "bytes",
            Unit::Kibibytes => "KiB",
            Unit::Milliseconds => "milliseconds",
            Unit::Seconds => "seconds",
            Unit::Hours => "hours",
            Unit::Days => "days",
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::Unit::*;

    #[test]
    fn other_units_are_converted_without_rounding() {
        for (unit, text, count) in [
            (Bytes, "4M", 4 << 20),
            (Kibibytes, "64M", 65_536),
            (Milliseconds, "2.5s", 2_500),
            (Seconds, "1m", 60),
            (Hours, "3d", 72),
            (Days, "2w", 14),
        ] {
            assert_eq!(unit.count(text), Ok(count), "{text}");
        }
        assert_eq!(Hours.count("90m").unwrap_err(), "expected a whole number of hours");
        assert!(
            Bytes.count("10s").is_err() && Seconds.count("1GiB").is_err() && Bytes.count("9000000T").is_err()
        );
    }

    #[test]
    fn an_option_names_its_range() {
        let option = Milliseconds.within(1..=60_000u32);
        assert_eq!(option("1m"), Ok(60_000));
        for wrong in ["0", "-1", "61s"] {
            assert_eq!(option(wrong).unwrap_err(), "expected 1 to 60000 milliseconds");
        }
    }

    proptest! {
        #[test]
        fn an_integer_is_itself_in_every_unit(number: i64) {
            for unit in [Bytes, Kibibytes, Milliseconds, Seconds, Hours, Days] {
                prop_assert_eq!(unit.count(&number.to_string()), Ok(number));
            }
        }
    }
}

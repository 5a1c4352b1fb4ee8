//! Durations.

use std::time::Duration;

const EXPECTED: &str = "expected a duration such as 500ms, 30s, 10m or 1h30m";
/// Longest duration of an option, about 136 years. It can be added to any clock reading.
const MAX_OPTION: Duration = Duration::from_secs(u32::MAX as u64);

/// Parses a sum of numbers with units, in any case. A number without a unit counts `bare`.
pub fn parse(text: &str, bare: Duration) -> Result<Duration, &'static str> {
    let text = text.trim();
    let duration = match text.parse::<f64>() {
        Ok(number) => Duration::try_from_secs_f64(number * bare.as_secs_f64()).ok(),
        Err(_) => sum(text.strip_prefix('+').unwrap_or(text), "minutes"),
    };
    duration.ok_or(EXPECTED)
}

/// Returns the parser of an option whose bare numbers are seconds.
pub fn seconds(least: Duration) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| match parse(text, Duration::from_secs(1))? {
        duration if duration < least => {
            Err(format!("expected at least {}", humantime::format_duration(least)))
        }
        duration => Ok(duration.min(MAX_OPTION)),
    }
}

/// Adds up the terms of `text`. `capital_m` is the meaning of the unit `M`, which was released as minutes in settings
/// and as months in ages.
pub(crate) fn sum(text: &str, capital_m: &str) -> Option<Duration> {
    let (mut total, mut rest) = (Duration::ZERO, text);
    // The library would add the terms too, but it panics on some overflows.
    loop {
        let (number, after) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, after) = after.split_at(after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len()));
        let unit = if unit == "M" { capital_m } else { &unit.to_ascii_lowercase() };
        total = total.checked_add(humantime::parse_duration(&format!("{number}{unit}")).ok()?)?;
        rest = after.trim_start();
        if rest.is_empty() {
            return Some(total);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const HOUR: Duration = Duration::from_secs(3_600);

    #[test]
    fn a_duration_has_units_or_is_in_the_callers_unit() {
        for text in ["1.5", "90m", "90M", "+90m", "1h30m", "1H 30min", " 1.5 hours ", "5400000ms", "15e-1"] {
            assert_eq!(parse(text, HOUR), Ok(Duration::from_secs(5_400)), "{text}");
        }
        assert_eq!(
            ["0", "1D", "1w"].map(|text| parse(text, HOUR)),
            [0, 24, 168].map(|hours| Ok(HOUR * hours))
        );
        let overflow = "18446744073709551615s 1000000000ns";
        for wrong in ["", "h", "-1", "-1h", "1h30", "1x", "1,5h", "nan", "inf", "1e30", overflow] {
            assert!(parse(wrong, HOUR).is_err(), "{wrong}");
        }
    }

    #[test]
    fn an_option_has_limits() {
        let option = seconds(Duration::from_millis(100));
        assert_eq!(["0.1", "100ms"].map(&option), [100, 100].map(|ms| Ok(Duration::from_millis(ms))));
        assert_eq!(option("0"), Err("expected at least 100ms".to_owned()));
        assert_eq!(option("1e18"), Ok(MAX_OPTION));
    }

    proptest! {
        #[test]
        fn terms_are_added(hours: u16, minutes: u16, ms: u32, space in " ?") {
            let expected = u64::from(hours) * 3_600_000 + u64::from(minutes) * 60_000 + u64::from(ms);
            let text = format!("{hours}h{space}{minutes}{space}m{space}{ms}ms");
            prop_assert_eq!(parse(&text, HOUR), Ok(Duration::from_millis(expected)));
        }
    }
}

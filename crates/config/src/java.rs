//! Parses values as Java and ZooKeeper do.

use std::time::Duration;

/// `Long.decode`: decimal, `0x` or `#` hexadecimal, leading `0` octal.
pub fn decode(text: &str) -> Option<i64> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let hexadecimal = ["0x", "0X", "#"].into_iter().find_map(|prefix| digits.strip_prefix(prefix));
    let (radix, digits) = match (hexadecimal, digits.strip_prefix('0')) {
        (Some(digits), _) => (16, digits),
        (None, Some(digits)) if !digits.is_empty() => (8, digits),
        _ => (10, digits),
    };
    if digits.starts_with(['+', '-']) {
        return None;
    }
    let magnitude = i64::from_str_radix(digits, radix).ok()?;
    Some(if negative { -magnitude } else { magnitude })
}

/// Parses a duration in hours, or with a unit: `ms`, `s`, `m`, `h` or `d`. Negative values yield 0.
pub fn hours(text: &str) -> Option<Duration> {
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit_ms = match text[number.len()..].to_ascii_lowercase().as_str() {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "" | "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return None,
    };
    let number: i32 = number.parse().ok()?;
    Some(Duration::from_millis(u64::from(number.max(0).unsigned_abs()) * unit_ms))
}

/// Parses a size in bytes, or with a unit as in JVM options and Kubernetes: `k`, `m`, `g` or `t`, also written `Ki`,
/// `KiB` and so on. All units are powers of 1024.
pub fn size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let shift = match text[digits.len()..].to_ascii_lowercase().trim_end_matches('b').trim_end_matches('i') {
        "" => 0,
        "k" => 10,
        "m" => 20,
        "g" => 30,
        "t" => 40,
        _ => return None,
    };
    digits.trim_end().parse::<u64>().ok()?.checked_mul(1 << shift)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_accept_common_units() {
        for (text, bytes) in [
            ("67108864", Some(64 << 20)),
            ("0", Some(0)),
            ("64M", Some(64 << 20)),
            ("512m", Some(512 << 20)),
            ("64Mi", Some(64 << 20)),
            ("2 GiB", Some(2 << 30)),
            ("1024KB", Some(1 << 20)),
            ("", None),
            ("M", None),
            ("-1", None),
            ("1.5G", None),
            ("64MM", None),
            ("64%", None),
            ("99999999999T", None),
        ] {
            assert_eq!(size(text), bytes, "{text}");
        }
    }

    #[test]
    fn numbers_decode_as_in_java() {
        for (text, number) in [
            ("0", Some(0)),
            ("12", Some(12)),
            ("-1", Some(-1)),
            ("+7", Some(7)),
            ("0xfffff", Some(0xfffff)),
            ("#10", Some(16)),
            ("010", Some(8)),
            ("08", None),
            ("", None),
            ("-", None),
            ("0x", None),
            ("--1", None),
            ("0x-1", None),
            ("1k", None),
            ("9223372036854775808", None),
            ("1.5", None),
        ] {
            assert_eq!(decode(text), number, "{text:?}");
        }
    }

    #[test]
    fn times_are_hours_or_have_a_unit() {
        let seconds = |text| hours(text).map(|time| time.as_secs());
        assert_eq!(["24", "24h", "1D"].map(seconds), [Some(86_400); 3]);
        assert_eq!(["30m", "90s", "5000ms", "-1", "0"].map(seconds), [1_800, 90, 5, 0, 0].map(Some));
        assert_eq!(["", "h", "1w", "1 h", "1.5h", "2147483648"].map(seconds), [None; 6]);
    }
}

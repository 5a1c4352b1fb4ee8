//! Reads the data of a znode as the value of a counter.

/// Data with more bytes is not taken for a counter.
const MAX_BYTES: usize = 256;
const MILLION: i32 = 1_000_000;

/// Returns, in millionths, the only number in a text, or a big-endian integer as Curator's counters store it.
pub(crate) fn millionths(data: &[u8]) -> Option<i128> {
    if data.len() > MAX_BYTES {
        return None;
    }
    let whole = |number: i64| i128::from(number) * i128::from(MILLION);
    let is_binary = |c: char| c.is_control() && !c.is_whitespace();
    let Some(text) = str::from_utf8(data).ok().filter(|text| !text.contains(is_binary)) else {
        let short = data.try_into().map(|bytes| i64::from(i32::from_be_bytes(bytes)));
        return short.or(data.try_into().map(i64::from_be_bytes)).ok().map(whole);
    };
    let words = text.split(|c| !matches!(c, '0'..='9' | '.' | '-'));
    let mut numbers = words.filter(|word| word.contains(|c: char| c.is_ascii_digit()));
    let (Some(number), None) = (numbers.next(), numbers.next()) else { return None };
    let fraction = || Some((number.parse::<f64>().ok()? * f64::from(MILLION)).round() as i128);
    number.parse().ok().map(whole).or_else(fraction)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_a_single_number() {
        for data in
            [&b"-7"[..], b"-7.0", b"{\"count\": -7}\n", &(-7_i32).to_be_bytes(), &(-7_i64).to_be_bytes()]
        {
            assert_eq!(millionths(data), Some(-7_000_000), "{data:?}");
        }
        assert_eq!(millionths(&49_i32.to_be_bytes()), Some(49_000_000));
        assert_eq!(millionths(b"0.30000000000000004"), Some(300_000));
        for data in [&b""[..], b"idle", b"10.0.0.1", b"7 by request 12", b"\0\x01"] {
            assert_eq!(millionths(data), None, "{data:?}");
        }
    }
}

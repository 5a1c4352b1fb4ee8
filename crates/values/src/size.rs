//! Sizes in bytes.

const EXPECTED: &str = "expected a size such as 4096, 64M or 1.5GiB";

/// Parses a size with a unit as in JVM options and Kubernetes: `k`, `m`, `g` or `t`, also written `Ki`, `KB`, `KiB` and
/// so on. All units are powers of 1024. A number without a unit counts `bare` bytes. Parts of a byte are dropped.
pub fn parse(text: &str, bare: u64) -> Result<u64, &'static str> {
    let text = text.trim();
    let number = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let unit = text[number.len()..].to_ascii_lowercase();
    let unit = match unit.trim_end_matches('b').trim_end_matches('i') {
        "" if unit.is_empty() => bare,
        "" => 1,
        "k" => 1 << 10,
        "m" => 1 << 20,
        "g" => 1 << 30,
        "t" => 1 << 40,
        _ => return Err(EXPECTED),
    };
    multiply(number.trim_end(), unit).ok_or(EXPECTED)
}

fn multiply(number: &str, unit: u64) -> Option<u64> {
    let Some((whole, fraction)) = number.split_once('.').filter(|_| unit > 1) else {
        return number.parse::<u64>().ok()?.checked_mul(unit);
    };
    let numerator = fraction.parse::<u64>().ok().filter(|_| !fraction.starts_with('+'))?;
    let denominator = 10u128.checked_pow(fraction.len().try_into().ok()?)?;
    let part = u128::from(numerator) * u128::from(unit) / denominator;
    whole.parse::<u64>().ok()?.checked_mul(unit)?.checked_add(part.try_into().ok()?)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn all_units_are_binary() {
        for text in ["1073741824", "1G", "1g", "1Gi", "1GiB", "1GB", " 1 gib ", "1024M", "+1G", "1073741824B"]
        {
            assert_eq!(parse(text, 1), Ok(1 << 30), "{text}");
        }
        assert_eq!(
            ["0", "1.5Gi", "0.1k", "2T"].map(|text| parse(text, 1)),
            [0, 3 << 29, 102, 2 << 40].map(Ok)
        );
        for wrong in
            ["", "M", "-1", "1.5", "1.5B", "1,5G", "1.G", "1.+5G", "64MM", "64%", "1e3", "99999999999T"]
        {
            assert!(parse(wrong, 1).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_a_bare_number_has_the_callers_unit() {
        let mebibytes = |text| parse(text, 1 << 20);
        assert_eq!(["2", "0.5", "2B", "2k"].map(mebibytes), [2 << 20, 1 << 19, 2, 2 << 10].map(Ok));
    }

    proptest! {
        #[test]
        fn a_unit_is_a_power_of_1024(number: u32, power in 1..=4u32, suffix in "[iI]?[bB]?") {
            let text = format!("{number}{}{suffix}", ["k", "M", "g", "T"][power as usize - 1]);
            prop_assert_eq!(parse(&text, 7).ok(), u64::from(number).checked_mul(1024u64.pow(power)));
        }

        #[test]
        fn a_fraction_lies_between_its_neighbours(whole in 0..1_000_000u64, fraction in "[0-9]{1,19}") {
            prop_assert_eq!(parse(&format!("{whole}.{fraction}T"), 1).map(|bytes| bytes >> 40), Ok(whole));
        }
    }
}

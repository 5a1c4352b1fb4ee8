//! Booleans.

/// Parses `true` or `false`, in any case. `yes`, `on` and `1` are errors, because ZooKeeper reads them as false.
pub fn parse(text: &str) -> Result<bool, &'static str> {
    text.trim().to_ascii_lowercase().parse().map_err(|_| "expected true or false")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_true_and_false_are_booleans() {
        assert_eq!(["true", "TRUE ", "\tFalse"].map(parse), [true, true, false].map(Ok));
        for wrong in ["", "yes", "no", "1", "on", "ture", "true # TLS", "\"true\""] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}

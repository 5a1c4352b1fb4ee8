//! The syntax of conditions and loads: `kind:key=value,key=value`.

use std::collections::BTreeMap;
use std::time::Duration;

pub type Parsed<T> = Result<T, String>;

/// The parameters that have not been read yet.
pub struct Parameters<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Parameters<'a> {
    /// Returns the kind and its parameters.
    pub fn split(text: &'a str) -> Parsed<(&'a str, Self)> {
        let (kind, rest) = text.split_once(':').unwrap_or((text, ""));
        let mut pairs = BTreeMap::new();
        for pair in rest.split_terminator(',') {
            let (key, value) = pair.split_once('=').ok_or(format!("expected KEY=VALUE, found `{pair}`"))?;
            if pairs.insert(key, value).is_some() {
                return Err(format!("`{key}` is given twice"));
            }
        }
        Ok((kind, Parameters(pairs)))
    }

    pub fn optional<T>(&mut self, key: &str, parse: fn(&str) -> Parsed<T>) -> Parsed<Option<T>> {
        self.0.remove(key).map(parse).transpose().map_err(|error| format!("{key}: {error}"))
    }

    pub fn required<T>(&mut self, key: &str, parse: fn(&str) -> Parsed<T>) -> Parsed<T> {
        self.optional(key, parse)?.ok_or(format!("`{key}` is missing"))
    }

    /// Fails if a parameter was not read.
    pub fn finish(self) -> Parsed<()> {
        self.0.keys().next().map_or(Ok(()), |key| Err(format!("unknown parameter `{key}`")))
    }
}

pub fn duration(text: &str) -> Parsed<Duration> {
    humantime::parse_duration(text).map_err(|error| error.to_string())
}

pub fn count(text: &str) -> Parsed<u32> {
    text.parse().ok().filter(|&count| count > 0).ok_or("expected a positive integer".into())
}

/// Parses a size in decimal units, so that a value of 1 MB fits into the default `jute.maxbuffer`.
pub fn bytes(text: &str) -> Parsed<u32> {
    let size = |(unit, factor)| count(text.strip_suffix(unit)?).ok()?.checked_mul(factor);
    let units = [("MB", 1_000_000), ("kB", 1_000), ("B", 1)];
    units.into_iter().find_map(size).ok_or("expected a size such as 100B, 300kB or 1MB".into())
}

/// Parses a percentage into a fraction.
pub fn percent(text: &str) -> Parsed<f64> {
    let number = text.strip_suffix('%').and_then(|number| number.parse::<f64>().ok());
    number
        .map(|number| number / 100.0)
        .filter(|part| (0.0..=1.0).contains(part))
        .ok_or("expected 0% to 100%".into())
}

//! The address of a backup store.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use crate::proxy::{self, Proxies};
use crate::s3_variables;

const S3: &str = "s3://";
/// Prefix of the variables that configure Amazon S3 and compatible stores.
const VARIABLES: &str = "AWS_";

/// The location of a store: `/var/backups/ostler` or `s3://bucket/prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreAddress {
    Directory(PathBuf),
    S3 {
        bucket: String,
        /// Without a `/` at either end; may be empty.
        prefix: String,
    },
}

impl FromStr for StoreAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<StoreAddress, &'static str> {
        const EXPECTED: &str = "a directory, or s3://BUCKET/PREFIX";
        let Some(place) = text.strip_prefix(S3) else {
            let is_path = !text.is_empty() && !text.contains("://") && !text.contains('\0');
            return if is_path { Ok(StoreAddress::Directory(text.into())) } else { Err(EXPECTED) };
        };
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let prefix = prefix.trim_matches('/');
        // Other characters would need URL encoding.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.=/".contains(c);
        let has_gap = prefix.split('/').any(|part| matches!(part, "" | "." | "..")) && !prefix.is_empty();
        if bucket.is_empty() || !bucket.chars().chain(prefix.chars()).all(is_plain) || has_gap {
            return Err(EXPECTED);
        }
        Ok(StoreAddress::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

impl fmt::Display for StoreAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreAddress::Directory(path) => path.display().fmt(f),
            StoreAddress::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "{S3}{bucket}"),
            StoreAddress::S3 { bucket, prefix } => write!(f, "{S3}{bucket}/{prefix}"),
        }
    }
}

/// S3 credentials, region, endpoint and proxies, keyed by environment variable name. Not used for a directory.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoreSettings(BTreeMap<String, String>);

impl StoreSettings {
    /// Reads the `AWS_*` and proxy variables from the environment.
    pub fn from_env() -> StoreSettings {
        // A value that is not UTF-8 is kept, so that `check` reports it.
        let text = |text: std::ffi::OsString| text.to_string_lossy().into_owned();
        StoreSettings::new(std::env::vars_os().map(|(name, value)| (text(name), text(value))))
    }

    /// Uses only the given variables. Line breaks around a value are removed, because a secret read from a file often
    /// ends with one.
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> StoreSettings {
        let is_about_it = |(name, value): &(String, String)| {
            (name.starts_with(VARIABLES) || proxy::is_variable(name)) && !value.is_empty()
        };
        let trim = |(name, value): (String, String)| (name, value.trim_matches(['\r', '\n']).to_owned());
        StoreSettings(variables.into_iter().map(trim).filter(is_about_it).collect())
    }

    /// Validates the variables. The error names the variable and the remedy, and never the value.
    pub fn check(&self) -> Result<(), String> {
        s3_variables::check(self)?;
        Proxies::new(self).map(drop)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Whether all of these are set.
    pub fn has(&self, names: &[&str]) -> bool {
        names.iter().all(|name| self.0.contains_key(*name))
    }

    pub(crate) fn is_true(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// Prints only the names, because some values are secret.
impl fmt::Debug for StoreSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_directory_or_a_bucket() {
        for text in ["/var/backups/ostler", "backups", "s3://bucket", "s3://bucket/a/b-c_1"] {
            assert_eq!(text.parse::<StoreAddress>().unwrap().to_string(), text);
        }
        assert_eq!("s3://b/x/".parse::<StoreAddress>().unwrap().to_string(), "s3://b/x");
        for text in
            ["", "s3://", "s3:///x", "s3://b/x//y", "s3://b/../y", "s3://b/ä", "gs://b", "https://h/b"]
        {
            assert!(text.parse::<StoreAddress>().is_err(), "{text}");
        }
    }

    #[test]
    fn secrets_are_not_shown() {
        let settings = [("AWS_SECRET_ACCESS_KEY", "hush"), ("HOME", "/root")];
        let settings = StoreSettings::new(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(format!("{settings:?}"), "{\"AWS_SECRET_ACCESS_KEY\"}");
    }
}

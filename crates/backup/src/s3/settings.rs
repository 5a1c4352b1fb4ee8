//! S3 and proxy settings from environment variables.

use std::collections::BTreeMap;
use std::fmt;

use super::proxy::{self, Proxies};
use super::variables;

/// Prefix of the variables that configure Amazon S3 and compatible stores.
const AWS_PREFIX: &str = "AWS_";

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
        let is_relevant = |(name, value): &(String, String)| {
            (name.starts_with(AWS_PREFIX) || proxy::is_variable(name)) && !value.is_empty()
        };
        let trim = |(name, value): (String, String)| (name, value.trim_matches(['\r', '\n']).to_owned());
        StoreSettings(variables.into_iter().map(trim).filter(is_relevant).collect())
    }

    /// Validates the variables. The error names the variable and the remedy, and never the value.
    pub fn check(&self) -> Result<(), String> {
        variables::check(self)?;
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
        self.0.get(name).is_some_and(|value| ostler_values::boolean::parse(value) == Ok(true))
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
    fn secrets_are_not_shown() {
        let settings = [("AWS_SECRET_ACCESS_KEY", "hush"), ("HOME", "/root")];
        let settings = StoreSettings::new(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(format!("{settings:?}"), "{\"AWS_SECRET_ACCESS_KEY\"}");
    }
}

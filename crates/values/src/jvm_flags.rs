//! Options in the form that a JVM takes, as ZooKeeper's scripts collect them from `JVMFLAGS` and similar variables.

use std::fmt;

use crate::properties::Entry;
use crate::secrets;

/// The property that names the JAAS file.
pub const JAAS_FILE: &str = "java.security.auth.login.config";
/// The property that names the configuration of Kerberos.
pub const KRB5_CONF: &str = "java.security.krb5.conf";

/// Takes the place of a file's name in messages.
pub const SOURCE: &str = "-D or JVMFLAGS";

/// The error for [`JvmFlags::has_joined_secret`].
pub const JOINED: &str = "an option continues with a password; put a space before each -D";

/// The options of one process.
#[derive(Clone, Default)]
pub struct JvmFlags {
    /// The `-D` options as key and value, in order. The last one of a key applies.
    pub properties: Vec<(String, String)>,
    /// The other options, up to any `=`.
    pub others: Vec<String>,
    /// Set if a value has run into the option of a secret, which was removed.
    pub has_joined_secret: bool,
}

impl JvmFlags {
    /// Splits `text` at white space, as the scripts' shell does, and adds the `KEY=VALUE` of each of `defined`.
    pub fn parse(text: &str, defined: &[String]) -> JvmFlags {
        let split = |text: &str| {
            let (key, value) = text
                .split_once(['=', ':'])
                .filter(|(key, _)| secrets::is_secret(key))
                .or(text.split_once('='))
                .unwrap_or((text, ""));
            (key.to_owned(), value.trim().to_owned())
        };
        let words = || text.split_ascii_whitespace();
        let properties =
            words().filter_map(|word| word.strip_prefix("-D")).chain(defined.iter().map(String::as_str));
        let others = words().filter(|word| word.starts_with('-') && !word.starts_with("-D"));
        let mut entries: Vec<_> =
            properties.map(split).map(|(key, value)| Entry { line: 0, key, value }).collect();
        JvmFlags {
            has_joined_secret: !secrets::conceal(&mut entries, |_| true, |_| true).is_empty(),
            properties: entries.into_iter().map(|entry| (entry.key, entry.value)).collect(),
            others: others.map(|word| split(word).0).collect(),
        }
    }

    /// Like [`parse`](Self::parse), for the text of an environment variable. Other users cannot see that, unlike arguments.
    pub fn from_variable(name: &str, defined: &[String]) -> JvmFlags {
        JvmFlags::parse(&std::env::var_os(name).unwrap_or_default().to_string_lossy(), defined)
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.properties.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }
}

/// Omits the values, which may be passwords.
impl fmt::Debug for JvmFlags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.properties.iter().map(|(key, _)| key)).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_applies_and_nothing_is_unescaped() {
        let flags =
            JvmFlags::parse(" -Xmx1g -Da=1\n-Db=x\\y== -Dc -cp lib -XX:Key=secret", &["a=2 3".to_owned()]);
        assert_eq!(
            ["a", "b", "c", "d"].map(|key| flags.get(key)),
            [Some("2 3"), Some("x\\y=="), Some(""), None]
        );
        assert_eq!(flags.others, ["-Xmx1g", "-cp", "-XX:Key"]);
    }

    #[test]
    fn a_misplaced_password_is_in_no_key_and_no_other_value() {
        let flags =
            JvmFlags::parse("-Da=/k-DkeyStore.password=hunter2 -Db.passwordhunter2 -Dc.password:x=", &[]);
        assert!(flags.has_joined_secret && !format!("{:?}", flags.properties).contains("hunter2"));
        assert_eq!(flags.get("c.password"), Some("x="));
    }
}

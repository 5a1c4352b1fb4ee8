//! Options in the form that a JVM takes, as ZooKeeper's scripts collect them from `JVMFLAGS` and similar variables.

use std::fmt;

/// The property that names the JAAS file.
pub const JAAS_FILE: &str = "java.security.auth.login.config";
/// The property that names the configuration of Kerberos.
pub const KRB5_CONF: &str = "java.security.krb5.conf";

/// Takes the place of a file's name in messages.
pub const SOURCE: &str = "-D or JVMFLAGS";

/// The options of one process.
#[derive(Clone, Default)]
pub struct JvmFlags {
    /// The `-D` options as key and value, in order. The last one of a key applies.
    pub properties: Vec<(String, String)>,
    /// The other options, up to any `=`.
    pub others: Vec<String>,
}

impl JvmFlags {
    /// Splits `text` at white space, as the scripts' shell does, and adds the `KEY=VALUE` of each of `defined`.
    pub fn parse(text: &str, defined: &[String]) -> JvmFlags {
        let split = |text: &str| {
            let (key, value) = text.split_once('=').unwrap_or((text, ""));
            (key.to_owned(), value.trim().to_owned())
        };
        let words = || text.split_ascii_whitespace();
        let properties =
            words().filter_map(|word| word.strip_prefix("-D")).chain(defined.iter().map(String::as_str));
        let others = words().filter(|word| word.starts_with('-') && !word.starts_with("-D"));
        JvmFlags {
            properties: properties.map(split).collect(),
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
}

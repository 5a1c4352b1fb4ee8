//! Options in the form that a JVM takes, as ZooKeeper's scripts collect them from `JVMFLAGS` and similar variables.

mod expand;
mod words;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fmt, io};

use percent_encoding::percent_decode_str;

pub use self::expand::expand;
pub use self::words::with_quotes;
use crate::properties::Entry;
use crate::secrets;

/// The property that names the JAAS file.
pub const JAAS_FILE: &str = "java.security.auth.login.config";
/// The property that names the configuration of Kerberos.
pub const KRB5_CONF: &str = "java.security.krb5.conf";

/// Takes the place of a file's name in messages.
pub const SOURCE: &str = "-D or JVMFLAGS";

const SERVER_VARIABLE: &str = "OSTLER_SERVER_JVMFLAGS";
/// The variables with options for a server, each with whether quotes count in it. Later ones win.
const SERVER_VARIABLES: [(&str, bool); 6] = [
    ("JAVA_TOOL_OPTIONS", true),
    ("JDK_JAVA_OPTIONS", true),
    (SERVER_VARIABLE, false),
    ("SERVER_JVMFLAGS", false),
    ("JVMFLAGS", false),
    ("_JAVA_OPTIONS", true),
];

const JOINED: &str = "an option continues with a password; put a space before each -D";
const NO_OPTION: &str =
    "a word does not begin with -, so Java would not start; quotes count only in JAVA_TOOL_OPTIONS";

/// The options of one process.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct JvmFlags {
    /// The `-D` options as key and value, in order. The last one of a key applies.
    pub properties: Vec<(String, String)>,
    /// The other options, up to any `=`.
    pub others: Vec<String>,
    /// The reasons why some options may be missing. A program must not run then.
    pub problems: Vec<String>,
    /// The keys of `properties` as they were given. Those there lack what may be a misplaced password.
    keys: Vec<String>,
    /// The files of options that were read.
    pub files: Vec<PathBuf>,
    /// The `-D` options in other variables of a server's environment, as the variable's name, the key and the value.
    pub unread: Vec<(String, String, String)>,
    /// The text and the `defined` options.
    source: (String, Vec<String>),
}

impl JvmFlags {
    /// Splits `text` as the scripts' shell and the JVM do, and adds the `KEY=VALUE` of each of `defined`. Reads no file.
    pub fn parse(text: &str, defined: &[String]) -> JvmFlags {
        JvmFlags::parse_with(text, defined, &|_| Err(io::ErrorKind::Unsupported.into()))
    }

    /// Like [`parse`](Self::parse), for the text of an environment variable. Other users cannot see that, unlike arguments.
    /// Also reads the files of options that it names.
    pub fn from_variable(name: &str, defined: &[String]) -> JvmFlags {
        let text = std::env::var_os(name).unwrap_or_default();
        JvmFlags::parse_with(&text.to_string_lossy(), defined, &crate::file::read_to_string)
    }

    /// Like [`from_variable`](Self::from_variable), for the variables that ZooKeeper's server would get from the JVM and from its scripts.
    pub fn of_server(environment: &BTreeMap<String, String>, defined: &[String]) -> JvmFlags {
        let own = environment.get(SERVER_VARIABLE).map_or("", String::as_str);
        // `zkServer.sh` has added the others to the server's own variable.
        let text = |&(name, has_quotes): &(&str, bool)| {
            let text =
                environment.get(name).filter(|text| name == SERVER_VARIABLE || !own.contains(*text))?;
            Some(if has_quotes { format!("{0} {text} {0}", words::MARK) } else { text.clone() })
        };
        let text = Vec::from_iter(SERVER_VARIABLES.iter().filter_map(text)).join(" ");
        let is_unread =
            |name: &str| !name.contains("CLIENT") && SERVER_VARIABLES.iter().all(|(read, _)| *read != name);
        let unread = environment.iter().filter(|(name, _)| is_unread(name)).flat_map(|(name, text)| {
            let options = text
                .split_whitespace()
                .filter_map(|word| word.trim_matches(['"', '\'']).strip_prefix("-D")?.split_once('='));
            options.map(|(key, value)| (name.clone(), key.to_owned(), value.to_owned()))
        });
        JvmFlags {
            unread: unread.collect(),
            ..JvmFlags::parse_with(&text, defined, &crate::file::read_to_string)
        }
    }

    /// Returns the options that a new process would get now.
    pub fn read_again(&self) -> JvmFlags {
        if self.files.iter().any(|file| file.exists() && !file.is_file()) {
            // A pipe can be read only once.
            return self.clone();
        }
        JvmFlags {
            unread: self.unread.clone(),
            ..JvmFlags::parse_with(&self.source.0, &self.source.1, &crate::file::read_to_string)
        }
    }

    fn parse_with(text: &str, defined: &[String], read: &dyn Fn(&Path) -> io::Result<String>) -> JvmFlags {
        let mut flags = JvmFlags { source: (text.to_owned(), defined.to_vec()), ..JvmFlags::default() };
        let words = arguments(text, read, &mut flags.files)
            .map_err(|problem| flags.problems.push(problem))
            .unwrap_or_default();
        let split = |text: &str| {
            let (key, value) = text
                .split_once(['=', ':'])
                .filter(|(key, _)| secrets::is_secret(key))
                .or(text.split_once('='))
                .unwrap_or((text, ""));
            (key.to_owned(), value.to_owned())
        };
        let (mut properties, mut previous) = (Vec::new(), "");
        for (number, word) in (1..).zip(&words) {
            let is_operand = ["-cp", "-classpath", "-p"].contains(&previous)
                || previous.starts_with("--") && !previous.contains('=');
            match word.strip_prefix("-D") {
                Some(property) => properties.push(property),
                None if word.starts_with('-') => flags.others.push(split(word).0),
                None if word.is_empty() || is_operand && !word.contains("-D") => {}
                None if word.contains('=') || previous.starts_with("-D") => {
                    flags.problems.push(format!("argument {number}: {NO_OPTION}"));
                }
                None => flags.others.push(format!("(argument {number})")),
            }
            previous = word;
        }
        let properties = properties.into_iter().chain(defined.iter().map(String::as_str));
        let mut entries =
            Vec::from_iter(properties.map(split).map(|(key, value)| Entry { line: 0, key, value }));
        let keys = Vec::from_iter(entries.iter().map(|entry| entry.key.clone()));
        if !secrets::conceal(&mut entries, |_| true, |_| true).is_empty() {
            flags.problems.push(JOINED.to_owned());
        }
        flags.keys = keys;
        flags.properties = entries.into_iter().map(|entry| (entry.key, entry.value)).collect();
        if let Some(at) = flags.keys.iter().rposition(|key| key == JAAS_FILE) {
            match flags.jaas_path(&flags.properties[at].1) {
                Some(path) => flags.properties[at].1 = path,
                None => flags
                    .problems
                    .push(format!("{JAAS_FILE} refers to a property that is not set; set it with -D")),
            }
        }
        flags
    }

    /// Returns the path that Java's `ConfigFile` opens. A leading `=` excludes files that Ostler does not read anyway.
    fn jaas_path(&self, value: &str) -> Option<String> {
        let path = expand(value.strip_prefix('=').unwrap_or(value), &|name| self.property(name))?;
        let Some(url) =
            path.get(..5).filter(|scheme| scheme.eq_ignore_ascii_case("file:")).map(|_| &path[5..])
        else {
            return Some(path);
        };
        let local =
            url.strip_prefix("//localhost").or(url.strip_prefix("//")).filter(|path| path.starts_with('/'));
        Some(percent_decode_str(local.unwrap_or(url)).decode_utf8_lossy().into_owned())
    }

    /// Returns the value of a `-D` option, without white space around it.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.properties.iter().rfind(|(key, _)| key == name).map(|(_, value)| value.trim())
    }

    /// Returns a system property as a JVM with these options has it, for `${name}` in a JAAS file.
    pub fn property(&self, name: &str) -> Option<String> {
        let given = self.keys.iter().rposition(|key| key == name).map(|at| self.properties[at].1.clone());
        let text = |path: PathBuf| path.into_os_string().into_string().ok();
        given.or_else(|| match name {
            "user.home" => std::env::home_dir().and_then(text),
            "user.dir" => std::env::current_dir().ok().and_then(text),
            "user.name" => std::env::var("USER").ok(),
            "file.separator" => Some("/".to_owned()),
            "java.io.tmpdir" => Some("/tmp".to_owned()),
            _ => None,
        })
    }
}

/// Returns the arguments in `text`, with the contents of `@FILE` and of `-XX:VMOptionsFile=FILE` in their places.
fn arguments(
    text: &str,
    read: &dyn Fn(&Path) -> io::Result<String>,
    files: &mut Vec<PathBuf>,
) -> Result<Vec<String>, String> {
    let mut words = words::of_scripts(text)?;
    let kinds = [("@", words::of_argument_file as fn(&str) -> _), ("-XX:VMOptionsFile=", words::with_quotes)];
    for (prefix, split) in kinds {
        for word in std::mem::take(&mut words) {
            let Some(file) = word.strip_prefix(prefix) else {
                words.push(word);
                continue;
            };
            files.push(file.into());
            let text = read(Path::new(file))
                .map_err(|error| format!("cannot read the file that {prefix} names: {error}"))?;
            words.extend(split(&text).map_err(|problem| format!("{file}: {problem}"))?);
        }
    }
    Ok(words)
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
    fn a_server_reads_the_variables_of_the_jvm_and_of_the_scripts_once() {
        let environment = [
            ("JAVA_TOOL_OPTIONS", "'-Da=1 2' -Db=1"),
            ("JVMFLAGS", "-Db=2"),
            ("SERVER_JVMFLAGS", "-Xmx1g"),
            ("OSTLER_SERVER_JVMFLAGS", "-Dc=3 -Xmx1g"),
            ("CLIENT_JVMFLAGS", "-Dd=4"),
            ("JAVA_OPTS", "-De=5"),
        ];
        let flags =
            JvmFlags::of_server(&environment.map(|(name, text)| (name.into(), text.into())).into(), &[]);
        assert_eq!(["a", "b", "c", "d"].map(|key| flags.get(key)), [Some("1 2"), Some("2"), Some("3"), None]);
        assert_eq!(flags.others, ["-Xmx1g"]);
        assert_eq!(flags.unread, [("JAVA_OPTS".into(), "e".into(), "5".into())]);
    }

    #[test]
    fn a_misplaced_password_is_in_no_key_and_no_other_value() {
        let flags =
            JvmFlags::parse("-Da=/k-DkeyStore.password=hunter2 -Db.passwordhunter2 -Dc.password:x=", &[]);
        assert!(flags.problems == [JOINED] && !format!("{:?}", flags.properties).contains("hunter2"));
        assert_eq!(flags.get("c.password"), Some("x="));
    }

    fn with_files(text: &str) -> JvmFlags {
        let read = |path: &Path| match path.to_str() {
            Some("args") => Ok("# \"no\n-Da=\"1\\t\\\n   2\" # -Da=no\r-XX:VMOptionsFile=vm".to_owned()),
            Some("vm") => Ok("'-Db=x \\y' -Dc=#".to_owned()),
            Some("hash") => Ok("-Da.password=x#y".to_owned()),
            _ => Err(io::ErrorKind::NotFound.into()),
        };
        JvmFlags::parse_with(text, &[], &read)
    }

    #[test]
    fn quotes_count_only_where_the_jvm_splits() {
        for (text, expected) in [
            ("\x1e\"-Da=1\" -Db='x \"y' -Dc=\"\"\x1e", ["1", "x \"y", ""]),
            ("-Da=it's \x1e -Db=\"1 \" \x1e -Dc=\"x\" --add-opens a/b=c", ["it's", "1 ", "\"x\""]),
            ("-Da=0 @args", ["1\t2", "x \\y", "#"]),
        ] {
            let flags = with_files(text);
            assert_eq!(["a", "b", "c"].map(|key| flags.property(key).unwrap()), expected, "{text}");
            assert_eq!(flags.problems, [""; 0]);
        }
    }

    #[test]
    fn an_option_that_would_be_lost_is_a_problem() {
        for text in [
            "-Xmx1g \"-Da=hunter2\"",
            "--enable-preview '-Da=hunter2'",
            "\u{2013}Da=hunter2",
            "-Da.password=my hunter2",
            "\x1e-Da='hunter2\x1e",
            "@hunter2",
            "@hash",
            "-Djava.security.auth.login.config=${hunter2}",
        ] {
            let problems = with_files(text).problems;
            assert!(problems.len() == 1 && !problems[0].contains("hunter2"), "{text}: {problems:?}");
        }
    }

    #[test]
    fn a_file_of_options_can_be_read_again() {
        let flags = with_files("-Dd=1 @args");
        assert_eq!(flags.files, ["args", "vm"].map(PathBuf::from));
        assert!(flags.problems.is_empty() && flags.read_again().problems[0].contains("cannot read"));
    }

    #[test]
    fn the_jaas_file_has_the_forms_of_java() {
        for value in [
            "/x/a+b",
            "=/x/a+b",
            "file:/x/a+b",
            "=FILE:///x/a%2bb",
            "file://localhost/x/a+b",
            "${dir}${/}a+b",
        ] {
            assert_eq!(
                with_files(&format!("-D{JAAS_FILE}={value} -Ddir=/x")).get(JAAS_FILE),
                Some("/x/a+b"),
                "{value}"
            );
        }
        assert_eq!(with_files("-Dpassword.ann=x").property("password.ann").as_deref(), Some("x"));
    }
}

//! Looks up and classifies the given settings, and parses their values as ZooKeeper does.

pub(crate) mod dynamic_file;
pub(crate) mod jvm_properties;
mod message_groups;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use ostler_types::member::ServerSpec;
use ostler_values::jvm_flags::JvmFlags;
use ostler_values::properties::{self, Entry, MalformedEscape};
use ostler_values::secrets::{self, is_secret};
use ostler_values::{boolean, common_mistakes, duration};

use self::message_groups::MessageGroups;
use crate::java;
use crate::model::{Loaded, ServerConfig};
use crate::problem::{ConfigError, MAX_PROBLEMS_SHOWN, Note, Problem};
use crate::table::{self, Class};

/// Callback that reads the files a configuration refers to (`myid`, `dynamicConfigFile`).
pub type ReadFile<'a> = &'a dyn Fn(&Path) -> io::Result<Vec<u8>>;

/// Longest duration of a setting that has no range of its own. It can be added to any clock reading.
const MAX_DURATION: Duration = Duration::from_hours(24 * i32::MAX as u64);

/// The setting that may have the addresses of clients.
pub const ADMINS: &str = "ostler.admins";

/// The source of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A `-D` option.
    Property,
    /// Line of the file, from 1.
    Line(u32),
    /// Line of the file that `dynamicConfigFile` names, from 1.
    Dynamic(u32),
    CommandLine,
    BuiltIn,
}

impl Origin {
    pub fn line(self) -> Option<u32> {
        match self {
            Origin::Line(line) | Origin::Dynamic(line) => Some(line),
            Origin::Property | Origin::CommandLine | Origin::BuiltIn => None,
        }
    }

    pub(crate) fn is_same_file(self, other: Origin) -> bool {
        std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }
}

/// An unparsed setting and its source.
#[derive(Clone, Debug)]
pub(crate) struct RawSetting {
    origin: Origin,
    key: String,
    value: String,
}

impl RawSetting {
    pub fn new(origin: Origin, key: impl Into<String>, value: impl Into<String>) -> RawSetting {
        RawSetting { origin, key: key.into(), value: value.into() }
    }
}

/// The settings of one configuration. Reading an invalid setting records a problem and returns a placeholder, so that
/// one pass finds all problems. [`Reader::finish`] ensures that placeholders are never used.
pub(crate) struct Reader<'a> {
    source: &'a str,
    /// Name of the dynamic file.
    dynamic: String,
    /// Set when some server lines could not be read.
    lacks_members: bool,
    /// Keyed by the name of the table row, or by the setting's own key for wildcard rows.
    given: BTreeMap<String, RawSetting>,
    /// Settings without a row in the table.
    unknown: Vec<RawSetting>,
    problems: Vec<Problem>,
    notes: Vec<Note>,
    rows_read: BTreeSet<&'static str>,
    /// Rows that are normally refused but have no effect in this configuration.
    harmless: BTreeSet<&'static str>,
    /// A JAAS file may refer to these.
    pub(crate) jvm_flags: JvmFlags,
}

impl<'a> Reader<'a> {
    pub fn new(source: &'a str, all: Vec<RawSetting>, problems: Vec<Problem>) -> Reader<'a> {
        let mut reader = Reader {
            source,
            dynamic: String::new(),
            lacks_members: false,
            given: BTreeMap::new(),
            unknown: Vec::new(),
            problems,
            notes: Vec::new(),
            rows_read: BTreeSet::new(),
            harmless: BTreeSet::new(),
            jvm_flags: JvmFlags::default(),
        };
        for given in all {
            reader.add(given);
        }
        reader
    }

    /// Reports that the dynamic file cannot be read.
    pub(crate) fn dynamic_unreadable(&mut self, text: String) {
        self.problem("dynamicConfigFile", text);
        self.lacks_members = true;
    }

    pub(crate) fn lacks_members(&self) -> bool {
        self.lacks_members
    }

    /// Sets the file name reported for entries added by [`Reader::add_dynamic`].
    pub(crate) fn begin_dynamic(&mut self, name: &str) {
        self.dynamic = name.to_owned();
    }

    /// Adds a line of the dynamic file, which may contain only membership settings.
    pub(crate) fn add_dynamic(&mut self, given: RawSetting) {
        match table::find(&given.key).map(|setting| setting.name) {
            Some("server.*" | "group.*" | "weight.*") => self.add(given),
            Some("version") => {
                let text = "version: the version belongs in the name of this file, after the last dot; remove \
                     the line";
                self.problem_at(given.origin, text.to_owned());
            }
            _ => {
                let text = format!("{}: only server.N lines are allowed in this file", printable(&given.key));
                self.problem_at(given.origin, text);
            }
        }
    }

    /// Reports a line that cannot be parsed.
    pub(crate) fn bad_line(&mut self, origin: Origin, message: &str) {
        self.problem_at(origin, message.to_owned());
    }

    /// Looks `given` up in the table and stores it.
    fn add(&mut self, mut given: RawSetting) {
        let setting = table::find(&given.key);
        if setting.is_none_or(|row| row.prefix().is_some() && matches!(row.class, Class::NoEffect(_)))
            && let Some(near) = table::suggest(&given.key).filter(|near| table::is_restriction(near))
        {
            let text = format!("{}: unknown setting; did you mean {near}?", printable(&given.key));
            return self.problem_at(given.origin, text);
        }
        let Some(setting) = setting else { return self.add_unknown(given) };
        let name = if setting.prefix().is_some() { table::bare(&given.key) } else { setting.name };
        let name = name.to_owned();
        // As in ZooKeeper, the file overrides a property.
        if given.origin == Origin::Property
            && let Some(other) = self.given.get(&name)
            && !matches!(other.origin, Origin::Property | Origin::BuiltIn)
        {
            let is_about_access =
                ["ssl", "auth", "jaas", "4lw"].iter().any(|word| name.to_ascii_lowercase().contains(word));
            let (origin, text) = (other.origin, format!("{name} overrides the value of its -D option"));
            if origin != Origin::CommandLine && table::loses_restriction(&name, &given.value, &other.value) {
                self.problem_at(origin, format!("{text}; remove one of them"));
            } else if is_about_access && other.value != given.value {
                self.note_at(origin, text);
            }
            return;
        }
        // Clients do not depend on the admin server.
        let is_critical = !matches!(setting.class, Class::NoEffect(_)) && !name.starts_with("admin.")
            || table::is_restriction(&name);
        let counts = (given.origin.line().is_some() || given.origin == Origin::Property) && is_critical;
        while let Some(mistake) = common_mistakes::find(&given.value).filter(|_| counts) {
            let behind = stray_data_hint(&name, &given.value);
            let text = format!("{}: {}{behind}", assignment(&name, &given.value), mistake.text);
            let intended = mistake.intended.to_owned();
            self.problem_at(given.origin, text);
            // Continue with the intended value to avoid follow-up errors.
            given.value = intended;
        }
        if let Some(earlier) = self.given.get(&name).map(|earlier| earlier.origin)
            && let Some(line) = earlier.line()
            && earlier.is_same_file(given.origin)
        {
            self.note_at(given.origin, format!("{name} overrides the value on line {line}"));
        }
        self.given.insert(name, given);
    }

    /// Stores an unknown setting. A misspelled server line is an error, because the ensemble would lack a server.
    fn add_unknown(&mut self, given: RawSetting) {
        let line = table::suggest(&given.key).filter(|near| near.starts_with("server."));
        match line.filter(|_| ServerSpec::parse(&given.value).is_some()) {
            Some(line) => {
                let text = format!("{}: unknown setting; did you mean {line}?", printable(&given.key));
                self.problem_at(given.origin, text);
                self.lacks_members = true;
            }
            None => self.unknown.push(given),
        }
    }

    /// Reports refused settings, and notes ignored settings whose value differs from Ostler's behaviour.
    fn check_classes(&mut self, is_standalone: bool) {
        let (mut refused, mut idle) = (MessageGroups::default(), MessageGroups::default());
        let is_on = |given: &RawSetting| boolean::parse(&given.value) == Ok(true);
        let has_admin = self.given.get("admin.enableServer").is_none_or(is_on);
        for (name, given) in &self.given {
            let Some(setting) = table::find(name).filter(|setting| !setting.is_no_op(&given.value)) else {
                continue;
            };
            match setting.class {
                Class::Refused { .. } if self.harmless.contains(setting.name) => {}
                Class::Refused { why, instead, .. } => {
                    // A misspelled name may have a password.
                    let is_unknown = setting.name.starts_with("ssl.") && setting.prefix().is_some();
                    let subject = if is_unknown { printable(name) } else { assignment(name, &given.value) };
                    refused.add(given.origin, subject, format!("{why}; {instead}"));
                }
                Class::NoEffect(reason) => {
                    let is_irrelevant = is_standalone && table::is_for_ensembles(setting)
                        || !has_admin && name.starts_with("admin.");
                    if !is_irrelevant {
                        idle.add(given.origin, name.clone(), reason.to_owned());
                    }
                }
                Class::Honoured => {}
            }
        }
        for (origin, text) in refused.sentences("is refused: ", "are refused: ") {
            self.problem_at(origin, text);
        }
        for (origin, text) in idle.sentences("has no effect: ", "have no effect: ") {
            self.note_at(origin, text);
        }
    }

    /// Adds a note for each unknown setting. ZooKeeper ignores them too.
    fn note_unknown(&mut self) {
        let unknown = std::mem::take(&mut self.unknown);
        let more = unknown.len().saturating_sub(MAX_PROBLEMS_SHOWN);
        for given in unknown.iter().take(MAX_PROBLEMS_SHOWN) {
            let mut text = format!("{}: unknown setting, ignored", printable(&given.key));
            if let Some(near) = table::suggest(&given.key) {
                text.push_str(&format!("; did you mean {near}?"));
            } else if given.origin == Origin::Property && self.given.contains_key("ostler.jaasFile") {
                text.push_str(" unless the JAAS file refers to it");
            }
            self.note_at(given.origin, text);
        }
        if more > 0 {
            self.note_at(Origin::BuiltIn, format!("{more} more settings are unknown and ignored"));
        }
    }

    /// Reports that `name` is missing, at the line of a likely misspelling if there is one.
    pub(crate) fn missing(&mut self, name: &'static str, expected: &str) {
        let is_meant = |given: &RawSetting| table::suggest(&given.key).as_deref() == Some(name);
        match self.unknown.iter().find(|given| is_meant(given)) {
            Some(given) => {
                let text = format!("{}: unknown setting; did you mean {name}?", printable(&given.key));
                self.problem_at(given.origin, text);
            }
            None => self.problem(name, format!("{name} is missing: {expected}")),
        }
    }

    /// Reports server lines in the main file that belong in the dynamic file `file`.
    pub(crate) fn misplaced_members(&mut self, file: &str) {
        let mut misplaced = MessageGroups::default();
        for name in self.members() {
            // `reconfig` cannot remove these.
            if self.given[&name].origin == Origin::Property {
                self.given.remove(&name);
                continue;
            }
            let text = format!("{file}, which dynamicConfigFile names");
            misplaced.add(self.given[&name].origin, name, text);
        }
        for (origin, text) in misplaced.sentences("belongs in ", "belong in ") {
            self.problem_at(origin, text);
        }
    }

    /// Returns the configuration, or all recorded problems.
    pub fn finish(mut self, config: Option<ServerConfig>) -> Result<Loaded, ConfigError> {
        self.check_classes(config.as_ref().is_some_and(ServerConfig::is_standalone));
        match config {
            Some(config) if self.problems.is_empty() => {
                self.note_unknown();
                self.notes.sort();
                Ok(Loaded { config, notes: self.notes })
            }
            _ => {
                self.problems.sort();
                Err(ConfigError::Invalid { from: self.source.to_owned(), problems: self.problems })
            }
        }
    }

    /// Returns the rows that were read, for comparison with the table.
    #[cfg(test)]
    pub(crate) fn rows_read(&self) -> &BTreeSet<&'static str> {
        &self.rows_read
    }

    /// The names of all `server.N`, `group.N` and `weight.N` lines.
    fn members(&self) -> Vec<String> {
        let is_member = |name: &&String| {
            table::find(name)
                .is_some_and(|setting| ["server.*", "group.*", "weight.*"].contains(&setting.name))
        };
        self.given.keys().filter(is_member).cloned().collect()
    }

    /// Returns the names and values given for a wildcard row such as `server.*`.
    pub fn all(&mut self, row: &'static str) -> Vec<(String, String)> {
        self.rows_read.insert(row);
        self.given_for(row)
    }

    /// Like [`Reader::all`], for a row that is not honoured.
    pub(crate) fn given_for(&self, row: &'static str) -> Vec<(String, String)> {
        let is_meant = |name: &str| table::find(name).is_some_and(|setting| setting.name == row);
        let all = self.given.iter().filter(|(name, _)| is_meant(name));
        all.map(|(name, given)| (name.clone(), given.value.clone())).collect()
    }

    /// Accepts the settings of a refused row, because they change nothing in this configuration.
    pub fn accept(&mut self, row: &'static str) {
        self.harmless.insert(row);
    }

    /// The value given for `name`, if any.
    pub fn text(&mut self, name: &'static str) -> Option<String> {
        self.rows_read.insert(name);
        self.given.get(name).map(|given| given.value.clone())
    }

    /// Formats all given settings, including unknown ones, one per line in file order. Omits secrets, and comments
    /// and the values of unknown settings because they may contain secrets.
    pub fn shown(&self) -> String {
        let mut all: Vec<&RawSetting> = self.given.values().chain(&self.unknown).collect();
        all.sort_by_key(|given| given.origin);
        let line = |given: &&RawSetting| match is_secret(&given.key)
            || table::find(&given.key).is_none_or(|row| row.name == ADMINS)
        {
            true => format!("{}=(hidden)\n", given.key),
            false => format!("{}={}\n", given.key, without_hashes(&given.value)),
        };
        all.iter().map(line).collect()
    }

    /// Whether `name` was set by a command-line option, which overrides the file.
    pub(crate) fn is_from_command_line(&self, name: &str) -> bool {
        self.given.get(name).is_some_and(|given| given.origin == Origin::CommandLine)
    }

    /// Reads a boolean that must be `true` or `false`, ignoring case.
    pub(crate) fn switch(&mut self, name: &'static str) -> bool {
        let value = self.text(name).unwrap_or_else(|| default(name).to_owned());
        boolean::parse(&value).unwrap_or_else(|expected| {
            self.problem(name, format!("{}: {expected}", assignment(name, &value)));
            false
        })
    }

    /// Reads a boolean as ZooKeeper reads a system property: any value but `true`, ignoring case, is false. A restriction
    /// is not turned off by a value that may mean the opposite.
    pub(crate) fn system_switch(&mut self, name: &'static str) -> bool {
        let value = self.text(name).unwrap_or_else(|| default(name).to_owned());
        if table::is_restriction(name) && table::meaning(&value) != "false" {
            return self.switch(name);
        }
        boolean::parse(&value).unwrap_or_else(|_| {
            self.note_treated_as(name, &value, "false", "only true enables it");
            false
        })
    }

    /// Reads a boolean that only `yes` enables.
    pub(crate) fn yes(&mut self, name: &'static str) -> bool {
        let value = self.text(name).unwrap_or_else(|| default(name).to_owned());
        if !["yes", "no", "false"].contains(&value.as_str()) {
            self.note_treated_as(name, &value, "no", "only yes enables it");
        }
        value == "yes"
    }

    /// Notes that `value` is interpreted as `counted`, as in ZooKeeper.
    fn note_treated_as(&mut self, name: &'static str, value: &str, counted: &str, why: &str) {
        self.note(
            name,
            format!("{} is treated as {counted}, as in ZooKeeper: {why}", assignment(name, value)),
        );
    }

    /// Reads a duration in hours, or with a unit. A negative one is 0, as in ZooKeeper.
    pub(crate) fn hours(&mut self, name: &'static str) -> Duration {
        let value = self.text(name).unwrap_or_else(|| default(name).to_owned());
        let magnitude = value.strip_prefix('-');
        match duration::parse(magnitude.unwrap_or(&value), Duration::from_hours(1)) {
            Ok(_) if magnitude.is_some() => Duration::ZERO,
            Ok(time) if time <= MAX_DURATION && time.subsec_nanos() % 1_000_000 == 0 => time,
            _ => {
                self.invalid(name, &value, "a number of hours, or one with a unit, as in 30m or 1d");
                Duration::ZERO
            }
        }
    }

    /// Reads a decimal integer, as `Integer.parseInt` does. A size or a duration may have a unit.
    pub fn number(&mut self, name: &'static str, range: RangeInclusive<i64>) -> i64 {
        let default = default(name).parse();
        let number = match self.text(name) {
            None => default.clone().ok(),
            Some(value) => self.in_range(name, &value, count(name, &value), range),
        };
        number.or(default.ok()).expect("the default of a number is one")
    }

    /// Reads an integer as ZooKeeper reads a system property: a non-numeric value yields the default. So does
    /// one with a unit, which must not take effect only after a migration.
    pub(crate) fn system_number(&mut self, name: &'static str, range: RangeInclusive<i64>) -> i64 {
        let default = java::decode(default(name)).expect("the default of a number is one");
        self.optional_system_number(name, range).unwrap_or(default)
    }

    /// Like [`Reader::system_number`] for a setting whose default is not a number.
    pub(crate) fn optional_system_number(
        &mut self,
        name: &'static str,
        range: RangeInclusive<i64>,
    ) -> Option<i64> {
        let value = self.text(name)?;
        let number = java::decode(&value);
        if number.is_none() {
            let why = match count(name, &value) {
                Some(count) => format!("this setting takes no unit; write {count}"),
                None => "not a number".to_owned(),
            };
            self.note_treated_as(name, &value, default(name), &why);
            return None;
        }
        self.in_range(name, &value, number, range)
    }

    /// Like [`Reader::number`] for a setting whose default is not a number.
    pub(crate) fn optional_number(&mut self, name: &'static str, range: RangeInclusive<i64>) -> Option<i64> {
        let value = self.text(name)?;
        self.in_range(name, &value, count(name, &value), range)
    }

    /// Raises `value` to `least`, with a note.
    pub(crate) fn at_least(&mut self, name: &'static str, value: i64, least: i64) -> i64 {
        if value < least {
            self.note(name, format!("{name}={value} is treated as {least}, the minimum"));
        }
        value.max(least)
    }

    /// Lowers `value` to `most`, with a note.
    pub(crate) fn at_most(&mut self, name: &'static str, value: i64, most: i64) -> i64 {
        if value > most {
            self.note(name, format!("{name}={value} is treated as {most}, the maximum"));
        }
        value.min(most)
    }

    /// Reports an invalid value of `name`.
    pub fn invalid(&mut self, name: &str, value: &str, expected: impl Display) {
        self.problem(name, format!("{}: expected {expected}", assignment(name, value)));
    }

    /// Reports a problem at the line that sets `name`.
    pub(crate) fn problem(&mut self, name: &str, text: String) {
        let origin = self.given.get(name).map_or(Origin::BuiltIn, |given| given.origin);
        self.problem_at(origin, text);
    }

    /// Adds a note at the line that sets `name`.
    pub fn note(&mut self, name: &str, text: String) {
        let origin = self.given.get(name).map_or(Origin::BuiltIn, |given| given.origin);
        self.note_at(origin, text);
    }

    /// Returns `number` if it is in range, and reports a problem otherwise.
    fn in_range(
        &mut self,
        name: &'static str,
        value: &str,
        number: Option<i64>,
        range: RangeInclusive<i64>,
    ) -> Option<i64> {
        let number = number.filter(|number| range.contains(number));
        if number.is_none() {
            let unit = table::find(name).map_or("", |setting| setting.unit);
            let expected = format!("a whole number from {} to {} ({unit})", range.start(), range.end());
            self.invalid(name, value, expected);
        }
        number
    }

    fn problem_at(&mut self, origin: Origin, text: String) {
        let (source, line) = self.place(origin);
        let problem = Problem::new(source, line, text);
        self.problems.push(problem);
    }

    fn note_at(&mut self, origin: Origin, text: String) {
        let (source, line) = self.place(origin);
        let note = Note::new(source, line, text);
        self.notes.push(note);
    }

    fn place(&self, origin: Origin) -> (&str, Option<u32>) {
        match origin {
            Origin::Line(line) => (self.source, Some(line)),
            Origin::Dynamic(line) => (&self.dynamic, Some(line)),
            Origin::Property => (ostler_values::jvm_flags::SOURCE, None),
            Origin::CommandLine => ("command line", None),
            Origin::BuiltIn => (self.source, None),
        }
    }
}

pub fn default(name: &'static str) -> &'static str {
    table::find(name).map(|setting| setting.default).expect("only settings of the table are read")
}

/// Parses a value in the unit that the table gives for `name`.
fn count(name: &str, value: &str) -> Option<i64> {
    match table::find(name)?.measure() {
        Some(unit) => unit.count(value).ok(),
        None => value.parse().ok(),
    }
}

/// Parses a file, without the text that may be a misplaced secret. An error has its line and its message.
pub(crate) fn entries(bytes: &[u8]) -> Vec<Result<Entry, (u32, &'static str)>> {
    let mut entries = properties::parse(bytes);
    let joined = secrets::conceal(
        entries.iter_mut().flatten(),
        |key| table::find(key).is_some(),
        |key| table::suggest(key).is_some(),
    );
    let entries = entries.into_iter().map(|entry| entry.map_err(|bad| (bad.line, MalformedEscape::MESSAGE)));
    entries.chain(joined.into_iter().map(|line| Err((line, secrets::JOINED)))).collect()
}

/// Returns a message suffix if earlier runs wrote data to the mistaken path of the setting `name`, so that the data
/// does not appear lost.
pub(crate) fn stray_data_hint(name: &str, value: &str) -> String {
    let path = Path::new(value);
    if !["dataDir", "dataLogDir"].contains(&name) || !path.join(ostler_storage::SUBDIRECTORY).is_dir() {
        return String::new();
    }
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    format!("; earlier runs have left data in {}: move it to the intended directory", path.display())
}

/// Masks the password hashes in a value such as that of `ostler.admins`.
fn without_hashes(value: &str) -> String {
    let entry = |entry: &str| match entry.trim().strip_prefix("digest:").and_then(|id| id.split_once(':')) {
        Some((user, _)) => format!("digest:{user}:x"),
        None => entry.to_owned(),
    };
    value.split(',').map(entry).collect::<Vec<_>>().join(",")
}

/// Formats `key=value` for a message, omitting values that may be secret.
pub(crate) fn assignment(name: &str, value: &str) -> String {
    if is_secret(name) {
        return printable(name);
    }
    format!("{}={}", printable(name), printable(&without_hashes(value)))
}

/// Truncates `text` to 80 characters and escapes control characters.
pub(crate) fn printable(text: &str) -> String {
    let mut shown = String::new();
    for c in text.chars().take(80) {
        match c {
            '"' | '\'' => shown.push(c),
            _ => shown.extend(c.escape_debug()),
        }
    }
    if text.chars().nth(80).is_some() {
        shown.push_str("...");
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_in_a_directory_of_an_odd_name_is_found() {
        let root = tempfile::tempdir().unwrap();
        let value = format!("{}/data # comment", root.path().display());
        assert_eq!(stray_data_hint("dataDir", &value), "");
        std::fs::create_dir_all(Path::new(&value).join("ostler")).unwrap();
        assert!(stray_data_hint("dataDir", &value).contains(&format!("data in {value}: ")));
        assert_eq!(stray_data_hint("clientPortAddress", &value), "");
    }

    #[test]
    fn given_settings_are_shown_without_secrets() {
        let given = |line, key: &str, value: &str| RawSetting::new(Origin::Line(line), key, value);
        let all = vec![
            given(3, "ssl.keyStore.password", "hunter2"),
            given(2, "ostler.rootOwners", "ip:::1, digest:ann:D/InIHSb7yEE=,sasl:bob"),
            given(5, "ostler.admins", "ip:::1"),
            given(4, "my.credentials", "hunter2"),
            given(1, "dataDir", "/d"),
        ];
        assert_eq!(
            Reader::new("zoo.cfg", all, Vec::new()).shown(),
            "dataDir=/d\nostler.rootOwners=ip:::1,digest:ann:x,sasl:bob\nssl.keyStore.password=(hidden)\n\
             my.credentials=(hidden)\nostler.admins=(hidden)\n"
        );
    }

    #[test]
    fn secrets_and_terminal_escapes_stay_out_of_messages() {
        assert_eq!(assignment("ssl.keyStore.password", "hunter2"), "ssl.keyStore.password");
        assert_eq!(assignment("ostler.admins", "digest:bob:hash="), "ostler.admins=digest:bob:x");
        assert_eq!(assignment("a", "'x'\u{1b}[2J"), "a='x'\\u{1b}[2J");
        assert_eq!(printable(&"y".repeat(81)), format!("{}...", "y".repeat(80)));
    }
}

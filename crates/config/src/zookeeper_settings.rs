//! The settings that Apache ZooKeeper takes from a configuration, and how they differ from Ostler's.
//!
//! Ostler accepts every setting in the file, with or without the prefix `zookeeper.`. ZooKeeper reads each in one or two
//! forms, and silently ignores the others (`QuorumPeerConfig.parseProperties`).

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;

use ostler_values::jvm_flags::JAAS_FILE;
use ostler_values::properties;

use crate::reader::{assignment, jvm_properties};
use crate::{Class, ConfigError, Loaded, Note, Overrides, ServerConfig, table};

/// Major, minor and patch number of a ZooKeeper release.
pub type Release = [u32; 3];
/// Parses a variant of a configuration file.
pub type Load<'a> = &'a dyn Fn(&[u8], &Overrides) -> Result<Loaded, ConfigError>;

const WHITELIST: &str = "4lw.commands.whitelist";
/// The words that ZooKeeper 3.4 answers by default. Before 3.4.10 it also answers `wchc` and `wchp`.
const WORDS_OF_3_4: &str = "conf,cons,crst,dump,envi,gtmk,isro,mntr,ruok,srst,srvr,stat,stmk,wchs";

// In these lists, a name that ends in a dot is a prefix.

/// Read only from the file.
const FILE_ONLY: &[&str] = &[
    "autopurge.",
    "clientPort",
    "clientPortAddress",
    "clientPortListenBacklog",
    "electionAlg",
    "localSessionsEnabled",
    "maxClientCnxns",
    "maxSessionTimeout",
    "metricsProvider.",
    "minSessionTimeout",
    "observerMasterPort",
    "oraclePath",
    "peerType",
    "portUnification",
    "quorum.auth.",
    "quorumListenOnAllIPs",
    "reconfigEnabled",
    "secureClientPort",
    "secureClientPortAddress",
    "sslQuorum",
    "standaloneEnabled",
    "syncEnabled",
    "syncLimit",
    "tickTime",
];
/// Read only from the file, and verified against the running server by other means. ZooKeeper rewrites the members.
const PLACES: &[&str] =
    &["dataDir", "dataLogDir", "dynamicConfigFile", "group.", "server.", "version", "weight."];
/// Read only as JVM properties, without the prefix.
const JVM_ONLY: &[&str] = &[JAAS_FILE, "jute.maxbuffer", "readonlymode.enabled", "znode.container."];
/// The first release with each setting that changes what existing clients may do.
const SINCE: &[(&str, Release)] = &[
    (WHITELIST, [3, 4, 10]),
    ("connection_throttle_tokens", [3, 6, 0]),
    ("maxCnxns", [3, 6, 0]),
    ("znode.container.maxNeverUsedIntervalMs", [3, 6, 0]),
    ("sessionRequireClientSASLAuth", [3, 5, 9]),
    ("DigestAuthenticationProvider.digestAlg", [3, 7, 0]),
    ("DigestAuthenticationProvider.enabled", [3, 7, 0]),
    ("enforce.auth.", [3, 7, 0]),
    ("enforceQuota", [3, 7, 0]),
    ("superUser.", [3, 7, 0]),
];

/// The settings in effect in a ZooKeeper server.
pub struct ZooKeeperSettings {
    by_name: BTreeMap<String, Given>,
    /// `None` stands for the newest.
    release: Option<Release>,
}

/// A setting that has another effect in Ostler than in ZooKeeper.
#[derive(Debug)]
#[non_exhaustive]
pub struct Difference {
    pub name: String,
    /// The cause and the remedy, without secrets.
    pub text: String,
    /// Whether Ostler would skip ACLs, require other logins, or have a lower limit.
    pub is_harmful: bool,
    /// The line that Ostler reads.
    line: Option<u32>,
}

#[derive(Clone)]
struct Given {
    key: String,
    value: String,
    source: Source,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Line(u32),
    Property,
    Default,
}

impl ZooKeeperSettings {
    /// Combines ZooKeeper's configuration file with the `-D` properties of its JVM.
    pub fn new(file: &[u8], jvm: &BTreeMap<String, String>, release: Option<Release>) -> ZooKeeperSettings {
        let jvm = jvm.iter().map(|(key, value)| Given::new(key, value, Source::Property));
        // The file overrides the properties.
        ZooKeeperSettings::of(jvm.chain(lines(file)), release)
    }

    fn of(all: impl Iterator<Item = Given>, release: Option<Release>) -> ZooKeeperSettings {
        let read = all.filter(|given| given.is_read_by(release));
        let mut by_name: BTreeMap<_, _> =
            read.filter_map(|given| Some((name_of(&given.key)?, given))).collect();
        if let Some([3, 4, patch]) = release {
            let words =
                if patch < 10 { format!("{WORDS_OF_3_4},wchc,wchp") } else { WORDS_OF_3_4.to_owned() };
            by_name.entry(WHITELIST.to_owned()).or_insert(Given::new(WHITELIST, &words, Source::Default));
        }
        ZooKeeperSettings { by_name, release }
    }

    /// Returns the value of a setting, unless it has its default.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.by_name.get(&name_of(name)?).map(|given| given.value.as_str())
    }

    /// Compares with Ostler's configuration `own`, which `load` has made of `text`. A setting differs if ZooKeeper's
    /// value, put into `text`, changes the result.
    pub fn differences(
        &self,
        (text, overrides): (&[u8], &Overrides),
        own: &ServerConfig,
        load: Load<'_>,
    ) -> Vec<Difference> {
        let mut ours = BTreeMap::new();
        let mut theirs = self.by_name.clone();
        theirs.retain(|_, given| !is_in(PLACES, &given.key));
        for (name, given) in
            properties_and_lines(text, overrides).filter_map(|given| Some((name_of(&given.key)?, given)))
        {
            if is_in(PLACES, &given.key) || is_extension(&name) {
                theirs.insert(name.clone(), given.clone());
            }
            ours.insert(name, given);
        }
        let has_effect =
            |name: &str| table::find(name).is_some_and(|row| !matches!(row.class, Class::NoEffect(_)));
        let value =
            |all: &BTreeMap<String, Given>, name: &str| all.get(name).map(|given| given.value.clone());
        let mut names: BTreeSet<&str> = ours.keys().chain(theirs.keys()).map(String::as_str).collect();
        names.retain(|name| has_effect(name) && value(&ours, name) != value(&theirs, name));

        let changed_by = |names: &BTreeSet<&str>| {
            let is_changed = |key: &str| name_of(key).is_some_and(|name| names.contains(&*name));
            let (mut text, mut overrides) = (properties::without(text, is_changed), overrides.clone());
            overrides.jvm_flags.properties.retain(|(key, _)| !is_changed(key));
            for (name, given) in theirs.iter().filter(|(name, _)| names.contains(name.as_str())) {
                text.extend_from_slice(properties::line(name, &given.value).as_bytes());
            }
            let other = load(&text, &overrides).map(|mut loaded| {
                // ZooKeeper limits a multi in the same way whether the default is written or not.
                loaded.config.requests.is_max_frame_set = own.requests.is_max_frame_set;
                ServerConfig { given: own.given.clone(), ..loaded.config }
            });
            Some(other).filter(|other| !other.as_ref().is_ok_and(|other| other == own))
        };
        let describe = |name: &str, other: &Result<ServerConfig, ConfigError>| {
            let mut difference = self.describe(name, ours.get(name), theirs.get(name));
            match other {
                Ok(other) => difference.is_harmful = is_harmful(own, other),
                Err(error) if theirs.contains_key(name) => {
                    difference.text += &format!(". Ostler refuses that value in this configuration: {error}");
                }
                Err(_) => {}
            }
            difference
        };
        let Some(all) = Some(&names).filter(|names| !names.is_empty()).and_then(changed_by) else {
            return Vec::new();
        };
        let single = names.iter().filter_map(|&name| Some(describe(name, &changed_by(&[name].into())?)));
        let single: Vec<Difference> = single.collect();
        // Some settings take effect only together.
        if single.is_empty() { names.iter().map(|name| describe(name, &all)).collect() } else { single }
    }

    fn describe(&self, name: &str, ours: Option<&Given>, theirs: Option<&Given>) -> Difference {
        let shown = |given: &Given| assignment(&given.key, &given.value);
        let ignored = ours.filter(|ours| !ours.is_read_by(self.release));
        let text = match (ignored, theirs) {
            (Some(ours), _)
                if theirs.is_none_or(|theirs| theirs.source != Source::Default && !is_jvm_only(name)) =>
            {
                let option = if ours.source == Source::Property { "-D" } else { "" };
                format!(
                    "ZooKeeper ignores {option}{}, but Ostler applies it. {}",
                    shown(ours),
                    self.remedy(name)
                )
            }
            (_, Some(theirs)) => {
                let kind = match theirs.source {
                    Source::Line(_) => "was started with",
                    Source::Property => "has the JVM property",
                    Source::Default => "3.4 has the default",
                };
                let ours = ours.map_or("the default".to_owned(), shown);
                format!(
                    "ZooKeeper {kind} {}, but Ostler has {ours}; put ZooKeeper's value into the configuration file, \
                     or restart ZooKeeper with Ostler's",
                    shown(theirs)
                )
            }
            (_, None) => format!(
                "ZooKeeper was started without {}; remove the line, or restart ZooKeeper with it",
                ours.map(shown).unwrap_or_default()
            ),
        };
        let line = ours.and_then(|ours| if let Source::Line(line) = ours.source { Some(line) } else { None });
        Difference { name: name.to_owned(), text, is_harmful: false, line }
    }

    fn remedy(&self, name: &str) -> String {
        if let Some([major, minor, patch]) =
            first_release(name).filter(|&first| is_before(self.release, first))
        {
            return format!("Remove it; ZooKeeper has this setting only since {major}.{minor}.{patch}");
        }
        match name {
            "ostler.jaasFile" => format!("Remove it, or give ZooKeeper the JVM option -D{JAAS_FILE}"),
            _ if is_jvm_only(name) => format!("Remove it, or give ZooKeeper the JVM option -D{name}"),
            _ => format!("Remove it, or write {name} without a prefix in the configuration file"),
        }
    }
}

impl Given {
    fn new(key: &str, value: &str, source: Source) -> Given {
        Given { key: key.to_owned(), value: value.to_owned(), source }
    }

    fn is_read_by(&self, release: Option<Release>) -> bool {
        let name = table::bare(&self.key);
        let (has_prefix, is_property) = (name != self.key, self.source == Source::Property);
        if name.starts_with("ostler.")
            || is_extension(name)
            || first_release(name).is_some_and(|first| is_before(release, first))
        {
            false
        } else if is_in(FILE_ONLY, name) || is_in(PLACES, name) {
            !is_property && !has_prefix
        } else if is_in(JVM_ONLY, name) {
            is_property && !has_prefix
        } else {
            is_property == has_prefix || is_property && name == "fsync.warningthresholdms"
        }
    }
}

/// Returns warnings about the lines of a file that ZooKeeper would ignore. Harmless ones matter only in a takeover, and
/// not if they have no other form in a file.
pub(crate) fn notes(
    source: &str,
    (text, overrides): (&[u8], &Overrides),
    own: &ServerConfig,
    load: Load<'_>,
) -> Vec<Note> {
    let theirs = ZooKeeperSettings::of(properties_and_lines(text, overrides), None);
    let mut differences = theirs.differences((text, overrides), own, load);
    differences.retain(|found| found.is_harmful || own.data.take_over_zookeeper && !is_jvm_only(&found.name));
    let proviso =
        if own.data.take_over_zookeeper { "" } else { ". No action is needed if it is meant for Ostler" };
    let note =
        |found: Difference| Note::new(source, found.line, found.text + proviso).harmful(found.is_harmful);
    differences.into_iter().map(note).collect()
}

fn lines(text: &[u8]) -> impl Iterator<Item = Given> {
    let entries = properties::parse(text).into_iter().flatten();
    entries.map(|entry| Given { key: entry.key, value: entry.value, source: Source::Line(entry.line) })
}

fn properties_and_lines(text: &[u8], overrides: &Overrides) -> impl Iterator<Item = Given> {
    let properties = jvm_properties::settings(&overrides.jvm_flags);
    properties.map(|(key, value)| Given::new(key, value, Source::Property)).chain(lines(text))
}

fn is_harmful(own: &ServerConfig, theirs: &ServerConfig) -> bool {
    let limits = |config: &ServerConfig| {
        let or_unlimited = |limit: Option<NonZeroU32>| limit.map_or(u32::MAX, NonZeroU32::get);
        [
            config.requests.max_frame_bytes.get(),
            config.requests.extra_bytes.get(),
            config.sessions.timeouts.max_ms(),
            or_unlimited(config.listen.max_connections),
            or_unlimited(config.listen.max_connections_per_address),
            or_unlimited(config.listen.throttle.map(|throttle| throttle.tokens)),
        ]
    };
    own.tree.skip_acl && !theirs.tree.skip_acl
        || own.tree.enforce_quota && !theirs.tree.enforce_quota
        || own.auth.required != theirs.auth.required
        || limits(own).into_iter().zip(limits(theirs)).any(|(own, theirs)| own < theirs)
}

/// The name under which the reader stores a key; `None` if the key is unknown.
fn name_of(key: &str) -> Option<String> {
    let row = table::find(key)?;
    Some(if row.prefix().is_some() { table::bare(key) } else { row.name }.to_owned())
}

/// Whether only Ostler has this setting.
fn is_extension(name: &str) -> bool {
    let is_own = |row: &table::Setting| row.name.starts_with("ostler.") || table::is_extension(row);
    table::find(name).is_some_and(|row| is_own(row) && !row.aliases.contains(&JAAS_FILE))
}

fn is_jvm_only(name: &str) -> bool {
    is_in(JVM_ONLY, name) || name == "ostler.jaasFile"
}

fn first_release(name: &str) -> Option<Release> {
    SINCE.iter().find(|(known, _)| is_in(&[known], name)).map(|&(_, release)| release)
}

fn is_before(release: Option<Release>, other: Release) -> bool {
    release.is_some_and(|release| release < other)
}

fn is_in(list: &[&str], name: &str) -> bool {
    list.iter().any(|known| if known.ends_with('.') { name.starts_with(known) } else { name == *known })
}

#[cfg(test)]
mod tests;

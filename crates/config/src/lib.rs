//! Parses and validates ZooKeeper's `zoo.cfg` into a [`ServerConfig`].
//!
//! Settings come from a file, from ZooKeeper's arguments `port dataDir [tickTime] [maxClientCnxns]`, or from built-in
//! defaults if neither is given. A few command-line options override single settings. In every case the keys are looked
//! up in the [settings table](find), and all errors are reported together.
//!
//! ```
//! use ostler_config::{self as config, Overrides};
//!
//! let text = b"dataDir=/var/lib/zookeeper\nclientPort=2181\ntickTime=2000\nlocalSessionsEnabled=true\n";
//! let loaded = config::parse("zoo.cfg", text, &Overrides::default()).unwrap();
//! assert_eq!(loaded.config.sessions.timeouts.max_ms(), 40_000);
//! assert_eq!(
//!     loaded.notes[0].to_string(),
//!     "zoo.cfg:4: localSessionsEnabled has no effect: sessions are always global, which is the stronger \
//!      guarantee; only read-only mode has local sessions"
//! );
//!
//! let wrong = config::parse("zoo.cfg", b"dataDir=/d\nclientport=2181\n", &Overrides::default()).unwrap_err();
//! assert!(wrong.to_string().contains("zoo.cfg:2: clientport: unknown setting; did you mean clientPort?"));
//! ```

mod edited_file;
pub mod generated_copy;
mod java;
mod membership_files;
mod model;
mod other_formats;
mod overrides;
mod problem;
mod reader;
mod resolve;
mod summary;
mod table;
mod word;
mod zookeeper_settings;

pub use membership_files::MembershipFiles;
pub use model::{
    AUDIT_FILE_LEAST, AdminConfig, AdminTls, AuditConfig, AuditFormat, AuthConfig, BackupConfig,
    ChangeHistoryConfig, CleanerConfig, ClientTls, ConnectionThrottle, DataConfig, DigestAlgorithm,
    DigestAuth, ElectionTiming, EnsembleConfig, ExpiryConfig, HiddenPassword, ListenConfig, Loaded,
    MemoryLimit, MetricsConfig, NameChecks, PlacementConfig, PrometheusEndpoint, QuorumLogins,
    QuorumSecurity, RecordsConfig, RequestLimits, SaslConfig, ServerConfig, SessionConfig, SessionTimeouts,
    SuperDigest, TreeRules,
};
pub use ostler_platform::address::ListenAddress;
pub use ostler_types::ServerId;
pub use ostler_types::member::is_everywhere;
pub use ostler_values::jvm_flags::{JAAS_FILE, JvmFlags, KRB5_CONF};
pub use overrides::{ConfigFile, Overrides};
pub use problem::{ConfigError, Note, Problem};
pub use reader::ADMINS;
pub use reader::ReadFile;
pub use summary::settings as shown;
pub use table::{Class, Setting, find, sections};
pub use word::{Effect, LeaderWord, Whitelist, Word};
pub use zookeeper_settings::{Difference, Release, ZooKeeperSettings};

use std::path::{Path, PathBuf};

use ostler_tls::{Password, exposed};
use ostler_values::file::read as read_bytes;
use ostler_values::{properties, secrets};

use problem::one_problem;
use reader::{Origin, RawSetting, Reader, dynamic_file, jvm_properties};
use resolve::ResolveContext;

impl Loaded {
    /// Logs each note as a warning.
    pub fn log_notes(&self) {
        for note in &self.notes {
            tracing::warn!("{note}");
        }
    }
}

/// Returns the settings of a server started without a file: local clients only, data in `./ostler-data`, hourly purges,
/// no connection limit. All four-letter words are enabled, or only the public ones if other machines can connect.
pub fn standalone_default(overrides: &Overrides) -> Result<Loaded, ConfigError> {
    let built_in = [
        ("dataDir", "./ostler-data"),
        ("clientPortAddress", "127.0.0.1"),
        ("clientPort", "2181"),
        ("maxClientCnxns", "0"),
        ("autopurge.purgeInterval", "1"),
        ("4lw.commands.whitelist", "*"),
        ("admin.serverAddress", "127.0.0.1"),
        // Local users who can read the data directory already have access to all of this information.
        ("ostler.admins", "ip:127.0.0.1,ip:::1"),
    ];
    let given = built_in.map(|(key, value)| RawSetting::new(Origin::BuiltIn, key, value));
    let mut loaded = load("built-in settings", None, given.into(), Vec::new(), overrides, &read_bytes)?;
    let ListenConfig { client, secure, .. } = &loaded.config.listen;
    let is_remote =
        client.iter().chain(secure).any(|address| !address.host.as_deref().is_some_and(model::is_loopback));
    let is_listed =
        overrides.jvm_flags.properties.iter().any(|(key, _)| table::bare(key) == "4lw.commands.whitelist");
    if is_remote && !is_listed {
        loaded.config.words = Word::ALL.iter().copied().filter(|word| word.is_public()).collect();
    }
    loaded.config.auth.owner_is_super = true;
    loaded.config.admin.iter_mut().for_each(|admin| admin.or_any_port = true);
    Ok(loaded)
}

/// Reads a configuration file as [`parse`] does.
pub fn read_file(path: &Path, overrides: &Overrides) -> Result<Loaded, ConfigError> {
    let (source, bytes) = name_and_text(path)?;
    let load =
        |bytes: &[u8], overrides: &Overrides| parse_with(&source, Some(path), bytes, overrides, &read_bytes);
    let mut loaded = load(&bytes, overrides)?;
    loaded.notes.extend(zookeeper_settings::notes(&source, (&bytes, overrides), &loaded.config, &load));
    generated_copy::use_members(&mut loaded, &bytes, |bytes| load(bytes, overrides))?;
    loaded.config.file =
        path.is_file().then(|| ConfigFile { path: path.to_owned(), overrides: overrides.clone() });
    // The passwords may all come from properties.
    let names_secrets =
        properties::parse(&bytes).iter().flatten().any(|entry| secrets::is_secret(&entry.key));
    let warning =
        if names_secrets && has_passwords(&loaded.config) { exposed(path, "credentials") } else { None };
    loaded.notes.extend(warning.map(|warning| Note::new(&source, None, warning)));
    Ok(loaded)
}

/// Reads only `dataDir` and ZooKeeper's log directory, from a file whose other settings may be invalid.
pub fn read_directories(path: &Path) -> Result<(PathBuf, PathBuf), ConfigError> {
    let (source, bytes) = name_and_text(path)?;
    let entries: Vec<_> = properties::parse(&bytes).into_iter().flatten().collect();
    let directory = |key: &str| {
        let value = entries.iter().rfind(|entry| entry.key == key)?.value.trim();
        (!value.is_empty()).then(|| PathBuf::from(value))
    };
    let data_dir =
        directory("dataDir").ok_or_else(|| one_problem(&source, "dataDir is not set".to_owned()))?;
    let log_dir = directory("ostler.takeOverLogDir").or_else(|| directory("dataLogDir"));
    Ok((data_dir.clone(), log_dir.unwrap_or(data_dir)))
}

/// Reads only `dataDir` and the client addresses, in the form of [`Loaded::to_json`]. The other settings may be invalid, or need
/// properties that only the running server has.
pub fn read_addresses(path: &Path, overrides: &Overrides) -> Result<serde_json::Value, ConfigError> {
    let (source, bytes) = name_and_text(path)?;
    let (given, problems) = lines(&source, &bytes);
    let mut reader = gather(&source, given, problems, overrides, &read_bytes)?;
    let context = ResolveContext { read: &read_bytes, config_file: None, server_id: overrides.server_id };
    Ok(serde_json::json!({ "settings": resolve::addresses(&mut reader, &context) }))
}

fn name_and_text(path: &Path) -> Result<(String, Vec<u8>), ConfigError> {
    let source = path.display().to_string();
    let bytes = read_bytes(path).map_err(|error| ConfigError::Unreadable { from: source.clone(), error })?;
    Ok((source, bytes))
}

/// Whether the configuration contains inline passwords or password hashes.
fn has_passwords(config: &ServerConfig) -> bool {
    let AuthConfig { digest, sasl, .. } = &config.auth;
    let stores = config.tls.iter().flat_map(|tls| [&tls.settings.key_store, &tls.settings.trust_store]);
    stores.flatten().any(|store| matches!(store.password, Password::Text(_)))
        || digest.as_ref().is_some_and(|digest| digest.super_digest.is_some())
        || sasl.as_ref().is_some_and(|sasl| sasl.super_password.is_some())
}

/// Parses the text of a configuration file; `source` names it in messages. If a key occurs twice, the last value is
/// used, as in Java, and a note reports it. Also reads `myid` in `dataDir` if there are server lines, and
/// `dynamicConfigFile` if it is set.
pub fn parse(source: &str, bytes: &[u8], overrides: &Overrides) -> Result<Loaded, ConfigError> {
    parse_with(source, None, bytes, overrides, &read_bytes)
}

/// Like [`parse`], but reads referenced files with `read`. `file` is the path of the text, if it has one.
pub fn parse_with(
    source: &str,
    file: Option<&Path>,
    bytes: &[u8],
    overrides: &Overrides,
    read: ReadFile<'_>,
) -> Result<Loaded, ConfigError> {
    if let Some(text) = other_formats::recognize(bytes) {
        return Err(one_problem(source, text.to_owned()));
    }
    let (given, problems) = lines(source, bytes);
    load(source, file, given, problems, overrides, read)
}

fn lines(source: &str, bytes: &[u8]) -> (Vec<RawSetting>, Vec<Problem>) {
    let mut given = Vec::new();
    let mut problems = Vec::new();
    for entry in reader::entries(bytes) {
        match entry {
            Ok(entry) => given.push(RawSetting::new(Origin::Line(entry.line), entry.key, entry.value)),
            Err((line, message)) => problems.push(Problem::new(source, Some(line), message.to_owned())),
        }
    }
    (given, problems)
}

/// Parses ZooKeeper's arguments `port dataDir [tickTime] [maxClientCnxns]`. As in ZooKeeper, this form has no limit on
/// connections per address by default.
pub fn from_arguments<S: AsRef<str>>(arguments: &[S], overrides: &Overrides) -> Result<Loaded, ConfigError> {
    if !(2..=4).contains(&arguments.len()) {
        let text =
            format!("{} arguments: expected port dataDir [tickTime] [maxClientCnxns]", arguments.len());
        return Err(one_problem("command line", text));
    }
    let keys = ["clientPort", "dataDir", "tickTime", "maxClientCnxns"];
    let unlimited = [RawSetting::new(Origin::BuiltIn, "maxClientCnxns", "0")];
    let typed = keys.into_iter().zip(arguments);
    let given = unlimited
        .into_iter()
        .chain(typed.map(|(key, value)| RawSetting::new(Origin::CommandLine, key, value.as_ref())))
        .collect();
    load("command line", None, given, Vec::new(), overrides, &read_bytes)
}

fn load(
    source: &str,
    config_file: Option<&Path>,
    given: Vec<RawSetting>,
    problems: Vec<Problem>,
    overrides: &Overrides,
    read: ReadFile<'_>,
) -> Result<Loaded, ConfigError> {
    let mut reader = gather(source, given, problems, overrides, read)?;
    let context = ResolveContext { read, config_file, server_id: overrides.server_id };
    let config = resolve::resolve(&mut reader, &context);
    reader.finish(config)
}

/// Adds the options and the dynamic file to the `given` settings.
fn gather<'a>(
    source: &'a str,
    mut given: Vec<RawSetting>,
    problems: Vec<Problem>,
    overrides: &Overrides,
    read: ReadFile<'_>,
) -> Result<Reader<'a>, ConfigError> {
    for (name, dir) in [
        ("dataDir", &overrides.data_dir),
        ("dataLogDir", &overrides.data_log_dir),
        ("ostler.takeOverLogDir", &overrides.take_over_log_dir),
    ] {
        let Some(dir) = dir else { continue };
        match dir.to_str() {
            Some(dir) => given.push(RawSetting::new(Origin::CommandLine, name, dir)),
            None => {
                return Err(one_problem("command line", "the data directory's name is not UTF-8".to_owned()));
            }
        }
    }
    if let Some(listen) = &overrides.listen {
        let host = listen.host.as_deref().unwrap_or("0.0.0.0");
        given.push(RawSetting::new(Origin::CommandLine, "clientPortAddress", host));
        given.push(RawSetting::new(Origin::CommandLine, "clientPort", listen.port.to_string()));
    }
    if overrides.take_over_zookeeper {
        given.push(RawSetting::new(Origin::CommandLine, "takeOverZooKeeper", "true"));
    }
    let mut reader = Reader::new(source, given, problems);
    jvm_properties::read(&mut reader, &overrides.jvm_flags);
    dynamic_file::read(&mut reader, read);
    Ok(reader)
}

#[cfg(test)]
mod ensemble_tests;
#[cfg(test)]
mod tests;

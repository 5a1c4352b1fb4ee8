//! Checks that Ostler would serve with the settings that ZooKeeper has.

use ostler_config::{Class, ConfigError, Loaded, ServerConfig};
use ostler_server::Server;

use super::{Finding, HostReport, Severity};
use crate::context::Context;
use crate::error::{Result, bail};
use crate::layout::read_file;
use crate::zookeeper::jvm::Jvm;

/// Prefixes of properties that configure only the JVM's logging and JMX.
const JVM_ONLY: [&str; 4] =
    ["zookeeper.log.", "zookeeper.root.logger", "zookeeper.jmx.", "zookeeper.console."];
/// ZooKeeper's default for `jute.maxbuffer`, in bytes.
const DEFAULT_MAX_BUFFER: u32 = 0xf_ffff;

pub fn check(context: &Context, report: &mut HostReport) {
    report.require(Severity::Problem, Server::check_credentials(&context.config).map_err(Into::into));
    let Some((text, loaded)) = report.require(Severity::Problem, reload(context)) else { return };
    let file = context.config_file.display().to_string();
    for note in &loaded.notes {
        // Without the file's name, the notes of all hosts are equal and are shown once.
        report.add(Severity::Note, note.to_string().replacen(&file, "configuration", 1));
    }
    let Some(jvm) = Jvm::find(&context.layout, &context.config_file) else {
        let text = "ZooKeeper's JVM was not found, or reads options from a file; copy its -D properties to the \
                    configuration file yourself";
        return report.add(Severity::Risk, text);
    };
    if !jvm.properties.contains_key("jute.maxbuffer")
        && context.config.requests.max_frame_bytes.get() > DEFAULT_MAX_BUFFER
    {
        let text = "ZooKeeper ignores jute.maxbuffer in the configuration file, so after a rollback it may be unable \
                    to load large znodes; pass it to the JVM too, or remove it";
        report.add(Severity::Risk, text);
    }
    report
        .findings
        .extend(jvm.properties.iter().filter_map(|(name, value)| property(context, &text, name, value)));
}

fn reload(context: &Context) -> Result<(Vec<u8>, Loaded)> {
    let text = read_file(&context.config_file)?.unwrap_or_default();
    let loaded = parse(context, &text)?;
    if !is_same(&loaded.config, &context.config) {
        bail!("the configuration has changed since Ostler started, by an edit or a reconfig; restart Ostler");
    }
    Ok((text, loaded))
}

/// Reports a JVM property that would change Ostler's settings if it were in the file. Its value may be a password.
fn property(context: &Context, text: &[u8], name: &str, value: &str) -> Option<Finding> {
    if JVM_ONLY.iter().any(|prefix| name.starts_with(prefix)) {
        return None;
    }
    let has_prefix = name.starts_with("zookeeper.");
    let setting = ostler_config::find(name);
    if setting.is_none_or(|setting| matches!(setting.class, Class::NoEffect(_))) {
        return has_prefix
            .then(|| (Severity::Note, format!("the JVM property {name} has no effect in Ostler")));
    }
    let line = format!("\n{name}={}\n", value.replace('\\', r"\\"));
    // In ZooKeeper, the file overrides only the properties with the prefix.
    let combined = if has_prefix { [line.as_bytes(), text] } else { [text, line.as_bytes()] };
    let remedy = match parse(context, &combined.concat()) {
        Ok(loaded) if is_same(&loaded.config, &context.config) => return None,
        Ok(_) => String::new(),
        Err(error) => format!(". Ostler refuses it in the current configuration: {error}"),
    };
    let text = format!(
        "ZooKeeper has the JVM property {name}; add it to the configuration file and restart Ostler{remedy}"
    );
    Some((Severity::Problem, text))
}

fn parse(context: &Context, text: &[u8]) -> std::result::Result<Loaded, ConfigError> {
    let file = &context.config_file;
    let read = |path: &std::path::Path| std::fs::read(path);
    ostler_config::parse_with(&file.display().to_string(), Some(file), text, &context.overrides, &read)
}

/// Compares effective settings. ZooKeeper moves unchanged server lines to a new dynamic file when it starts.
fn is_same(one: &ServerConfig, other: &ServerConfig) -> bool {
    let servers = |config: &ServerConfig| {
        config.ensemble.clone().map(|ensemble| (ensemble.server_id, ensemble.servers))
    };
    let rest =
        |config: &ServerConfig| ServerConfig { given: String::new(), ensemble: None, ..config.clone() };
    servers(one) == servers(other) && rest(one) == rest(other)
}

//! Checks that Ostler would serve with the settings that ZooKeeper has.

use ostler_config::{Class, ConfigError, Loaded, Overrides, Release, ServerConfig, ZooKeeperSettings};
use ostler_server::StartFiles;
use ostler_values::boolean;

use super::{Finding, HostReport, Severity};
use crate::context::Context;
use crate::error::{Result, bail};
use crate::layout::read_file;
use crate::zookeeper::jvm::Jvm;

/// Prefixes of properties that configure only the JVM's logging and JMX.
const JVM_ONLY: [&str; 4] =
    ["zookeeper.log.", "zookeeper.root.logger", "zookeeper.jmx.", "zookeeper.console."];
/// Settings that apply only while a server starts.
const STARTUP_ONLY: [&str; 3] = ["electionPortBindRetry", "datadir.autocreate", "db.autocreate"];

/// Returns the settings of the running ZooKeeper, as far as they are known.
pub fn check(
    context: &Context,
    release: Option<Release>,
    report: &mut HostReport,
) -> Option<ZooKeeperSettings> {
    let (text, loaded) = report.require(Severity::Problem, reload(context))?;
    // Without the file's name, the findings of all hosts are equal and are shown once.
    let file = context.config_file.display().to_string();
    for note in &loaded.notes {
        report.add(Severity::Note, note.to_string().replacen(&file, "configuration", 1));
    }
    let jvm = Jvm::find(&context.layout, &context.config_file);
    if jvm.is_none() {
        let text = "ZooKeeper's JVM was not found, or reads options from a file; copy its -D properties to the \
                    configuration file yourself";
        report.add(Severity::Risk, text);
    }
    // An unknown property may explain a difference.
    let severity = if jvm.is_some() { Severity::Problem } else { Severity::Risk };
    let jvm = jvm.unwrap_or_default();
    let settings = ZooKeeperSettings::new(jvm.config.as_ref().unwrap_or(&text), &jvm.properties, release);
    let load = |text: &[u8], overrides: &Overrides| parse(context, text, overrides);
    for difference in settings.differences((&text, &context.overrides), &loaded.config, &load) {
        if STARTUP_ONLY.contains(&difference.name.as_str()) {
            report.add(
                Severity::Note,
                format!("{} differs from ZooKeeper's; clients are not affected", difference.name),
            );
        } else {
            report.add(severity, difference.text.replace(&file, "configuration"));
        }
    }
    // ZooKeeper 3.9.0 to 3.9.5 accept any name by default.
    if let Some(ensemble) = &context.config.ensemble
        && let Err(cause) = StartFiles::check_name(&context.config, &ensemble.servers[&ensemble.server_id])
    {
        report.add(Severity::Risk, cause);
    }
    report.findings.extend(lost_features(&settings, &jvm, &context.config));
    Some(settings)
}

/// An observer may keep its data in memory only.
pub fn check_has_log(context: &Context, settings: Option<&ZooKeeperSettings>) -> Result<()> {
    let is_observer = context.servers().get(&context.id()).is_some_and(|own| !own.votes());
    let value =
        settings.and_then(|settings| settings.get("observer.syncEnabled").or(settings.get("syncEnabled")));
    if is_observer && value.is_some_and(|value| boolean::parse(value) != Ok(true)) {
        bail!(
            "this observer has syncEnabled=false, so it writes no log that Ostler could copy; remove that setting or \
             the property zookeeper.observer.syncEnabled, and restart ZooKeeper"
        );
    }
    Ok(())
}

/// Names what ZooKeeper's process offers, and no setting of Ostler replaces.
fn lost_features(settings: &ZooKeeperSettings, jvm: &Jvm, config: &ServerConfig) -> Vec<Finding> {
    let mut risks = Vec::new();
    if !config.is_standalone() && settings.get("localSessionsEnabled").map(boolean::parse) == Some(Ok(true)) {
        risks.push(
            "ZooKeeper has local sessions (localSessionsEnabled), which are in no log and expire in the cut; to keep \
             them, disable the setting and restart ZooKeeper first"
                .to_owned(),
        );
    }
    if let Some(user) = settings.get("letAnySaslUserDoX") {
        risks.push(format!(
            "Ostler lacks letAnySaslUserDoX, so ACLs for {user} would admit only that user; change the ACLs"
        ));
    }
    if let Some(port) = jvm.properties.get("com.sun.management.jmxremote.port") {
        risks.push(format!(
            "the JMX port {port} closes in the cut; move its monitoring to mntr or Prometheus"
        ));
    }
    for agent in &jvm.agents {
        risks.push(format!(
            "the Java agent {agent} stops in the cut; move its monitoring to mntr or Prometheus"
        ));
    }
    if let Some(file) = jvm.properties.get("java.security.krb5.conf").filter(|_| config.auth.sasl.is_some())
        && *file != std::env::var("KRB5_CONFIG").unwrap_or_else(|_| "/etc/krb5.conf".to_owned())
    {
        risks.push(format!(
            "ZooKeeper reads the Kerberos configuration {file}; start Ostler with KRB5_CONFIG={file}"
        ));
    }
    let idle = jvm.properties.keys().filter(|name| {
        name.starts_with("zookeeper.")
            && !JVM_ONLY.iter().any(|prefix| name.starts_with(prefix))
            && ostler_config::find(name).is_none_or(|setting| matches!(setting.class, Class::NoEffect(_)))
    });
    let notes = idle.map(|name| (Severity::Note, format!("the JVM property {name} has no effect in Ostler")));
    risks.into_iter().map(|text| (Severity::Risk, text)).chain(notes).collect()
}

fn reload(context: &Context) -> Result<(Vec<u8>, Loaded)> {
    let text = read_file(&context.config_file)?.unwrap_or_default();
    let loaded = parse(context, &text, &context.overrides)?;
    if !is_same(&loaded.config, &context.config) {
        bail!("the configuration has changed since Ostler started, by an edit or a reconfig; restart Ostler");
    }
    Ok((text, loaded))
}

fn parse(context: &Context, text: &[u8], overrides: &Overrides) -> std::result::Result<Loaded, ConfigError> {
    let file = &context.config_file;
    let read = ostler_values::file::read;
    ostler_config::parse_with(&file.display().to_string(), Some(file), text, overrides, &read)
}

/// Compares effective settings. ZooKeeper moves unchanged server lines to a new dynamic file when it starts.
fn is_same(one: &ServerConfig, other: &ServerConfig) -> bool {
    let servers = |config: &ServerConfig| {
        config.ensemble.clone().map(|ensemble| (ensemble.server_id, ensemble.servers))
    };
    let rest = |config: &ServerConfig| ServerConfig {
        given: String::new(),
        file: None,
        ensemble: None,
        ..config.clone()
    };
    servers(one) == servers(other) && rest(one) == rest(other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_only_zookeepers_process_offers_is_a_risk() {
        let text =
            b"dataDir=/d\nclientPort=1\nserver.1=a:2:3\nstandaloneEnabled=false\nlocalSessionsEnabled=true\n";
        let config = ostler_config::parse("zoo.cfg", text, &Default::default()).unwrap().config;
        let properties = [("com.sun.management.jmxremote.port", "9999"), ("zookeeper.log.dir", "/log")];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let jvm = Jvm { properties, agents: vec!["exporter.jar".to_owned()], ..Jvm::default() };
        let found = lost_features(&ZooKeeperSettings::new(text, &jvm.properties, None), &jvm, &config);
        assert_eq!(found.len(), 3, "{found:?}");
        for ((severity, text), name) in found.iter().zip(["local sessions", "JMX port 9999", "exporter.jar"])
        {
            assert!(*severity == Severity::Risk && text.contains(name), "{text}");
        }
    }
}

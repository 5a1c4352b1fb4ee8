//! Resolves the `admin.*` settings of the admin HTTP server.
//!
//! Clients do not depend on the admin server, so an invalid value prevents startup only if it could leave the port
//! open. Any other is replaced by its default, or the admin server is disabled, and a note reports it.

use std::ops::RangeInclusive;
use std::time::Duration;

use ostler_tls::{ClientAuth, TlsSettings};

use super::{INT, Reported};
use crate::model::{AdminConfig, AdminTls, EnsembleConfig, ListenConfig, MetricsConfig, is_loopback};
use crate::reader::{Reader, default, printable};
use crate::{ListenAddress, is_everywhere, java};

/// Returns `None` if the admin server is disabled or its port conflicts with another configured port.
pub(crate) fn resolve(
    reader: &mut Reader,
    listen: &ListenConfig,
    metrics: &MetricsConfig,
    ensemble: Option<&EnsembleConfig>,
    needs_login: bool,
    stores: Option<&TlsSettings>,
) -> Option<AdminConfig> {
    let name = "admin.enableServer";
    let may_be_off =
        reader.text(name).is_some_and(|value| crate::table::loses_restriction(name, &value, "true"));
    let is_off = may_be_off && !reader.switch(name);
    let host = reader.text("admin.serverAddress").map(|host| host.trim_matches(['[', ']']).to_owned());
    let port = number(reader, "admin.serverPort", 0..=65535) as u16;
    let idle_timeout = Duration::from_millis(number(reader, "admin.idleTimeout", 1..=*INT.end()) as u64);
    let tls = tls(reader, stores);
    let command_url = command_url(reader);
    let snapshots_enabled = reader.system_switch("admin.snapshot.enabled");
    let interval = number(reader, "admin.rateLimiterIntervalInMS", 0..=*INT.end()) as u64;
    let anonymous_znodes = reader.system_switch("ostler.http.anonymousZnodes");
    if is_off {
        return None;
    }
    let tls = tls.ok()?;
    if port != 0 && ports(listen, metrics, ensemble).contains(&port) {
        let text = format!(
            "the admin HTTP server is disabled: servers of this ensemble already use port {port} for \
             another purpose; choose another with admin.serverPort"
        );
        reader.note("admin.serverPort", text);
        return None;
    }
    let host = match host {
        Some(host) => (!host.is_empty() && !is_everywhere(&host)).then_some(host),
        None => default_host(listen, needs_login),
    };
    Some(AdminConfig {
        listen: ListenAddress { host, port },
        or_any_port: false,
        idle_timeout,
        tls,
        command_url,
        snapshots_enabled,
        snapshot_interval: Duration::from_millis(interval),
        anonymous_znodes,
    })
}

/// Returns `Err` if HTTPS or certificates are required, and not possible.
fn tls(reader: &mut Reader, stores: Option<&TlsSettings>) -> Result<Option<AdminTls>, Reported> {
    let is_forced = reader.system_switch("admin.forceHttps");
    let is_unified = reader.system_switch("admin.portUnification");
    let needs_certificate = reader.system_switch("admin.needClientAuth");
    let name = if is_forced { "admin.forceHttps" } else { "admin.portUnification" };
    match stores {
        _ if !is_forced && !is_unified && needs_certificate => {
            let name = "admin.needClientAuth";
            let text = format!(
                "the admin HTTP server is disabled: {name}=true needs admin.forceHttps=true or admin.portUnification=true"
            );
            reader.note(name, text);
            Err(Reported)
        }
        _ if !is_forced && !is_unified => Ok(None),
        Some(stores) => {
            let client_auth = if needs_certificate { ClientAuth::Need } else { ClientAuth::None };
            let settings = TlsSettings { client_auth, ..stores.clone() };
            Ok(Some(AdminTls { settings, is_forced }))
        }
        None => {
            let is_needed = is_forced || needs_certificate;
            let without = if is_needed {
                "the admin HTTP server is disabled"
            } else {
                "the admin HTTP server does not accept HTTPS"
            };
            reader.note(name, format!("{name} needs ssl.quorum.keyStore.location: {without}"));
            if is_needed { Err(Reported) } else { Ok(None) }
        }
    }
}

/// Reads `admin.commandURL`, adding a leading slash if it is missing.
fn command_url(reader: &mut Reader) -> String {
    let name = "admin.commandURL";
    let usual = default(name);
    let Some(text) = reader.text(name) else { return usual.to_owned() };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-._~".contains(&byte);
    if !text.bytes().all(is_plain) {
        let text = format!("{name}={} is treated as {usual}: not a valid path", printable(&text));
        reader.note(name, text);
        return usual.to_owned();
    }
    format!("/{}", text.trim_matches('/'))
}

/// Reads a number in `range`. An invalid value yields the default and a note.
fn number(reader: &mut Reader, name: &'static str, range: RangeInclusive<i64>) -> i64 {
    let usual = java::decode(default(name)).expect("the default of a number is one");
    let Some(text) = reader.text(name) else { return usual };
    java::decode(&text).filter(|number| range.contains(number)).unwrap_or_else(|| {
        let (least, most) = (range.start(), range.end());
        let text = format!("{name}={} is treated as {usual}: expected {least} to {most}", printable(&text));
        reader.note(name, text);
        usual
    })
}

/// Returns the ports of this server and of the other members, which may run on the same machine.
fn ports(listen: &ListenConfig, metrics: &MetricsConfig, ensemble: Option<&EnsembleConfig>) -> Vec<u16> {
    let scrapers = metrics.prometheus.as_ref().map(|endpoint| &endpoint.listen);
    let own = [&listen.client, &listen.linearizable, &listen.secure].into_iter().flatten().chain(scrapers);
    let mut ports: Vec<u16> = own.map(|address| address.port).collect();
    for server in ensemble.iter().flat_map(|ensemble| ensemble.servers.values()) {
        ports.extend(server.client.iter().map(|client| client.port));
        ports.extend(server.addresses.iter().flat_map(|peer| [peer.quorum_port, peer.election_port]));
    }
    ports
}

/// Returns the default host: all interfaces, as in ZooKeeper, unless remote clients cannot use the plaintext client
/// port without authenticating.
fn default_host(listen: &ListenConfig, needs_login: bool) -> Option<String> {
    match &listen.client {
        Some(address) if !needs_login => address.host.clone().filter(|host| is_loopback(host)),
        Some(_) | None => Some("127.0.0.1".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Overrides, parse, standalone_default};

    /// Returns the admin server's address and the notes for a file with these lines.
    fn read(lines: &str) -> (Option<String>, Vec<String>) {
        let text = format!("dataDir=/d\n{lines}");
        let loaded = parse("zoo.cfg", text.as_bytes(), &Overrides::default()).unwrap();
        let notes = loaded.notes.iter().map(ToString::to_string).collect();
        (loaded.config.admin.map(|admin| admin.listen.to_string()), notes)
    }

    #[test]
    fn the_address_is_zookeepers_unless_clients_are_on_this_machine() {
        for (lines, address) in [
            ("clientPort=2181", Some("*:8080")),
            ("clientPort=2181\nadmin.serverAddress=0.0.0.0", Some("*:8080")),
            ("clientPort=2181\nclientPortAddress=10.0.0.1", Some("*:8080")),
            ("clientPort=2181\nclientPortAddress=127.0.0.1", Some("127.0.0.1:8080")),
            ("clientPort=2181\nclientPortAddress=::1\nadmin.serverPort=0", Some("[::1]:0")),
            ("clientPort=2181\nclientPortAddress=localhost\nadmin.serverAddress=*", Some("*:8080")),
            ("clientPort=2181\nadmin.serverAddress=[::1]\nadmin.serverPort=8081", Some("[::1]:8081")),
            (
                "clientPort=2181\nenforce.auth.enabled=true\nenforce.auth.schemes=digest",
                Some("127.0.0.1:8080"),
            ),
            ("secureClientPort=2281\nssl.clientAuth=none\nssl.keyStore.location=/k", Some("127.0.0.1:8080")),
            (
                "clientPort=2181\nclientPortAddress=127.0.0.1\nsecureClientPort=2281\nssl.clientAuth=none\nssl.keyStore.location=/k",
                Some("127.0.0.1:8080"),
            ),
            ("clientPort=2181\nadmin.enableServer=False\nadmin.serverPort=8081", None),
        ] {
            assert_eq!(read(lines), (address.map(str::to_owned), vec![]), "{lines}");
        }
        let everywhere = Overrides { listen: ListenAddress::parse("2181"), ..Overrides::default() };
        let without_a_file = standalone_default(&everywhere).unwrap().config.admin.unwrap();
        assert_eq!(without_a_file.listen.to_string(), "127.0.0.1:8080");
    }

    #[test]
    fn a_port_that_another_part_needs_is_left_to_it() {
        for lines in [
            "clientPort=8080",
            "clientPort=2181\nadmin.serverPort=2181",
            "clientPort=2181\nserver.1=a:8080:3888\nserver.2=b:2888:3888\nserver.3=c:2888:3888",
            "clientPort=2181\nmetricsProvider.httpPort=8080\n\
             metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider",
        ] {
            let overrides =
                Overrides { server_id: lines.contains("server.1").then(|| 2.into()), ..Overrides::default() };
            let loaded = parse("zoo.cfg", format!("dataDir=/d\n{lines}").as_bytes(), &overrides).unwrap();
            assert_eq!(loaded.config.admin, None, "{lines}");
            assert!(
                loaded.notes.iter().any(|note| note.to_string().contains("admin HTTP server is disabled")),
                "{lines}"
            );
        }
    }

    #[test]
    fn https_needs_a_key() {
        let key = "ssl.quorum.keyStore.location=/k\nssl.quorum.trustStore.location=/t\n";
        let admin = |lines: &str| {
            let text = format!("dataDir=/d\nclientPort=2181\n{lines}");
            parse("zoo.cfg", text.as_bytes(), &Overrides::default()).unwrap().config.admin
        };
        let forced =
            admin(&format!("{key}admin.forceHttps=true\nadmin.needClientAuth=true")).unwrap().tls.unwrap();
        assert!(forced.is_forced && forced.settings.client_auth == ClientAuth::Need);
        let unified = admin(&format!("{key}admin.portUnification=true")).unwrap().tls.unwrap();
        assert!(!unified.is_forced && unified.settings.client_auth == ClientAuth::None);
        assert_eq!(admin("admin.forceHttps=true"), None, "nothing goes in plain text that should not");
        assert_eq!(admin("admin.portUnification=true").unwrap().tls, None);
        assert_eq!(admin(key).unwrap().tls, None);
    }

    #[test]
    fn a_wrong_number_is_replaced() {
        let (address, notes) = read("clientPort=2181\nadmin.serverPort=80800\nadmin.idleTimeout=soon");
        assert_eq!(address.as_deref(), Some("*:8080"));
        assert_eq!(
            notes,
            [
                "zoo.cfg:3: admin.serverPort=80800 is treated as 8080: expected 0 to 65535",
                "zoo.cfg:4: admin.idleTimeout=soon is treated as 30000: expected 1 to 2147483647",
            ]
        );
    }
}

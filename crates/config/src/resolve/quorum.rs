//! Resolves authentication and TLS between servers: `quorum.auth.*`, `sslQuorum`, `portUnification` and `ssl.quorum.*`.

use std::path::PathBuf;

use ostler_tls::TlsSettings;
use ostler_types::ServerId;

use super::tls::{client_auth, list, path, protocols, store};
use crate::model::{NameChecks, QuorumLogins, QuorumSecurity};
use crate::reader::Reader;

pub(crate) fn resolve(reader: &mut Reader) -> QuorumSecurity {
    let (logins, are_required) = logins(reader);
    let security = QuorumSecurity {
        secret_file: reader.text("quorum.secretFile").map(PathBuf::from),
        optional_logins: logins.clone().filter(|_| !are_required),
        logins: logins.filter(|_| are_required),
        has_tls: reader.switch("sslQuorum"),
        is_unified: reader.switch("portUnification"),
        tls: tls(reader),
        names: names(reader),
        from_any_address: server_ids(reader, "quorum.acceptFromAnyAddress"),
    };
    let (key_store, trust_store) = ("ssl.quorum.keyStore.location", "ssl.quorum.trustStore.location");
    let lists = "ostler.ssl.quorum.crlFile";
    if security.tls.is_none() && path(reader, lists).is_some() {
        let other = ["ssl.keyStore.location", "ostler.ssl.crlFile"];
        super::tls::report_idle_lists(reader, lists, &format!(" without {key_store}"), ("clients", other));
    }
    match &security.tls {
        None if security.has_tls => {
            let text =
                format!("sslQuorum needs {key_store}, the file with the server's key and certificates");
            reader.problem("sslQuorum", text);
        }
        None if security.is_unified => {
            let text = format!(
                "portUnification has no effect without {key_store}: connections between servers are not encrypted"
            );
            reader.note("portUnification", text);
        }
        Some(tls) if tls.trust_store.is_none() && (security.has_tls || security.is_unified) => {
            let text = format!(
                "{key_store} needs {trust_store}, the file with the CA certificates that verify other servers"
            );
            reader.problem(key_store, text);
        }
        _ => {}
    }
    security
}

/// Validates the `quorum.auth.*` settings by ZooKeeper's rules. Returns the logins of the servers, and whether they are required.
fn logins(reader: &mut Reader) -> (Option<QuorumLogins>, bool) {
    let [enabled, learner, server] =
        ["quorum.auth.enableSasl", "quorum.auth.learnerRequireSasl", "quorum.auth.serverRequireSasl"];
    let [is_enabled, learners_must, servers_demand] =
        [enabled, learner, server].map(|name| reader.switch(name));
    for (name, is_set) in [(learner, learners_must), (server, servers_demand)] {
        if is_set && !is_enabled {
            reader.problem(name, format!("{name}=true needs {enabled}=true"));
        }
    }
    if servers_demand && !learners_must {
        reader.problem(server, format!("{server}=true needs {learner}=true, or no server could connect"));
    }
    let section = |text: Option<String>, default: &str| {
        text.filter(|text| !text.is_empty()).unwrap_or_else(|| default.to_owned())
    };
    let learner = section(reader.text("quorum.auth.learner.saslLoginContext"), "QuorumLearner");
    let sections = section(reader.text("quorum.auth.server.saslLoginContext"), "QuorumServer");
    let jaas_file = reader.text("ostler.jaasFile").filter(|path| !path.is_empty());
    let has_secret_file = reader.text("quorum.secretFile").is_some();
    let cause = match (&jaas_file, servers_demand) {
        _ if !is_enabled => return (None, false),
        (None, true) if !has_secret_file => {
            reader.problem(
                server,
                format!(
                    "{server}=true needs ostler.jaasFile with the servers' passwords, or quorum.secretFile"
                ),
            );
            None
        }
        (None, _) => Some("has no effect, since there is no ostler.jaasFile"),
        (_, false) => Some("requires no login, since quorum.auth.serverRequireSasl is not true"),
        _ => has_secret_file.then_some("has no effect, since quorum.secretFile takes precedence"),
    };
    if let Some(cause) = cause {
        let instead =
            "servers authenticate with a shared secret, which they generate or read from quorum.secretFile";
        reader.note(enabled, format!("{enabled} {cause}: {instead}"));
    }
    let jvm_flags = reader.jvm_flags.clone();
    let logins = |file: String| QuorumLogins { jaas_file: file.into(), jvm_flags, learner, server: sections };
    (jaas_file.filter(|_| !has_secret_file).map(logins), servers_demand)
}

/// Returns the TLS settings if a key store is configured.
fn tls(reader: &mut Reader) -> Option<TlsSettings> {
    let key_store = store(
        reader,
        ["ssl.quorum.keyStore.location", "ssl.quorum.keyStore.password", "ssl.quorum.keyStore.passwordPath"],
    );
    let trust_store = store(
        reader,
        [
            "ssl.quorum.trustStore.location",
            "ssl.quorum.trustStore.password",
            "ssl.quorum.trustStore.passwordPath",
        ],
    );
    let settings = TlsSettings {
        key_store,
        trust_store,
        revoked: path(reader, "ostler.ssl.quorum.crlFile"),
        protocols: protocols(reader, ["ssl.quorum.enabledProtocols", "ssl.quorum.protocol"]),
        cipher_suites: list(reader, "ssl.quorum.ciphersuites"),
        client_auth: client_auth(reader, "ssl.quorum.clientAuth"),
        // Peer certificates are verified against the address in the membership instead.
        verify_server_name: false,
    };
    settings.key_store.is_some().then_some(settings)
}

fn names(reader: &mut Reader) -> NameChecks {
    let connecting = reader.system_switch("ssl.quorum.hostnameVerification");
    NameChecks {
        connecting,
        accepting: reader.system_switch("ssl.quorum.clientHostnameVerification") && connecting,
        looks_up: reader.system_switch("ssl.quorum.allowReverseDnsLookup"),
    }
}

fn server_ids(reader: &mut Reader, name: &'static str) -> Vec<ServerId> {
    let items = list(reader, name);
    items.iter().map(|item| item.parse()).collect::<Result<_, _>>().unwrap_or_else(|_| {
        reader.invalid(name, &items.join(","), "server ids, separated by commas");
        Vec::new()
    })
}

#[cfg(test)]
mod tests {
    use crate::{ConfigError, Loaded, Overrides, parse};

    const STORES: &str = "ssl.quorum.keyStore.location=/k.jks\nssl.quorum.trustStore.location=/t.jks\n";

    fn read(lines: &str) -> Result<Loaded, ConfigError> {
        parse("zoo.cfg", format!("dataDir=/d\nclientPort=1\n{lines}").as_bytes(), &Overrides::default())
    }

    #[test]
    fn tls_rollout_steps_match_zookeeper() {
        for (lines, expected) in [
            ("portUnification=true", (false, true)),
            ("sslQuorum=true\nportUnification=true", (true, true)),
            ("sslQuorum=true", (true, false)),
        ] {
            let loaded = read(&format!("{STORES}ssl.quorum.keyStore.password=hunter2\n{lines}")).unwrap();
            assert_eq!(loaded.notes, [], "{lines}");
            assert!(!loaded.to_json().to_string().contains("hunter2"));
            let quorum = loaded.config.quorum;
            assert_eq!((quorum.has_tls, quorum.is_unified), expected);
            assert!(quorum.tls.is_some());
        }
        let unused = read(STORES).unwrap();
        assert_eq!(unused.notes, [], "the admin server may use them");
    }

    #[test]
    fn missing_settings_are_reported() {
        let error = |lines| read(lines).unwrap_err().to_string();
        assert!(error("sslQuorum=true").contains("sslQuorum needs ssl.quorum.keyStore.location"));
        let half = "sslQuorum=true\nssl.quorum.keyStore.location=/k";
        assert!(error(half).contains("needs ssl.quorum.trustStore.location"));
        let note = read("portUnification=true").unwrap().notes[0].to_string();
        assert!(note.contains("portUnification has no effect without"), "{note}");
    }

    #[test]
    fn logins_between_servers_count_when_all_must_log_in() {
        let lines = |lines: &str| read(&format!("ostler.jaasFile=/j\nquorum.auth.enableSasl=true\n{lines}"));
        let both = "quorum.auth.learnerRequireSasl=true\nquorum.auth.serverRequireSasl=true";
        let loaded = lines(&format!("{both}\nquorum.auth.kerberos.servicePrincipal=zkquorum/_HOST")).unwrap();
        let logins = loaded.config.quorum.logins.unwrap();
        assert_eq!([&logins.learner, &logins.server], ["QuorumLearner", "QuorumServer"]);
        for (text, reason) in [
            ("", "serverRequireSasl is not true"),
            (&format!("{both}\nquorum.secretFile=/s"), "quorum.secretFile takes precedence"),
        ] {
            let loaded = lines(text).unwrap();
            assert_eq!(loaded.config.quorum.logins, None);
            assert!(loaded.notes[0].to_string().contains(reason), "{:?}", loaded.notes);
        }
        let without_file = read(&format!("quorum.auth.enableSasl=true\n{both}")).unwrap_err();
        assert!(without_file.to_string().contains("needs ostler.jaasFile"));
        assert!(read(both).unwrap_err().to_string().contains("needs quorum.auth.enableSasl=true"));
    }

    #[test]
    fn hostname_verification_matches_zookeeper() {
        let client = "ssl.quorum.clientHostnameVerification";
        for (lines, expected) in [
            (String::new(), [true, true]),
            ("ssl.quorum.hostnameVerification=false".to_owned(), [false, false]),
            (format!("{client}=false"), [true, false]),
            (format!("ssl.quorum.hostnameVerification=false\n{client}=true"), [false, false]),
        ] {
            let names = read(&lines).unwrap().config.quorum.names;
            assert_eq!([names.connecting, names.accepting], expected, "{lines}");
        }
    }
}

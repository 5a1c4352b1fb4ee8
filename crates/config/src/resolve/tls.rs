//! Resolves TLS for clients: `secureClientPort`, `client.portUnification` and `ssl.*`.

use std::path::PathBuf;

use ostler_tls::{ClientAuth, Password, Secret, StoreFile, TlsSettings};

use super::{INT, limit};
use crate::model::ClientTls;
use crate::reader::Reader;

/// Returns `None` unless there is a secure port (`has_port`) or port unification is enabled. Without a key store, ZooKeeper serves on
/// its plaintext port, so that is no error if there is one.
pub(crate) fn resolve(reader: &mut Reader, has_port: bool, has_plaintext_port: bool) -> Option<ClientTls> {
    let is_unified = reader.system_switch("client.portUnification");
    let key_store =
        store(reader, ["ssl.keyStore.location", "ssl.keyStore.password", "ssl.keyStore.passwordPath"]);
    let trust_store =
        store(reader, ["ssl.trustStore.location", "ssl.trustStore.password", "ssl.trustStore.passwordPath"]);
    let verifies = reader.system_switch("ssl.hostnameVerification");
    let checks_client_names = reader.system_switch("ssl.clientHostnameVerification") && verifies;
    let tls = ClientTls {
        is_unified,
        checks_client_names,
        looks_names_up: reader.system_switch("ssl.allowReverseDnsLookup") && checks_client_names,
        super_user: reader.text("X509AuthenticationProvider.superUser").filter(|name| !name.is_empty()),
        max_handshakes: limit(reader.system_number("netty.server.outstandingHandshake.limit", INT)),
        drops_early: reader.system_switch("netty.server.earlyDropSecureConnectionHandshakes"),
        settings: TlsSettings {
            key_store,
            trust_store,
            revoked: path(reader, "ostler.ssl.crlFile"),
            protocols: protocols(reader, ["ssl.enabledProtocols", "ssl.protocol"]),
            cipher_suites: list(reader, "ssl.ciphersuites"),
            client_auth: client_auth(reader, "ssl.clientAuth"),
            verify_server_name: verifies,
        },
    };
    let is_wanted = has_port || is_unified;
    let port = if has_port { "secureClientPort" } else { "client.portUnification" };
    let TlsSettings { key_store, trust_store, client_auth, revoked, .. } = &tls.settings;
    if revoked.is_some() && (!is_wanted || *client_auth == ClientAuth::None) {
        let other = ["ssl.quorum.keyStore.location", "ostler.ssl.quorum.crlFile"];
        report_idle_lists(
            reader,
            "ostler.ssl.crlFile",
            ": clients present no certificates",
            ("servers", other),
        );
    }
    if !is_wanted {
        if key_store.is_some() {
            let text = "ssl.keyStore.location is not used: neither secureClientPort nor client.portUnification is set";
            reader.note("ssl.keyStore.location", text.to_owned());
        }
        return None;
    }
    if key_store.is_none() {
        let text =
            format!("{port} needs ssl.keyStore.location, the file with the server's key and certificates");
        if has_plaintext_port {
            reader.note(port, format!("{text}; only plaintext clients are served"));
            return None;
        }
        reader.problem(port, text);
    }
    if trust_store.is_none() && *client_auth != ClientAuth::None {
        let text = format!(
            "{port} needs ssl.trustStore.location, the file with the CA certificates that verify clients, \
             or ssl.clientAuth=none"
        );
        reader.problem(port, text);
    }
    Some(tls)
}

pub fn store(
    reader: &mut Reader,
    [location, password, password_path]: [&'static str; 3],
) -> Option<StoreFile> {
    let password = reader.text(password).filter(|password| !password.is_empty());
    let password = match path(reader, password_path) {
        Some(path) => Password::File(path),
        None => password.map_or(Password::Empty, |password| Password::Text(Secret::new(password))),
    };
    path(reader, location).map(|path| StoreFile::new(path).with_password(password))
}

/// Reports revocation lists that have no effect. That is an error if they may be meant for the `others`, which have a key store and no lists.
pub fn report_idle_lists(
    reader: &mut Reader,
    lists: &'static str,
    cause: &str,
    (others, [key_store, their_lists]): (&str, [&'static str; 2]),
) {
    let text = format!("{lists} has no effect{cause}");
    if path(reader, key_store).is_some() && path(reader, their_lists).is_none() {
        reader.problem(lists, format!("{text}; {others} need {their_lists}"));
    } else {
        reader.note(lists, text);
    }
}

pub fn path(reader: &mut Reader, name: &'static str) -> Option<PathBuf> {
    reader.text(name).filter(|path| !path.is_empty()).map(PathBuf::from)
}

pub fn list(reader: &mut Reader, name: &'static str) -> Vec<String> {
    let text = reader.text(name).unwrap_or_default();
    text.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

/// Reads the enabled TLS versions. As in Java, `TLS` means any version.
pub(crate) fn protocols(reader: &mut Reader, [enabled, only]: [&'static str; 2]) -> Vec<String> {
    let (enabled, only) = (list(reader, enabled), list(reader, only));
    if enabled.is_empty() && only != ["TLS"] { only } else { enabled }
}

pub fn client_auth(reader: &mut Reader, name: &'static str) -> ClientAuth {
    let Some(text) = reader.text(name) else { return ClientAuth::default() };
    text.parse().unwrap_or_else(|_| {
        reader.invalid(name, &text, "none, want or need");
        ClientAuth::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigError, Loaded, Overrides, parse};

    fn read(lines: &str) -> Result<Loaded, ConfigError> {
        parse("zoo.cfg", format!("dataDir=/d\n{lines}").as_bytes(), &Overrides::default())
    }

    #[test]
    fn a_secured_file_is_read() {
        let loaded = read(
            "secureClientPort=2281\nsecureClientPortAddress=::1\nssl.keyStore.location=/k.jks\n\
             ssl.keyStore.password=hunter2\nssl.keyStore.type=JKS\nssl.trustStore.location=/t.jks\n\
             ssl.trustStore.password=x\nssl.trustStore.passwordPath=/p\nssl.clientAuth=WANT\nssl.protocol=TLSv1.3\n\
             ssl.enabledProtocols=TLSv1.2, TLSv1.3\nclient.certReload=true\nfips-mode=true\n\
             authProvider.x509=org.apache.zookeeper.server.auth.X509AuthenticationProvider\n\
             X509AuthenticationProvider.superUser=CN=a,O=b\n",
        )
        .unwrap();
        assert_eq!(loaded.notes, []);
        assert!(!loaded.to_json().to_string().contains("hunter2"));
        let config = loaded.config;
        assert_eq!(config.listen.client, None, "the secure port is enough");
        assert_eq!(config.listen.secure.unwrap().to_string(), "[::1]:2281");
        let tls = config.tls.unwrap();
        let settings = tls.settings;
        let password = Password::Text(Secret::new("hunter2"));
        assert_eq!(settings.key_store, Some(StoreFile::new("/k.jks").with_password(password)));
        let password = Password::File("/p".into());
        assert_eq!(settings.trust_store, Some(StoreFile::new("/t.jks").with_password(password)));
        assert_eq!(settings.client_auth, ClientAuth::Want);
        assert_eq!(settings.protocols, ["TLSv1.2", "TLSv1.3"]);
        assert_eq!(tls.super_user.as_deref(), Some("CN=a,O=b"));
    }

    #[test]
    fn missing_settings_are_reported() {
        for (lines, expected) in [
            (
                "secureClientPort=1",
                &["secureClientPort needs ssl.keyStore.location", "ssl.clientAuth=none"][..],
            ),
            ("clientPort=1\nsecureClientPortAddress=h", &["secureClientPortAddress is set but"]),
            ("clientPort=1\nssl.clientAuth=maybe", &["ssl.clientAuth=maybe: expected none, want or need"]),
            (
                "clientPort=1\nsecureClientPort=1\nssl.keyStore.location=/k\nssl.clientAuth=none",
                &["secureClientPort=1 is the client port"],
            ),
        ] {
            let error = read(lines).unwrap_err().to_string();
            assert!(expected.iter().all(|expected| error.contains(expected)), "{lines}: {error}");
        }
        for (line, expected) in [
            ("ssl.keyStore.location=/k", "is not used"),
            ("ostler.ssl.crlFile=/c", "has no effect"),
            ("client.portUnification=true", "only plaintext"),
            ("secureClientPort=2", "only plaintext"),
        ] {
            let unused = read(&format!("clientPort=1\n{line}")).unwrap();
            assert!(unused.notes[0].to_string().contains(expected), "{:?}", unused.notes);
            assert_eq!((unused.config.tls, unused.config.listen.secure), (None, None));
        }
    }
}

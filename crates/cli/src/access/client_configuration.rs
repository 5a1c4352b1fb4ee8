//! Reads ZooKeeper's client configuration: a file as for `zkCli.sh -client-configuration`, and the `-D` options that it overrides.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ostler_client::tls::{Password, Secret, StoreFile, TlsSettings};
use ostler_values::jvm_flags::{self, JAAS_FILE, JvmFlags};
use ostler_values::properties::{self, Entry, MalformedEscape};
use ostler_values::{boolean, common_mistakes, secrets};

use super::login::LoginSettings;
use super::{AccessError, ServerList};

/// The settings that are read, without the optional prefix `zookeeper.`.
const SETTINGS: &[&str] = &[
    "client.secure",
    JAAS_FILE,
    "ostler.authFile",
    "ostler.server",
    "ostler.ssl.crlFile",
    "sasl.client",
    "sasl.client.username",
    "sasl.clientconfig",
    "server.principal",
    "server.realm",
    "ssl.ciphersuites",
    "ssl.context.supplier.class",
    "ssl.crl",
    "ssl.enabledProtocols",
    "ssl.hostnameVerification",
    "ssl.keyStore.location",
    "ssl.keyStore.password",
    "ssl.keyStore.passwordPath",
    "ssl.ocsp",
    "ssl.protocol",
    "ssl.trustStore.location",
    "ssl.trustStore.password",
    "ssl.trustStore.passwordPath",
];

/// Settings that are accepted and ignored. A store's type is detected from its contents, and only the servers limit sizes.
const NO_EFFECT: &[&str] = &[
    "clientCnxnSocket",
    "disableAutoWatchReset",
    "fips-mode",
    "jute.maxbuffer",
    "kinit",
    "request.timeout",
    "sasl.client.canonicalize.hostname",
    "ssl.allowReverseDnsLookup",
    "ssl.authProvider",
    "ssl.clientAuth",
    "ssl.clientHostnameVerification",
    "ssl.handshakeDetectionTimeoutMillis",
    "ssl.keyStore.type",
    "ssl.sslProvider",
    "ssl.trustStore.type",
];

/// Parsed contents of a client configuration.
#[derive(Debug)]
pub(super) struct ClientConfiguration {
    pub(super) tls: Option<TlsSettings>,
    pub(super) login: LoginSettings,
    pub(super) defaults: Defaults,
    pub(super) warnings: Vec<String>,
}

/// The defaults of `--server` and `--auth-file`. Java clients ignore their keys.
#[derive(Clone, Debug, Default)]
pub(super) struct Defaults {
    pub(super) servers: Option<ServerList>,
    pub(super) auth_file: Option<PathBuf>,
}

pub(super) fn read(path: Option<&Path>, flags: &JvmFlags) -> Result<ClientConfiguration, AccessError> {
    let Some(path) = path else { return parse(Path::new(""), b"", flags) };
    let failed = |source| AccessError::File { path: path.to_owned(), source };
    parse(path, &ostler_values::file::read(path).map_err(failed)?, flags)
}

fn parse(path: &Path, text: &[u8], flags: &JvmFlags) -> Result<ClientConfiguration, AccessError> {
    let mut reader = Reader { path, given: BTreeMap::new(), problems: Vec::new(), warnings: Vec::new() };
    reader.add_flags(flags);
    reader.add_file(text);
    let (tls, login) = (reader.tls(), reader.login(flags));
    let servers = reader
        .text("ostler.server")
        .and_then(|list| list.parse().map_err(|why: String| reader.invalid("ostler.server", &why)).ok());
    let defaults = Defaults { servers, auth_file: reader.file("ostler.authFile") };
    if reader.problems.is_empty() {
        return Ok(ClientConfiguration { tls, login, defaults, warnings: reader.warnings });
    }
    reader.problems.sort();
    Err(AccessError::Content(reader.problems.iter().map(|(line, text)| reader.at(*line, text)).collect()))
}

fn bare(key: &str) -> &str {
    key.strip_prefix("zookeeper.").unwrap_or(key)
}

fn name_of(key: &str) -> Option<&'static str> {
    SETTINGS.iter().chain(NO_EFFECT).copied().find(|name| *name == bare(key))
}

/// Returns the key that an unknown one probably stands for.
fn suggest(key: &str) -> Option<String> {
    let prefixed: Vec<String> = SETTINGS.iter().map(|name| format!("zookeeper.{name}")).collect();
    let name = match bare(key) {
        // Kafka's name.
        "ssl.client.enable" => "client.secure",
        key => bare(common_mistakes::misspelt(
            key,
            SETTINGS.iter().chain(NO_EFFECT).copied().chain(prefixed.iter().map(String::as_str)),
        )?),
    };
    let has_prefix = ["java.", "jute.", "ostler."].iter().any(|prefix| name.starts_with(prefix));
    Some(if has_prefix { name.to_owned() } else { format!("zookeeper.{name}") })
}

struct Given {
    /// `None` for a property.
    line: Option<u32>,
    key: String,
    value: String,
}

/// Collects all problems in one pass. An invalid setting reads as unset.
struct Reader<'a> {
    path: &'a Path,
    given: BTreeMap<&'static str, Given>,
    problems: Vec<(Option<u32>, String)>,
    warnings: Vec<String>,
}

impl Reader<'_> {
    /// Most unknown properties are for the JVM, or for the server that shares `JVMFLAGS`.
    fn add_flags(&mut self, flags: &JvmFlags) {
        self.problems.extend(flags.problems.iter().map(|problem| (None, problem.clone())));
        for (key, value) in
            flags.properties.iter().filter(|(key, _)| !key.contains("quorum") && !key.contains("audit"))
        {
            match suggest(key).filter(|_| name_of(key).is_none()) {
                Some(near) if !near.starts_with("ostler.") => {
                    self.warnings.push(
                        self.at(None, &format!("{key}: unknown setting, ignored; did you mean {near}?")),
                    );
                }
                None if name_of(key).is_none() => {}
                _ => self.add(Given { line: None, key: key.clone(), value: value.trim().to_owned() }),
            }
        }
    }

    fn add_file(&mut self, text: &[u8]) {
        let mut entries = properties::parse(text);
        let joined = secrets::conceal(
            entries.iter_mut().flatten(),
            |key| name_of(key).is_some(),
            |key| suggest(key).is_some(),
        );
        self.problems.extend(joined.into_iter().map(|line| (Some(line), secrets::JOINED.to_owned())));
        let is_for_clients =
            |entry: &Entry| entry.key.starts_with("zookeeper.") || suggest(&entry.key).is_some();
        if !entries.is_empty() && !entries.iter().flatten().any(is_for_clients) {
            return self.problems.push((
                Some(1),
                "this file has no client settings; check that it is the right one".to_owned(),
            ));
        }
        for entry in entries {
            match entry {
                Ok(Entry { line, key, value }) => self.add(Given { line: Some(line), key, value }),
                Err(bad) => self.problems.push((Some(bad.line), MalformedEscape::MESSAGE.to_owned())),
            }
        }
    }

    fn add(&mut self, given: Given) {
        let (line, key) = (given.line, given.key.clone());
        if let Some(name) = name_of(&key) {
            if let Some(earlier) = self.given.insert(name, given).and_then(|earlier| earlier.line) {
                self.warnings.push(self.at(line, &format!("{key} overrides the value on line {earlier}")));
            }
        } else if let Some(near) = suggest(&key) {
            // Without that setting, the command could reach other servers, or send a password in clear.
            self.problems.push((line, format!("{key}: unknown setting; did you mean {near}?")));
        } else if bare(&key).starts_with("ssl.") {
            self.problems.push((
                line,
                format!("{key:.80}: unknown setting, which could leave something unprotected; remove it"),
            ));
        } else {
            self.warnings.push(self.at(line, &format!("{key:.80}: unknown setting, ignored")));
        }
    }

    fn tls(&mut self) -> Option<TlsSettings> {
        let verify_server_name = self.switch("ssl.hostnameVerification") != Some(false);
        self.switch("client.secure").filter(|&is_secure| is_secure)?;
        for name in ["ssl.crl", "ssl.ocsp", "ssl.context.supplier.class"] {
            if self.text(name).is_some_and(|value| boolean::parse(&value) != Ok(false)) {
                self.invalid(name, "not supported, so servers would be checked differently; remove it");
            }
        }
        let list = |text: Option<String>| {
            text.iter().flat_map(|text| text.split(',')).map(|name| name.trim().to_owned()).collect()
        };
        Some(TlsSettings {
            verify_server_name,
            protocols: list(self.text("ssl.enabledProtocols").or_else(|| self.text("ssl.protocol"))),
            cipher_suites: list(self.text("ssl.ciphersuites")),
            key_store: self.store("ssl.keyStore"),
            trust_store: self.store("ssl.trustStore"),
            revoked: self.file("ostler.ssl.crlFile"),
            ..TlsSettings::default()
        })
    }

    fn store(&mut self, name: &str) -> Option<StoreFile> {
        // `passwordPath` takes precedence, as in ZooKeeper. A password may contain quotes and `#`.
        let file = self.file(&format!("{name}.passwordPath")).map(Password::File);
        let text = self
            .given
            .get(&*format!("{name}.password"))
            .map(|given| Password::Text(Secret::new(given.value.clone())));
        Some(
            StoreFile::new(self.file(&format!("{name}.location"))?)
                .with_password(file.or(text).unwrap_or_default()),
        )
    }

    fn login(&mut self, flags: &JvmFlags) -> LoginSettings {
        let is_enabled = self.switch("sasl.client");
        if is_enabled == Some(false) {
            return LoginSettings::default();
        }
        let (jaas_file, is_demanded) =
            (self.file(JAAS_FILE), is_enabled.is_some() && self.is_in_file("sasl.client"));
        if is_demanded && jaas_file.is_none() {
            self.invalid("sasl.client", &format!("SASL requires a JAAS file: set {JAAS_FILE}=FILE"));
        }
        LoginSettings {
            jaas_file,
            flags: flags.clone(),
            is_optional: !is_demanded && !self.is_in_file(JAAS_FILE),
            section: self.text("sasl.clientconfig"),
            principal: self.text("server.principal"),
            service: self.text("sasl.client.username"),
            realm: self.text("server.realm"),
        }
    }

    /// An empty value counts as none.
    fn text(&mut self, name: &str) -> Option<String> {
        let value = self.given.get(name)?.value.clone();
        if let Some(mistake) = common_mistakes::find(&value) {
            self.invalid(name, mistake.text);
            return None;
        }
        Some(value).filter(|value| !value.is_empty())
    }

    /// A misspelt or empty value must not switch encryption off.
    fn switch(&mut self, name: &str) -> Option<bool> {
        boolean::parse(&self.given.get(name)?.value).map_err(|why| self.invalid(name, why)).ok()
    }

    /// Resolves a relative path of the file against its directory, so that a copied directory keeps working. Falls back to the
    /// working directory, which is where Java resolves it.
    fn file(&mut self, name: &str) -> Option<PathBuf> {
        let text = self.text(name)?;
        let (file, beside) = (PathBuf::from(&text), self.path.parent().unwrap_or(Path::new("")).join(&text));
        if !self.is_in_file(name) || file.exists() && !beside.exists() {
            return Some(file);
        }
        if let Some(mistake) = common_mistakes::path(&text).filter(|_| !beside.exists()) {
            self.invalid(name, mistake);
        }
        Some(beside)
    }

    fn is_in_file(&self, name: &str) -> bool {
        self.given.get(name).is_some_and(|given| given.line.is_some())
    }

    fn invalid(&mut self, name: &str, why: &str) {
        let Given { line, key, value } = &self.given[name];
        let subject = if secrets::is_secret(name) { key.clone() } else { format!("{key}={value:?}") };
        self.problems.push((*line, format!("{subject}: {why}")));
    }

    fn at(&self, line: Option<u32>, text: &str) -> String {
        match line {
            Some(line) => format!("{}:{line}: {text}", self.path.display()),
            None => format!("{}: {text}", jvm_flags::SOURCE),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ostler_client::{Tcp, Transport};

    use super::*;

    fn with_flags(file: impl AsRef<[u8]>, flags: &str) -> Result<ClientConfiguration, String> {
        parse(Path::new("/etc/f"), file.as_ref(), &JvmFlags::parse(flags, &[]))
            .map_err(|error| error.to_string())
    }

    fn settings(file: impl AsRef<[u8]>) -> Result<ClientConfiguration, String> {
        with_flags(file, "")
    }

    #[test]
    fn the_file_of_zookeepers_documentation_is_understood() {
        let file = "\
            # TLS\r\n\
            zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty\r\n\
            zookeeper.client.secure=true\r\n\
            zookeeper.ssl.keyStore.location = /keys/client.jks\r\n\
            zookeeper.ssl.keyStore.password: se\\u0063ret=1\r\n\
            zookeeper.ssl.trustStore.location=/keys/\\\r\n\
            \ttrust.jks\r\n\
            zookeeper.ssl.trustStore.password=x\r\n\
            zookeeper.ssl.trustStore.passwordPath=/keys/password\r\n";
        let settings = settings(file).unwrap().tls.expect("it is secure");
        let key_store = settings.key_store.unwrap();
        assert_eq!(key_store.path, Path::new("/keys/client.jks"));
        assert_eq!(key_store.password, Password::Text(Secret::new("secret=1")));
        let trust_store = settings.trust_store.unwrap();
        assert_eq!(trust_store.path, Path::new("/keys/trust.jks"));
        assert_eq!(trust_store.password, Password::File("/keys/password".into()));
        assert!(settings.verify_server_name);
    }

    #[test]
    fn relative_paths_resolve_against_the_configuration_file() {
        let text = "zookeeper.client.secure=true\nzookeeper.ssl.keyStore.location=keys.pem\n\
                    zookeeper.ssl.keyStore.passwordPath=Cargo.toml\njava.security.auth.login.config=jaas/client.conf\n";
        let flags =
            "-Dzookeeper.ssl.keyStore.location=overridden -Dzookeeper.ssl.trustStore.location=trust.pem";
        let wanted = with_flags(text, flags).unwrap();
        let tls = wanted.tls.unwrap();
        let keys = tls.key_store.unwrap();
        // The tests of a package run in its directory.
        assert_eq!(keys.password, Password::File("Cargo.toml".into()));
        let found = [keys.path, tls.trust_store.unwrap().path, wanted.login.jaas_file.unwrap()];
        assert_eq!(found, ["/etc/keys.pem", "trust.pem", "/etc/jaas/client.conf"].map(PathBuf::from));
    }

    #[test]
    fn the_settings_of_other_programs_are_no_errors() {
        let file = "jute.maxbuffer=4194304\nzookeeper.sasl.client.username=zk\nostler.authFile=\nostler.server=\nmy.own=1";
        let found = with_flags(
            file,
            "-Xmx1g -Dzookeeper.snapCount=9 -Dzookeeper.ssl.crl=true -Dzookeeper.server.realm=A",
        )
        .unwrap();
        assert!(
            found.tls.is_none() && found.defaults.auth_file.is_none() && found.defaults.servers.is_none()
        );
        assert_eq!(found.login.principal_of("h"), "zk/h@A");
        assert_eq!(found.warnings, ["/etc/f:5: my.own: unknown setting, ignored"]);
    }

    #[test]
    fn all_mistakes_are_reported_together() {
        let cases = [
            ("ostler.server=h/app  # prod", "on its own line"),
            ("ostler.servers=h", "did you mean ostler.server?"),
            ("zookeper.client.secure=true", "did you mean zookeeper.client.secure?"),
            ("zookeeper.ssl.client.enable=true", "did you mean zookeeper.client.secure?"),
            ("ostler.authFile=~/auth", "~ is not expanded"),
            ("zookeeper.ssl.keyStore.location=\"/keys\"", "quotes"),
            ("zookeeper.ssl.ocsp=true", "not supported"),
        ];
        let error =
            with_flags(cases.map(|(line, _)| line).join("\n"), "-Dzookeeper.client.secure=true").unwrap_err();
        assert_eq!(error.lines().count(), cases.len(), "{error}");
        assert!(error.lines().zip(cases).all(|(line, (_, expected))| line.contains(expected)), "{error}");
        assert!(settings("super:secret").unwrap_err().contains("no client settings"));
    }

    #[test]
    fn encryption_is_never_switched_off_by_a_slip() {
        let utf16: Vec<u8> =
            "\u{feff}zookeeper.client.secure=true".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in
            [&b"zookeeper.client.secure=true "[..], b"# \xfc\rzookeeper.client.secure = TRUE\t\r", &utf16]
        {
            assert!(settings(file).unwrap().tls.is_some(), "{file:?}");
        }
        for key in ["zookeeper.client.secure", "zookeeper.ssl.hostnameVerification", "zookeeper.sasl.client"]
        {
            for value in ["yes", "ture", "true # TLS", ""] {
                let expected = format!("/etc/f:2: {key}={value:?}: expected true or false");
                assert_eq!(settings(format!("\n{key}={value}")).unwrap_err(), expected);
            }
        }
    }

    #[test]
    fn a_login_needs_a_jaas_file() {
        let logs_in = |file: &str, flags: &str| {
            let transport: Arc<dyn Transport> = Arc::new(Tcp);
            with_flags(file, flags)?
                .login
                .over(&transport)
                .map(|login| login.is_some())
                .map_err(|error| error.to_string())
        };
        assert!(logs_in("zookeeper.sasl.client=true", "").unwrap_err().contains(JAAS_FILE));
        assert_eq!(logs_in("", "-Dzookeeper.sasl.client=true"), Ok(false));

        let file = tempfile::NamedTempFile::new().unwrap();
        let jaas = r#"Mine { DigestLoginModule required username="ann" password="secret"; };"#;
        std::fs::write(file.path(), jaas).unwrap();
        let named = format!("{JAAS_FILE}={}\n", file.path().display());
        assert!(logs_in(&named, "").unwrap_err().contains("\"Client\""));
        assert_eq!(logs_in("", &format!("-D{named}")), Ok(false), "it may be the server's file");
        let mine = format!("{named}zookeeper.sasl.clientconfig=Mine\n");
        assert_eq!(logs_in(&mine, ""), Ok(true));
        assert_eq!(logs_in(&format!("{mine}zookeeper.sasl.client=false"), ""), Ok(false));
    }

    #[test]
    fn a_misspelt_property_is_reported() {
        assert!(with_flags("", "-Dostler.servers=lab").unwrap_err().contains("did you mean ostler.server?"));
        let found = with_flags(
            "",
            "-Dzookeeper.client.secur=true -Dzookeeper.ssl.quorum.keyStore.location=k -Dostler.audit.file=a",
        );
        let [warning] = &found.unwrap().warnings[..] else { panic!() };
        assert!(warning.ends_with("did you mean zookeeper.client.secure?"), "{warning}");
    }
}

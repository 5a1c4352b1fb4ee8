//! Resolves the SASL settings (`ostler.jaasFile` and related ones) and the required authentication schemes.

use crate::model::{HiddenPassword, SaslConfig};
use crate::reader::Reader;

/// The `authProvider.*` class that enables SASL in ZooKeeper.
const PROVIDER: &str = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider";

/// Returns `None` if SASL is not configured.
pub(crate) fn resolve(reader: &mut Reader) -> Option<SaslConfig> {
    let jaas_file = reader.text("ostler.jaasFile").filter(|path| !path.is_empty());
    let section = reader.text("sasl.serverconfig").filter(|section| !section.is_empty());
    let super_password = reader.text("SASLAuthenticationProvider.superPassword");
    let mut super_users: Vec<(String, String)> =
        reader.text("superUser").map(|user| ("superUser".to_owned(), user)).into_iter().collect();
    super_users.extend(reader.all("superUser.*"));
    super_users.retain(|(_, user)| !user.is_empty());
    let keeps_failed = reader.system_switch("allowSaslFailedClients");
    let auth_to_local = reader.text("security.auth_to_local").filter(|rules| !rules.is_empty());
    let removes_host = exact_switch(reader, "kerberos.removeHostFromPrincipal");
    let removes_realm = exact_switch(reader, "kerberos.removeRealmFromPrincipal");
    if let Some(jaas_file) = jaas_file {
        return Some(SaslConfig {
            jaas_file: jaas_file.into(),
            jvm_flags: reader.jvm_flags.clone(),
            section: section.unwrap_or_else(|| "Server".to_owned()),
            super_password: super_password.filter(|password| !password.is_empty()).map(HiddenPassword),
            super_users: super_users.into_iter().map(|(_, user)| user).collect(),
            auth_to_local,
            removes_host,
            removes_realm,
            keeps_failed,
        });
    }
    let others = [
        ("sasl.serverconfig", section.is_some_and(|section| section != "Server")),
        ("SASLAuthenticationProvider.superPassword", super_password.is_some()),
        ("allowSaslFailedClients", keeps_failed),
        ("security.auth_to_local", auth_to_local.is_some_and(|rules| rules != "DEFAULT")),
        ("kerberos.removeHostFromPrincipal", removes_host),
        ("kerberos.removeRealmFromPrincipal", removes_realm),
    ];
    let others = others.into_iter().filter(|&(_, is_set)| is_set).map(|(name, _)| name);
    for name in super_users.iter().map(|(name, _)| name.as_str()).chain(others) {
        reader.note(name, format!("{name} has no effect without ostler.jaasFile: SASL is disabled"));
    }
    for (name, _) in reader.given_for("authProvider.*").into_iter().filter(|(_, class)| class == PROVIDER) {
        let text = format!(
            "{name}={PROVIDER} is refused: ostler.jaasFile is missing, so SASL clients could not log in; \
             set it to the file of the Java option java.security.auth.login.config, or remove the provider"
        );
        reader.problem(&name, text);
    }
    None
}

/// Reads a boolean that only lower-case `true` enables, as in ZooKeeper.
fn exact_switch(reader: &mut Reader, name: &'static str) -> bool {
    let is_on = reader.system_switch(name);
    let is_exact = reader.text(name).as_deref() == Some("true");
    if is_on && !is_exact {
        reader.note(name, format!("{name} is treated as false, as in ZooKeeper: write true in lower case"));
    }
    is_exact
}

/// Returns the schemes with one of which a client must authenticate; empty if authentication is optional.
pub fn required(reader: &mut Reader, [has_digest, has_sasl, has_x509]: [bool; 3]) -> Vec<String> {
    let (switch, list) = ("enforce.auth.enabled", "enforce.auth.schemes");
    let is_enforced = reader.system_switch(switch);
    let schemes = reader.text(list).unwrap_or_default();
    let by_session = "sessionRequireClientSASLAuth";
    let (name, schemes) = match reader.system_switch(by_session) {
        true => (by_session, "sasl"),
        false if is_enforced => (list, schemes.as_str()),
        false => {
            if !schemes.is_empty() {
                reader.note(list, format!("{list} has no effect without {switch}=true"));
            }
            return Vec::new();
        }
    };
    let schemes = schemes.split(',').map(str::trim).filter(|scheme| !scheme.is_empty());
    let schemes: Vec<String> = schemes.map(str::to_owned).collect();
    if schemes.is_empty() {
        reader.problem(switch, format!("{switch}=true needs {list}, such as {list}=sasl"));
    }
    for scheme in &schemes {
        match scheme.as_str() {
            "sasl" if !has_sasl => {
                let text =
                    format!("{name}: SASL is not configured; set ostler.jaasFile to the file with the users");
                reader.problem(name, text);
            }
            "digest" if !has_digest => {
                let text =
                    format!("{name}: DigestAuthenticationProvider.enabled=false disables the digest scheme");
                reader.problem(name, text);
            }
            "x509" if !has_x509 => {
                let text = format!(
                    "{name}: client certificates are not enabled; set secureClientPort and its ssl \
                     settings, with ssl.clientAuth=want or need"
                );
                reader.problem(name, text);
            }
            "sasl" | "digest" | "x509" | "ip" => {}
            _ => reader.invalid(name, scheme, "sasl, x509, digest or ip, or a comma-separated list of them"),
        }
    }
    schemes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ConfigError, Loaded, Overrides, parse};

    fn read(lines: &str) -> Result<Loaded, ConfigError> {
        parse("zoo.cfg", format!("dataDir=/d\nclientPort=1\n{lines}").as_bytes(), &Overrides::default())
    }

    #[test]
    fn the_file_with_the_users_has_two_names() {
        for name in ["ostler.jaasFile", "java.security.auth.login.config"] {
            let loaded = read(&format!(
                "{name}=/etc/jaas.conf\nauthProvider.1={PROVIDER}\nauthProvider.2={PROVIDER}\nsuperUser=ann\nsuperUser.1=bob\n\
                 allowSaslFailedClients=true\nSASLAuthenticationProvider.superPassword=hunter2\n"
            ))
            .unwrap();
            assert_eq!(loaded.notes, []);
            assert!(!loaded.to_json().to_string().contains("hunter2"));
            let sasl = loaded.config.auth.sasl.unwrap();
            assert!(!format!("{sasl:?}").contains("hunter2"));
            assert_eq!((sasl.jaas_file.to_str(), &*sasl.section), (Some("/etc/jaas.conf"), "Server"));
            assert_eq!(
                (sasl.super_users, sasl.keeps_failed),
                (vec!["ann".to_owned(), "bob".to_owned()], true)
            );
        }
    }

    #[test]
    fn required_schemes_must_be_configured() {
        let required =
            |lines: &str| read(&format!("ostler.jaasFile=/j\n{lines}")).map(|l| l.config.auth.required);
        assert_eq!(required("").unwrap(), [""; 0]);
        assert_eq!(required("enforce.auth.schemes=sasl").unwrap(), [""; 0]);
        let both = "enforce.auth.enabled=true\nenforce.auth.schemes=digest, sasl";
        assert_eq!(required(both).unwrap(), ["digest", "sasl"]);
        assert_eq!(required(&format!("{both}\nsessionRequireClientSASLAuth=true")).unwrap(), ["sasl"]);
        for (lines, expected) in [
            ("sessionRequireClientSASLAuth=true", "set ostler.jaasFile"),
            ("enforce.auth.enabled=true", "needs enforce.auth.schemes"),
            (
                "enforce.auth.enabled=true\nenforce.auth.schemes=ip,kerberos",
                "=kerberos: expected sasl, x509, digest or ip",
            ),
            (
                "DigestAuthenticationProvider.enabled=false\nenforce.auth.enabled=true\nenforce.auth.schemes=digest",
                "disables the digest scheme",
            ),
            ("enforce.auth.enabled=true\nenforce.auth.schemes=x509", "set secureClientPort"),
        ] {
            let error = read(lines).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        let with_tls = "secureClientPort=2\nssl.keyStore.location=/k\nssl.trustStore.location=/t\n";
        let by_certificate = format!("{with_tls}enforce.auth.enabled=true\nenforce.auth.schemes=x509");
        assert_eq!(required(&by_certificate).unwrap(), ["x509"]);
        let error = read(&format!("{by_certificate}\nssl.clientAuth=none")).unwrap_err().to_string();
        assert!(error.contains("ssl.clientAuth=want"), "{error}");
    }

    #[test]
    fn without_that_file_the_provider_is_refused_and_the_rest_has_no_effect() {
        let error = read(&format!("authProvider.1={PROVIDER}")).unwrap_err().to_string();
        assert!(error.contains("zoo.cfg:3: authProvider.1=") && error.contains("set it to"), "{error}");
        let loaded = read("superUser=ann\nsasl.serverconfig=Server").unwrap();
        assert_eq!(loaded.config.auth.sasl, None);
        let notes: Vec<_> = loaded.notes.iter().map(ToString::to_string).collect();
        let expected = "zoo.cfg:3: superUser has no effect without ostler.jaasFile: SASL is disabled";
        assert_eq!(notes, [expected]);
    }
}

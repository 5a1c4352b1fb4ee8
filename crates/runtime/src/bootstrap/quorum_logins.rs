//! `quorum.auth.*`: derives peer secrets from the user names and passwords of ZooKeeper's quorum authentication.
//!
//! ZooKeeper's servers authenticate with SASL DIGEST-MD5 and continue in plain text. Here both sides prove knowledge of
//! the same name and password, and their messages are protected as with any other secret
//! (`docs/internals/decisions/0012-servers-share-a-secret.md`).

use std::collections::BTreeSet;
use std::path::PathBuf;

use ostler_config::{QuorumLogins, QuorumSecurity};
use ostler_peers::Secret;
use ostler_sasl::jaas::Section;

use crate::client_io::logins::{self, LoginsError};

/// Prefix of the JAAS options that define users.
const USER_PREFIX: &str = "user_";
/// Maximum number of users besides the server's own. A Hello holds eight proofs, one of them for the negotiated secret.
/// All servers pick the same users from a longer list, and two servers need one in common.
const MAX_USERS: usize = 6;

/// The credentials for quorum authentication could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum QuorumLoginsError {
    /// The file cannot be read.
    #[error(transparent)]
    File(#[from] LoginsError),
    #[error(
        "quorum.auth.serverRequireSasl: the JAAS file asks for Kerberos, which servers cannot use with each other; give all servers \
         the same quorum.secretFile instead"
    )]
    Kerberos,
    /// A section is missing or has no passwords.
    #[error(
        "quorum.auth.enableSasl: {}, which ostler.jaasFile names, has no section {section:?} with {expected}",
        .file.display()
    )]
    Section {
        file: PathBuf,
        /// Name of the section.
        section: String,
        /// The options that the section must contain.
        expected: &'static str,
    },
}

/// Returns a secret for each name and password in the quorum sections, this server's own first.
pub(crate) fn secrets(config: &QuorumLogins) -> Result<Vec<Secret>, QuorumLoginsError> {
    let file = logins::jaas_file(&config.jaas_file, &config.jvm_flags)?;
    let missing = |section: &String, expected| QuorumLoginsError::Section {
        file: config.jaas_file.clone(),
        section: section.clone(),
        expected,
    };
    let (own, users) = (file.section(&config.learner), file.section(&config.server));
    if [own, users].into_iter().flatten().any(asks_for_kerberos) {
        return Err(QuorumLoginsError::Kerberos);
    }
    let own = own.and_then(own_login).ok_or_else(|| missing(&config.learner, "username and password"))?;
    let users: BTreeSet<_> = users.into_iter().flat_map(all_users).collect();
    if users.is_empty() {
        return Err(missing(&config.server, "user_NAME=\"password\""));
    }
    let others = users.into_iter().filter(|user| *user != own).take(MAX_USERS);
    Ok([own].into_iter().chain(others).map(|(name, password)| Secret::of_login(name, password)).collect())
}

/// Like [`secrets`], while no login is required. The sections may then be missing.
pub fn optional_secrets(config: &QuorumSecurity) -> Vec<Secret> {
    // A pipe can be read only once.
    let logins = config.optional_logins.as_ref().filter(|logins| logins.jaas_file.is_file());
    logins.and_then(|logins| secrets(logins).ok()).unwrap_or_default()
}

fn asks_for_kerberos(section: &Section) -> bool {
    section.modules.iter().any(|module| module.class.ends_with(".Krb5LoginModule"))
}

fn own_login(section: &Section) -> Option<(&str, &str)> {
    section.modules.iter().find_map(|module| module.option("username").zip(module.option("password")))
}

fn all_users(section: &Section) -> impl Iterator<Item = (&str, &str)> {
    let options = section.modules.iter().flat_map(|module| module.options());
    options.filter_map(|(name, password)| Some((name.strip_prefix(USER_PREFIX)?, password)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<Vec<Secret>, String> {
        let root = tempfile::tempdir().unwrap();
        let jaas_file = root.path().join("jaas.conf");
        std::fs::write(&jaas_file, text).unwrap();
        let config = QuorumLogins {
            jaas_file,
            jvm_flags: Default::default(),
            learner: "QuorumLearner".to_owned(),
            server: "QuorumServer".to_owned(),
        };
        secrets(&config).map_err(|error| error.to_string())
    }

    const MODULE: &str = "org.apache.zookeeper.server.auth.DigestLoginModule required";

    #[test]
    fn servers_with_a_login_in_common_have_a_secret_in_common() {
        let sections = |own: &str, users: &str| {
            read(&format!("QuorumServer {{ {MODULE} {users}; }};\nQuorumLearner {{ {MODULE} {own}; }};"))
        };
        let one = sections("username=\"a\" password=\"1\"", "user_a=\"1\" user_b=\"2\"").unwrap();
        let other = sections("username=\"b\" password=\"2\"", "user_a=\"1\" user_b=\"2\"").unwrap();
        assert_eq!([one.len(), other.len()], [2, 2]);
        assert_eq!([&one[0], &one[1]], [&other[1], &other[0]]);
        let stranger = sections("username=\"a\" password=\"2\"", "user_a=\"2\"").unwrap();
        assert!(!one.contains(&stranger[0]));
        let each_its_own: String = (1..=9).map(|user| format!("user_{user}=\"p{user}\" ")).collect();
        let [first, last] = [1, 9]
            .map(|id| sections(&format!("username=\"{id}\" password=\"p{id}\""), &each_its_own).unwrap());
        assert!(first.len() <= 7 && first.iter().any(|secret| last.contains(secret)));
    }

    #[test]
    fn missing_sections_are_named_and_kerberos_is_refused() {
        let missing = read(&format!("QuorumServer {{ {MODULE} user_a=\"hunter2\"; }};")).unwrap_err();
        assert!(missing.contains("no section \"QuorumLearner\" with username and password"), "{missing}");
        assert!(!missing.contains("hunter2"));
        let kerberos = "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true;";
        let both = format!("QuorumServer {{ {kerberos} }};\nQuorumLearner {{ {kerberos} }};");
        assert!(read(&both).unwrap_err().contains("quorum.secretFile"));
    }
}

//! Validation of JAAS sections.

use crate::jaas::{Module, Section};
use crate::principal::RuleError;

/// The reason why a JAAS section cannot be used for logins.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SectionError {
    /// The server section has no users.
    #[error(
        "section {section:?} of the JAAS file has no users: add user_NAME=\"password\" to its login module"
    )]
    NoUsers {
        /// Name of the section.
        section: String,
    },
    /// The client section has no password.
    #[error(
        "section {section:?} of the JAAS file needs username=\"...\" and password=\"...\" in one login module"
    )]
    NoPassword {
        /// Name of the section.
        section: String,
    },
    /// The section requires Kerberos, and this program was built without it.
    #[error(
        "section {section:?} of the JAAS file asks for Kerberos (Krb5LoginModule), and this program was built without it: \
         use DigestLoginModule, or build with the feature 'gssapi'"
    )]
    NoKerberos {
        /// Name of the section.
        section: String,
    },
    /// The server's Kerberos section has no principal.
    #[error("section {section:?} of the JAAS file needs principal=\"zookeeper/HOST@REALM\"")]
    NoPrincipal {
        /// Name of the section.
        section: String,
    },
    /// The section names a file that the Kerberos library can locate only through an environment variable.
    #[error(
        "section {section:?} of the JAAS file names {value:?}: start the program with {variable}={value} in its environment"
    )]
    Environment {
        /// Name of the section.
        section: String,
        /// Name of the environment variable.
        variable: &'static str,
        /// The value that the variable must have.
        value: String,
    },
    /// No key was found for the server's principal.
    #[error("Kerberos has no key for the principal in section {section:?} of the JAAS file: {problem}")]
    NoKey {
        /// Name of the section.
        section: String,
        /// Error message from the Kerberos library.
        problem: String,
    },
    /// A related setting is invalid.
    #[error(transparent)]
    Rule(#[from] RuleError),
}

impl Section {
    /// Returns the Kerberos login module (Java's or IBM's), if any. A server with such a module accepts no passwords.
    pub(crate) fn kerberos(&self) -> Option<&Module> {
        self.modules.iter().find(|module| module.class.ends_with(".Krb5LoginModule"))
    }
}

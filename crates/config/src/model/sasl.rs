//! Settings for SASL authentication of clients.

use std::fmt;
use std::path::PathBuf;

use ostler_values::jvm_flags::JvmFlags;

/// Settings for SASL authentication of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SaslConfig {
    /// `ostler.jaasFile`: the file that lists the users.
    pub jaas_file: PathBuf,
    /// The properties to which that file may refer.
    pub jvm_flags: JvmFlags,
    /// `sasl.serverconfig`: the section of that file.
    pub section: String,
    /// `SASLAuthenticationProvider.superPassword`: overrides the file's password for the user `super`.
    pub super_password: Option<HiddenPassword>,
    /// `superUser` and `superUser.*`: SASL users with super user rights.
    pub super_users: Vec<String>,
    /// `security.auth_to_local`: rules that map Kerberos principals to user names.
    pub auth_to_local: Option<String>,
    /// `kerberos.removeHostFromPrincipal`: whether the host is stripped from a principal.
    pub removes_host: bool,
    /// `kerberos.removeRealmFromPrincipal`: whether the realm is stripped from a principal.
    pub removes_realm: bool,
    /// `allowSaslFailedClients`: whether a connection stays open, unauthenticated, after a failed login.
    pub keeps_failed: bool,
}

/// A password, kept out of `Debug` output.
#[derive(Clone, PartialEq, Eq)]
pub struct HiddenPassword(pub(crate) String);

impl HiddenPassword {
    /// Returns the password in clear text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for HiddenPassword {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HiddenPassword(hidden)")
    }
}

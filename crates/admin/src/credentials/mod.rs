//! The users and passwords of a running server: checks them for HTTP clients, and replaces them without a restart.

mod login_throttle;
mod logins;
mod reload;
mod sasl_login;

use std::sync::Arc;

use ostler_engine::{Audit, AuthSettings};
use ostler_sasl::Failure;
use ostler_types::AuthId;
use parking_lot::RwLock;

use self::login_throttle::LoginThrottle;
use self::logins::Logins;
pub(crate) use logins::Login;
pub(crate) use reload::{SUPER_DIGEST, new_mistake, reload, secrets_of};

pub(crate) struct Credentials {
    /// The same settings as for the client ports.
    settings: RwLock<Arc<AuthSettings>>,
    pub(crate) logins: Logins,
    pub(crate) throttle: LoginThrottle,
}

impl Credentials {
    pub(crate) fn new(settings: AuthSettings, audit: Option<Arc<dyn Audit>>) -> Credentials {
        Credentials {
            settings: Arc::new(settings).into(),
            logins: Logins::default(),
            throttle: LoginThrottle::new(audit),
        }
    }

    /// Also ends all logins, because they may have used an old password.
    pub(super) fn replace(&self, settings: AuthSettings) {
        *self.settings.write() = Arc::new(settings);
        self.logins.end_all();
    }

    pub(crate) fn settings(&self) -> Arc<AuthSettings> {
        self.settings.read().clone()
    }

    /// Checks `user:password` against the JAAS file and returns the user's identities. Returns `None` if no JAAS file
    /// with passwords is configured.
    pub(crate) fn log_in(&self, credentials: &[u8]) -> Option<Result<Vec<AuthId>, Failure>> {
        // Kerberos needs tickets instead of passwords, and may block on the network.
        let sasl = self.settings().sasl.clone().filter(|sasl| !sasl.mechanism.may_wait())?;
        Some(sasl_login::log_in(&sasl, credentials))
    }
}

#[cfg(test)]
mod tests {
    use ostler_sasl::jaas::JaasFile;
    use ostler_sasl::{Mechanism, ServerSettings};

    use ostler_engine::SaslSettings;

    use super::*;

    #[test]
    fn jaas_users_get_the_same_identities_as_on_the_client_port() {
        let file =
            "Server { org.apache.zookeeper.server.auth.DigestLoginModule required user_bob=\"secret\"; };";
        let file = JaasFile::parse(file, &|_| None).unwrap();
        let mechanism =
            Mechanism::of_server(file.section("Server").unwrap(), &ServerSettings::default()).unwrap();
        let sasl =
            SaslSettings { mechanism, super_users: vec!["bob".to_owned()], allows_failed_clients: false };
        let settings = AuthSettings { sasl: Some(sasl), ..AuthSettings::default() };
        let server = Credentials::new(settings, None);
        let log_in = |credentials: &str| server.log_in(credentials.as_bytes()).unwrap().ok();
        assert_eq!(log_in("bob:secret").unwrap(), [AuthId::new("super", ""), AuthId::new("sasl", "bob")]);
        for refused in ["bob:wrong", "bob", "eve:secret"] {
            assert_eq!(log_in(refused), None, "{refused}");
        }
    }
}

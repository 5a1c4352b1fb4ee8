//! Verifies the passwords of HTTP clients, and determines their addresses behind a proxy.

use std::net::IpAddr;
use std::sync::Arc;

use hyper::HeaderMap;
use ostler_engine::{AuthSettings, SaslSettings, peer_id};
use ostler_sasl::{ClientSession, ClientStep, Credentials, Failure, ServerSession, Step};
use ostler_types::AuthId;
use parking_lot::RwLock;

use super::{Client, LoginThrottle};

/// Upper bound on the steps of a SASL exchange. No mechanism needs this many.
const MAX_SASL_STEPS: usize = 8;

pub struct Authenticator {
    /// The same settings as for the client ports.
    pub settings: RwLock<Arc<AuthSettings>>,
    /// `IPAuthenticationProvider.usexforwardedfor`: take the client's address from `X-Forwarded-For`.
    pub is_behind_proxy: bool,
    pub login_throttle: LoginThrottle,
}

impl Authenticator {
    pub(crate) fn settings(&self) -> Arc<AuthSettings> {
        self.settings.read().clone()
    }

    /// Checks `user:password` against the JAAS file and returns the user's identities. Returns `None` if no JAAS file
    /// with passwords is configured.
    pub(crate) fn log_in(&self, credentials: &[u8]) -> Option<Result<Vec<AuthId>, Failure>> {
        // Kerberos needs tickets instead of passwords, and may block on the network.
        let sasl = self.settings().sasl.clone().filter(|sasl| !sasl.mechanism.may_wait())?;
        Some(log_in(&sasl, credentials))
    }

    /// Returns the client's address. The last entry of `X-Forwarded-For` is the address that the proxy itself saw.
    pub fn address(&self, headers: &HeaderMap, client: &Client) -> IpAddr {
        let forwarded =
            headers.get_all("x-forwarded-for").iter().next_back().filter(|_| self.is_behind_proxy);
        let last = forwarded.and_then(|all| all.to_str().ok()?.rsplit(',').next()?.trim().parse().ok());
        last.unwrap_or(client.address.ip())
    }

    /// Returns `identities` with the client's address, which the audit log records even if it is no identity.
    pub(super) fn for_audit(
        &self,
        identities: &[AuthId],
        headers: &HeaderMap,
        client: &Client,
    ) -> Vec<AuthId> {
        let others = identities.iter().filter(|id| id.scheme != "ip").cloned();
        std::iter::once(peer_id(self.address(headers, client))).chain(others).collect()
    }
}

/// Runs both sides of a SASL exchange for `user:password`, as a login on the client port would.
fn log_in(sasl: &SaslSettings, credentials: &[u8]) -> Result<Vec<AuthId>, Failure> {
    let text = std::str::from_utf8(credentials).ok().and_then(|text| text.split_once(':'));
    let (user, password) = text.ok_or(Failure::Malformed("USER:PASSWORD is expected"))?;
    let nonce = || {
        let mut nonce = [0; 16];
        getrandom::fill(&mut nonce).expect("the operating system provides random numbers");
        nonce
    };
    let mut server = ServerSession::new(&sasl.mechanism, nonce());
    let mut client = ClientSession::new(&Credentials::password(user, password), "localhost", nonce());
    let mut answer = Vec::new();
    for _ in 0..MAX_SASL_STEPS {
        let ClientStep::Send(token) = client.step(&answer) else { return Err(Failure::AfterEnd) };
        match server.step(&token) {
            Step::Continue(token) => answer = token,
            Step::Done { user, .. } => {
                let is_super = sasl.super_users.contains(&user);
                let identities = is_super.then(|| AuthId::new("super", "")).into_iter();
                return Ok(identities.chain([AuthId::new("sasl", user)]).collect());
            }
            Step::Failed(failure) => return Err(failure),
        }
    }
    Err(Failure::AfterEnd)
}

#[cfg(test)]
mod tests {
    use hyper::Method;
    use ostler_sasl::jaas::JaasFile;
    use ostler_sasl::{Mechanism, ServerSettings};

    use super::*;
    use crate::http::Request;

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
        let authenticator = Authenticator {
            settings: Arc::new(settings).into(),
            is_behind_proxy: false,
            login_throttle: LoginThrottle::default(),
        };
        let log_in = |credentials: &str| authenticator.log_in(credentials.as_bytes()).unwrap().ok();
        assert_eq!(log_in("bob:secret").unwrap(), [AuthId::new("super", ""), AuthId::new("sasl", "bob")]);
        for refused in ["bob:wrong", "bob", "eve:secret"] {
            assert_eq!(log_in(refused), None, "{refused}");
        }
    }

    #[test]
    fn x_forwarded_for_is_trusted_only_behind_a_proxy() {
        let address = |is_behind_proxy, header| {
            let headers = [("x-forwarded-for", "10.0.0.9"), ("x-forwarded-for", header)];
            let (settings, login_throttle) = (AuthSettings::default(), LoginThrottle::default());
            let authenticator =
                Authenticator { settings: Arc::new(settings).into(), is_behind_proxy, login_throttle };
            let request = Request::of_test(Method::GET, "/", &headers, "");
            authenticator.address(&request.parts.headers, &request.client).to_string()
        };
        assert_eq!(address(false, "10.0.0.1"), "127.0.0.1");
        assert_eq!(address(true, "10.0.0.1, 10.0.0.2"), "10.0.0.2");
        assert_eq!(address(true, "unknown"), "127.0.0.1");
    }
}

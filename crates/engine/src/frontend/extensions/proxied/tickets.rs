//! Login tickets, with which a proxy restores the SASL user of a session on another server (protocol, "Proxied connections").
//!
//! A ticket is valid only while a new login would succeed: it is bound to the user's password, and ends with a Kerberos ticket.
//! The *unbound* tickets of release 0.4 are accepted, but not issued.

use std::time::Duration;

use ostler_sasl::{Credential, Mechanism};
use ostler_types::SessionId;
use ostler_wire::proxy::MAX_TICKET_BYTES;
use subtle::ConstantTimeEq as _;

/// Follows the MAC of a bound ticket. No UTF-8 text, which follows it in an unbound one, starts with this byte.
const BOUND: u8 = 0xff;
/// The lifetime that is assumed for the Kerberos ticket behind an unbound ticket: the default of MIT Kerberos.
const ASSUMED_LIFETIME: Duration = Duration::from_hours(24);

/// A message authentication code.
pub type Mac = [u8; 32];

/// The means to issue and verify tickets.
pub trait Authenticator: Send + Sync {
    /// Returns a message's MAC under each secret that the servers share, the preferred one first.
    fn macs(&self, message: &[u8]) -> Vec<Mac>;
    /// Unix time in milliseconds.
    fn wall_ms(&self) -> i64;
}

/// The login that a ticket proves.
#[derive(Debug)]
pub(super) struct Grant {
    pub(super) user: Box<str>,
    pub(super) credential: Credential,
    /// Unix time in milliseconds.
    until_ms: i64,
}

/// The tickets of one session.
pub(super) struct Tickets<'a> {
    pub(super) authenticator: &'a dyn Authenticator,
    pub(super) mechanism: &'a Mechanism,
    pub(super) session: SessionId,
}

impl Tickets<'_> {
    pub(super) fn grant(&self, user: &str, credential: Credential, lifetime: Option<Duration>) -> Grant {
        Grant { user: user.into(), credential, until_ms: self.end_of(lifetime) }
    }

    fn end_of(&self, lifetime: Option<Duration>) -> i64 {
        let lifetime_ms = lifetime.and_then(|lifetime| i64::try_from(lifetime.as_millis()).ok());
        lifetime_ms.map_or(i64::MAX, |ms| self.authenticator.wall_ms().saturating_add(ms))
    }

    pub(super) fn issue(&self, Grant { user, credential, until_ms }: &Grant) -> Option<Vec<u8>> {
        let body = [&[BOUND][..], &until_ms.to_be_bytes(), user.as_bytes()].concat();
        let ticket = [&self.macs(&body, credential.as_bytes()).first()?[..], &body].concat();
        (ticket.len() <= MAX_TICKET_BYTES).then_some(ticket)
    }

    pub(super) fn verify(&self, ticket: &[u8]) -> Option<Grant> {
        let (presented, body): (&Mac, _) = ticket.split_first_chunk()?;
        let (user, until_ms) = if let [BOUND, rest @ ..] = body {
            rest.split_first_chunk().map(|(until_ms, user)| (user, i64::from_be_bytes(*until_ms)))?
        } else {
            (body, self.end_of(self.mechanism.logins_expire().then_some(ASSUMED_LIFETIME)))
        };
        let user = str::from_utf8(user).ok()?;
        let is_authentic =
            |it: &Credential| self.macs(body, it.as_bytes()).iter().any(|mac| mac.ct_eq(presented).into());
        let credential = self.mechanism.credentials(user).into_iter().find(is_authentic)?;
        (self.authenticator.wall_ms() < until_ms).then(|| Grant { user: user.into(), credential, until_ms })
    }

    fn macs(&self, body: &[u8], credential: &[u8]) -> Vec<Mac> {
        // The marker also ends the user's name, so that no two tickets have the same message.
        let secret =
            if body.first() == Some(&BOUND) { [&[BOUND][..], credential].concat() } else { Vec::new() };
        self.authenticator
            .macs(&[b"ostler login ticket\0", &self.session.0.to_be_bytes()[..], body, &secret].concat())
    }
}

#[cfg(test)]
mod tests {
    use ostler_sasl::ServerSettings;
    use ostler_sasl::jaas::JaasFile;
    use sha2::Digest as _;

    use super::*;

    /// A server's secrets, clock and users, and a session.
    #[derive(Clone, Copy)]
    struct Server(&'static [&'static str], i64, &'static str, i64);

    const ISSUER: Server = Server(&["old"], 1_000, r#"user_bob="his""#, 7);

    impl Authenticator for Server {
        fn macs(&self, message: &[u8]) -> Vec<Mac> {
            self.0
                .iter()
                .map(|secret| sha2::Sha256::digest([secret.as_bytes(), message].concat()).into())
                .collect()
        }

        fn wall_ms(&self) -> i64 {
            self.1
        }
    }

    impl Server {
        fn with<T>(self, act: impl FnOnce(Tickets<'_>) -> T) -> T {
            let text = format!(r#"Server {{ DigestLoginModule required user_root="his" {}; }};"#, self.2);
            let file = JaasFile::parse(&text, &|_| None).unwrap();
            let mechanism =
                &Mechanism::of_server(file.section("Server").unwrap(), &ServerSettings::default()).unwrap();
            act(Tickets { authenticator: &self, mechanism, session: SessionId(self.3) })
        }

        fn issue(self, is_bound: bool) -> Option<Vec<u8>> {
            if !is_bound {
                let mac = self.macs(b"ostler login ticket\0\0\0\0\0\0\0\0\x07bob")[0];
                return Some([&mac[..], b"bob"].concat());
            }
            self.with(|tickets| {
                tickets.issue(&tickets.grant(
                    "bob",
                    tickets.mechanism.credentials("bob")[0],
                    Some(Duration::from_secs(1)),
                ))
            })
        }

        fn accepts(self, ticket: &[u8]) -> bool {
            self.with(|tickets| tickets.verify(ticket).is_some())
        }
    }

    #[test]
    fn a_ticket_is_valid_only_while_a_login_of_its_session_would_succeed() {
        let Server(secrets, now, users, session) = ISSUER;
        let tickets = [true, false].map(|is_bound| ISSUER.issue(is_bound).unwrap());
        for (case, server, expected) in [
            ("a rotation", Server(&["new", "old"], now + 999, users, session), [true, true]),
            ("another secret", Server(&["new"], now, users, session), [false, false]),
            ("another session", Server(secrets, now, users, 8), [false, false]),
            ("a removed user", Server(secrets, now, "", session), [false, false]),
            ("a new password", Server(secrets, now, r#"user_bob="new""#, session), [false, true]),
            (
                "an overlap",
                Server(secrets, now, r#"user_bob="new" old_user_bob="his""#, session),
                [true, true],
            ),
            ("expiry", Server(secrets, now + 1_000, users, session), [false, true]),
        ] {
            assert_eq!(tickets.each_ref().map(|ticket| server.accepts(ticket)), expected, "{case}");
        }
        assert_eq!(Server(&[], now, users, session).issue(true), None);
    }

    #[test]
    fn no_ticket_is_issued_that_would_not_fit_a_handshake() {
        let longest = MAX_TICKET_BYTES - (size_of::<Mac>() + 1 + size_of::<i64>());
        for (len, expected) in [(longest, Some(MAX_TICKET_BYTES)), (longest + 1, None)] {
            let user = "u".repeat(len);
            let server = Server(ISSUER.0, 0, format!(r#"user_{user}="his""#).leak(), 7);
            let ticket =
                server.with(|tickets| tickets.issue(&tickets.grant(&user, Credential::default(), None)));
            assert_eq!(ticket.map(|ticket| ticket.len()), expected);
        }
    }

    #[test]
    fn no_altered_ticket_is_valid() {
        for ticket in [true, false].map(|is_bound| ISSUER.issue(is_bound).unwrap()) {
            for at in 0..ticket.len() {
                let mut flipped = ticket.clone();
                flipped[at] ^= 1;
                let (start, rest) = ticket.split_at(at);
                assert!(!ISSUER.accepts(&flipped) && !ISSUER.accepts(start), "{at}");
                assert!(!ISSUER.accepts(&[start, b"root"].concat()), "{at}");
                assert!(at == 32 || !ISSUER.accepts(&[&ticket[..32], rest].concat()), "{at}");
            }
        }
    }
}

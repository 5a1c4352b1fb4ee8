//! Tries handshakes in memory. The peers' keys are not at hand, so their first message and their certificates are tried separately.

use std::sync::{Arc, LazyLock, PoisonError};
use std::time::SystemTime;

use rustls::pki_types::{CertificateDer, UnixTime};

use super::Stores;
use crate::certificate::CertificateInfo;
use crate::config::ClientAuth;
use crate::explain::{Refusal, Side, explain, not_accepted};
use crate::hello::ClientHello;
use crate::names::{is_for_host, may_be_server};
use crate::suites::cryptography;
use crate::trust::Purpose;

type Chain<'a> = &'a [CertificateDer<'a>];

/// Importing a public authority into the trust store would admit all of its certificates as clients.
const UNKNOWN_ISSUER: &str = "check its issuer and its intermediate certificates. If the clients trust them, a restart puts it into use";

const MAX_ANSWERS: usize = 1_000;

/// The first message of a client that offers everything. Making it costs a key pair.
static WIDEST_HELLO: LazyLock<Option<ClientHello>> =
    LazyLock::new(|| ClientHello::of(Arc::new(cryptography()), rustls::ALL_VERSIONS).ok());

impl Stores {
    /// Returns the reason why these stores, in the role `side`, would refuse a chain now. It calls the certificate "it".
    /// Host names are not checked.
    pub fn refusal(&self, chain: Chain<'_>, side: Side) -> Option<Refusal> {
        let purpose = match side {
            Side::Server if self.settings.client_auth == ClientAuth::None => return None,
            Side::Server => Purpose::CLIENT,
            Side::Client => Purpose::SERVER,
        };
        let trust = self.trust.as_ref()?;
        let without_remedy = |cause| Refusal { cause, remedy: String::new() };
        let Some((own, others)) = chain.split_first() else {
            return Some(without_remedy("it is missing".to_owned()));
        };
        Some(match trust.check(own, others, purpose, UnixTime::now()).err()? {
            rustls::Error::InvalidCertificate(error) => {
                not_accepted(&error, side.peer(), ["it", "this one"], &self.trust_store())
            }
            other => without_remedy(explain(&other, side, &self.trust_store())),
        })
    }

    /// Returns the first message that a client with these stores sends.
    pub fn hello(&self) -> &ClientHello {
        self.hello.get_or_init(|| ClientHello::of(self.provider.clone(), &self.versions).unwrap_or_default())
    }

    /// Whether a server with these stores finds a protocol, a cipher suite and a signature for the sender of this message.
    pub fn answers(&self, hello: &ClientHello) -> bool {
        let Some(offer) = ClientHello::offer_in(&hello.0) else { return false };
        let mut known = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() >= MAX_ANSWERS {
            known.clear();
        }
        *known.entry(offer).or_insert_with(|| {
            self.server_config().is_ok_and(|config| hello.is_answered_by(Arc::new(config)))
        })
    }

    /// Returns the cause and the remedy if no client at all could complete a handshake.
    pub fn refusal_of_all(&self) -> Option<String> {
        let widest = WIDEST_HELLO.as_ref()?;
        let store = self.settings.key_store.as_ref().filter(|_| !self.answers(widest))?;
        Some(format!(
            "{}: no TLS client can connect, because none of the enabled cipher suites fits this key; enable TLSv1.3, or a \
             suite with ECDSA for an EC key and with RSA for an RSA key",
            store.path.display()
        ))
    }

    /// Returns the cause and the remedy if these stores lack revocations of the `old` ones. An operator can drop all lists by removing both
    /// the setting and the file.
    pub fn missing_revocations(&self, old: &Stores) -> Option<String> {
        let loss = self.trust.as_ref()?.revoked.loss_since(&old.trust.as_ref()?.revoked)?;
        let Some(file) = &self.settings.revoked else {
            let file = old.settings.revoked.as_ref().filter(|file| file.exists())?.display();
            return Some(format!(
                "no setting names {file} any more; restore the setting, or delete that file too"
            ));
        };
        Some(format!(
            "{} {loss}; copy the current list again. Only a restart, against the advice of upgrade-check, drops a list",
            file.display()
        ))
    }

    pub fn revokes(&self, chain: Chain<'_>) -> bool {
        self.trust.as_ref().is_some_and(|trust| trust.revokes(chain))
    }

    /// Whether the trust store has nothing in common with the `old` one, and does not fit the own certificate either.
    pub fn has_unrelated_trust(&self, old: &Stores) -> bool {
        self.settings.client_auth != ClientAuth::None
            && !self.trusted().iter().any(|authority| old.trusted().contains(authority))
            && self.refusal(self.chain(), Side::Client).is_some()
            && old.refusal(old.chain(), Side::Client).is_none()
    }

    /// Describes the first certificate of a chain, and then the authorities that it depends on.
    pub fn describe(&self, chain: Chain<'_>) -> Vec<CertificateInfo> {
        let mut path = Vec::new();
        for certificate in chain {
            path.extend(CertificateInfo::read(certificate));
            if let Some(authority) = self.trust.as_ref().and_then(|trust| trust.issuer_of(certificate)) {
                path.extend((path.last() != Some(&authority)).then_some(authority));
                break;
            }
        }
        path
    }

    /// Returns a [refusal](Self::refusal) of the own certificate by a check that the `old` one passes, for peers whose trust stores
    /// are unknown. They reach this server at one of `hosts`. If they are servers too, `is_mutual` is set.
    pub fn regression(&self, old: &Stores, hosts: &[String], is_mutual: bool) -> Option<String> {
        let (now, new_own, old_own) = (SystemTime::now(), self.own.as_ref()?, old.own.as_ref()?);
        if old_own.ends < now || !is_mutual && self.chain() == old.chain() {
            return None;
        }
        let with_remedy = |refusal: Refusal| match is_mutual || refusal.remedy.is_empty() {
            true => refusal.to_string(),
            false => format!("{}; {UNKNOWN_ISSUER}", refusal.cause),
        };
        // Clients may know the server only by other names.
        let has_host = hosts.iter().any(|host| is_for_host(&old.chain()[0], host));
        let hosts = if has_host || is_mutual { hosts } else { &old_own.certificate.names };
        let faults = |stores: &Stores, certificate: &CertificateInfo| {
            let chain = stores.chain();
            // Clients may keep the old trust store.
            let is_trusted_elsewhere = !is_mutual && old.refusal(chain, Side::Client).is_none();
            [
                certificate
                    .out_of_date(now)
                    .map(|reason| format!("it {reason}; renew it, or check the clock")),
                (!may_be_server(&chain[0]))
                    .then(|| "its extended key usage lacks server authentication; issue another".to_owned()),
                stores.refusal(chain, Side::Client).filter(|_| !is_trusted_elsewhere).map(with_remedy),
                stores.refusal(chain, Side::Server).filter(|_| is_mutual).map(with_remedy),
                (!hosts.iter().any(|host| is_for_host(&chain[0], host)))
                    .then(|| format!("it is not for {}; issue one for this host", hosts.join(" or "))),
            ]
        };
        let mut both = faults(self, &new_own.certificate).into_iter().zip(faults(old, &old_own.certificate));
        both.find_map(|(new, old)| new.filter(|_| old.is_none()))
    }
}

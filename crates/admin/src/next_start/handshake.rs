//! Predicts whether two servers could link, from what each would present and require.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ostler_config::{QuorumSecurity, ServerConfig};
use ostler_datadir::recovery::directories;
use ostler_diagnosis::health::reason::Reason;
use ostler_peers::{Secrets, SharedSecrets};
use ostler_platform::tls::{Audience, fits_hosts};
use ostler_runtime::bootstrap::start_files::StartFiles;
use ostler_tls::rustls::pki_types::CertificateDer;
use ostler_tls::{ClientHello, Side, Stores, may_be_server};

use crate::handle::ServerHandle;
use crate::peer_query::Offer;

/// This server's side of a link, now or after a change.
#[derive(Clone)]
pub(super) struct Party {
    security: QuorumSecurity,
    stores: Option<Stores>,
    secrets: SharedSecrets,
    optional_secrets: SharedSecrets,
}

impl Offer {
    pub(super) fn chain(&self) -> Vec<CertificateDer<'static>> {
        self.chain.iter().filter_map(|text| Some(BASE64.decode(text).ok()?.into())).collect()
    }

    fn shares_secret(&self, other: &Offer) -> bool {
        let mut ours = self.proofs.iter().chain(&self.optional_proofs);
        ours.any(|proof| other.proofs.contains(proof) || other.optional_proofs.contains(proof))
    }

    /// Whether a server with these stores would answer its first message.
    fn is_answered_by(&self, stores: &Stores) -> bool {
        match BASE64.decode(&self.hello) {
            Ok(hello) if !hello.is_empty() => stores.answers(&ClientHello(hello)),
            _ => stores.cipher_suites().iter().any(|suite| self.cipher_suites.contains(suite)),
        }
    }
}

impl Party {
    pub(super) fn running(server: &ServerHandle) -> Party {
        let keys = server.metrics.certificates().get(Audience::Servers);
        let secrets = server.peers().map(|peers| peers.secrets()).unwrap_or_default();
        let party =
            Party::new(&server.config, keys.map(|keys| Stores::clone(&keys.current().stores)), secrets);
        Party {
            optional_secrets: server.peers().map(|peers| peers.optional_secrets()).unwrap_or_default(),
            ..party
        }
    }

    pub(super) fn next(config: &ServerConfig, files: &StartFiles) -> Result<Party, Reason> {
        let secrets = Secrets {
            configured: files.secrets.clone(),
            optional: Vec::new(),
            directory: Some(directories(&config.data).0),
        };
        let secrets = SharedSecrets::load(&secrets)
            .map_err(|error| Reason::parse(error).about("cannot read the stored quorum secret"))?;
        let party = Party::new(config, files.servers.as_ref().map(|set| Stores::clone(&set.stores)), secrets);
        Ok(Party { optional_secrets: SharedSecrets::of(&files.optional_secrets), ..party })
    }

    fn new(config: &ServerConfig, stores: Option<Stores>, secrets: SharedSecrets) -> Party {
        Party { security: config.quorum.clone(), stores, secrets, optional_secrets: SharedSecrets::default() }
    }

    pub(super) fn with_stores(&self, stores: &Stores) -> Party {
        Party { stores: Some(stores.clone()), ..self.clone() }
    }

    /// Returns the MAC of `value` under each secret, so that guessing the value requires a secret.
    pub(super) fn digests(&self, value: &[u8]) -> Vec<String> {
        digests(&self.secrets, value)
    }

    pub(super) fn offer(&self) -> Offer {
        let QuorumSecurity { has_tls, is_unified, secret_file, logins, .. } = &self.security;
        Offer {
            connects_with_tls: *has_tls,
            accepts_plaintext: *is_unified || !has_tls,
            chain: self.stores.iter().flat_map(Stores::chain).map(|der| BASE64.encode(der)).collect(),
            cipher_suites: self.stores.as_ref().map(Stores::cipher_suites).unwrap_or_default(),
            hello: self.stores.as_ref().map(|stores| BASE64.encode(&stores.hello().0)).unwrap_or_default(),
            proofs: self.digests(b""),
            optional_proofs: digests(&self.optional_secrets, b""),
            delivers_secret: secret_file.is_none() && logins.is_none(),
        }
    }

    /// Returns the cause and the remedy if this party, server `own`, would refuse server `other`, whose line has these `hosts`.
    pub(super) fn refusal(&self, own: i64, other: i64, theirs: &Offer, hosts: &[String]) -> Option<Reason> {
        const IN_STEPS: &str =
            "set portUnification=true on all servers before sslQuorum changes, and remove it only afterwards";
        let ours = self.offer();
        if theirs.connects_with_tls && ours.chain.is_empty() {
            return Some(Reason::new(
                format!("server {other} would connect with TLS, which server {own} does not accept"),
                IN_STEPS,
            ));
        }
        if !theirs.connects_with_tls && !ours.accepts_plaintext {
            return Some(Reason::new(
                format!("server {other} would connect in plaintext, but server {own} requires TLS"),
                IN_STEPS,
            ));
        }
        if !(ours.proofs.is_empty()
            || ours.shares_secret(theirs)
            || theirs.proofs.is_empty() && ours.delivers_secret)
        {
            return Some(Reason::new(
                format!("servers {own} and {other} would have no quorum secret in common"),
                "keep the old secret beside the new one until all servers have restarted, and turn quorum.auth.serverRequireSasl off before the other quorum.auth settings",
            ));
        }
        if theirs.connects_with_tls
            && self.stores.as_ref().is_some_and(|stores| !theirs.is_answered_by(stores))
        {
            return Some(Reason::new(
                format!(
                    "servers {own} and {other} would have no protocol, cipher suite and type of key in common"
                ),
                "compare their ssl.quorum settings",
            ));
        }
        let reason = self.certificate_refusal(theirs, hosts)?;
        Some(reason.about(format!("server {own} would refuse the certificate of server {other}")))
    }

    /// Returns the reason why this party could not link with server `other`, if that is set up like the `running` one.
    pub(super) fn conflict_with_twin(
        &self,
        running: &Party,
        own: i64,
        other: i64,
        hosts: &[String],
    ) -> Option<Reason> {
        let old = running.offer();
        if running.refusal(other, own, &old, hosts).is_some() {
            return None;
        }
        let is_revoked = self.stores.as_ref().is_some_and(|stores| stores.revokes(&old.chain()));
        let Reason { cause, remedy } = running
            .refusal(other, own, &self.offer(), hosts)
            .or_else(|| self.refusal(own, other, &old, &[]).filter(|_| !is_revoked))?;
        Some(Reason::new(
            format!("server {other} cannot be asked, and if it is set up like this one, {cause}"),
            remedy,
        ))
    }

    fn certificate_refusal(&self, theirs: &Offer, hosts: &[String]) -> Option<Reason> {
        let (stores, chain, names) = (self.stores.as_ref()?, theirs.chain(), self.security.names);
        let certificate = chain.first()?;
        let asks = stores.settings().client_auth != ostler_tls::ClientAuth::None;
        let roles = [
            (self.security.has_tls, Side::Client, names.connecting),
            (theirs.connects_with_tls && asks, Side::Server, names.accepting),
        ];
        roles.into_iter().filter(|role| role.0).find_map(|(_, side, verifies_name)| {
            stores
                .refusal(&chain, side)
                .map(|refusal| Reason::new(refusal.cause, refusal.remedy))
                .or_else(|| {
                    (!may_be_server(certificate))
                        .then(|| Reason::new("it is a client certificate", "issue another"))
                })
                .or_else(|| {
                    (verifies_name && !fits_hosts(certificate, hosts, names.looks_up)).then(|| {
                        Reason::new(
                            format!("it is not for {}", hosts.join(" or ")),
                            "issue one for that host",
                        )
                    })
                })
        })
    }
}

fn digests(secrets: &SharedSecrets, value: &[u8]) -> Vec<String> {
    let macs = secrets.authenticate(&[b"ostler comparison\0", value].concat());
    macs.iter().map(|mac| BASE64.encode(&mac[..12])).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ostler_peers::Secret;
    use ostler_tls::Authority;

    use super::*;

    const YEAR: Duration = Duration::from_secs(365 * 86_400);
    const TLS: &str = "sslQuorum=true";

    /// A server's settings, the issuer and the name of its certificate, the authorities that it trusts, and its secrets.
    type Server<'a> = (&'a str, usize, &'a str, &'a [usize], &'a [&'a str]);

    #[test]
    fn planned_changes_pass_and_skipped_steps_do_not() {
        let (dir, authorities) =
            (tempfile::tempdir().unwrap(), ["A", "B"].map(|name| Authority::new(name, YEAR).unwrap()));
        let party = |(lines, issuer, name, trusted, secrets): Server<'_>| {
            let at = dir.path().display();
            std::fs::write(
                format!("{at}/keys"),
                authorities[issuer].server(&[name.to_owned()], YEAR).unwrap().pem().reveal(),
            )
            .unwrap();
            std::fs::write(
                format!("{at}/trust"),
                String::from_iter(trusted.iter().map(|&it| authorities[it].trust_pem())),
            )
            .unwrap();
            let text = format!(
                "dataDir={at}\nclientPort=1\nssl.quorum.keyStore.location={at}/keys\nssl.quorum.trustStore.location={at}/trust\n{lines}"
            );
            let config =
                ostler_config::parse("zoo.cfg", text.as_bytes(), &Default::default()).unwrap().config;
            let secrets = Secrets {
                configured: secrets.iter().map(|text| Secret::new(text)).collect(),
                ..Secrets::default()
            };
            Party::new(
                &config,
                config.quorum.tls_in_use().map(|it| Stores::read(it, true).unwrap()),
                SharedSecrets::load(&secrets).unwrap(),
            )
        };
        let host = "10.0.0.1";
        let with = |lines: &'static str| -> Server<'_> { (lines, 0, host, &[0], &["old"]) };
        let cases: [(Server<'_>, Server<'_>, &str); 14] = [
            (
                with("sslQuorum=true\nssl.quorum.ciphersuites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"),
                with(TLS),
                "type of key in common",
            ),
            (with("portUnification=true"), with(""), ""),
            (with("portUnification=true\nsslQuorum=true"), with("portUnification=true"), ""),
            (with("portUnification=true\nsslQuorum=true"), with(""), "does not accept"),
            (with(TLS), with("portUnification=true"), "requires TLS"),
            ((TLS, 1, host, &[0, 1], &["old"]), (TLS, 0, host, &[0, 1], &["old"]), ""),
            (
                (TLS, 1, host, &[0, 1], &["old"]),
                with(TLS),
                "server 2 would refuse the certificate of server 1: it is signed",
            ),
            ((TLS, 1, host, &[1], &["old"]), (TLS, 0, host, &[0, 1], &["old"]), "server 1 would refuse"),
            ((TLS, 0, "10.0.0.2", &[0], &["old"]), with(TLS), "it is not for 10.0.0.1"),
            (
                with("sslQuorum=true\nssl.quorum.enabledProtocols=TLSv1.2"),
                with("sslQuorum=true\nssl.quorum.enabledProtocols=TLSv1.3"),
                "no protocol",
            ),
            (("", 0, host, &[0], &["new", "old"]), with(""), ""),
            (("", 0, host, &[0], &["new"]), with(""), "no quorum secret"),
            (("", 0, host, &[0], &[]), with(""), ""),
            (("", 0, host, &[0], &[]), with("quorum.secretFile=f"), "no quorum secret"),
        ];
        for (one, two, expected) in cases {
            let (a, b, hosts) = (party(one), party(two), [host.to_owned()]);
            assert_eq!(a.conflict_with_twin(&b, 1, 2, &hosts).is_none(), expected.is_empty());
            let found = b
                .refusal(2, 1, &a.offer(), &hosts)
                .or(a.refusal(1, 2, &b.offer(), &hosts))
                .map(String::from)
                .unwrap_or_default();
            assert!(
                found.contains(expected) && found.is_empty() == expected.is_empty(),
                "{one:?}, {two:?}: {found}"
            );
        }
    }
}

//! Compares the settings in which the members must agree (docs/reference/health.md, "Settings that must agree").

use std::collections::{BTreeMap, BTreeSet};

use ostler_diagnosis::health::listed;
use ostler_diagnosis::health::note::{Kind, Note};
use ostler_engine::AuthSettings;
use ostler_platform::tls::Audience;
use serde::{Deserialize, Serialize};

use super::handshake::Party;
use crate::credentials::{SUPER_DIGEST, secrets_of};
use crate::handle::ServerHandle;

/// A guarantee depends on the first three. The others decide whether a client that changes servers, or outlasts a leader, is treated alike.
const COMPARED: [&str; 20] = [
    "ostler.tickMs",
    "ostler.electionTicks",
    "minSessionTimeout",
    "maxSessionTimeout",
    "jute.maxbuffer",
    "skipACL",
    "enforceQuota",
    "extendedTypesEnabled",
    "reconfigEnabled",
    "sessionRequireClientSASLAuth",
    "enforce.auth.schemes",
    "allowSaslFailedClients",
    "security.auth_to_local",
    "kerberos.removeHostFromPrincipal",
    "kerberos.removeRealmFromPrincipal",
    "DigestAuthenticationProvider.enabled",
    "DigestAuthenticationProvider.digestAlg",
    "X509AuthenticationProvider.superUser",
    "ssl.clientAuth",
    "ssl.clientHostnameVerification",
];

/// The names under which the trusted and the revoked certificates are compared.
const STORES: [(Audience, [&str; 2]); 2] = [
    (Audience::Clients, ["the contents of ssl.trustStore.location", "the revocations of ostler.ssl.crlFile"]),
    (
        Audience::Servers,
        ["the contents of ssl.quorum.trustStore.location", "the revocations of ostler.ssl.quorum.crlFile"],
    ),
];

/// The settings of one server. One that it lacks, such as a TLS setting without TLS, is not compared.
#[derive(Clone, Default, Deserialize, Serialize)]
pub(super) struct Settings {
    values: BTreeMap<String, serde_json::Value>,
    /// For each quorum secret, by its proof: the digests of the credentials under it.
    digests: BTreeMap<String, BTreeMap<String, String>>,
}

impl Settings {
    pub(super) fn own(server: &ServerHandle, auth: &AuthSettings, running: &Party) -> Settings {
        let compared =
            || ostler_config::shown(&server.config).into_iter().filter(|(name, _)| COMPARED.contains(name));
        let mut own = Settings {
            values: compared().map(|(name, value)| (name.to_owned(), value)).collect(),
            digests: BTreeMap::new(),
        };
        for (audience, names) in STORES {
            let set = server.metrics.certificates().get(audience).map(|keys| keys.current());
            let values = set.as_ref().and_then(|set| set.stores.fingerprints()).into_iter().flatten();
            own.values.extend(
                names.into_iter().zip(values).map(|(name, value)| (name.to_owned(), value.as_str().into())),
            );
        }
        let proofs = running.digests(b"");
        for (name, value) in secrets_of(auth) {
            for (proof, digest) in proofs.iter().zip(running.digests(&[name.as_bytes(), &value].concat())) {
                own.digests.entry(proof.clone()).or_default().insert(name.to_owned(), digest);
            }
        }
        own
    }
}

/// Returns one note for the settings that divide the servers in the same way. It has no values, because it is public.
pub(super) fn differences(all: &BTreeMap<i64, Settings>) -> Vec<Note> {
    let mut proofs = all.values().flat_map(|settings| settings.digests.keys());
    let shared = proofs.find(|proof| all.values().all(|settings| settings.digests.contains_key(*proof)));
    let mut by_name: BTreeMap<&String, BTreeMap<String, Vec<i64>>> = BTreeMap::new();
    for (&id, Settings { values, digests }) in all {
        let digests =
            shared.into_iter().flat_map(|proof| &digests[proof]).map(|(name, digest)| (name, digest.clone()));
        for (name, value) in values.iter().map(|(name, value)| (name, value.to_string())).chain(digests) {
            by_name.entry(name).or_default().entry(value).or_default().push(id);
        }
    }
    // Each server may have its own super user, as with the Helm chart, and a trust store with its own certificate or without it.
    by_name.retain(|name, groups| {
        let is_trust_store = STORES.iter().any(|(_, [trusted, _])| *name == trusted);
        let may_be_own = *name == SUPER_DIGEST || is_trust_store && groups.len() > 2;
        !may_be_own || groups.values().any(|ids| ids.len() > 1)
    });
    let mut by_groups: BTreeMap<BTreeSet<Vec<i64>>, Vec<String>> = BTreeMap::new();
    for (name, groups) in by_name.into_iter().filter(|(_, groups)| groups.len() > 1) {
        by_groups.entry(groups.into_values().collect()).or_default().push(name.clone());
    }
    let note = |(groups, names): (BTreeSet<Vec<i64>>, Vec<String>)| {
        let group = |ids: &Vec<i64>| {
            format!(
                "server{} {}",
                if ids.len() == 1 { "" } else { "s" },
                listed(ids.iter().map(i64::to_string).collect())
            )
        };
        let groups = Vec::from_iter(groups.iter().map(group)).join(", another on ");
        Note::new(
            Kind::SettingsDiffer,
            format!("the members differ in {} (one value on {groups})", listed(names)),
            "make them equal, or finish the rolling change",
        )
    };
    by_groups.into_iter().map(note).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_comparable_values_differ() {
        let all = json!({
            "1": {"values": {"a": 1, "b": 1, "tls": 1}, "digests": {"new": {"c": "x", "d": "y"}, "old": {"c": "1", "d": "2"}}},
            "2": {"values": {"a": 1, "b": 1}, "digests": {"old": {"c": "1", "d": "2"}}},
            "3": {"values": {"a": 2, "b": 1, "tls": 1}, "digests": {"old": {"c": "1", "d": "3"}}},
        });
        let conditions: Vec<_> = differences(&serde_json::from_value(all).unwrap())
            .into_iter()
            .map(|note| note.condition())
            .collect();
        assert_eq!(
            conditions,
            ["the members differ in a and d (one value on servers 1 and 2, another on server 3)"]
        );
    }

    #[test]
    fn the_compared_settings_exist() {
        assert!(COMPARED.iter().all(|name| ostler_config::find(name).is_some()));
    }

    #[test]
    fn the_super_user_may_differ_on_all_servers_but_not_on_one() {
        for (digests, notes) in [(["a", "b", "c"], 0), (["a", "a", "c"], 1)] {
            let all = digests.map(|digest| {
                serde_json::from_value(json!({"values": {}, "digests": {"": {SUPER_DIGEST: digest}}}))
                    .unwrap()
            });
            assert_eq!(differences(&(1..).zip(all).collect()).len(), notes);
        }
    }
}

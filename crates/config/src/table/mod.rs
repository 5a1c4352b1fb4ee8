//! The table of all ZooKeeper and Ostler settings and how each is handled. It drives the `zoo.cfg` reader, the startup
//! warnings and `docs/reference/settings.md`.
//!
//! Names are ZooKeeper's, without the `zookeeper.` prefix of its system properties; a key matches with or without that
//! prefix. A name that ends in `*` is a wildcard row and matches every key with that prefix.

use ostler_values::Unit;
use ostler_values::common_mistakes::misspelt;

mod connections;
mod ensemble;
mod extensions;
mod quorum_tls;
mod security;
mod storage;
mod tls;

/// The settings that can shut someone out, each with the value that does not. A mistake in one of them prevents the start, because it could
/// leave a server open.
const RESTRICTIONS: &[(&str, &str)] = &[
    ("DigestAuthenticationProvider.enabled", "true"),
    ("admin.enableServer", "true"),
    ("admin.forceHttps", "false"),
    ("admin.needClientAuth", "false"),
    ("admin.serverAddress", "0.0.0.0"),
    ("allowSaslFailedClients", "true"),
    ("clientPortAddress", "0.0.0.0"),
    ("enforce.auth.enabled", "false"),
    ("enforce.auth.schemes", ""),
    ("metricsProvider.httpHost", "0.0.0.0"),
    ("ostler.jaasFile", ""),
    ("ostler.rootOwners", ""),
    ("ostler.ssl.crlFile", ""),
    ("ostler.ssl.quorum.crlFile", ""),
    ("quorum.auth.enableSasl", "false"),
    ("quorum.auth.learnerRequireSasl", "false"),
    ("quorum.auth.serverRequireSasl", "false"),
    ("quorum.secretFile", ""),
    ("secureClientPortAddress", "0.0.0.0"),
    ("sessionRequireClientSASLAuth", "false"),
    ("skipACL", "true"),
    ("ssl.ciphersuites", ""),
    ("ssl.clientAuth", "none"),
    ("ssl.clientHostnameVerification", "false"),
    ("ssl.enabledProtocols", ""),
    ("ssl.hostnameVerification", "false"),
    ("ssl.quorum.ciphersuites", ""),
    ("ssl.quorum.clientAuth", "none"),
    ("ssl.quorum.clientHostnameVerification", "false"),
    ("ssl.quorum.enabledProtocols", ""),
    ("ssl.quorum.hostnameVerification", "false"),
    ("sslQuorum", "false"),
];

/// The handling of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// The setting works as in ZooKeeper, or as described in its row.
    Honoured,
    /// The setting is accepted and ignored. This reason is logged at startup.
    NoEffect(&'static str),
    /// The server refuses to start, because ignoring the setting would be unsafe.
    Refused {
        /// The risk of ignoring the setting.
        why: &'static str,
        instead: &'static str,
        /// Values that change nothing and are therefore accepted. Compared ignoring case.
        harmless: &'static [&'static str],
    },
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// ZooKeeper's name for the setting, without `zookeeper.`.
    pub name: &'static str,
    /// Alternative names.
    pub aliases: &'static [&'static str],
    /// Whether the setting is honoured, ignored or refused.
    pub class: Class,
    /// The default: a literal value, or a description in parentheses if it depends on other settings.
    pub default: &'static str,
    /// Unit of the value, or its kind (`yes/no`, `path`, ...).
    pub unit: &'static str,
    /// Description for the reference. For an ignored or refused setting, its meaning in ZooKeeper.
    pub effect: &'static str,
    /// For an ignored setting, the values that match Ostler's behaviour and need no warning. Compared ignoring case.
    /// `None` means only the default.
    no_op_values: Option<&'static [&'static str]>,
}

impl Setting {
    const fn alias(self, aliases: &'static [&'static str]) -> Setting {
        Setting { aliases, ..self }
    }

    const fn no_op_values(self, values: &'static [&'static str]) -> Setting {
        Setting { no_op_values: Some(values), ..self }
    }

    /// Whether `value` matches Ostler's behaviour, so that no warning or error is needed.
    pub(crate) fn is_no_op(&self, value: &str) -> bool {
        let is = |other: &&str| other.eq_ignore_ascii_case(value);
        let no_op_values = match (self.class, self.no_op_values) {
            (Class::Honoured, _) => return true,
            (Class::Refused { harmless, .. }, _) => harmless,
            (Class::NoEffect(_), Some(no_op_values)) => no_op_values,
            (Class::NoEffect(_), None) => &[self.default],
        };
        // ZooKeeper reads any value but `no` as `yes` where that is the default, and any value but `true` as `false`.
        let is_no = ["no", "off", "0", ""].iter().any(is);
        no_op_values.iter().any(is)
            || self.unit == "yes/no" && no_op_values.contains(&"yes") && value != "no"
            || self.unit == "true/false" && no_op_values.contains(&"false") && is_no
    }

    /// Returns the unit of a size or a duration.
    pub(crate) fn measure(&self) -> Option<Unit> {
        match self.unit {
            "bytes" | "bytes/s" => Some(Unit::Bytes),
            "KiB" => Some(Unit::Kibibytes),
            "ms" => Some(Unit::Milliseconds),
            "s" => Some(Unit::Seconds),
            "hours" => Some(Unit::Hours),
            _ => None,
        }
    }

    /// Returns the part before the `*` of a wildcard row.
    pub fn prefix(&self) -> Option<&'static str> {
        self.name.strip_suffix('*')
    }
}

const fn honoured(
    name: &'static str,
    default: &'static str,
    unit: &'static str,
    effect: &'static str,
) -> Setting {
    Setting { name, aliases: &[], class: Class::Honoured, default, unit, effect, no_op_values: None }
}

const fn no_effect(
    name: &'static str,
    default: &'static str,
    unit: &'static str,
    effect: &'static str,
    reason: &'static str,
) -> Setting {
    Setting { name, aliases: &[], class: Class::NoEffect(reason), default, unit, effect, no_op_values: None }
}

/// The reason for refusing a setting, and the remedy.
#[derive(Clone, Copy)]
struct Refusal {
    why: &'static str,
    instead: &'static str,
}

const fn refused(
    name: &'static str,
    default: &'static str,
    unit: &'static str,
    effect: &'static str,
    harmless: &'static [&'static str],
    refusal: Refusal,
) -> Setting {
    let class = Class::Refused { why: refusal.why, instead: refusal.instead, harmless };
    Setting { name, aliases: &[], class, default, unit, effect, no_op_values: None }
}

const SECTIONS: [(&str, &[Setting]); 7] = [
    ("Data, log and tree", storage::SETTINGS),
    ("Listener, sessions and limits", connections::SETTINGS),
    ("TLS for clients", tls::SETTINGS),
    ("TLS between servers", quorum_tls::SETTINGS),
    ("Access, admin and audit", security::SETTINGS),
    ("Ensemble", ensemble::SETTINGS),
    ("Ostler-specific settings", extensions::SETTINGS),
];

/// The table in the order of the documentation: heading and rows.
pub fn sections() -> impl Iterator<Item = (&'static str, &'static [Setting])> {
    SECTIONS.into_iter()
}

fn settings() -> impl Iterator<Item = &'static Setting> {
    SECTIONS.iter().flat_map(|(_, settings)| settings.iter())
}

/// `key` without the prefix of ZooKeeper's system properties.
pub(crate) fn bare(key: &str) -> &str {
    key.strip_prefix("zookeeper.").unwrap_or(key)
}

/// The row for `key`: exact name or alias first, then the longest matching `prefix*`.
pub fn find(key: &str) -> Option<&'static Setting> {
    let key = bare(key);
    settings().find(|s| s.prefix().is_none() && (s.name == key || s.aliases.contains(&key))).or_else(|| {
        settings()
            .filter(|s| s.prefix().is_some_and(|prefix| key.len() > prefix.len() && key.starts_with(prefix)))
            .max_by_key(|s| s.name.len())
    })
}

pub(crate) fn is_restriction(name: &str) -> bool {
    RESTRICTIONS.iter().any(|row| row.0 == name)
}

/// Returns the value in lower case, and `true` or `false` for a word that a user may mean as such.
pub(crate) fn meaning(value: &str) -> String {
    match &*value.trim().to_ascii_lowercase() {
        "yes" | "on" | "1" => "true".to_owned(),
        "no" | "off" | "0" => "false".to_owned(),
        other => other.to_owned(),
    }
}

/// Whether someone might get in that `wanted` would shut out, if the setting is `actual` instead.
pub(crate) fn loses_restriction(name: &str, wanted: &str, actual: &str) -> bool {
    if name.ends_with(".enabledProtocols") || name.ends_with(".ciphersuites") {
        // The table shows a default in parentheses.
        let items = |list: &str| Vec::from_iter(list.trim_matches(['(', ')']).split(',').map(meaning));
        return !wanted.trim().is_empty() && items(actual).iter().any(|item| !items(wanted).contains(item));
    }
    RESTRICTIONS
        .iter()
        .any(|&(it, open)| it == name && ![open, &meaning(actual)].contains(&&*meaning(wanted)))
}

/// Whether a setting applies only to ensembles.
pub(crate) fn is_for_ensembles(setting: &Setting) -> bool {
    ensemble::SETTINGS.iter().any(|row| row.name == setting.name)
}

/// Whether a setting is listed as specific to Ostler.
pub(crate) fn is_extension(setting: &Setting) -> bool {
    extensions::SETTINGS.iter().any(|row| row.name == setting.name)
}

/// Returns the known name that `key` probably misspells.
pub fn suggest(key: &str) -> Option<String> {
    let key = bare(key);
    // A numbered key such as `server.1` is compared in its wildcard form.
    let number =
        key.rsplit_once('.').map(|(_, end)| end).filter(|end| end.bytes().all(|b| b.is_ascii_digit()));
    let names = settings().flat_map(|s| std::iter::once(s.name).chain(s.aliases.iter().copied()));
    let name = match number {
        Some(number) => misspelt(&format!("{}*", &key[..key.len() - number.len()]), names),
        None => misspelt(key, names),
    };
    Some(name?.replace('*', number.unwrap_or("*")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_name_has_one_row_and_every_row_says_what_it_is() {
        let mut seen = BTreeSet::new();
        for setting in settings() {
            for name in std::iter::once(&setting.name).chain(setting.aliases) {
                assert!(seen.insert(*name), "{name} has two rows");
                assert_eq!(bare(name), *name, "{name} is written without its prefix");
            }
            assert!(!setting.effect.is_empty() && !setting.unit.is_empty() && !setting.default.is_empty());
            match setting.class {
                Class::Honoured => {}
                Class::NoEffect(reason) => assert!(!reason.is_empty(), "{}", setting.name),
                Class::Refused { why, instead, .. } => {
                    assert!(!why.is_empty() && !instead.is_empty(), "{}", setting.name)
                }
            }
        }
    }

    #[test]
    fn every_restriction_is_honoured() {
        for (name, _) in RESTRICTIONS {
            assert!(
                find(name).is_some_and(|row| row.name == *name && row.class == Class::Honoured),
                "{name}"
            );
        }
    }

    #[test]
    fn the_most_specific_row_wins() {
        assert_eq!(find("tickTime").unwrap().name, "tickTime");
        assert_eq!(find("zookeeper.snapCount").unwrap().name, "snapCount");
        assert_eq!(find("ssl.crl").unwrap().name, "ssl.crl");
        assert_eq!(find("ssl.quorum.made.up").unwrap().name, "ssl.quorum.*");
        assert_eq!(find("ssl.made.up").unwrap().name, "ssl.*");
        assert_eq!(find("server.1").unwrap().name, "server.*");
        assert!(find("server.").is_none());
        assert!(find("server.*").is_some_and(|s| s.prefix().is_some()));
        assert!(find("ticktime").is_none(), "names are case sensitive, as in ZooKeeper");
    }

    #[test]
    fn a_misspelt_name_finds_its_neighbour() {
        for (typo, intended) in [
            ("ticktime", "tickTime"),
            ("maxClientConns", "maxClientCnxns"),
            ("dataDri", "dataDir"),
            ("zookeeper.snapcount", "snapCount"),
            ("4lw.command.whitelist", "4lw.commands.whitelist"),
            ("autopurge.purgeIntervall", "autopurge.purgeInterval"),
            ("sever.12", "server.12"),
        ] {
            assert_eq!(suggest(typo).as_deref(), Some(intended), "{typo}");
        }
        for other in ["adminPort", "jaasLoginRenew", "x", "", "quorum", "é.1"] {
            assert_eq!(suggest(other), None, "{other}");
        }
    }

    #[test]
    fn no_op_values_are_recognised() {
        for (name, value, is_no_op) in [
            ("forceSync", "yes", true),
            ("forceSync", "false", true),
            ("forceSync", "no", false),
            ("leaderServes", "true", true),
            ("leaderServes", "no", false),
            ("admin.httpVersion", "11", true),
            ("localSessionsEnabled", "false", true),
            ("localSessionsEnabled", "true", false),
            ("ssl.quorum.crl", "no", true),
            ("ssl.quorum.crl", "yes", false),
            ("weight.1", "1", true),
        ] {
            assert_eq!(find(name).unwrap().is_no_op(value), is_no_op, "{name}={value}");
        }
    }

    #[test]
    fn a_list_of_tls_versions_is_lost_only_if_another_would_be_allowed() {
        let (name, all) = ("ssl.enabledProtocols", find("ssl.enabledProtocols").unwrap().default);
        assert!(loses_restriction(name, "TLSv1.3", all) && loses_restriction(name, "TLSv1.3", "TLSv1.2"));
        assert!(!loses_restriction(name, "TLSv1.2, TLSv1.3", all));
        assert!(!loses_restriction(name, "TLSv1.2,TLSv1.3", "TLSv1.3"));
    }
}

//! Finds a client's entries in a long ACL. A multi may check one list tens of thousands of times.

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::{Acl, AuthId, Perms};

use super::{Network, Scheme, ip_scheme, names, sasl_scheme};

/// The permissions of a list, merged for each id.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Index {
    anyone: Perms,
    any_sasl: Perms,
    /// For each id that is compared as text, the position of one of its entries. Sorted by [`key`].
    by_name: Box<[(u32, Perms)]>,
    /// Sorted by network.
    by_network: Box<[(Network, Perms)]>,
    prefix_lengths: BTreeSet<u32>,
}

fn key(id: &AuthId) -> (&str, &str) {
    (&id.id, &id.scheme)
}

impl Index {
    pub(super) fn new(entries: &[Acl]) -> Index {
        let (mut anyone, mut any_sasl) = (Perms(0), Perms(0));
        let (mut by_name, mut by_network) = (BTreeMap::new(), BTreeMap::new());
        for (at, Acl { perms, id }) in entries.iter().enumerate() {
            let add = |merged: &mut Perms| *merged = *merged | *perms;
            match Scheme::named(&id.scheme) {
                None if names(id, &[]) => add(&mut anyone),
                None => {}
                Some(Scheme::Ip) => {
                    if let Some(network) = Network::parse(&id.id) {
                        add(by_network.entry(network).or_insert(Perms(0)));
                    }
                }
                Some(scheme @ (Scheme::Digest | Scheme::X509 | Scheme::Sasl)) => {
                    add(&mut by_name.entry(key(id)).or_insert((at as u32, Perms(0))).1);
                    if scheme == Scheme::Sasl {
                        add(&mut any_sasl);
                    }
                }
            }
        }
        Index {
            anyone,
            any_sasl,
            prefix_lengths: by_network.keys().map(|network| network.bits()).collect(),
            by_name: by_name.into_values().collect(),
            by_network: by_network.into_iter().collect(),
        }
    }

    /// Whether one of `entries`, from which the index was built, grants any of `wanted` to `auth`.
    pub(super) fn grants(&self, entries: &[Acl], wanted: Perms, auth: &[AuthId]) -> bool {
        let grants_network = |network: Network| {
            let found = self.by_network.binary_search_by_key(&network, |it| it.0);
            found.is_ok_and(|at| self.by_network[at].1.intersects(wanted))
        };
        let grants_identity = |id: &AuthId| match Scheme::named(&id.scheme) {
            Some(Scheme::Ip) => ip_scheme::address(&id.id).is_some_and(|address| {
                self.prefix_lengths
                    .iter()
                    .filter_map(|&bits| Network::around(address, bits))
                    .any(grants_network)
            }),
            Some(Scheme::Sasl) if id.id == sasl_scheme::SUPER => self.any_sasl.intersects(wanted),
            _ => {
                let found = self.by_name.binary_search_by_key(&key(id), |it| key(&entries[it.0 as usize].id));
                found.is_ok_and(|at| self.by_name[at].1.intersects(wanted))
            }
        };
        self.anyone.intersects(wanted) || auth.iter().any(grants_identity)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::super::{AclList, scan};
    use super::*;

    fn any_id() -> impl Strategy<Value = AuthId> {
        const NAMED: &[&str] = &["world", "digest", "x509", "sasl", "super", "other"];
        const ADDRESSES: &[&str] = &[
            "10.0.0.1",
            "010.0.0.1",
            "10.0.1.1",
            "10.0.0.9/24",
            "0.0.0.0/0",
            "::/0",
            "::1",
            "::/64",
            "::ffff:10.0.0.1",
            "host",
        ];
        prop_oneof![
            (select(NAMED), select(&["anyone", "super", "u:h"][..]))
                .prop_map(|(scheme, id)| AuthId::new(scheme, id)),
            select(ADDRESSES).prop_map(|id| AuthId::new("ip", id)),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        /// Servers of earlier releases scan the list, and must apply the log with the same results.
        #[test]
        fn the_index_agrees_with_a_scan(entries in vec((-1..33, any_id()), 0..12), auth in vec(any_id(), 0..4)) {
            let entries: Vec<Acl> = entries.into_iter().map(|(perms, id)| Acl { perms: Perms(perms), id }).collect();
            let index = Index::new(&entries);
            for wanted in (0..32).map(Perms) {
                prop_assert_eq!(index.grants(&entries, wanted, &auth), scan(&entries, wanted, &auth));
            }
        }
    }

    #[test]
    fn a_long_list_is_indexed() {
        let host = |n: u32| AuthId::new("ip", std::net::Ipv4Addr::from_bits(n).to_string());
        let list =
            AclList::from((0..500).map(|n| Acl { perms: Perms::READ, id: host(2 * n) }).collect::<Vec<_>>());
        assert!(list.0.index.is_some());
        assert!((0..1_000).all(|n| list.allows(Perms::READ, &[host(n)]) == (n % 2 == 0)));
    }
}

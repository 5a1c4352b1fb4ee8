//! Orders contenders by sequence number and selects the predecessor that each one watches. No I/O.

/// The access that a contender requests. Shared claims can be granted together, an exclusive one only alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Claim {
    Shared,
    Exclusive,
}

/// The text before the number in a contender's name, in the layouts of Curator and kazoo. Names without it do not
/// belong to contenders.
const MARKERS: [(&str, Claim); 6] = [
    ("lock-", Claim::Exclusive),
    ("latch-", Claim::Exclusive),
    ("__WRIT__", Claim::Exclusive),
    ("__READ__", Claim::Shared),
    ("__lock__", Claim::Exclusive),
    ("__rlock__", Claim::Shared),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Contender<'a> {
    name: &'a str,
    /// The number that the server has appended to the name.
    number: i32,
    claim: Claim,
}

impl<'a> Contender<'a> {
    fn parse(name: &'a str) -> Option<Contender<'a>> {
        MARKERS.iter().find_map(|&(marker, claim)| {
            let digits = &name[name.rfind(marker)? + marker.len()..];
            // Servers append the number as `%010d`, with a sign.
            let is_number = digits.len() >= 10 && !digits.starts_with('+');
            let number = digits.parse().ok().filter(|_| is_number)?;
            Some(Contender { name, number, claim })
        })
    }

    /// Returns the sequence distance from `other` to this contender; negative if this one is earlier. Sequence numbers
    /// wrap from 2^31-1 to -2^31. The result is correct as long as the oldest contender is at most 2^31 creations old.
    fn after(&self, other: &Contender<'_>) -> i32 {
        self.number.wrapping_sub(other.number)
    }
}

/// The position of a contender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Turn<'a> {
    /// No earlier contender blocks this one.
    Now,
    /// Only the named contender blocks this one. Later contenders cannot overtake.
    Next(&'a str),
    /// Several contenders block this one, and the named one is the last of them. Watching only that one causes a single
    /// wakeup, unless it withdraws early.
    After(&'a str),
    /// The contender's znode does not exist.
    Gone,
}

/// The position of `own` among `names`.
pub(crate) fn turn<'a>(names: &'a [String], own: &str) -> Turn<'a> {
    let Some(own) = Contender::parse(own).filter(|own| names.iter().any(|name| name == own.name)) else {
        return Turn::Gone;
    };
    let before = names.iter().filter_map(|name| Contender::parse(name)).filter(|other| {
        let excludes = own.claim == Claim::Exclusive || other.claim == Claim::Exclusive;
        excludes && other.after(&own) < 0
    });
    match (before.clone().count(), before.max_by_key(|other| other.after(&own))) {
        (1, Some(only)) => Turn::Next(only.name),
        (_, Some(last)) => Turn::After(last.name),
        (_, None) => Turn::Now,
    }
}

/// All contenders, in their order.
pub(crate) fn in_order(names: &[String]) -> Vec<&str> {
    let mut contenders: Vec<Contender<'_>> = names.iter().filter_map(|name| Contender::parse(name)).collect();
    if let Some(&any) = contenders.first() {
        contenders.sort_by_key(|contender| contender.after(&any));
    }
    contenders.into_iter().map(|contender| contender.name).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn names(names: &[&str]) -> Vec<String> {
        names.iter().map(|&name| name.to_owned()).collect()
    }

    #[test]
    fn the_lowest_number_is_first_in_all_layouts() {
        let names = names(&[
            "_c_7d8b6ab5-9b3a-4a6e-8d1f-0a1b2c3d4e5f-lock-0000000012",
            "ffd0f1b5c0f34b1c8a8b7d8e9f0a1b2c__lock__0000000009",
            "_c_00000000-0000-4000-8000-000000000000-lock-0000000010",
            "notes",
            "lock-without-a-number",
        ]);
        assert_eq!(turn(&names, &names[1]), Turn::Now);
        assert_eq!(turn(&names, &names[2]), Turn::Next(&names[1]));
        assert_eq!(turn(&names, &names[0]), Turn::After(&names[2]));
        assert_eq!(in_order(&names), [&names[1], &names[2], &names[0]]);
        assert_eq!(turn(&names, "_c_x-lock-0000000001"), Turn::Gone);
        assert_eq!(turn(&names, "notes"), Turn::Gone);
    }

    #[test]
    fn readers_wait_for_writers_and_writers_for_all() {
        for (read, write) in [("__READ__", "__WRIT__"), ("__rlock__", "__lock__")] {
            let name = |kind: &str, number: i32| format!("{number}{kind}{number:010}");
            let names: Vec<String> = [(read, 1), (read, 2), (write, 3), (write, 4), (read, 5), (read, 6)]
                .map(|(kind, number)| name(kind, number))
                .into();
            let turns: Vec<Turn<'_>> = names.iter().map(|own| turn(&names, own)).collect();
            assert_eq!(
                turns,
                [
                    Turn::Now,
                    Turn::Now,
                    Turn::After(&names[1]),
                    Turn::After(&names[2]),
                    Turn::After(&names[3]),
                    Turn::After(&names[3])
                ]
            );
        }
    }

    #[test]
    fn sequence_numbers_wrap_around() {
        let names =
            names(&["a-lock-2147483646", "b-lock-2147483647", "c-lock--2147483648", "d-lock--2147483647"]);
        assert_eq!(turn(&names, &names[0]), Turn::Now);
        assert_eq!(turn(&names, &names[1]), Turn::Next(&names[0]));
        for later in 2..4 {
            assert_eq!(turn(&names, &names[later]), Turn::After(&names[later - 1]));
        }
        assert_eq!(in_order(&names), names);
    }

    proptest! {
        /// Contenders leave in random order. One of the rest is always granted, an exclusive claim is never granted
        /// together with others, and only readers watch the same contender. A contender with a single predecessor is
        /// granted when that one leaves.
        #[test]
        fn one_contender_is_always_granted_and_exclusive_claims_never_share(
            claims in prop::collection::vec(any::<bool>(), 1..20),
            leaving in prop::collection::vec(any::<prop::sample::Index>(), 20),
            first in prop_oneof![Just(0), Just(i32::MAX - 5)],
        ) {
            let mut names: Vec<String> = claims
                .iter()
                .enumerate()
                .map(|(at, &shared)| {
                    let marker = if shared { "__READ__" } else { "__WRIT__" };
                    format!("_c_{at}-{marker}{:010}", first.wrapping_add(at as i32))
                })
                .collect();
            for leaves in leaving {
                let next: Vec<&String> =
                    names.iter().filter(|name| turn(&names, name) == Turn::Now).collect();
                prop_assert!(!next.is_empty());
                prop_assert!(next.len() == 1 || next.iter().all(|name| name.contains("__READ__")));
                for watched in &names {
                    let waits = |name: &&String| match turn(&names, name) {
                        Turn::Next(other) | Turn::After(other) => other == watched,
                        Turn::Now | Turn::Gone => false,
                    };
                    let watchers: Vec<&String> = names.iter().filter(waits).collect();
                    prop_assert!(watchers.len() <= 1 || watchers.iter().all(|name| name.contains("__READ__")));
                    let rest: Vec<String> = names.iter().filter(|name| *name != watched).cloned().collect();
                    for watcher in watchers {
                        let is_next = turn(&names, watcher) == Turn::Next(watched);
                        prop_assert_eq!(turn(&rest, watcher) == Turn::Now, is_next);
                    }
                }
                let at = leaves.index(names.len());
                names.remove(at);
                if names.is_empty() {
                    break;
                }
            }
        }
    }
}

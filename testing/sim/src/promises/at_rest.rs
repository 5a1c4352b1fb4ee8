//! Idle servers hold no resources: queues are empty, and the state of a request, connection or session is freed with
//! it. Otherwise a server would leak memory, or wait for capacity that is never released.

use std::collections::BTreeMap;

use super::{CheckResult, violation};

/// Number of consecutive polls in which a resource may be held, as by a heartbeat, a snapshot or the end of a session.
const MAX_POLLS: u32 = 10;

/// The states before the writes of proxied sessions are kept for up to 11 s, which is this many polls.
const PINNED: (&str, u32) = ("pins and old versions of znodes", 22);

/// A resource that a server holds: the server's index, the resource's name, and the count.
pub(crate) type Held = (usize, &'static str, usize);

#[derive(Debug, Default)]
pub(crate) struct AtRest {
    pub(crate) has_proxies: bool,
    /// For each resource, the number of consecutive polls in which it was held, up to the latest.
    polls: BTreeMap<(usize, &'static str), u32>,
}

impl AtRest {
    /// Checks the resources that idle servers hold.
    pub(crate) fn look(&mut self, held: &[Held]) -> CheckResult {
        let before = std::mem::take(&mut self.polls);
        for &(server, what, count) in held {
            let polls = before.get(&(server, what)).map_or(1, |polls| polls + 1);
            let retention = if self.has_proxies && what == PINNED.0 { PINNED.1 } else { 0 };
            if polls > MAX_POLLS + retention {
                return violation!(AtRest, "idle server {} still holds {what}: {count}", server + 1);
            }
            self.polls.insert((server, what), polls);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transient_resources_are_not_leaks() {
        let mut check = AtRest::default();
        for _ in 0..MAX_POLLS {
            check.look(&[(1, "requests", 1)]).unwrap();
        }
        check.look(&[(1, "effects", 1), (2, "requests", 1)]).unwrap();
        for _ in 0..MAX_POLLS {
            check.look(&[(1, "requests", 1)]).unwrap();
        }
        assert!(check.look(&[(1, "requests", 1)]).is_err());
    }
}

//! Idle servers hold no resources: queues are empty, and the state of a request, connection or session is freed with
//! it. Otherwise a server would leak memory, or wait for capacity that is never released.

use std::collections::BTreeMap;

use super::{Verdict, broken};

/// Number of consecutive polls in which a resource may be held, as by a heartbeat, a snapshot or the end of a session.
const PATIENCE: u32 = 10;

/// A resource that a server holds: the server's index, the resource's name, and the count.
pub(crate) type Held = (usize, &'static str, usize);

#[derive(Debug, Default)]
pub(crate) struct AtRest {
    /// For each resource, the number of consecutive polls in which it was held, up to the latest.
    looks: BTreeMap<(usize, &'static str), u32>,
}

impl AtRest {
    /// Checks the resources that idle servers hold.
    pub(crate) fn look(&mut self, held: &[Held]) -> Verdict {
        let before = std::mem::take(&mut self.looks);
        for &(server, what, count) in held {
            let looks = before.get(&(server, what)).map_or(1, |looks| looks + 1);
            if looks > PATIENCE {
                return broken!(AtRest, "idle server {} still holds {what}: {count}", server + 1);
            }
            self.looks.insert((server, what), looks);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_and_goes_is_no_leak() {
        let mut judge = AtRest::default();
        for _ in 0..PATIENCE {
            judge.look(&[(1, "requests", 1)]).unwrap();
        }
        judge.look(&[(1, "effects", 1), (2, "requests", 1)]).unwrap();
        for _ in 0..PATIENCE {
            judge.look(&[(1, "requests", 1)]).unwrap();
        }
        assert!(judge.look(&[(1, "requests", 1)]).is_err());
    }
}

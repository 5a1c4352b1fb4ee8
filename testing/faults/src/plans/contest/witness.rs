//! Observes when sessions end. Their own clients may learn of that much later, or never.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use crate::plans::session::Session;
use crate::timeline::Timeline;

/// Each session has an ephemeral child of this znode, named `SESSION_IN_HEX-NUMBER`.
pub const MARKERS: &str = "/contest/sessions";
const INTERVAL: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Witness {
    /// The pzxid and the sessions of the newest listing.
    zxid: i64,
    alive: BTreeSet<u64>,
    pub gone: BTreeMap<u64, Duration>,
}

impl Witness {
    fn note(&mut self, names: &[String], zxid: i64, now: Duration) {
        if zxid > self.zxid {
            let alive = names
                .iter()
                .filter_map(|name| u64::from_str_radix(name.split_once('-')?.0, 16).ok())
                .collect();
            for &session in self.alive.difference(&alive) {
                self.gone.entry(session).or_insert(now);
            }
            (self.zxid, self.alive) = (zxid, alive);
        }
    }
}

pub async fn observe(
    witness: Rc<RefCell<Witness>>,
    mut session: Session,
    timeline: Timeline,
) -> io::Result<()> {
    loop {
        if let Ok((names, stat)) = session.client().await.get_children(MARKERS).await {
            witness.borrow_mut().note(&names, stat.pzxid, timeline.elapsed());
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_from_a_server_that_lags_ends_no_session() {
        let mut witness = Witness::default();
        witness.note(&["a-0".into(), "b-0".into()], 5, Duration::from_secs(1));
        witness.note(&["a-0".into()], 4, Duration::from_secs(2));
        witness.note(&["b-0".into()], 6, Duration::from_secs(3));
        assert_eq!(witness.gone, [(0xa, Duration::from_secs(3))].into());
    }
}

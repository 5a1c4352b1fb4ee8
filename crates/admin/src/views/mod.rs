//! Data that is gathered from the state and from all members on request, and cached because consoles poll it.

mod cache;
pub(crate) mod details;
pub(crate) mod hot;
pub(crate) mod losses;
pub(crate) mod reconfigurations;
pub(crate) mod sessions;
pub(crate) mod sessions_by_path;
pub(crate) mod subtree_sizes;

use std::time::Duration;

use ostler_diagnosis::load::Breakdown;

use self::cache::Cached;
use self::details::Details;
use crate::handle::ServerHandle;
use crate::health::overview::Overview;
use crate::history::charts::Charts;
use crate::history::timeline::Timeline;
use crate::peer_query::{NoAnswer, Replies};

pub(crate) struct Caches {
    pub(crate) overview: Cached<Overview>,
    pub(crate) charts: Cached<Charts>,
    /// The peers that did not contribute to the last update of the journal for `timeline`.
    pub(crate) synchronized: Cached<Vec<NoAnswer>>,
    pub(crate) timeline: Cached<Timeline>,
    pub(crate) sessions: Cached<sessions::EnsembleSessions>,
    pub(crate) losses: Cached<losses::EnsembleLosses>,
    pub(crate) hot: Cached<hot::EnsembleLoad>,
    pub(crate) load: Cached<Replies<Breakdown>>,
    pub(crate) sizes: Cached<subtree_sizes::Sizes>,
    details: Cached<Details>,
    watched: Cached<Vec<hot::Watched>>,
    counts: hot::RequestCounts,
}

impl Caches {
    pub(crate) fn new() -> Caches {
        let seconds = Duration::from_secs;
        Caches {
            overview: Cached::fixed(seconds(1)),
            charts: Cached::fixed(seconds(2)),
            synchronized: Cached::fixed(seconds(1)),
            timeline: Cached::new(seconds(1)),
            sessions: Cached::new(seconds(1)),
            losses: Cached::new(seconds(2)),
            hot: Cached::new(seconds(2)),
            load: Cached::fixed(seconds(1)),
            sizes: Cached::new(seconds(60)),
            details: Cached::new(seconds(1)),
            watched: Cached::new(seconds(30)),
            counts: hot::RequestCounts::default(),
        }
    }

    pub(crate) fn own_details(&self, server: &ServerHandle) -> Details {
        Details::clone(&self.details.get(|| Details::gather(server)))
    }

    pub(crate) fn own_load(&self, server: &ServerHandle) -> hot::ServerLoad {
        hot::ServerLoad::gather(server, &self.counts, &self.watched)
    }
}

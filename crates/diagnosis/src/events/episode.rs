//! Joins the observations of one subject, from any servers, that belong to one event.

use super::Span;
use super::journal::Journal;
use super::observation::Observation;

pub(super) struct Episode<'j, T> {
    pub(super) first: &'j Observation,
    pub(super) subject: T,
    pub(super) span: Span,
    /// The observers, sorted.
    pub(super) servers: Vec<i64>,
}

/// Groups the observations for which `read` returns a subject and a period. Each joins the last episode that it `continues`,
/// and `merge` then adds its subject to that episode's.
pub(super) fn episodes<'j, T>(
    journal: &'j Journal,
    read: impl Fn(&'j Observation) -> Option<(T, Span)>,
    continues: impl Fn(&Episode<'j, T>, &T, Span) -> bool,
    merge: impl Fn(&mut T, T),
) -> Vec<Episode<'j, T>> {
    let mut observations: Vec<_> =
        journal.observations().filter_map(|seen| Some((seen, read(seen)?))).collect();
    observations.sort_by_key(|(seen, _)| seen.at_ms);
    let mut episodes: Vec<Episode<'j, T>> = Vec::new();
    for (seen, (subject, span)) in observations {
        match episodes.iter_mut().rfind(|known| continues(known, &subject, span)) {
            Some(known) => {
                merge(&mut known.subject, subject);
                known.span.extend(span);
                if let Err(at) = known.servers.binary_search(&seen.server) {
                    known.servers.insert(at, seen.server);
                }
            }
            None => episodes.push(Episode { first: seen, subject, span, servers: vec![seen.server] }),
        }
    }
    episodes
}

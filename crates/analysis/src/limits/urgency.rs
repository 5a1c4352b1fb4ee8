//! The place of a limit among the problems (docs/reference/health.md, "The order of problems").

use ostler_diagnosis::health::note::Note;
use ostler_diagnosis::health::urgency::{Stage, Urgency};

use super::{Limit, LimitKind};

const SOON_S: u64 = 7 * 86_400;

impl Limit {
    pub(super) fn urgency(&self) -> Urgency {
        use LimitKind::*;
        let seconds_left = match self.kind {
            // The session has survived, and nothing tells when it will not.
            Silence | OldPassword => None,
            // Current releases of ClickHouse are unharmed, and the release is unknown.
            BlockNumbers if self.left == 0 => return Urgency::new(Stage::AnyTime, None, usize::MAX),
            _ if self.left == 0 => Some(0),
            _ => self.seconds_left,
        };
        let stage = match self.kind {
            _ if seconds_left.is_none_or(|seconds| seconds > SOON_S) => Stage::Later,
            ClientCertificate | Xids | RequestSize | Silence | OldPassword => Stage::SoonForClient,
            _ => Stage::Soon,
        };
        Urgency::new(stage, seconds_left, self.kind as usize)
    }
}

/// Gives a server's `notes` one for each kind of its `limits`, with the urgency of the first entry. The notes in `srvr` have no
/// times of limits.
pub fn rank_notes(notes: &mut Vec<Note>, limits: &[Limit]) {
    let mut limits = Vec::from_iter(limits.iter().filter(|limit| !limit.is_distant));
    limits.sort_by_key(|limit| (limit.kind, limit.urgency()));
    limits.dedup_by_key(|limit| limit.kind);
    for limit in limits {
        match notes.iter_mut().find(|note| limit.kind.is_noted_by(note)) {
            Some(note) => note.urgency = limit.urgency(),
            None => notes.push(Note { urgency: limit.urgency(), ..limit.kind.note() }),
        }
    }
}

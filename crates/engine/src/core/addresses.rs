//! Keeps the table of addresses and the membership in step (decision 28).
//!
//! Invariant: no table follows the membership until a leader has compared that with the tables. So a new leader that has followed none does not
//! serve before.

use ostler_tree::{Command, Membership, Settings, State};
use ostler_types::time::{Millis, MonoTime};
use ostler_types::{LogIndex, NodeId, Term, Zxid};

use super::effects::Effects;
use super::peers::Peers;
use super::pending_change::abandon_pending;
use super::settings::CoreSettings;
use crate::address_book::{Correction, SharedAddressBook, TableReport};
use crate::peer::PeerFrame;

/// Time in which running servers link with each other. It is above the longest pause between two dials.
const LINKING_MS: Millis = Millis(1_000);
/// A server that has had no contact with a serving leader for this long borrows lines. Contacts are 100 ms apart.
const BORROW_AFTER_MS: Millis = Millis(500);

#[derive(Debug, Default)]
pub(super) struct Addresses {
    followed_at: Option<MonoTime>,
    /// The term in which this server has applied its first entry as the leader.
    leading_in: Option<Term>,
    /// The time since which the leader has seen a difference.
    differs_since: Option<MonoTime>,
    /// The version and the pending change of the membership for which it has proposed a correction.
    corrected: Option<(Zxid, Option<LogIndex>)>,
}

impl Addresses {
    /// Handles a contact with a serving leader, whose commit index is applied.
    pub(super) fn follow(&mut self, book: &SharedAddressBook, state: &State, now: MonoTime) {
        self.followed_at = Some(now);
        book.lock().follow(state.membership());
    }

    /// Borrows lines if there is no leader, and reports a changed table.
    pub(super) fn tick(&self, book: &SharedAddressBook, peers: &Peers, effects: &mut Effects, now: MonoTime) {
        let mut book = book.lock();
        if self.followed_at.is_none_or(|at| now.since(at) >= BORROW_AFTER_MS) {
            book.borrow();
        }
        if let Some(frame) = book.take_report().map(|report| PeerFrame::Table(Box::new(report))) {
            peers.links_up().for_each(|(node, _)| send(&frame, node, peers, effects));
        }
    }

    pub(super) fn linked(book: &SharedAddressBook, node: NodeId, peers: &Peers, effects: &mut Effects) {
        send(&PeerFrame::Table(Box::new(book.lock().report())), node, peers, effects);
    }

    pub(super) fn is_leading_in(&self, term: Term) -> bool {
        self.leading_in == Some(term)
    }

    /// Returns `Ok` if the leader of `term` has nothing to correct, and otherwise the commands that it must propose now. It `is_new` until then.
    pub(super) fn review(
        &mut self,
        (term, is_new): (Term, bool),
        (state, settings): (&State, &CoreSettings),
        nonce: u64,
        now: MonoTime,
    ) -> Result<(), Vec<Command<'static>>> {
        if self.leading_in.replace(term) != Some(term) {
            (self.differs_since, self.corrected) = (None, None);
        }
        let members = state.membership();
        let Some(book) = settings.address_book.as_ref().filter(|_| !settings.is_standalone) else {
            return Ok(());
        };
        let book = &mut *book.lock();
        book.observe(members);
        // A single server may have no members yet, or another id. A failover must not wait for lines that are only other names.
        if !book.is_member() || is_new && book.has_followed() {
            return Ok(());
        }
        let position = (members.version, members.pending.as_ref().map(|pending| pending.begun));
        if self.corrected == Some(position) {
            return Err(Vec::new());
        }
        let Some(Correction { lines, deployment, has_unlisted_change, awaits_own_line }) = book.correction()
        else {
            self.differs_since = None;
            return Err(Vec::new());
        };
        // A pending change may have the addresses of the original, or undo an edit.
        let abandons = is_new && (has_unlisted_change || deployment.is_none());
        let differs = !lines.is_empty() || abandons;
        // An election can overtake the report which shows that the leader itself has moved.
        let may_differ = differs || is_new && awaits_own_line;
        // A sole voter must not wait, or the first server that joins it would follow the old line.
        if may_differ
            && now.since(*self.differs_since.get_or_insert(now)) < LINKING_MS
            && members.voters.len() > 1
        {
            return Err(Vec::new());
        }
        if !differs {
            self.differs_since = None;
            return Ok(());
        }
        (self.differs_since, self.corrected) = (None, Some(position));
        let mut commands = Vec::from_iter(abandon_pending(members).filter(|_| abandons));
        if !lines.is_empty() {
            let raised = Settings { feature_level: Settings::RELOCATIONS, ..settings.replicated };
            commands.extend(
                (state.settings().feature_level < raised.feature_level).then_some(Command::Configure(raised)),
            );
            let deployment = deployment.unwrap_or_else(|| deployment_id(members, nonce));
            commands.push(Command::Relocate { version: members.version, deployment, lines });
        }
        Err(commands)
    }
}

fn send(frame: &PeerFrame, node: NodeId, peers: &Peers, effects: &mut Effects) {
    if peers.link(node).is_some_and(|link| link.version >= TableReport::SINCE_VERSION) {
        effects.send_or_disconnect(node, frame);
    }
}

/// `nonce` is random for each process.
fn deployment_id(members: &Membership, nonce: u64) -> u64 {
    (nonce ^ members.version.0.cast_unsigned()).max(1)
}

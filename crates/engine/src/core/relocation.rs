//! Keeps a new leader from serving until the membership has the addresses that are in use (decision 28).
//!
//! Invariant: at most one relocation is proposed in each term before the leader serves.

use ostler_tree::{Command, Membership, ServerLines, Settings, State};
use ostler_types::Term;
use ostler_types::time::{Millis, MonoTime};

use super::pending_change::abandon_pending;
use super::settings::CoreSettings;
use crate::address_book::Verdict;

/// Time in which the running members link with a new leader. It is above the longest pause between two dials.
const LINKING_MS: Millis = Millis(1_000);

#[derive(Debug, Default)]
pub(super) struct Relocation {
    waiting: Option<Waiting>,
}

/// A leader that has applied the first entry of its term.
#[derive(Debug)]
struct Waiting {
    term: Term,
    since: MonoTime,
    /// The id of the deployment that it has proposed.
    proposed: Option<u64>,
}

impl Relocation {
    pub(super) fn is_waiting_in(&self, term: Term) -> bool {
        self.waiting.as_ref().is_some_and(|waiting| waiting.term == term)
    }

    /// Returns `Ok` if the leader of `term` may serve, and otherwise the commands that it must propose now.
    pub(super) fn check(
        &mut self,
        term: Term,
        (state, settings): (&State, &CoreSettings),
        nonce: u64,
        now: MonoTime,
    ) -> Result<(), Vec<Command<'static>>> {
        let Some(book) = &settings.address_book else { return Ok(()) };
        let (book, members, logged) = (&mut *book.lock(), state.membership(), state.settings());
        book.observe(members);
        self.waiting.take_if(|waiting| waiting.term != term);
        let waiting = self.waiting.get_or_insert(Waiting { term, since: now, proposed: None });
        let verdict = match waiting.proposed {
            Some(id) if id == members.deployment.id => {
                book.accept();
                Verdict::Serve
            }
            Some(_) => Verdict::Wait,
            None => match book.moved_alone().filter(|_| !settings.is_standalone) {
                Some(lines) => Verdict::Relocate(lines),
                None => book.judge_election(now.since(waiting.since) >= LINKING_MS),
            },
        };
        match verdict {
            Verdict::Serve => {
                self.waiting = None;
                Ok(())
            }
            Verdict::Wait => Err(Vec::new()),
            Verdict::Relocate(lines) => {
                waiting.proposed = Some(deployment_id(members, nonce));
                Err(relocate_majority(members, (logged, settings), lines, nonce))
            }
        }
    }
}

/// Returns the commands with which a leader that has begun to lead corrects the stored addresses, if it must.
pub(super) fn correct_addresses(
    members: &Membership,
    (logged, settings): (&Settings, &CoreSettings),
    nonce: u64,
) -> Vec<Command<'static>> {
    let Some(book) = &settings.address_book else { return Vec::new() };
    let book = &mut *book.lock();
    book.observe(members);
    // The last server of an earlier release has gone.
    if let Verdict::Relocate(lines) = book.judge_election(true) {
        return relocate_majority(members, (logged, settings), lines, nonce);
    }
    let is_growing = members.pending.is_some() || members.voters_short_of_majority() > 0;
    let lines = is_growing.then(|| book.reached_elsewhere()).flatten();
    lines.map_or_else(Vec::new, |lines| relocate(members, (logged, settings), lines, nonce))
}

/// Also fails a pending change, whose target has the old addresses.
fn relocate_majority(
    members: &Membership,
    settings: (&Settings, &CoreSettings),
    lines: ServerLines,
    nonce: u64,
) -> Vec<Command<'static>> {
    abandon_pending(members).into_iter().chain(relocate(members, settings, lines, nonce)).collect()
}

fn relocate(
    members: &Membership,
    (logged, settings): (&Settings, &CoreSettings),
    lines: ServerLines,
    nonce: u64,
) -> Vec<Command<'static>> {
    let raised = Settings { feature_level: Settings::RELOCATIONS, ..settings.replicated };
    let raise = (logged.feature_level < raised.feature_level).then_some(Command::Configure(raised));
    let deployment = deployment_id(members, nonce);
    raise.into_iter().chain([Command::Relocate { version: members.version, deployment, lines }]).collect()
}

/// `nonce` is random for each process.
fn deployment_id(members: &Membership, nonce: u64) -> u64 {
    (nonce ^ members.version.0.cast_unsigned()).max(1)
}

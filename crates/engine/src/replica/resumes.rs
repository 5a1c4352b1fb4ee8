//! Predicts the outcome of this server's attaches from the entries that are not applied yet (invariant 5e).

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use ostler_fairness::SessionWork;
use ostler_tree::{SecretChange, State};
use ostler_types::{Generation, SessionId};

use super::{Handshake, Replica};
use crate::codec::command::{Key, key_in_log, timeout_of_attach};
use crate::shared::inbox::Published;

impl Replica {
    pub(crate) fn has_unaccepted_resumes(&self) -> bool {
        self.pending.handshakes(SessionWork::Resume.stream(self.slot)).any(|(_, _, is_accepted)| !is_accepted)
    }

    /// Lets new resumes follow the attaches among `next`, which are older. They would otherwise be refused, and only after a commit.
    pub(crate) fn follow_attaches<'e>(
        &self,
        handshakes: &mut [Handshake],
        next: impl Iterator<Item = (SessionId, &'e [u8])>,
    ) {
        let resumed = handshakes.iter().filter_map(|handshake| match handshake {
            Handshake::Attach { session, .. } => Some(*session),
            Handshake::Create { .. } => None,
        });
        let resumed: HashSet<_, FixedState> = resumed.collect();
        let attaches =
            successful_attaches(&self.state.read(), next.filter(|(session, _)| resumed.contains(session)));
        for handshake in handshakes {
            // A proxy's fence and a change of the secret were checked against the applied state.
            if let Handshake::Attach { session, seen, secret: SecretChange::None, .. } = handshake {
                while attaches.contains_key(&(*session, *seen)) {
                    *seen = seen.next();
                }
            }
        }
    }

    /// Notifies the connections whose attach will succeed if these ends and attaches are the next ones to be applied.
    pub(crate) fn accept_resumes<'e>(&mut self, next: impl Iterator<Item = (SessionId, &'e [u8])>) {
        let state = self.state.read();
        let mut attaches = successful_attaches(&state, next);
        let resumes = self.pending.handshakes(SessionWork::Resume.stream(self.slot));
        let accepted = resumes.filter_map(|(chunk, key, _)| {
            let Key::Attach(_, session, seen) = key else { return None };
            (attaches.remove(&(session, seen))? == key).then_some((chunk, session, seen.next()))
        });
        let accepted: Vec<_> = accepted.collect();
        let zxid = state.last_zxid();
        drop(state);
        for (chunk, session, generation) in accepted {
            if let Some(waiter) = self.pending.accept(chunk) {
                self.reply_to_waiter(waiter, |connection| Published::AttachAccepted {
                    connection,
                    session,
                    generation,
                    zxid,
                });
            }
        }
    }
}

/// Returns the attaches among `next` that are sure to succeed and keep the timeout, by their session and the generation that they replace.
fn successful_attaches<'e>(
    state: &State,
    next: impl Iterator<Item = (SessionId, &'e [u8])>,
) -> HashMap<(SessionId, Generation), Key, FixedState> {
    let (mut generations, mut attaches) = (HashMap::<_, _, FixedState>::default(), HashMap::default());
    for (session, command) in next {
        let current =
            generations.entry(session).or_insert_with(|| state.session(session).map(|row| row.generation));
        match key_in_log(command) {
            Some((key @ Key::Attach(_, _, seen), _)) if *current == Some(seen) => {
                // A resume is checked against the applied timeout, so neither it nor a later one may be answered early if that changes.
                let is_unchanged =
                    timeout_of_attach(command) == state.session(session).map(|row| row.timeout_ms);
                attaches.extend(is_unchanged.then_some(((session, seen), key)));
                *current = is_unchanged.then(|| seen.next());
            }
            Some((Key::Attach(..), _)) => {}
            _ => *current = None,
        }
    }
    attaches
}

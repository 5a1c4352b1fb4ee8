//! Predicts the outcome of this server's attaches from the entries that are not applied yet (invariant 5e).

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use ostler_fairness::SessionWork;
use ostler_types::SessionId;

use super::Replica;
use crate::command::{Key, key_in_log};
use crate::inbox::Published;

impl Replica {
    pub(crate) fn has_unaccepted_resumes(&self) -> bool {
        self.pending.handshakes(SessionWork::Resume.stream(self.slot)).any(|(_, _, is_accepted)| !is_accepted)
    }

    /// Notifies the connections whose attach will succeed if these ends and attaches are the next ones to be applied.
    pub(crate) fn accept_resumes<'e>(&mut self, next: impl Iterator<Item = (SessionId, &'e [u8])>) {
        // Only the first command for a session finds it as it is now.
        let mut first = HashMap::<_, _, FixedState>::default();
        for (session, command) in next {
            first.entry(session).or_insert_with(|| key_in_log(command).map(|(key, _)| key));
        }
        let state = self.state.read();
        let resumes = self.pending.handshakes(SessionWork::Resume.stream(self.slot));
        let accepted = resumes.filter_map(|(chunk, key, _)| {
            let Key::Attach(_, session, seen) = key else { return None };
            let is_first = first.get_mut(&session)?.take_if(|first| *first == key).is_some();
            (is_first && state.session(session)?.generation == seen).then_some((chunk, session, seen.next()))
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

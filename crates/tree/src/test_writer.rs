//! Applies the writes of one session to a state, for the tests of this and other crates.

use ostler_types::{Generation, NodeKind, Sequence, Slot, WriteId};

use crate::{AclEntry, Command, Operation, Outcome, State};

/// A session that numbers its writes.
pub struct WritingSession {
    last: WriteId,
}

impl WritingSession {
    /// Opens the first session of `server`.
    pub fn open(state: &mut State, server: Slot) -> WritingSession {
        let (boot, number, timeout_ms) = (1, 1, 10_000);
        state.apply(&Command::RegisterBoot { server, boot, nonce: 1 }, None);
        let create = Command::CreateSession { server, boot, number, timeout_ms, secret_hash: [0; 32] };
        let Outcome::SessionCreated { session, .. } = state.apply(&create, None) else { panic!() };
        WritingSession { last: WriteId { session, generation: Generation(1), sequence: Sequence(0) } }
    }

    /// Returns the command of the session's next write.
    pub fn command<'o>(&mut self, operation: Operation<'o>) -> Command<'o> {
        self.last.sequence = self.last.sequence.next();
        Command::Write { id: self.last, auth: &[], operation }
    }
}

/// A state with one session, which writes.
#[cfg(test)]
pub(crate) struct Writer {
    pub(crate) state: State,
    session: WritingSession,
}

#[cfg(test)]
impl Writer {
    pub(crate) fn new() -> Writer {
        let mut state = State::with_index_seed(7);
        state.begin_entry(ostler_types::Term(1), ostler_types::LogIndex(1), 0);
        Writer { session: WritingSession::open(&mut state, Slot(1)), state }
    }

    pub(crate) fn write(&mut self, operation: Operation<'_>) {
        self.changes_of(operation);
    }

    pub(crate) fn changes_of(&mut self, operation: Operation<'_>) -> Vec<crate::Change> {
        let mut changes = Vec::new();
        self.state.apply(&self.session.command(operation), Some(&mut changes));
        changes
    }

    pub(crate) fn create(&mut self, path: &str) {
        self.write(create(path, None));
    }
}

/// Creates a persistent znode that is open to all.
pub fn create<'o>(path: &'o str, data: Option<&'o [u8]>) -> Operation<'o> {
    let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
    Operation::Create { path, data, acl, flags: 0, kind, want_stat: false }
}

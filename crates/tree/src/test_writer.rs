//! Support for the unit tests of this crate.

use ostler_types::{Generation, LogIndex, NodeKind, Sequence, SessionId, Slot, Term, WriteId};

use crate::{AclEntry, Command, Operation, Outcome, State};

/// A state with one session, which writes.
pub(crate) struct Writer {
    pub(crate) state: State,
    session: SessionId,
    sequence: Sequence,
}

impl Writer {
    pub(crate) fn new() -> Writer {
        let mut state = State::with_index_seed(7);
        state.begin_entry(Term(1), LogIndex(1), 0);
        let (server, boot, number, timeout_ms) = (Slot(1), 1, 1, 10_000);
        state.apply(&Command::RegisterBoot { server, boot, nonce: 1 }, None);
        let create = Command::CreateSession { server, boot, number, timeout_ms, secret_hash: [0; 32] };
        let Outcome::SessionCreated { session, .. } = state.apply(&create, None) else { panic!() };
        Writer { state, session, sequence: Sequence(0) }
    }

    pub(crate) fn write(&mut self, operation: Operation<'_>) {
        self.changes_of(operation);
    }

    pub(crate) fn changes_of(&mut self, operation: Operation<'_>) -> Vec<crate::Change> {
        self.sequence = self.sequence.next();
        let id = WriteId { session: self.session, generation: Generation(1), sequence: self.sequence };
        let mut changes = Vec::new();
        self.state.apply(&Command::Write { id, auth: &[], operation }, Some(&mut changes));
        changes
    }

    pub(crate) fn create(&mut self, path: &str) {
        self.write(create(path));
    }
}

fn create(path: &str) -> Operation<'_> {
    let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
    Operation::Create { path, data: None, acl, flags: 0, kind, want_stat: false }
}

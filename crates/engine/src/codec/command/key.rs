//! The key by which a server recognizes its own commands in the log.

use ostler_fairness::SessionWork;
use ostler_tree::{Command, EndCause, EndCondition};
use ostler_types::{Generation, SessionId, Slot, WriteId};

use super::DecodedCommand;

/// Identifies a pending command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Key {
    /// A write or close of a session.
    Write(WriteId),
    /// A new session: server, boot and number in its lane.
    Create(Slot, u32, u64),
    /// An attach: the server, the session, and the generation that the server saw.
    Attach(Slot, SessionId, Generation),
    /// A server registers a boot.
    Register(Slot, u32, u64),
    /// An operator ends a session. If several operators end the same session, the first command to apply settles all of
    /// them.
    Kill(SessionId),
    /// A server closes an earlier session of a program that has restarted.
    Replace(SessionId, Generation),
}

impl Key {
    /// The key of a command that is being applied, if its kind has one.
    pub(crate) fn of(command: &DecodedCommand<'_>) -> Option<Key> {
        match command {
            DecodedCommand::Write { id, .. } => Some(Key::Write(*id)),
            DecodedCommand::Plain(command) | DecodedCommand::Explained(command, _) => {
                Key::of_command(command)
            }
        }
    }

    /// The stream of a command that has a ticket.
    pub(crate) fn stream(self) -> Option<u64> {
        match self {
            Key::Write(id) => Some(id.session.0.cast_unsigned()),
            Key::Create(server, ..) => Some(SessionWork::Open.stream(server)),
            Key::Attach(server, ..) => Some(SessionWork::Resume.stream(server)),
            Key::Register(..) | Key::Kill(_) | Key::Replace(..) => None,
        }
    }

    pub(crate) fn of_command(command: &Command<'_>) -> Option<Key> {
        Some(match *command {
            Command::Write { id, .. } | Command::Refused { id, .. } => Key::Write(id),
            Command::EndSession {
                session,
                condition: EndCondition::InSequence(generation, sequence),
                ..
            } => Key::Write(WriteId { session, generation, sequence }),
            Command::CreateSession { server, boot, number, .. } => Key::Create(server, boot, number),
            Command::Attach { server, session, seen, .. } => Key::Attach(server, session, seen),
            Command::RegisterBoot { server, boot, nonce } => Key::Register(server, boot, nonce),
            Command::EndSession { session, condition: EndCondition::Always, .. } => Key::Kill(session),
            Command::EndSession {
                session,
                condition: EndCondition::StillGeneration(generation),
                cause: EndCause::Replaced,
                ..
            } => Key::Replace(session, generation),
            _ => return None,
        })
    }
}

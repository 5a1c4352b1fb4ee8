//! Selects the write whose reply is lost.

use std::fmt;

use crate::effect::Effect;
use crate::names::{is_within, parent, pattern};

/// Sequential creates come first, because they are the hardest to retry correctly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Operation {
    SequentialCreate,
    Create,
    Delete,
    Update,
}

/// Writes that the same code of an application is likely to have sent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WriteKind {
    pub(crate) operation: Operation,
    parent_pattern: String,
}

/// An applied write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Write {
    pub(crate) kind: WriteKind,
    pub(crate) path: String,
    is_ephemeral: bool,
}

impl Write {
    pub(crate) fn of(effect: &Effect) -> Option<Write> {
        let (operation, is_ephemeral) = match effect {
            Effect::Created(creation) if creation.mode.is_sequential() => {
                (Operation::SequentialCreate, creation.mode.is_ephemeral())
            }
            Effect::Created(creation) => (Operation::Create, creation.mode.is_ephemeral()),
            Effect::Deleted(_) => (Operation::Delete, false),
            Effect::Updated(_) => (Operation::Update, false),
            _ => return None,
        };
        let path = effect.path()?;
        let kind = WriteKind { operation, parent_pattern: pattern(parent(path)) };
        Some(Write { kind, path: path.to_owned(), is_ephemeral })
    }
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.kind.operation {
            Operation::SequentialCreate | Operation::Create => "create",
            Operation::Delete => "delete",
            Operation::Update => "update",
        };
        write!(f, "{name} {}", self.path)
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Trap {
    /// Any write at or below this path.
    Within(String),
    Kind(WriteKind),
    /// An update of this znode.
    Update(String),
    /// The creation of an ephemeral znode whose parent has this pattern.
    EphemeralBelow(String),
}

impl Trap {
    pub(crate) fn catches(&self, write: &Write) -> bool {
        match self {
            Trap::Within(root) => is_within(&write.path, root),
            Trap::Kind(kind) => write.kind == *kind,
            Trap::Update(path) => write.kind.operation == Operation::Update && write.path == *path,
            Trap::EphemeralBelow(parent_pattern) => {
                write.is_ephemeral && write.kind.parent_pattern == *parent_pattern
            }
        }
    }
}

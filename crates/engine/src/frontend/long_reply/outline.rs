//! Validates a read request before its reply is built.

use ostler_tree::State;
use ostler_wire::keeper::{List, ListForm, Read, Reads, ReplyForm};
use ostler_wire::{DecodeError, Limits, OpCode};

/// Summary of a request. The reads stay encoded, which takes the least memory.
#[derive(Debug)]
pub(super) struct Outline {
    /// The opcode.
    pub(super) code: i32,
    pub(super) form: ReplyForm,
    /// Offsets of the reads that ask for a watch.
    pub(super) watching: Vec<usize>,
    /// Total encoded length of the reads that set a watch.
    pub(super) watch_bytes: usize,
    /// Offset of the first read that has not been validated.
    checked: usize,
}

impl Outline {
    pub(super) fn new(code: i32, is_keepers: bool) -> Outline {
        let multi = if is_keepers { ReplyForm::Keeper } else { ReplyForm::ZooKeeper };
        let form = if code == OpCode::MultiRead.code() { multi } else { ReplyForm::Single };
        Outline { code, form, watching: Vec::new(), watch_bytes: 0, checked: 0 }
    }

    /// Validates the reads that are new in `body`. After an error, call it again with more of the body.
    pub(super) fn extend(
        &mut self,
        body: &[u8],
        limits: Limits,
        max_watch_bytes: usize,
    ) -> Result<(), DecodeError> {
        let reads = Reads { code: self.code, body, limits };
        while let Some((read, next)) = reads.at(self.checked)? {
            let is_zookeepers =
                matches!(read, Read::GetData { .. } | Read::List(List { form: ListForm::Names, .. }));
            if self.form == ReplyForm::ZooKeeper && !is_zookeepers {
                self.form = ReplyForm::Keeper;
            }
            if read.wants_watch() {
                self.watch_bytes += next - self.checked;
                if self.watch_bytes <= max_watch_bytes {
                    self.watching.push(self.checked);
                }
            }
            self.checked = next;
        }
        // ZooKeeper's multiRead ignores the flags.
        if self.form == ReplyForm::ZooKeeper {
            (self.watching, self.watch_bytes) = (Vec::new(), 0);
        }
        Ok(())
    }
}

/// Whether validated reads reflect only complete commands, and miss no event if they set watches.
pub(super) fn is_settled(reads: Reads<'_>, state: &State) -> bool {
    state.is_settled()
        || reads.iter().map_while(Result::ok).all(|read| match read {
            Read::Exists { path, .. } | Read::GetData { path, .. } => state.is_settled_at(&path),
            Read::List(list) => !list.tells_of_children() && state.is_settled_at(&list.path),
            Read::ListRecursive { .. } => false,
        })
}

//! Compact storage for the changes of one large command.
//!
//! Watch events may be published only when the command is complete. Until then a [`Change`] takes more memory than the small znode
//! whose deletion it reports. Consecutive paths mostly share a prefix, so a packed change takes a few bytes.

use std::sync::Arc;

use ostler_types::{EventType, Zxid};

use crate::Change;
use crate::acl::AclList;

/// Target size of a block, so that growing never copies much.
const BLOCK_BYTES: usize = 64 << 10;
const EVENTS: [EventType; 4] = [
    EventType::NodeCreated,
    EventType::NodeDeleted,
    EventType::NodeDataChanged,
    EventType::NodeChildrenChanged,
];

/// Changes of one transaction, in order.
#[derive(Debug, Default)]
pub struct PackedChanges {
    zxid: Zxid,
    /// For each change: its event, the index of its ACL, the lengths of the shared prefix and of the rest of its path, and that rest.
    blocks: Vec<Vec<u8>>,
    acls: Vec<AclList>,
    /// For each event type, the index of its most recent ACL.
    last_acls: [usize; EVENTS.len()],
    /// The last path that was not a prefix of the one before it.
    reference: Vec<u8>,
}

impl PackedChanges {
    /// Whether there are no changes.
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Approximate memory use in bytes.
    pub fn bytes(&self) -> usize {
        self.blocks.iter().map(Vec::len).sum::<usize>() + size_of_val(&self.acls[..])
    }

    /// Appends a change of the same transaction.
    pub fn push(&mut self, Change { event, path, zxid, acl }: Change) {
        debug_assert!(self.is_empty() || self.zxid == zxid);
        self.zxid = zxid;
        let event = EVENTS.iter().position(|&known| known == event).expect("all events are listed");
        if self.acls.get(self.last_acls[event]).is_none_or(|last| last.as_ptr() != acl.as_ptr()) {
            self.last_acls[event] = self.acls.len();
            self.acls.push(acl);
        }
        let shared = path.bytes().zip(&self.reference).take_while(|(new, old)| new == *old).count();
        let rest = &path.as_bytes()[shared..];
        if self.blocks.last().is_none_or(|block| block.len() >= BLOCK_BYTES) {
            self.blocks.last_mut().into_iter().for_each(Vec::shrink_to_fit);
            self.blocks.push(Vec::new());
        }
        let block = self.blocks.last_mut().expect("a block was just pushed");
        for number in [event, self.last_acls[event], shared, rest.len()] {
            put_varint(block, number);
        }
        block.extend_from_slice(rest);
        update(&mut self.reference, shared, rest);
    }

    /// Returns the changes in order.
    pub fn unpack(self: Arc<Self>) -> impl Iterator<Item = Change> + Send {
        let (mut block, mut at, mut reference) = (0, 0, Vec::new());
        std::iter::from_fn(move || {
            if at == self.blocks.get(block)?.len() {
                (block, at) = (block + 1, 0);
            }
            let bytes = self.blocks.get(block)?;
            let [event, acl, shared, rest] = [(); 4].map(|()| take_varint(bytes, &mut at));
            update(&mut reference, shared, &bytes[at..at + rest]);
            at += rest;
            let path = str::from_utf8(&reference[..shared + rest]).expect("it was packed from a string");
            Some(Change {
                event: EVENTS[event],
                path: path.into(),
                zxid: self.zxid,
                acl: self.acls[acl].clone(),
            })
        })
    }
}

/// Updates the reference path. A parent's path leaves it unchanged, so that the next child can share a longer prefix
/// with its sibling.
fn update(reference: &mut Vec<u8>, shared: usize, rest: &[u8]) {
    if !rest.is_empty() {
        reference.truncate(shared);
        reference.extend_from_slice(rest);
    }
}

fn put_varint(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_varint(bytes: &[u8], at: &mut usize) -> usize {
    let (mut number, mut shift) = (0, 0);
    loop {
        let byte = bytes[*at];
        *at += 1;
        number |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return number;
        }
        shift += 7;
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::{Acl, Perms, open_acl};

    use super::*;

    #[test]
    fn changes_come_back_unchanged_and_take_a_few_bytes_each() {
        let acls: [AclList; 2] = [open_acl().into(), vec![Acl::new(Perms::READ, "ip", "::1")].into()];
        let change = |event, path: &str, acl: usize| Change {
            event,
            path: path.into(),
            zxid: Zxid(7),
            acl: acls[acl].clone(),
        };
        let parent = format!("/{}", "p".repeat(300));
        // The first two share half a character.
        let mut changes =
            vec![change(EventType::NodeCreated, "/é", 1), change(EventType::NodeDataChanged, "/è", 0)];
        for number in 0..10_000 {
            changes.push(change(
                EventType::NodeDeleted,
                &format!("{parent}/lock-{number:010}"),
                number / 1_000 % 2,
            ));
            changes.push(change(EventType::NodeChildrenChanged, &parent, 0));
        }
        let mut packed = PackedChanges::default();
        changes.iter().for_each(|change| packed.push(change.clone()));
        assert!(packed.blocks.len() > 1 && packed.bytes() < 6 * changes.len(), "{}", packed.bytes());
        assert!(Arc::new(packed).unpack().eq(changes));
    }
}

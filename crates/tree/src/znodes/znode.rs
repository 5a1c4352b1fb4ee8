//! One znode: a slot of 32 bytes, and a body that is [packed](super::packed) if possible.

use std::num::NonZeroU32;

use compact_str::CompactString;
use ostler_types::Stat;

use super::meta::{DenseMeta, Meta, Owner};
use super::packed::Packed;
use super::{NONE, ZnodeId};
use crate::acl::AclId;
use crate::digest::{self, ContentHash};
use crate::history::ChildLinks;

#[derive(Clone, Debug)]
pub(crate) struct Znode {
    body: Body,
    pub(super) parent: u32,
    /// Next sibling; `NONE` at the last.
    pub(super) next: u32,
    /// Previous sibling; the first child's is the last child, so that appending needs no other pointer.
    pub(super) previous: u32,
    /// Its hash within a table of the index, so that growing the table reads no names.
    pub(super) tag: NonZeroU32,
}

// Two slots share a cache line, and the allocator's next size class after 128 bytes is 160.
const _: () = assert!(size_of::<Option<Znode>>() <= 32 && size_of::<Unpacked>() <= 128);

/// Only undoing a change packs a body again, so undoing never needs to unpack one.
#[derive(Clone, Debug)]
enum Body {
    Packed(Packed),
    Unpacked(Box<Unpacked>),
}

#[derive(Clone, Debug)]
struct Unpacked {
    meta: DenseMeta,
    children: Children,
    name: CompactString,
    data: Option<Box<[u8]>>,
    content: ContentHash,
}

/// The head of a list of children.
#[derive(Clone, Copy, Debug)]
pub(super) struct Children {
    pub(super) first: u32,
    pub(super) count: u32,
}

const NO_CHILDREN: Children = Children { first: NONE, count: 0 };

/// Data that a change has replaced, with what is needed to put them back.
pub(crate) struct OldData(Replaced);

enum Replaced {
    Record(Packed),
    Data(Option<Box<[u8]>>, ContentHash),
}

impl Unpacked {
    fn boxed(meta: Meta, name: &[u8], data: Option<&[u8]>, content: ContentHash) -> Body {
        let (name, data) = (CompactString::new(utf8(name)), data.map(Into::into));
        Body::Unpacked(Box::new(Unpacked { meta: meta.into(), children: NO_CHILDREN, name, data, content }))
    }
}

pub(crate) fn utf8(name: &[u8]) -> &str {
    std::str::from_utf8(name).expect("names are stored from strings")
}

/// Reading.
impl Znode {
    /// An unlinked znode. `name` must be UTF-8. `content` must be the hash of its path and data by the time it is [read](Self::content).
    #[inline]
    pub(crate) fn new(meta: Meta, name: &[u8], data: Option<&[u8]>, content: ContentHash) -> Znode {
        let body = Packed::new(&meta, name, data)
            .map_or_else(|| Unpacked::boxed(meta, name, data, content), Body::Packed);
        Znode { body, parent: NONE, next: NONE, previous: NONE, tag: NonZeroU32::MAX }
    }

    #[inline]
    pub(crate) fn is_packed(&self) -> bool {
        matches!(self.body, Body::Packed(_))
    }

    #[inline(always)]
    pub(crate) fn meta(&self) -> Meta {
        match &self.body {
            Body::Packed(packed) => packed.meta(),
            Body::Unpacked(body) => body.meta.get(),
        }
    }

    #[inline]
    pub(crate) fn acl(&self) -> AclId {
        match &self.body {
            Body::Packed(packed) => packed.acl(),
            Body::Unpacked(body) => body.meta.get().acl,
        }
    }

    #[inline]
    pub(crate) fn owner(&self) -> Owner {
        match &self.body {
            Body::Packed(packed) => packed.owner(),
            Body::Unpacked(body) => body.meta.get().owner,
        }
    }

    /// Last component of the path; empty for the root.
    pub(crate) fn name(&self) -> &str {
        match &self.body {
            Body::Packed(packed) => utf8(packed.name()),
            Body::Unpacked(body) => &body.name,
        }
    }

    /// Like [`name`](Self::name), without the cost of validating it.
    #[inline]
    pub(crate) fn name_bytes(&self) -> &[u8] {
        match &self.body {
            Body::Packed(packed) => packed.name(),
            Body::Unpacked(body) => body.name.as_bytes(),
        }
    }

    #[inline]
    pub(crate) fn data(&self) -> Option<&[u8]> {
        match &self.body {
            Body::Packed(packed) => packed.data(),
            Body::Unpacked(body) => body.data.as_deref(),
        }
    }

    #[inline]
    pub(crate) fn data_len(&self) -> usize {
        self.data().map_or(0, <[u8]>::len)
    }

    /// The hash of its path and data. A packed znode does not store it, and is small.
    #[inline]
    pub(crate) fn content(&self, path: &str) -> ContentHash {
        match &self.body {
            Body::Packed(packed) => digest::of_content(path, packed.data()),
            Body::Unpacked(body) => body.content,
        }
    }

    #[inline]
    pub(crate) fn parent(&self) -> Option<ZnodeId> {
        linked(self.parent)
    }

    #[inline]
    pub(super) fn children(&self) -> Children {
        match &self.body {
            Body::Packed(_) => NO_CHILDREN,
            Body::Unpacked(body) => body.children,
        }
    }

    #[inline]
    pub(crate) fn child_count(&self) -> u32 {
        self.children().count
    }

    #[inline]
    pub(crate) fn family(&self) -> ChildLinks {
        let Children { first, count } = self.children();
        ChildLinks { first_child: linked(first), next_sibling: linked(self.next), child_count: count }
    }

    /// The Stat as clients see it.
    #[inline]
    pub(crate) fn stat(&self) -> Stat {
        match &self.body {
            Body::Packed(packed) => packed.meta().stat(packed.data().map_or(0, <[u8]>::len), 0),
            Body::Unpacked(body) => body.meta.get().stat(self.data_len(), body.children.count),
        }
    }
}

#[inline]
pub(super) fn linked(id: u32) -> Option<ZnodeId> {
    (id != NONE).then_some(ZnodeId(id))
}

/// Changing.
impl Znode {
    /// Prepares a znode for children. `content` is its current hash.
    pub(super) fn unpack(&mut self, content: ContentHash) {
        if let Body::Packed(packed) = &self.body {
            self.body = Unpacked::boxed(packed.meta(), packed.name(), packed.data(), content);
        }
    }

    pub(super) fn children_mut(&mut self) -> &mut Children {
        match &mut self.body {
            Body::Packed(_) => unreachable!("a parent is unpacked"),
            Body::Unpacked(body) => &mut body.children,
        }
    }

    /// Replaces the hash that the znode was created or unpacked with.
    pub(super) fn set_content(&mut self, content: ContentHash) {
        if let Body::Unpacked(body) = &mut self.body {
            body.content = content;
        }
    }

    /// `content` returns the current hash, and is called only if the znode must be unpacked.
    #[inline]
    pub(crate) fn set_meta(&mut self, meta: Meta, content: impl FnOnce() -> ContentHash) {
        match &mut self.body {
            Body::Packed(packed) => match Packed::new(&meta, packed.name(), packed.data()) {
                Some(new) => *packed = new,
                None => self.body = Unpacked::boxed(meta, packed.name(), packed.data(), content()),
            },
            Body::Unpacked(body) => body.meta = meta.into(),
        }
    }

    /// `content` is the new hash.
    #[inline]
    pub(crate) fn set_data(&mut self, meta: Meta, data: Option<&[u8]>, content: ContentHash) -> OldData {
        let new = match &mut self.body {
            Body::Packed(packed) => Packed::new(&meta, packed.name(), data)
                .map_or_else(|| Unpacked::boxed(meta, packed.name(), data, content), Body::Packed),
            Body::Unpacked(body) => {
                body.meta = meta.into();
                let old = std::mem::replace(&mut body.data, data.map(Into::into));
                return OldData(Replaced::Data(old, std::mem::replace(&mut body.content, content)));
            }
        };
        let Body::Packed(old) = std::mem::replace(&mut self.body, new) else { unreachable!("it was packed") };
        OldData(Replaced::Record(old))
    }

    /// Undoes [`set_data`](Self::set_data), after all later changes were undone. `meta` is the earlier one.
    pub(crate) fn restore_data(&mut self, meta: Meta, OldData(old): OldData) {
        match (old, &mut self.body) {
            // It had no children then, so it has none again.
            (Replaced::Record(packed), body) => *body = Body::Packed(packed),
            (Replaced::Data(data, content), Body::Unpacked(body)) => {
                (body.meta, body.data, body.content) = (meta.into(), data, content);
            }
            (Replaced::Data(..), Body::Packed(_)) => unreachable!("it was unpacked before the change"),
        }
    }
}

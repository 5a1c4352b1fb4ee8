//! The stored fields of a znode, apart from its name and data.

use ostler_types::{SessionId, Stat, Zxid};

use crate::acl::AclId;

/// The owner of a znode, which determines its lifetime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// Exists until deleted.
    Persistent,
    /// Deleted when the session ends. Cannot have children.
    Ephemeral(SessionId),
    /// May be deleted once its last child is gone.
    Container,
    /// May be deleted once it has no children and is unmodified for this many milliseconds.
    Ttl(i64),
}

/// The kind of an [`Owner`]. Those with a session or TTL have bit 1 set.
pub(super) type OwnerKind = u8;

impl Owner {
    /// Returns its kind, and its session or TTL.
    #[inline]
    pub(super) fn split(self) -> (OwnerKind, Option<i64>) {
        match self {
            Owner::Persistent => (0, None),
            Owner::Container => (1, None),
            Owner::Ephemeral(session) => (2, Some(session.0)),
            Owner::Ttl(ttl_ms) => (3, Some(ttl_ms)),
        }
    }

    /// The inverse of [`split`](Self::split).
    #[inline(always)]
    pub(super) fn join(kind: OwnerKind, value: impl FnOnce() -> i64) -> Owner {
        match kind {
            0 => Owner::Persistent,
            1 => Owner::Container,
            2 => Owner::Ephemeral(SessionId(value())),
            _ => Owner::Ttl(value()),
        }
    }

    /// ZooKeeper's internal `ephemeralOwner` (protocol, "Stat and how operations change it"), which its tree
    /// digest covers.
    pub(crate) fn internal(self) -> i64 {
        match self {
            Owner::Persistent => 0,
            Owner::Ephemeral(session) => session.0,
            Owner::Container => i64::MIN,
            Owner::Ttl(ttl_ms) => (0xff << 56) | ttl_ms,
        }
    }
}

/// The stored fields of a znode's Stat, with its owner and ACL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) czxid: Zxid,
    pub(crate) mzxid: Zxid,
    pub(crate) pzxid: Zxid,
    /// Unix milliseconds.
    pub(crate) ctime: i64,
    /// Unix milliseconds.
    pub(crate) mtime: i64,
    pub(crate) version: i32,
    /// As ZooKeeper stores it: how many children were created. The Stat shows creates plus deletes.
    pub(crate) cversion: i32,
    pub(crate) aversion: i32,
    pub(crate) owner: Owner,
    pub(crate) acl: AclId,
}

impl Meta {
    /// The Stat of a znode with these fields.
    #[inline]
    pub(crate) fn stat(&self, data_len: usize, child_count: u32) -> Stat {
        let children = child_count.cast_signed();
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            cversion: self.cversion.wrapping_mul(2).wrapping_sub(children),
            aversion: self.aversion,
            ephemeral_owner: match self.owner {
                Owner::Ephemeral(session) => session,
                Owner::Persistent | Owner::Container | Owner::Ttl(_) => SessionId::NONE,
            },
            data_length: i32::try_from(data_len).unwrap_or(i32::MAX),
            num_children: children,
            pzxid: self.pzxid,
        }
    }
}

/// A [`Meta`] without padding.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed)]
pub(super) struct DenseMeta {
    zxids: [Zxid; 3],
    times: [i64; 2],
    owner: i64,
    versions: [i32; 3],
    acl: AclId,
    owner_kind: OwnerKind,
}

impl From<Meta> for DenseMeta {
    #[inline]
    fn from(meta: Meta) -> DenseMeta {
        let (owner_kind, owner) = meta.owner.split();
        DenseMeta {
            zxids: [meta.czxid, meta.mzxid, meta.pzxid],
            times: [meta.ctime, meta.mtime],
            owner: owner.unwrap_or(0),
            versions: [meta.version, meta.cversion, meta.aversion],
            acl: meta.acl,
            owner_kind,
        }
    }
}

impl DenseMeta {
    #[inline(always)]
    pub(super) fn get(&self) -> Meta {
        let ([czxid, mzxid, pzxid], [ctime, mtime]) = (self.zxids, self.times);
        let [version, cversion, aversion] = self.versions;
        let (owner, acl) = (Owner::join(self.owner_kind, || self.owner), self.acl);
        Meta { czxid, mzxid, pzxid, ctime, mtime, version, cversion, aversion, owner, acl }
    }
}

//! A small znode without children in one allocation.
//!
//! ```text
//!  0  length of the name
//!  1  flags: the kind of owner (bits 0 and 1), has an ACL id (2), has data (3), aversion (4 to 7)
//!  2  czxid
//! 10  128 bits: ctime, mtime - ctime, mzxid - czxid, version
//! 26  name, ACL id unless the ACL is open, session or TTL if there is one, data
//! ```
//!
//! A change of data never changes the length of the other fields. Otherwise rewriting every znode with data of the same size would move
//! it to another size class of the allocator, and a tree that fills the memory could not be updated.

use ostler_types::Zxid;

use super::meta::{Meta, Owner};
use crate::acl::AclId;

const HEADER: usize = 26;
/// Above this length, the allocator's size classes are so far apart that the header could waste more than packing saves.
const MAX_BYTES: usize = 1_024;

const OWNER_KIND: u8 = 0b11;
const HAS_OWNER_VALUE: u8 = 0b10;
const HAS_ACL: u8 = 1 << 2;
const HAS_DATA: u8 = 1 << 3;
const AVERSION_SHIFT: u32 = 4;

/// Until the year 2109.
const CTIME_BITS: u32 = 42;
/// 397 days.
const MTIME_BITS: u32 = 35;
/// 127 epochs.
const MZXID_BITS: u32 = 39;
const VERSION_BITS: u32 = 12;

#[derive(Clone, Debug)]
pub(super) struct Packed(Box<[u8]>);

/// Whether a name and data of these lengths fit, even with all optional fields.
pub(crate) fn always_fits(name_bytes: usize, data_bytes: usize) -> bool {
    name_bytes <= u8::MAX.into()
        && HEADER + size_of::<u32>() + size_of::<i64>() + name_bytes + data_bytes <= MAX_BYTES
}

/// Returns `value` if it is an unsigned number of `bits` bits.
fn within(value: i64, bits: u32) -> Option<u128> {
    let value = value.cast_unsigned();
    (value >> bits == 0).then_some(value.into())
}

impl Packed {
    /// Returns `None` if the znode has had children, or if a field is too large.
    #[inline]
    pub(super) fn new(meta: &Meta, name: &[u8], data: Option<&[u8]>) -> Option<Packed> {
        if meta.pzxid != meta.czxid || meta.cversion != 0 {
            return None;
        }
        let mut numbers = within(meta.version.into(), VERSION_BITS)?;
        numbers = numbers << MZXID_BITS | within(meta.mzxid.0.wrapping_sub(meta.czxid.0), MZXID_BITS)?;
        numbers = numbers << MTIME_BITS | within(meta.mtime.wrapping_sub(meta.ctime), MTIME_BITS)?;
        numbers = numbers << CTIME_BITS | within(meta.ctime, CTIME_BITS)?;
        let (kind, owner) = meta.owner.split();
        let aversion = within(meta.aversion.into(), u8::BITS - AVERSION_SHIFT)? as u8;
        let flags = aversion << AVERSION_SHIFT
            | kind
            | if meta.acl == AclId::OPEN { 0 } else { HAS_ACL }
            | if data.is_some() { HAS_DATA } else { 0 };
        let mut header = [0; HEADER];
        (header[0], header[1]) = (u8::try_from(name.len()).ok()?, flags);
        header[2..10].copy_from_slice(&meta.czxid.0.to_le_bytes());
        header[10..].copy_from_slice(&numbers.to_le_bytes());

        let data = data.unwrap_or_default();
        let length = Some(data_at(&header) + data.len()).filter(|&length| length <= MAX_BYTES)?;
        let mut bytes = Vec::with_capacity(length);
        bytes.extend_from_slice(&header);
        bytes.extend_from_slice(name);
        if meta.acl != AclId::OPEN {
            bytes.extend_from_slice(&meta.acl.0.to_le_bytes());
        }
        if let Some(owner) = owner {
            bytes.extend_from_slice(&owner.to_le_bytes());
        }
        bytes.extend_from_slice(data);
        Some(Packed(bytes.into_boxed_slice()))
    }

    #[inline]
    fn field<const N: usize>(&self, at: usize) -> &[u8; N] {
        self.0[at..].first_chunk().expect("the flags describe the record")
    }

    #[inline]
    fn header(&self) -> &[u8; HEADER] {
        self.field(0)
    }

    #[inline]
    pub(super) fn name(&self) -> &[u8] {
        &self.0[HEADER..name_end(self.header())]
    }

    #[inline]
    pub(super) fn data(&self) -> Option<&[u8]> {
        let header = self.header();
        (header[1] & HAS_DATA != 0).then(|| &self.0[data_at(header)..])
    }

    #[inline]
    pub(super) fn acl(&self) -> AclId {
        let header = self.header();
        match header[1] & HAS_ACL {
            0 => AclId::OPEN,
            _ => AclId(u32::from_le_bytes(*self.field(name_end(header)))),
        }
    }

    #[inline(always)]
    pub(super) fn owner(&self) -> Owner {
        let header = self.header();
        let value = || i64::from_le_bytes(*self.field(data_at(header) - size_of::<i64>()));
        Owner::join(header[1] & OWNER_KIND, value)
    }

    #[inline(always)]
    pub(super) fn meta(&self) -> Meta {
        let flags = self.header()[1];
        let czxid = i64::from_le_bytes(*self.field(2));
        let mut numbers = u128::from_le_bytes(*self.field(10));
        let mut take = |bits: u32| {
            let value = numbers as i64 & ((1 << bits) - 1);
            numbers >>= bits;
            value
        };
        let ctime = take(CTIME_BITS);
        Meta {
            czxid: Zxid(czxid),
            pzxid: Zxid(czxid),
            ctime,
            mtime: ctime + take(MTIME_BITS),
            mzxid: Zxid(czxid.wrapping_add(take(MZXID_BITS))),
            version: take(VERSION_BITS) as i32,
            cversion: 0,
            aversion: (flags >> AVERSION_SHIFT).into(),
            owner: self.owner(),
            acl: self.acl(),
        }
    }
}

#[inline]
fn name_end(header: &[u8; HEADER]) -> usize {
    HEADER + usize::from(header[0])
}

#[inline]
fn data_at(header: &[u8; HEADER]) -> usize {
    let optional = |flag: u8, bytes: usize| if header[1] & flag == 0 { 0 } else { bytes };
    name_end(header) + optional(HAS_ACL, size_of::<u32>()) + optional(HAS_OWNER_VALUE, size_of::<i64>())
}

#[cfg(test)]
mod tests {
    use ostler_types::SessionId;
    use proptest::prelude::*;

    use super::*;

    /// Mostly numbers of `bits` bits, and often those at and beyond the ends of that range.
    fn around(bits: u32) -> impl Strategy<Value = i64> {
        let end = 1_i64 << bits;
        prop_oneof![8 => 0..end, 2 => Just(end - 1), 1 => Just(end), 1 => Just(-1), 1 => any::<i64>()]
    }

    fn owner() -> impl Strategy<Value = Owner> {
        prop_oneof![
            Just(Owner::Persistent),
            Just(Owner::Container),
            any::<i64>().prop_map(|id| Owner::Ephemeral(SessionId(id))),
            any::<i64>().prop_map(Owner::Ttl),
        ]
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn a_znode_is_packed_without_loss_if_every_field_fits(
            (czxid, ctime) in (any::<i64>(), around(CTIME_BITS)),
            (zxids, millis, version, aversion) in (around(MZXID_BITS), around(MTIME_BITS), around(VERSION_BITS), around(4)),
            (owner, acl) in (owner(), prop_oneof![Just(0), any::<u32>()]),
            name in prop::collection::vec(any::<u8>(), 0..270),
            data in prop::option::of(prop::collection::vec(any::<u8>(), 0..3)),
        ) {
            let meta = Meta {
                czxid: Zxid(czxid),
                mzxid: Zxid(czxid.wrapping_add(zxids)),
                pzxid: Zxid(czxid),
                ctime,
                mtime: ctime.wrapping_add(millis),
                version: version as i32,
                cversion: 0,
                aversion: aversion as i32,
                owner,
                acl: AclId(acl),
            };
            let fields = [(ctime, CTIME_BITS), (zxids, MZXID_BITS), (millis, MTIME_BITS), (name.len() as i64, 8)];
            let versions = [(meta.version.into(), VERSION_BITS), (meta.aversion.into(), 4)];
            let fits = fields.into_iter().chain(versions).all(|(value, bits)| (0..1 << bits).contains(&value));
            let packed = Packed::new(&meta, &name, data.as_deref());
            let read = packed.as_ref().map(|packed| (packed.meta(), packed.name(), packed.data()));
            prop_assert_eq!(read, fits.then_some((meta, &name[..], data.as_deref())));
            for parent in [Meta { cversion: 1, ..meta }, Meta { pzxid: Zxid(!czxid), ..meta }] {
                prop_assert!(Packed::new(&parent, &name, None).is_none());
            }
            prop_assert!(Packed::new(&meta, &name, Some(&[0; MAX_BYTES])).is_none());
        }
    }
}

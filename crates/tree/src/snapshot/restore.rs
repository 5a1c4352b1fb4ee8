//! Restores a snapshot, validating all of its content.
//!
//! Records are validated in order, on the calling thread. Copying znodes, linking them and computing their digests take
//! most of the time, and are jobs for an [`Executor`].

use std::collections::BTreeMap;
use std::fmt;

use super::executor::{Executor, Sequential};
use super::records::{self, Footer, Kind, PREFIX, ZnodeRecord};
use crate::acl::AclId;
use crate::digest;
use crate::settings::Settings;
use crate::state::{State, TREE_DIGEST_LIMIT};
use crate::znodes::{LinkError, Meta, Owner, Znode, ZnodeId};

/// Memory that the index of ephemeral, container and TTL znodes takes for each.
const OWNER_INDEX_BYTES: u64 = 12;

/// The payload of a valid znode record, and the state's id of its ACL.
type ValidZnode<'a> = (&'a [u8], AclId);

/// Builds a [`State`] from the stream of a snapshot, fed in pieces of any size.
///
/// Memory grows with the bytes that were fed, never with a length that a record claims.
pub struct Restorer {
    state: State,
    /// The beginning of a record whose end has not been fed.
    partial: Vec<u8>,
    /// Bytes of complete records so far: where the next record begins.
    offset: u64,
    header_seen: bool,
    footer: Option<Footer>,
    /// Maps the snapshot's ACL ids to the state's. Holds one reference to each until the restore finishes.
    acls: BTreeMap<u32, AclId>,
    znodes: ZnodeIds,
    root: Option<ZnodeId>,
    /// Number of znodes that are not persistent.
    owned: u64,
    /// Amount that the sessions' last writes added to the digest in the older format.
    last_writes: u64,
}

/// An error from restoring a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreError {
    /// The record at this offset has an unknown kind or version, so a newer release wrote it.
    Unsupported {
        /// Offset of the record in the stream.
        offset: u64,
        kind: u8,
        version: u8,
    },
    /// The state has this feature level, which only a newer release can apply.
    FeatureLevel(u32),
    /// The record at this offset is corrupt or contradicts an earlier one.
    Damaged {
        /// Offset of the record in the stream.
        offset: u64,
        /// Description of the defect.
        what: &'static str,
    },
    /// The stream ends too early.
    Truncated,
    /// All records are readable, but together they do not form a valid state.
    Inconsistent(&'static str),
    /// The [`Executor`] has no memory for the state.
    NoMemory,
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RestoreError::Unsupported { offset, kind, version } => write!(
                f,
                "snapshot record of kind {kind} version {version} at byte {offset} is not known to this version"
            ),
            RestoreError::FeatureLevel(level) => write!(
                f,
                "snapshot uses feature level {level}, which this version of Ostler does not know; run the version that wrote it, or a newer one"
            ),
            RestoreError::Damaged { offset, what } => {
                write!(f, "snapshot record at byte {offset} is corrupt: {what}")
            }
            RestoreError::Truncated => f.write_str("snapshot ends before its footer"),
            RestoreError::Inconsistent(what) => write!(f, "snapshot is inconsistent: {what}"),
            RestoreError::NoMemory => f.write_str("not enough memory for the snapshot"),
        }
    }
}

impl std::error::Error for RestoreError {}

impl Restorer {
    /// Creates a restorer. `index_seed` is as for [`State::with_index_seed`].
    pub fn new(index_seed: u64) -> Restorer {
        Restorer {
            state: State::without_znodes(index_seed),
            partial: Vec::new(),
            offset: 0,
            header_seen: false,
            footer: None,
            acls: BTreeMap::new(),
            znodes: ZnodeIds::default(),
            root: None,
            owned: 0,
            last_writes: 0,
        }
    }

    /// Takes the next bytes of the stream.
    ///
    /// # Errors
    /// The first invalid record. The restorer cannot be used afterwards.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        self.feed_on(bytes, &Sequential)
    }

    /// Like [`feed`](Self::feed), with the threads of `executor`. They pay off for pieces of a megabyte or more.
    ///
    /// # Errors
    /// As [`feed`](Self::feed).
    pub fn feed_on(&mut self, mut bytes: &[u8], executor: &dyn Executor) -> Result<(), RestoreError> {
        if !executor.has_memory_for(bytes.len() as u64 * 2) {
            return Err(RestoreError::NoMemory);
        }
        while !self.partial.is_empty() {
            let missing = record_length(&self.partial).unwrap_or(4) - self.partial.len();
            let (more, rest) = bytes.split_at(missing.min(bytes.len()));
            self.partial.extend_from_slice(more);
            bytes = rest;
            if more.len() < missing {
                return Ok(());
            }
            if record_length(&self.partial) == Some(self.partial.len()) {
                let record = std::mem::take(&mut self.partial);
                let znode = self.record(&record)?;
                self.store(znode.as_slice(), executor);
                self.partial = record;
                self.partial.clear();
            }
        }
        let mut znodes = Vec::new();
        while let Some(record) = record_length(bytes).and_then(|length| bytes.get(..length)) {
            znodes.extend(self.record(record)?);
            bytes = &bytes[record.len()..];
        }
        self.store(&znodes, executor);
        self.partial.extend_from_slice(bytes);
        Ok(())
    }

    /// Verifies the whole and returns the state.
    ///
    /// # Errors
    /// `Truncated` without the last byte of the footer; `Inconsistent` if the records do not make one tree with
    /// sessions for its ephemerals and the counts and digests of the footer.
    pub fn finish(self) -> Result<State, RestoreError> {
        self.finish_on(&Sequential)
    }

    /// Like [`finish`](Self::finish), with the threads of `executor`.
    ///
    /// # Errors
    /// As [`finish`](Self::finish).
    pub fn finish_on(self, executor: &dyn Executor) -> Result<State, RestoreError> {
        self.complete(executor, true)
    }

    /// Like [`finish`](Self::finish), if only some znodes were fed, each with its ancestors. The digests cannot be verified.
    ///
    /// # Errors
    /// As [`finish`](Self::finish).
    pub fn finish_excerpt(self) -> Result<State, RestoreError> {
        self.complete(&Sequential, false)
    }

    fn complete(mut self, executor: &dyn Executor, is_whole: bool) -> Result<State, RestoreError> {
        let footer = self.footer.filter(|_| self.partial.is_empty()).ok_or(RestoreError::Truncated)?;
        let root = self.root.ok_or(RestoreError::Inconsistent("there is no root znode"))?;
        if root != ZnodeId::ROOT {
            return Err(RestoreError::Inconsistent("the root znode is not the first"));
        }
        self.link(executor)?;
        if !executor.has_memory_for(self.owned * OWNER_INDEX_BYTES) {
            return Err(RestoreError::NoMemory);
        }
        let derived = self.state.tree.derive_all(executor);
        derived.ok_or(RestoreError::Inconsistent("some znodes are not below the root"))?;
        for &acl in self.acls.values() {
            self.state.tree.acls.release(acl);
        }
        self.state.derive_tenants();
        let state = self.state;
        if footer.sessions != state.sessions.len() as u64 {
            return Err(RestoreError::Inconsistent("the number of sessions does not match the footer"));
        }
        if !is_whole {
            return Ok(state);
        }
        if footer.znodes != state.tree.znodes.len() as u64 {
            return Err(RestoreError::Inconsistent("the number of znodes does not match the footer"));
        }
        let agreement_digest = state.agreement_digest_with(self.last_writes);
        if footer.agreement_digest != agreement_digest || footer.tree_digest != state.tree_digest() {
            return Err(RestoreError::Inconsistent("the digest does not match the footer"));
        }
        Ok(state)
    }

    /// Processes one complete record. A znode is returned, and must be [stored](Self::store).
    fn record<'a>(&mut self, record: &'a [u8]) -> Result<Option<ValidZnode<'a>>, RestoreError> {
        let offset = self.offset;
        self.offset += record.len() as u64;
        let damaged = |what| RestoreError::Damaged { offset, what };
        let (&[_, _, _, _, kind, version], payload) =
            record.split_first_chunk::<PREFIX>().ok_or(damaged("it is too short"))?;
        let known = Kind::from_code(kind).filter(|kind| kind.has_version(version));
        let kind = known.ok_or(RestoreError::Unsupported { offset, kind, version })?;
        if self.header_seen == (kind == Kind::Header) {
            return Err(damaged("the header is not the first record, or not the only one"));
        }
        if self.footer.is_some() {
            return Err(damaged("it follows the footer"));
        }
        self.header_seen = true;
        let znode = self.load_record(kind, version, payload).map_err(damaged)?;
        match self.state.settings.feature_level {
            ..=Settings::NEWEST_LEVEL => Ok(znode),
            level => Err(RestoreError::FeatureLevel(level)),
        }
    }

    fn load_record<'a>(
        &mut self,
        kind: Kind,
        version: u8,
        payload: &'a [u8],
    ) -> Result<Option<ValidZnode<'a>>, &'static str> {
        const UNREADABLE: &str = "its fields cannot be read";
        match kind {
            Kind::Header => self.state.position = records::header(payload).ok_or(UNREADABLE)?,
            Kind::Settings => self.state.settings = records::settings(payload, version).ok_or(UNREADABLE)?,
            Kind::Membership => {
                self.state.membership = records::membership(payload, version).ok_or(UNREADABLE)?
            }
            Kind::WitnessedClock => {
                self.state.witnessed_clock = records::witnessed_clock(payload).ok_or(UNREADABLE)?
            }
            Kind::Lane => {
                let (server, lane) = records::lane(payload).ok_or(UNREADABLE)?;
                self.state.lanes.put(server, lane);
            }
            Kind::Session => {
                let (id, row) = records::session(payload, version).ok_or(UNREADABLE)?;
                if self.state.sessions.get(id).is_some() {
                    return Err("duplicate session");
                }
                if records::may_count_last_write(version) {
                    let counted = digest::of_session_with_last_write(payload);
                    let counts = digest::of_session(id, &row);
                    self.last_writes = self.last_writes.wrapping_add(counted).wrapping_sub(counts);
                }
                self.state.sessions.put(id, row);
            }
            Kind::TreeDigests => {
                let digests = records::tree_digests(payload).ok_or(UNREADABLE)?;
                if digests.len() > TREE_DIGEST_LIMIT {
                    return Err("there are too many tree digests");
                }
                self.state.tree_digests = digests.into();
            }
            Kind::Acl => {
                let (id, list) = records::acl(payload).ok_or(UNREADABLE)?;
                let known = self.state.tree.acls.intern(list);
                if self.acls.insert(id, known).is_some() {
                    return Err("duplicate ACL");
                }
            }
            Kind::Znode => {
                return Ok(Some((payload, self.znode(records::znode(payload).ok_or(UNREADABLE)?)?)));
            }
            Kind::Footer => self.footer = Some(records::footer(payload).ok_or(UNREADABLE)?),
        }
        Ok(None)
    }

    /// Validates a znode, and takes a reference to its ACL.
    fn znode(&mut self, record: ZnodeRecord<'_>) -> Result<AclId, &'static str> {
        let ZnodeRecord { id, parent, meta, name, .. } = record;
        let acl = *self.acls.get(&meta.acl.0).ok_or("its ACL does not come before it")?;
        self.state.tree.acls.share(acl);
        let is_text = name.is_ascii() || std::str::from_utf8(name).is_ok();
        if !is_text || parent.is_some() == (name.is_empty() || name.contains(&b'/')) {
            return Err("invalid znode name");
        }
        if let Owner::Ephemeral(session) = meta.owner
            && self.state.sessions.get(session).is_none()
        {
            return Err("its session does not exist");
        }
        self.owned += u64::from(meta.owner != Owner::Persistent);
        let new = self.znodes.push(id).ok_or("duplicate znode id")?;
        if parent.is_none() && self.root.replace(new).is_some() {
            return Err("it is a second root");
        }
        Ok(acl)
    }

    /// Stores znodes. They are linked after all are read, because a parent may come after its children.
    fn store(&mut self, znodes: &[ValidZnode<'_>], executor: &dyn Executor) {
        // The content hash needs the path, so it is computed after linking.
        let content = digest::of_content("", None);
        let decode = |&(payload, acl): &ValidZnode<'_>| {
            let ZnodeRecord { parent, meta, name, data, .. } =
                records::znode(payload).expect("the record was validated");
            (Znode::new(Meta { acl, ..meta }, name, data, content), parent)
        };
        self.state.tree.znodes.extend_unlinked(znodes, decode, executor);
    }

    fn link(&mut self, executor: &dyn Executor) -> Result<(), RestoreError> {
        let ids = std::mem::take(&mut self.znodes);
        self.state.tree.znodes.link_all(|parent| ids.get(parent), executor).map_err(|error| match error {
            LinkError::NoMemory => RestoreError::NoMemory,
            LinkError::NoParent => RestoreError::Inconsistent("a znode has no parent"),
            LinkError::EphemeralParent => RestoreError::Inconsistent("an ephemeral znode has children"),
            LinkError::SamePath => RestoreError::Inconsistent("two znodes have the same path"),
        })
    }
}

/// Length of the record that begins `bytes`, once its length field is there.
pub(super) fn record_length(bytes: &[u8]) -> Option<usize> {
    let length = u32::from_be_bytes(*bytes.first_chunk()?);
    usize::try_from(length).ok()?.checked_add(4)
}

/// The snapshot's znode ids, which are ascending and nearly dense. The position of each is its id in the state.
#[derive(Default)]
struct ZnodeIds {
    blocks: Vec<IdBlock>,
    len: u32,
}

/// Those ids of an aligned range of 64 that are in use. There is at least one.
struct IdBlock {
    number: u32,
    /// The position of the first.
    first: u32,
    used: u64,
}

impl ZnodeIds {
    /// Returns `None` unless `id` is greater than all before it.
    fn push(&mut self, id: u32) -> Option<ZnodeId> {
        let (number, bit) = (id / u64::BITS, 1 << (id % u64::BITS));
        match self.blocks.last_mut() {
            Some(last) if (last.number, last.used) >= (number, bit) => return None,
            Some(last) if last.number == number => last.used |= bit,
            _ => self.blocks.push(IdBlock { number, first: self.len, used: bit }),
        }
        self.len += 1;
        Some(ZnodeId(self.len - 1))
    }

    fn get(&self, id: u32) -> Option<ZnodeId> {
        let (number, bit) = (id / u64::BITS, 1 << (id % u64::BITS));
        // A block's number exceeds its position by at most the number of unused blocks.
        let unused = self.blocks.last()?.number as usize + 1 - self.blocks.len();
        let from = (number as usize).saturating_sub(unused);
        let candidates = self.blocks.get(from..self.blocks.len().min(number as usize + 1))?;
        let block = &candidates[candidates.binary_search_by_key(&number, |block| block.number).ok()?];
        (block.used & bit != 0).then(|| ZnodeId(block.first + (block.used & (bit - 1)).count_ones()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ascending_ids_map_to_their_positions() {
        let (mut ids, used) = (ZnodeIds::default(), [0, 1, 63, 64, 70, 640, 703, u32::MAX]);
        for (&id, position) in used.iter().zip(0..) {
            assert_eq!(ids.push(id), Some(ZnodeId(position)));
            assert_eq!([id, id / 2, id.saturating_sub(1)].map(|earlier| ids.push(earlier)), [None; 3]);
        }
        for id in (0..1_000).chain([u32::MAX - 1, u32::MAX]) {
            assert_eq!(ids.get(id).map(|found| found.0 as usize), used.iter().position(|&used| used == id));
        }
    }
}

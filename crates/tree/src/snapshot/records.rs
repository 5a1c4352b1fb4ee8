//! The records of a snapshot (`docs/reference/log-and-snapshot.md`). Numbers are big-endian.

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::member::ServerSpec;
use ostler_types::{
    Acl, Generation, LogIndex, NodeId, Perms, Sequence, ServerId, SessionId, Slot, Term, WriteId, Xid, Zxid,
};

use crate::acl::AclId;
use crate::in_doubt::{InDoubt, WriteOutcome};
use crate::membership::{Deployment, Member, Membership, PendingChange, PendingReconfig, Slots};
use crate::session::{Lane, NextSecret, Session};
use crate::settings::Settings;
use crate::state::{Position, TreeDigest};
use crate::witnessed_clock::{Era, WitnessedClock};
use crate::znodes::{Meta, Owner, Znode, ZnodeId};

/// The type of a record: its second field, after the length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Kind {
    Header = 1,
    Settings = 2,
    Lane = 3,
    Session = 4,
    TreeDigests = 5,
    Acl = 6,
    Znode = 7,
    Footer = 8,
    Membership = 9,
    WitnessedClock = 10,
}

impl Kind {
    const ALL: [Kind; 10] = [
        Kind::Header,
        Kind::Settings,
        Kind::Lane,
        Kind::Session,
        Kind::TreeDigests,
        Kind::Acl,
        Kind::Znode,
        Kind::Footer,
        Kind::Membership,
        Kind::WitnessedClock,
    ];

    pub(super) fn from_code(code: u8) -> Option<Kind> {
        Kind::ALL.into_iter().find(|&kind| kind as u8 == code)
    }

    /// Whether records of this kind can be read in `version`.
    pub(super) fn has_version(self, version: u8) -> bool {
        version == VERSION
            || (self == Kind::Settings && version == SETTINGS_WITH_STANDALONE)
            || (self == Kind::Membership && (MEMBERSHIP_WITH_SLOTS..=MEMBERSHIP_RELOCATED).contains(&version))
            || (self == Kind::Session && (SESSION_IN_DOUBT..=SESSION_OF_PROGRAM).contains(&version))
    }
}

/// The base version of every record type. Some types have later versions too.
const VERSION: u8 = 1;
/// Settings that begin with standaloneEnabled. Written only if that is off, to stay readable by older releases.
const SETTINGS_WITH_STANDALONE: u8 = 2;
/// A membership that ends with the slots that differ from their server's id. Written only if there are any, to stay
/// readable by older releases.
const MEMBERSHIP_WITH_SLOTS: u8 = 2;
/// A membership that ends with the slots and the deployment. Written only after a relocation.
const MEMBERSHIP_RELOCATED: u8 = 3;
/// Sessions with an in-doubt record.
const SESSION_IN_DOUBT: u8 = 2;
/// Sessions that begin with their secret rotation state. Written only during a rotation, to stay readable by older
/// releases.
const SESSION_WITH_NEXT_SECRET: u8 = 3;
/// Sessions that begin with the program they belong to. Written only if that is known.
const SESSION_OF_PROGRAM: u8 = 4;

/// Bytes before a record's payload: length (4), kind, version.
pub(super) const PREFIX: usize = 6;

/// "No parent": the root's.
const NO_PARENT: u32 = u32::MAX;

#[derive(Debug)]
pub(super) struct ZnodeRecord<'a> {
    pub(super) id: u32,
    pub(super) parent: Option<u32>,
    pub(super) meta: Meta,
    /// Not validated.
    pub(super) name: &'a [u8],
    pub(super) data: Option<&'a [u8]>,
}

/// Expected values for verifying a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Footer {
    pub(super) znodes: u64,
    pub(super) sessions: u64,
    pub(super) agreement_digest: u64,
    pub(super) tree_digest: u64,
}

pub(super) fn put_header(out: &mut Vec<u8>, position: &Position) {
    let &Position { term, index, zxid, time_ms } = position;
    record(out, Kind::Header, |out| {
        put_u64(out, term.0);
        put_u64(out, index.0);
        put_i64(out, zxid.0);
        put_i64(out, time_ms);
    });
}

pub(super) fn header(payload: &[u8]) -> Option<Position> {
    decode(payload, |fields| {
        Some(Position {
            term: Term(fields.u64()?),
            index: LogIndex(fields.u64()?),
            zxid: Zxid(fields.i64()?),
            time_ms: fields.i64()?,
        })
    })
}

pub(super) fn put_settings(out: &mut Vec<u8>, settings: &Settings) {
    let &Settings {
        skip_acl,
        enforce_quota,
        extended_types_enabled,
        digest_enabled,
        reconfig_enabled,
        standalone_enabled,
        container_max_never_used_ms,
        feature_level,
    } = settings;
    let version = if standalone_enabled { VERSION } else { SETTINGS_WITH_STANDALONE };
    versioned_record(out, Kind::Settings, version, |out| {
        if !standalone_enabled {
            out.push(u8::from(standalone_enabled));
        }
        for flag in [skip_acl, enforce_quota, extended_types_enabled, digest_enabled, reconfig_enabled] {
            out.push(u8::from(flag));
        }
        put_i64(out, container_max_never_used_ms);
        put_u32(out, feature_level);
    });
}

pub(super) fn settings(payload: &[u8], version: u8) -> Option<Settings> {
    decode(payload, |fields| {
        Some(Settings {
            standalone_enabled: if version == SETTINGS_WITH_STANDALONE { fields.bool()? } else { true },
            skip_acl: fields.bool()?,
            enforce_quota: fields.bool()?,
            extended_types_enabled: fields.bool()?,
            digest_enabled: fields.bool()?,
            reconfig_enabled: fields.bool()?,
            container_max_never_used_ms: fields.i64()?,
            feature_level: fields.u32()?,
        })
    })
}

pub(super) fn put_lane(out: &mut Vec<u8>, server: Slot, lane: Lane) {
    record(out, Kind::Lane, |out| {
        out.push(server.0);
        put_u32(out, lane.boot);
        put_u64(out, lane.last);
    });
}

pub(super) fn lane(payload: &[u8]) -> Option<(Slot, Lane)> {
    decode(payload, |fields| Some((fields.slot()?, Lane { boot: fields.u32()?, last: fields.u64()? })))
}

/// Writes nothing for a standalone server, so that older releases can read its snapshots.
pub(super) fn put_membership(out: &mut Vec<u8>, membership: &Membership) {
    if *membership != Membership::default() {
        versioned_record(out, Kind::Membership, layout_of(membership), |out| {
            encode_membership(out, membership)
        });
    }
}

fn layout_of(membership: &Membership) -> u8 {
    if membership.deployment != Deployment::default() {
        MEMBERSHIP_RELOCATED
    } else if membership.slots.are_plain() {
        VERSION
    } else {
        MEMBERSHIP_WITH_SLOTS
    }
}

/// The payload. The agreement digest is computed from it, so it must not change: another layout is for
/// snapshots alone.
pub(crate) fn encode_membership(out: &mut Vec<u8>, membership: &Membership) {
    let Membership { version, members, slots, voters, learners, pending, deployment, relocated_from } =
        membership;
    let layout = layout_of(membership);
    put_i64(out, version.0);
    put_members(out, members);
    put_nodes(out, voters);
    put_nodes(out, learners);
    put_pending(out, pending.as_ref());
    if layout >= MEMBERSHIP_WITH_SLOTS {
        out.push(slots.given().len() as u8);
        for (slot, id) in slots.given() {
            out.push(slot.0);
            put_i64(out, id.get());
        }
    }
    if layout >= MEMBERSHIP_RELOCATED {
        put_u64(out, deployment.id);
        put_u64(out, deployment.since.0);
        put_i64(out, relocated_from.unwrap_or(*version).0);
    }
}

fn put_pending(out: &mut Vec<u8>, pending: Option<&PendingReconfig>) {
    let Some(PendingReconfig { begun, change }) = pending else { return out.push(0) };
    match change {
        PendingChange::Reconfig { id: WriteId { session, generation, sequence }, target } => {
            out.push(1);
            put_u64(out, begun.0);
            put_i64(out, session.0);
            put_u64(out, generation.0);
            put_u64(out, sequence.0);
            put_members(out, target);
        }
        PendingChange::Replace { server, node } => {
            out.push(2);
            put_u64(out, begun.0);
            out.push(server.0);
            put_u64(out, node.0);
        }
    }
}

pub(super) fn membership(payload: &[u8], layout: u8) -> Option<Membership> {
    decode(payload, |fields| {
        let version = Zxid(fields.i64()?);
        let members = members(fields)?;
        let voters = nodes(fields)?;
        let learners = nodes(fields)?;
        let pending = match fields.u8()? {
            0 => None,
            kind => {
                let begun = LogIndex(fields.u64()?);
                let change = match kind {
                    1 => PendingChange::Reconfig {
                        id: WriteId {
                            session: SessionId(fields.i64()?),
                            generation: Generation(fields.u64()?),
                            sequence: Sequence(fields.u64()?),
                        },
                        target: self::members(fields)?,
                    },
                    2 => PendingChange::Replace { server: fields.slot()?, node: fields.node()? },
                    _ => return None,
                };
                Some(PendingReconfig { begun, change })
            }
        };
        let slots = if layout >= MEMBERSHIP_WITH_SLOTS { slots(fields)? } else { Slots::default() };
        let mut membership =
            Membership { version, members, slots, voters, learners, pending, ..Membership::default() };
        if layout >= MEMBERSHIP_RELOCATED {
            membership.deployment =
                Deployment { id: fields.u64().filter(|&id| id != 0)?, since: LogIndex(fields.u64()?) };
            membership.relocated_from = Some(Zxid(fields.i64()?)).filter(|&from| from != version);
        }
        membership.voters.is_disjoint(&membership.learners).then_some(membership)
    })
}

/// Writes nothing until entries carry witnessed time, so that older releases can read the snapshot.
pub(super) fn put_witnessed_clock(out: &mut Vec<u8>, witnessed_clock: &WitnessedClock) {
    if witnessed_clock.has_begun() {
        record(out, Kind::WitnessedClock, |out| encode_witnessed_clock(out, witnessed_clock));
    }
}

/// The payload. As with the membership, the agreement digest is computed from it.
pub(crate) fn encode_witnessed_clock(out: &mut Vec<u8>, witnessed_clock: &WitnessedClock) {
    put_i64(out, witnessed_clock.begun_ms);
    put_i64(out, witnessed_clock.now_ms);
    for &Era { from, ahead_ms } in &witnessed_clock.eras {
        put_i64(out, from.0);
        put_i64(out, ahead_ms);
    }
}

pub(super) fn witnessed_clock(payload: &[u8]) -> Option<WitnessedClock> {
    decode(payload, |fields| {
        let mut witnessed_clock =
            WitnessedClock { begun_ms: fields.i64()?, now_ms: fields.i64()?, eras: Vec::new() };
        while !fields.0.is_empty() {
            witnessed_clock.eras.push(Era { from: Zxid(fields.i64()?), ahead_ms: fields.i64()? });
        }
        let is_sorted = witnessed_clock.eras.is_sorted_by_key(|era| era.from);
        (is_sorted && witnessed_clock.has_begun()).then_some(witnessed_clock)
    })
}

fn slots(fields: &mut Fields<'_>) -> Option<Slots> {
    let mut given = Vec::new();
    for _ in 0..fields.u8()? {
        given.push((fields.slot()?, ServerId::new(fields.i64()?)?));
    }
    Slots::from_given(given.into_iter())
}

fn put_members(out: &mut Vec<u8>, members: &BTreeMap<Slot, Member>) {
    put_u32(out, members.len() as u32);
    for (&server, Member { node, spec }) in members {
        out.push(server.0);
        // No disk has node id 0.
        put_u64(out, node.unwrap_or(NodeId::NONE).0);
        put_str(out, &spec.to_string());
    }
}

fn members(fields: &mut Fields<'_>) -> Option<BTreeMap<Slot, Member>> {
    let mut members = BTreeMap::new();
    for _ in 0..fields.u32()? {
        let server = fields.slot()?;
        let node = Some(fields.node()?).filter(|&node| node != NodeId::NONE);
        let member = Member { node, spec: ServerSpec::parse(fields.str()?)? };
        if members.insert(server, member).is_some() {
            return None;
        }
    }
    Some(members)
}

fn put_nodes(out: &mut Vec<u8>, nodes: &BTreeSet<NodeId>) {
    put_u32(out, nodes.len() as u32);
    for node in nodes {
        put_u64(out, node.0);
    }
}

fn nodes(fields: &mut Fields<'_>) -> Option<BTreeSet<NodeId>> {
    let mut nodes = BTreeSet::new();
    for _ in 0..fields.u32()? {
        if !nodes.insert(fields.node()?) {
            return None;
        }
    }
    Some(nodes)
}

pub(super) fn put_session(out: &mut Vec<u8>, id: SessionId, row: &Session) {
    let Session { timeout_ms, secret_hash, server, generation, sequence, in_doubt, next_secret, program } =
        row;
    let version = match (program, next_secret, in_doubt) {
        (Some(_), _, _) => SESSION_OF_PROGRAM,
        (None, NextSecret::Due | NextSecret::Offered(_), _) => SESSION_WITH_NEXT_SECRET,
        (None, NextSecret::None, Some(_)) => SESSION_IN_DOUBT,
        (None, NextSecret::None, None) => VERSION,
    };
    versioned_record(out, Kind::Session, version, |out| {
        if let Some(program) = program {
            put_str(out, program);
            out.push(u8::from(*next_secret != NextSecret::None));
        }
        match next_secret {
            NextSecret::None => {}
            NextSecret::Due => out.push(0),
            NextSecret::Offered(offered) => {
                let crate::OfferedSecrets { newest, before } = &**offered;
                out.push(1);
                out.extend_from_slice(newest);
                out.extend_from_slice(before);
            }
        }
        if version >= SESSION_WITH_NEXT_SECRET {
            out.push(u8::from(in_doubt.is_some()));
        }
        put_i64(out, id.0);
        put_u32(out, *timeout_ms);
        out.extend_from_slice(secret_hash);
        out.push(server.0);
        put_u64(out, generation.0);
        put_u64(out, sequence.0);
        let Some(record) = in_doubt else {
            // No last write: see `session`.
            return out.push(0);
        };
        put_u64(out, record.generation().0);
        for WriteOutcome { xid, zxid, error, reply } in record.outcomes() {
            put_i32(out, xid.0);
            put_i64(out, zxid.0);
            put_i32(out, *error);
            out.push(u8::from(reply.is_some()));
            if let Some(reply) = reply {
                put_u32(out, u32::try_from(reply.len()).expect("a record keeps few bytes"));
                out.extend_from_slice(reply);
            }
        }
    });
}

/// Whether the digest of a session in this version may include its last write: see [`session`].
pub(super) fn may_count_last_write(version: u8) -> bool {
    version == VERSION
}

/// Decodes a session. Version 1 may end with the outcome of the session's last write, which is unused.
pub(super) fn session(payload: &[u8], version: u8) -> Option<(SessionId, Session)> {
    decode(payload, |fields| {
        let program = if version == SESSION_OF_PROGRAM { Some(fields.str()?.into()) } else { None };
        let has_next_secret = match version {
            SESSION_OF_PROGRAM => fields.bool()?,
            version => version == SESSION_WITH_NEXT_SECRET,
        };
        let mut next_secret = NextSecret::None;
        if has_next_secret {
            next_secret = match fields.bool()? {
                true => {
                    NextSecret::offered(fields.take(32)?.try_into().ok()?, fields.take(32)?.try_into().ok()?)
                }
                false => NextSecret::Due,
            };
        }
        let is_in_doubt = match version {
            SESSION_WITH_NEXT_SECRET | SESSION_OF_PROGRAM => fields.bool()?,
            version => version == SESSION_IN_DOUBT,
        };
        let id = SessionId(fields.i64()?);
        let mut row = Session {
            timeout_ms: fields.u32()?,
            secret_hash: fields.take(32)?.try_into().ok()?,
            server: fields.slot()?,
            generation: Generation(fields.u64()?),
            sequence: Sequence(fields.u64()?),
            in_doubt: None,
            next_secret,
            program,
        };
        if !is_in_doubt {
            let last_write_bytes = if fields.bool()? { 8 + 8 + 8 + 4 } else { 0 };
            fields.take(last_write_bytes)?;
            return Some((id, row));
        }
        let mut record = InDoubt::new(Generation(fields.u64()?));
        while !fields.0.is_empty() {
            let outcome = WriteOutcome {
                xid: Xid(fields.i32()?),
                zxid: Zxid(fields.i64()?),
                error: fields.i32()?,
                reply: if fields.bool()? {
                    let length = fields.u32()?;
                    Some(fields.take(usize::try_from(length).ok()?)?.into())
                } else {
                    None
                },
            };
            if !record.restore(outcome) {
                return None;
            }
        }
        row.in_doubt = Some(Box::new(record));
        Some((id, row))
    })
}

pub(super) fn put_tree_digests<'d>(out: &mut Vec<u8>, digests: impl Iterator<Item = &'d TreeDigest>) {
    record(out, Kind::TreeDigests, |out| {
        for &TreeDigest { zxid, version, digest } in digests {
            put_i64(out, zxid.0);
            put_i32(out, version);
            put_u64(out, digest);
        }
    });
}

pub(super) fn tree_digests(payload: &[u8]) -> Option<Vec<TreeDigest>> {
    decode(payload, |fields| {
        let mut digests = Vec::new();
        while !fields.0.is_empty() {
            digests.push(TreeDigest {
                zxid: Zxid(fields.i64()?),
                version: fields.i32()?,
                digest: fields.u64()?,
            });
        }
        Some(digests)
    })
}

pub(super) fn put_acl(out: &mut Vec<u8>, id: AclId, list: &[Acl]) {
    record(out, Kind::Acl, |out| {
        put_u32(out, id.0);
        for entry in list {
            put_i32(out, entry.perms.0);
            put_str(out, &entry.id.scheme);
            put_str(out, &entry.id.id);
        }
    });
}

pub(super) fn acl(payload: &[u8]) -> Option<(u32, Vec<Acl>)> {
    decode(payload, |fields| {
        let id = fields.u32()?;
        let mut list = Vec::new();
        while !fields.0.is_empty() {
            list.push(Acl::new(Perms(fields.i32()?), fields.str()?, fields.str()?));
        }
        Some((id, list))
    })
}

pub(super) fn put_znode(out: &mut Vec<u8>, id: ZnodeId, znode: &Znode) {
    let Meta { czxid, mzxid, pzxid, ctime, mtime, version, cversion, aversion, owner, acl } = znode.meta();
    let (name, data) = (znode.name_bytes(), znode.data());
    record(out, Kind::Znode, |out| {
        put_u32(out, id.0);
        put_u32(out, znode.parent().map_or(NO_PARENT, |parent| parent.0));
        put_u32(out, acl.0);
        let (tag, value) = match owner {
            Owner::Persistent => (0, 0),
            Owner::Ephemeral(session) => (1, session.0),
            Owner::Container => (2, 0),
            Owner::Ttl(ttl_ms) => (3, ttl_ms),
        };
        out.push(tag);
        put_i64(out, value);
        for zxid in [czxid, mzxid, pzxid] {
            put_i64(out, zxid.0);
        }
        put_i64(out, ctime);
        put_i64(out, mtime);
        put_i32(out, version);
        put_i32(out, cversion);
        put_i32(out, aversion);
        put_bytes(out, name);
        out.push(u8::from(data.is_some()));
        out.extend_from_slice(data.unwrap_or_default());
    });
}

pub(super) fn znode(payload: &[u8]) -> Option<ZnodeRecord<'_>> {
    decode(payload, |fields| {
        let id = fields.u32()?;
        let parent = Some(fields.u32()?).filter(|&parent| parent != NO_PARENT);
        let acl = AclId(fields.u32()?);
        let owner = match (fields.u8()?, fields.i64()?) {
            (0, 0) => Owner::Persistent,
            (1, session) => Owner::Ephemeral(SessionId(session)),
            (2, 0) => Owner::Container,
            (3, ttl_ms) => Owner::Ttl(ttl_ms),
            _ => return None,
        };
        let meta = Meta {
            czxid: Zxid(fields.i64()?),
            mzxid: Zxid(fields.i64()?),
            pzxid: Zxid(fields.i64()?),
            ctime: fields.i64()?,
            mtime: fields.i64()?,
            version: fields.i32()?,
            cversion: fields.i32()?,
            aversion: fields.i32()?,
            owner,
            acl,
        };
        let name = fields.bytes()?;
        let data = if fields.bool()? {
            let data = fields.0;
            fields.0 = &[];
            Some(data)
        } else {
            None
        };
        Some(ZnodeRecord { id, parent, meta, name, data })
    })
}

pub(super) fn put_footer(out: &mut Vec<u8>, footer: &Footer) {
    record(out, Kind::Footer, |out| {
        put_u64(out, footer.znodes);
        put_u64(out, footer.sessions);
        put_u64(out, footer.agreement_digest);
        put_u64(out, footer.tree_digest);
    });
}

pub(super) fn footer(payload: &[u8]) -> Option<Footer> {
    decode(payload, |fields| {
        Some(Footer {
            znodes: fields.u64()?,
            sessions: fields.u64()?,
            agreement_digest: fields.u64()?,
            tree_digest: fields.u64()?,
        })
    })
}

fn record(out: &mut Vec<u8>, kind: Kind, payload: impl FnOnce(&mut Vec<u8>)) {
    versioned_record(out, kind, VERSION, payload);
}

fn versioned_record(out: &mut Vec<u8>, kind: Kind, version: u8, payload: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0, 0, 0, 0, kind as u8, version]);
    payload(out);
    let length = u32::try_from(out.len() - start - 4).expect("a request is below 2 GiB, and so is its znode");
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

fn put_u32(out: &mut Vec<u8>, value: u32) {
    out.extend_from_slice(&value.to_be_bytes());
}

fn put_i32(out: &mut Vec<u8>, value: i32) {
    out.extend_from_slice(&value.to_be_bytes());
}

fn put_u64(out: &mut Vec<u8>, value: u64) {
    out.extend_from_slice(&value.to_be_bytes());
}

fn put_i64(out: &mut Vec<u8>, value: i64) {
    out.extend_from_slice(&value.to_be_bytes());
}

fn put_str(out: &mut Vec<u8>, text: &str) {
    put_bytes(out, text.as_bytes());
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_u32(out, u32::try_from(bytes.len()).expect("a request is below 2 GiB, and so are its strings"));
    out.extend_from_slice(bytes);
}

/// Decodes a whole payload. Returns `None` for missing bytes, trailing bytes or an invalid value.
fn decode<'a, T>(payload: &'a [u8], read: impl FnOnce(&mut Fields<'a>) -> Option<T>) -> Option<T> {
    let mut fields = Fields(payload);
    read(&mut fields).filter(|_| fields.0.is_empty())
}

struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(count)?;
        self.0 = rest;
        Some(taken)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn u8(&mut self) -> Option<u8> {
        self.array().map(|[byte]| byte)
    }

    fn slot(&mut self) -> Option<Slot> {
        self.u8().map(Slot)
    }

    fn node(&mut self) -> Option<NodeId> {
        self.u64().map(NodeId)
    }

    fn bool(&mut self) -> Option<bool> {
        match self.u8()? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }

    fn u32(&mut self) -> Option<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn i32(&mut self) -> Option<i32> {
        self.array().map(i32::from_be_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_be_bytes)
    }

    fn i64(&mut self) -> Option<i64> {
        self.array().map(i64::from_be_bytes)
    }

    fn str(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.u32()?;
        self.take(usize::try_from(length).ok()?)
    }
}

//! A server's whole state equals the model's: znodes with data, Stats, ACLs and owners, quotas with their usage,
//! sessions, sequence counters, members and settings (invariants 4 and 16). This includes a server that has started
//! from a snapshot or installed one.
//!
//! Comparing after every iteration would be too slow, so this checker compares periodically, after a state was loaded
//! from a snapshot, and at the end.

use std::collections::BTreeMap;
use std::fmt::Debug;

use ostler_tree::{
    CleanerCursor, Membership, Moment, NextSecret, Owner, PendingChange, Quota, State, WriteOutcome, ZnodeRef,
};
use ostler_types::{SessionId, Slot};
use ostler_wire::multi::OpResult;
use ostler_wire::{OpCode, Response};

use super::model::{
    Answer, Goal, Lifetime, Member, Members, Model, ModelSettings, Pending, Position, Session, Transaction,
    Znode,
};
use super::{CheckResult, Violation, violation};
use crate::Promise;
use crate::faults::divergence::DIVERGED_SLOT;

/// Entries between two comparisons of a server. A later write may hide the corruption caused by an earlier one.
const BETWEEN: u64 = 200;

/// Comparison progress of a server.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    /// Incarnation of the server's process.
    incarnation: u64,
    /// Entries up to this index are compared with other servers', or come from a snapshot.
    compared: u64,
    /// The next comparison is due when the server has caught up at this entry or a later one.
    due: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Replicas {
    seen: BTreeMap<usize, Progress>,
    pub(crate) checks: u64,
}

/// The result of a comparison; the error describes the difference.
type Comparison = Result<(), String>;

fn same<T: PartialEq + Debug>(what: &str, there: T, due: T) -> Comparison {
    if there == due { Ok(()) } else { Err(format!("{what} {there:?}, but the model has {due:?}")) }
}

impl Replicas {
    /// Records the start of a server's iteration. Entries that were skipped come from a snapshot.
    pub(crate) fn begins(&mut self, server: usize, incarnation: u64, compared: u64) {
        let seen = self.seen.entry(server).or_default();
        if (seen.incarnation, seen.compared) != (incarnation, compared) {
            *seen = Progress { incarnation, compared, due: 0 };
        }
    }

    /// Records the index up to which the server's entries are compared.
    pub(crate) fn ends(&mut self, server: usize, compared: u64) {
        self.seen.entry(server).or_default().compared = compared;
    }

    /// Compares the state of a server that has caught up with the model, if a comparison is due.
    pub(crate) fn caught_up(&mut self, server: usize, state: &State, model: &Model) -> CheckResult {
        let Some(seen) = self.seen.get_mut(&server).filter(|seen| seen.due <= model.index) else {
            return Ok(());
        };
        seen.due = model.index + BETWEEN;
        self.check(server, state, model)
    }

    /// Compares the state of a server that has caught up with the model.
    pub(crate) fn check(&mut self, server: usize, state: &State, model: &Model) -> CheckResult {
        self.checks += 1;
        let differs = position(state, model)
            .and_then(|()| tables(state, model))
            .and_then(|()| sessions(state, model))
            .and_then(|()| znodes(state, model));
        match differs {
            Ok(()) => Ok(()),
            Err(what) => violation!(State, "server {} has {what}, after entry {}", server + 1, model.index),
        }
    }

    /// Like [`check`](Self::check), including the expensive checks.
    pub(crate) fn check_all(&mut self, server: usize, state: &State, model: &Model) -> CheckResult {
        self.check(server, state, model)?;
        let newest = state.tree_digest_history().last().map(|digest| (digest.zxid.0, digest.digest));
        let due = model.digested.back().map(|&zxid| (zxid, model.znodes.digest_at(zxid)));
        let digests = (state.agreement_digest(), state.tree_digest());
        let differs = same("the last digest it keeps", newest, due)
            .and_then(|()| same("the digests", digests, state.recompute_digests()))
            .and_then(|()| same("ZooKeeper's digest", digests.1, model.znodes.digest_at(model.zxid)));
        differs.map_err(|what| Violation::new(Promise::State, format!("server {}: {what}", server + 1)))
    }
}

fn position(state: &State, model: &Model) -> Comparison {
    same("zxid", state.last_zxid().0, model.zxid)?;
    same("time", state.time_ms(), model.time_ms)?;
    let witnessed_ms = model.is_witnessed.then_some(model.age_clock_ms);
    same("witnessed time", state.witnessed_ms(), witnessed_ms)
}

fn tables(state: &State, model: &Model) -> Comparison {
    let settings = *state.settings();
    let rules = ModelSettings {
        skips_acl: settings.skip_acl,
        enforces_quota: settings.enforce_quota,
        has_extended_types: settings.extended_types_enabled,
        keeps_digests: settings.digest_enabled,
        may_reconfigure: settings.reconfig_enabled,
        may_be_alone: !settings.standalone_enabled,
        never_used_ms: settings.container_max_never_used_ms,
        level: settings.feature_level,
    };
    same("settings", rules, model.rules)?;
    for slot in (1..=u8::MAX).filter(|&slot| Slot(slot) != DIVERGED_SLOT) {
        same("a newest run", state.lane(Slot(slot)), model.boots.get(&slot).copied())
            .map_err(|why| format!("of server {slot} {why}"))?;
    }
    same("members", &members_of(state.membership()), &model.members)?;
    let digested: Vec<i64> = state.tree_digest_history().map(|digest| digest.zxid.0).collect();
    if model.digested.iter().eq(&digested) {
        return Ok(());
    }
    Err(format!("digests of {digested:x?}, but the model has {:x?}", model.digested))
}

/// Converts a server's membership to the model's form.
pub(crate) fn members_of(membership: &Membership) -> Members {
    let servers = |members: &BTreeMap<Slot, ostler_tree::Member>| {
        let member = |(&slot, member): (&Slot, &ostler_tree::Member)| {
            let node = member.node.map_or(0, |node| node.0);
            (membership.id_of(slot).get(), Member { node, spec: member.spec.clone() })
        };
        members.iter().map(member).collect()
    };
    let pending = membership.pending.as_ref().map(|pending| Pending {
        begun: pending.begun.0,
        goal: match &pending.change {
            PendingChange::Reconfig { id, target } if id.session == SessionId::NONE => {
                Goal::Lines(servers(target))
            }
            PendingChange::Reconfig { id, target } => {
                let (session, generation, sequence) = (id.session, id.generation.0, id.sequence.0);
                Goal::Servers(Position { session, generation, sequence }, servers(target))
            }
            PendingChange::Replace { server, node } => Goal::Disk { server: server.0, node: node.0 },
        },
    });
    Members {
        version: membership.version.0,
        servers: servers(&membership.members),
        voters: membership.voters.iter().map(|node| node.0).collect(),
        learners: membership.learners.iter().map(|node| node.0).collect(),
        pending,
    }
}

fn sessions(state: &State, model: &Model) -> Comparison {
    let due = model.sessions.iter().filter(|(_, row)| row.end.is_none());
    let due: BTreeMap<SessionId, &Session> = due.map(|(&session, row)| (session, row)).collect();
    let there: Vec<SessionId> = state.sessions().map(|(session, _)| session).collect();
    same("sessions", there, due.keys().copied().collect())?;
    for ((session, there), due) in state.sessions().zip(due.values()) {
        self::session(there, due, model).map_err(|why| format!("of session {session} {why}"))?;
    }
    Ok(())
}

fn session(there: &ostler_tree::Session, due: &Session, model: &Model) -> Comparison {
    same("timeout", there.timeout_ms, due.timeout_ms)?;
    same("server", there.server.0, due.server)?;
    same("last write", (there.generation.0, there.sequence.0), (due.generation, due.sequence))?;
    let offered = match &there.next_secret {
        NextSecret::None => None,
        NextSecret::Offered(offered) => Some((offered.newest, offered.before)),
        NextSecret::Due => {
            return Err("a pending new secret, like a session imported from ZooKeeper".to_owned());
        }
    };
    same("secrets", (there.secret_hash, offered), (due.secret, due.offered))?;
    same("program", there.program.as_deref(), due.program.as_deref())?;
    let kept = there.in_doubt.as_ref().map(|record| {
        let writes: Vec<(i32, i64)> = record.outcomes().map(|write| (write.xid.0, write.zxid.0)).collect();
        (record.generation().0, writes)
    });
    let due = due.doubts.as_ref().map(|doubts| (doubts.generation, doubts.writes.iter().copied().collect()));
    same("writes in doubt", kept, due)?;
    for write in there.in_doubt.iter().flat_map(|record| record.outcomes()) {
        if let Some(transaction) = model.transactions.get(&write.zxid.0) {
            outcome(write, transaction).map_err(|why| format!("of write {} {why}", write.zxid))?;
        }
    }
    Ok(())
}

/// Checks that the recorded outcome of a write equals its response.
fn outcome(kept: &WriteOutcome, Transaction { op, answer, .. }: &Transaction) -> Comparison {
    let error = match answer {
        Ok(Response::Multi { results }) => results.iter().find_map(|result| match *result {
            OpResult::Error(error) if error != 0 => Some(error),
            _ => None,
        }),
        Ok(_) => None,
        Err(error) => Some(*error),
    };
    same("outcome", kept.error, error.unwrap_or(0))?;
    let (Some(reply), Some(op), Ok(_)) = (&kept.reply, OpCode::from_code(*op), answer) else { return Ok(()) };
    let told: Answer =
        Ok(Response::decode(op, reply).map_err(|error| format!("an invalid reply: {error:?}"))?);
    same("reply", &told, answer)
}

fn znodes(state: &State, model: &Model) -> Comparison {
    let (mut count, mut bytes) = (0, 0);
    let mut ephemerals: BTreeMap<SessionId, Vec<String>> = BTreeMap::new();
    let mut cleanable: Vec<&str> = Vec::new();
    for (path, due) in model.znodes.all() {
        let there = state.lookup(path).ok_or_else(|| format!("no {path}, but the model has {due:?}"))?;
        znode(path, &there, due, model).map_err(|why| format!("of {path} {why}"))?;
        if let Owner::Ephemeral(session) = there.owner() {
            ephemerals.entry(session).or_default().push(path.to_owned());
        }
        cleanable.extend(due.due_since(model.rules.never_used_ms).map(|_| path));
        let path = if path == "/" { "" } else { path };
        (count, bytes) = (count + 1, bytes + (path.len() + due.bytes().len()) as u64);
    }
    // The root counts twice, as in ZooKeeper.
    same(
        "number and size of znodes",
        (state.node_count(), state.approximate_data_size()),
        (count + 1, bytes + 1),
    )?;
    let owners: Vec<SessionId> = state.ephemeral_owners().collect();
    same("owners of ephemerals", owners, ephemerals.keys().copied().collect())?;
    same("number of ephemerals", state.ephemeral_count(), ephemerals.values().map(Vec::len).sum())?;
    for (&session, due) in &ephemerals {
        same("ephemerals", &state.ephemerals_of(session), due)?;
    }
    let mut found = Vec::new();
    let end_of_time = Moment { time_ms: i64::MAX, witnessed_ms: i64::MAX };
    state.cleaner_candidates(end_of_time, CleanerCursor::default(), usize::MAX, &mut found);
    let mut found: Vec<&str> = found.iter().map(|candidate| &*candidate.path).collect();
    found.sort_unstable();
    same("cleanable containers and TTL znodes", found, cleanable)?;
    quotas(state, model)
}

fn znode(path: &str, there: &ZnodeRef<'_>, due: &Znode, model: &Model) -> Comparison {
    same("data", there.data(), due.data.as_deref())?;
    same("Stat", there.stat(), due.stat)?;
    same("ACL", &there.acl()[..], &due.acl[..])?;
    same("next number", there.next_number(), due.created)?;
    let owner = match due.lasts {
        Lifetime::Plain if due.stat.ephemeral_owner == SessionId::NONE => Owner::Persistent,
        Lifetime::Plain => Owner::Ephemeral(due.stat.ephemeral_owner),
        Lifetime::Container => Owner::Container,
        Lifetime::Ttl(ttl_ms) => Owner::Ttl(ttl_ms),
    };
    same("owner", there.owner(), owner)?;
    same("number of children", there.children().len(), due.stat.num_children as usize)?;
    let parent = if path == "/" { "" } else { path };
    match there.children().find(|name| model.znodes.now(&format!("{parent}/{name}")).is_none()) {
        Some(name) => Err(format!("a child {name:?}, which the model lacks")),
        None => Ok(()),
    }
}

fn quotas(state: &State, model: &Model) -> Comparison {
    let mut due: Vec<Quota<'_>> = model
        .znodes
        .quotas()
        .map(|(subtree, limits, used)| {
            let limit = |hard: Option<i64>, soft| hard.filter(|&hard| hard > -1).unwrap_or(soft);
            Quota {
                subtree,
                count_limit: limit(limits.hard_count, limits.count),
                byte_limit: limit(limits.hard_bytes, limits.bytes),
                count: used.map_or(-1, |used| used.count),
                bytes: used.map_or(-1, |used| used.bytes),
            }
        })
        .collect();
    due.sort_unstable_by_key(|quota| quota.subtree);
    let mut tenants: Vec<_> = state.tenants().iter().map(|it| (&*it.name, &*it.subtree, it.weight)).collect();
    tenants.sort_unstable();
    same("tenants", tenants, model.znodes.tenants().collect())?;
    same("quotas", state.quotas_after("").collect::<Vec<_>>(), due)
}

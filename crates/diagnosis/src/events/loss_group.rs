//! Groups lost sessions into incidents, in the order of the log. A group has a bounded size, whatever its number of sessions.
//!
//! Grouping is deterministic, so a new leader continues the groups of the previous one from [`Journal::lost_through`].

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::journal::Journal;
use super::recovery::{Progress, Recovery, RecoveryState};
use crate::cause::{Cause, Culprit, Verdicts, diagnose};
use crate::circumstances::Circumstances;
use crate::losses::{
    EXAMPLES, MAX_DURATION_MS, MAX_GAP_MS, MIN_SESSIONS, MassLoss, NETWORK_SIZES, network_name,
    network_prefix,
};
use crate::record::Life;

/// Losses with the same cause that are at most this far apart are one incident, whatever their znodes and networks.
pub(super) const BURST_MS: i64 = 3_000;
/// Number of networks of each size that are counted. One that has nearly all clients is among the first few.
const NETWORKS: usize = 4;
/// Index of the size /24 or /64.
const SUBNET: usize = 1;

/// A session that ended without being closed by its client.
#[derive(Clone, Debug)]
pub struct LostSession {
    pub(super) session: String,
    pub(super) zxid: i64,
    pub(super) at_ms: i64,
    pub(super) last_heard_ms: i64,
    pub(super) cause: Cause,
    pub(super) culprit: Option<Culprit>,
    pub(super) host_answers: Option<bool>,
    pub(super) server: i64,
    pub(super) address: Option<IpAddr>,
    pub(super) timeout_ms: u32,
    pub(super) ephemerals: u32,
    /// Parents of its ephemerals: the path, the number deleted, and the number of children before.
    pub(super) parents: Vec<(String, u32, u32)>,
    /// Some of its ephemerals.
    pub(super) paths: Vec<String>,
}

impl LostSession {
    /// Returns `None` unless the records show a loss. A session whose end was skipped by a snapshot may have been closed.
    pub fn of(life: &Life) -> Option<LostSession> {
        LostSession::with_circumstances(life, &Circumstances::default())
    }

    /// Like [`of`](Self::of). The event also names a failed proxy or an outage.
    pub fn with_circumstances(life: &Life, circumstances: &Circumstances) -> Option<LostSession> {
        let end = life.end.as_ref().filter(|end| end.cause != "closed")?;
        let zxid = u64::from_str_radix(end.zxid.as_ref()?.trim_start_matches("0x"), 16).ok()?;
        let peer = end.peer.as_ref().or(life.connections.last().map(|last| &last.peer));
        let peer = peer.and_then(|peer| peer.parse::<SocketAddr>().ok());
        Some(LostSession {
            session: life.session.clone(),
            zxid: zxid as i64,
            at_ms: end.at_ms,
            last_heard_ms: end.last_heard_ms.unwrap_or(end.at_ms),
            cause: diagnose(life).cause,
            culprit: Culprit::of(life, circumstances),
            host_answers: circumstances.host_answers,
            server: life.owner,
            address: peer.map(|peer| peer.ip().to_canonical()),
            timeout_ms: life.timeout_ms,
            ephemerals: end.ephemerals,
            parents: end
                .parents
                .iter()
                .map(|parent| (parent.path.clone(), parent.deleted, parent.children))
                .collect(),
            paths: end.ephemeral_paths.clone(),
        })
    }

    /// Returns the zxid of the session's end.
    pub fn zxid(&self) -> i64 {
        self.zxid
    }
}

/// A group of lost sessions, and whether their znodes and clients are back.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct LossEvent {
    /// The id of the [`Event`](super::Event).
    pub id: String,
    /// `returned` counts the clients that are back, and `is_over` says that all are.
    #[serde(flatten)]
    pub group: MassLoss,
    pub recovery: Recovery,
    /// Whether the addresses, sessions and paths of the clients have been removed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_redacted: bool,
}

impl LossEvent {
    /// Whether it has too many sessions to be the failure of a single client.
    pub fn is_mass_loss(&self) -> bool {
        self.group.sessions >= MIN_SESSIONS
    }

    /// Leaves only the cause, the servers, the times and the counts.
    pub(super) fn redact(&mut self) {
        let LossEvent { group, recovery, .. } = self;
        // The reason names no client, and says more than the cause.
        let reason = group.summary.split_once(" lost: ").map_or("", |(_, reason)| reason);
        group.summary = match group.sessions {
            1 => format!("1 session was lost: {reason}"),
            sessions => format!("{sessions} sessions were lost: {reason}"),
        };
        (group.network, group.examples) = (None, Vec::new());
        (recovery.text, recovery.znodes) = (recovery.text_without_paths.clone(), Vec::new());
        self.is_redacted = true;
    }
}

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct LossGroup {
    pub(super) first_zxid: i64,
    last_zxid: i64,
    pub(super) revision: u64,
    pub(super) from_ms: i64,
    pub(super) until_ms: i64,
    cause: Cause,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    culprit: Option<Culprit>,
    #[serde(default, skip_serializing_if = "Verdicts::is_empty")]
    verdicts: Verdicts,
    pub(super) sessions: u32,
    ephemerals: u64,
    servers: Vec<i64>,
    /// For each size, the number of clients in the first networks.
    networks: [Vec<(IpAddr, u32)>; NETWORK_SIZES],
    examples: Vec<String>,
    pub(super) progress: Progress,
}

impl Journal {
    /// Returns the zxid up to which lost sessions have been added, by any server.
    pub fn lost_through(&self) -> i64 {
        self.lost_through
    }

    /// Adds lost sessions, which are sorted by zxid. Those that were added before are skipped.
    pub fn add_losses(&mut self, losses: &[LostSession]) {
        self.add_losses_with(losses, |_, _| {});
    }

    /// Also calls `undecided` with the id and the group of each silent session that may still [get a verdict](Self::add_verdict).
    #[doc(hidden)]
    pub fn add_losses_with(&mut self, losses: &[LostSession], mut undecided: impl FnMut(&str, i64)) {
        for loss in losses {
            if loss.zxid <= self.lost_through {
                continue;
            }
            self.lost_through = loss.zxid;
            let candidates = self.groups().filter(|group| group.accepts(loss));
            let best = candidates.max_by_key(|group| (group.progress.shares_parent(loss), group.last_zxid));
            let known = best.map(|group| group.first_zxid).and_then(|first_zxid| self.take_group(first_zxid));
            let mut group = known.unwrap_or_else(|| LossGroup::empty(loss));
            group.add(loss);
            if loss.cause == Cause::ClientSilent && loss.host_answers.is_none() {
                undecided(&loss.session, group.first_zxid);
            }
            self.put_group(group);
        }
        self.trim();
    }

    /// Counts the verdict about a session that was added to `group` without one.
    #[doc(hidden)]
    pub fn add_verdict(&mut self, group: i64, host_answers: Option<bool>) {
        if let Some(mut group) = self.take_group(group) {
            group.verdicts.add(host_answers);
            self.put_group(group);
        }
    }
}

impl LossGroup {
    fn empty(first: &LostSession) -> LossGroup {
        LossGroup {
            first_zxid: first.zxid,
            last_zxid: first.zxid,
            revision: 0,
            from_ms: first.at_ms,
            until_ms: first.at_ms,
            cause: first.cause,
            culprit: first.culprit,
            verdicts: Verdicts::default(),
            sessions: 0,
            ephemerals: 0,
            servers: Vec::new(),
            networks: Default::default(),
            examples: Vec::new(),
            progress: Progress::new(first.at_ms),
        }
    }

    /// Orders the versions of a group. Successive leaders may each have written one, so the revision does not suffice.
    pub(super) fn rank(&self) -> impl Ord + '_ {
        let progress = &self.progress;
        (progress.recovered_ms.is_some(), self.last_zxid, progress.back(), self.revision, progress)
    }

    fn accepts(&self, loss: &LostSession) -> bool {
        let gap_ms = loss.at_ms - self.until_ms;
        // The length of an outage is revised when the journals of other servers arrive.
        let kind = |culprit: &Option<Culprit>| culprit.as_ref().map(std::mem::discriminant);
        if loss.cause != self.cause
            || kind(&loss.culprit) != kind(&self.culprit)
            || !self.progress.is_followed
            || gap_ms.abs() > MAX_GAP_MS
            || loss.at_ms - self.from_ms > MAX_DURATION_MS
        {
            return false;
        }
        match self.cause {
            _ if gap_ms <= BURST_MS => true,
            // A new failure, possibly of a client that had returned. One group would count its znodes as lost and as back.
            _ if loss.last_heard_ms > self.until_ms && self.progress.has_regrown_before(loss) => false,
            _ if matches!(self.culprit, Some(Culprit::Outage { .. })) => true,
            Cause::ServerStalled
            | Cause::ServerStopped
            | Cause::ServerCutOff
            | Cause::ServerUnreachable
            | Cause::SlowHandshake
            | Cause::ServerOverloaded => self.servers.contains(&loss.server),
            _ => !self.progress.has_other_znodes_than(loss) && !self.has_other_subnet_than(loss),
        }
    }

    /// Whether the group has several clients, all in one subnet, and the lost client is in another.
    fn has_other_subnet_than(&self, loss: &LostSession) -> bool {
        match (&self.networks[SUBNET][..], loss.address) {
            (&[(subnet, count)], Some(address)) => {
                count as usize >= MIN_SESSIONS && subnet != network_prefix(address, SUBNET).0
            }
            _ => false,
        }
    }

    fn add(&mut self, loss: &LostSession) {
        (self.last_zxid, self.until_ms) = (loss.zxid, self.until_ms.max(loss.at_ms));
        self.sessions = self.sessions.saturating_add(1);
        self.verdicts.add(loss.host_answers);
        self.ephemerals = self.ephemerals.saturating_add(loss.ephemerals.into());
        if let Err(index) = self.servers.binary_search(&loss.server) {
            self.servers.insert(index, loss.server);
        }
        if self.examples.len() < EXAMPLES {
            self.examples.push(loss.session.clone());
        }
        if let Some(address) = loss.address {
            for (size, counts) in self.networks.iter_mut().enumerate() {
                let (network, _) = network_prefix(address, size);
                match counts.iter().position(|(known, _)| *known == network) {
                    Some(index) => counts[index].1 = counts[index].1.saturating_add(1),
                    None if counts.len() < NETWORKS => counts.push((network, 1)),
                    None => {}
                }
            }
        }
        self.progress.add(loss);
    }

    pub(super) fn event(&self) -> LossEvent {
        let sessions = self.sessions as usize;
        let network = self.networks.iter().enumerate().find_map(|(size, counts)| {
            let &(address, count) = counts.iter().max_by_key(|(_, count)| *count)?;
            network_name(network_prefix(address, size), count as usize, sessions)
        });
        let origin = network.as_ref().map(|network| format!(" from {network}")).unwrap_or_default();
        let verdicts = self.verdicts.clause(self.sessions, self.culprit == Some(Culprit::ProxySilent));
        let reason = verdicts
            .or(self.culprit.and_then(Culprit::clause))
            .unwrap_or_else(|| self.cause.clause(&self.servers));
        let summary = match &self.examples[..] {
            [only] => format!("Session {only}{origin} was lost: {}.", singular(reason)),
            _ => format!("{sessions} sessions{origin} were lost: {reason}."),
        };
        let recovery = self.progress.recovery(self.sessions);
        let group = MassLoss {
            from_ms: self.from_ms,
            until_ms: self.until_ms,
            sessions,
            cause: self.cause,
            network,
            servers: self.servers.clone(),
            ephemerals: self.ephemerals,
            returned: self.progress.returned(self.sessions),
            summary,
            is_over: recovery.state == RecoveryState::Recovered,
            examples: self.examples.clone(),
        };
        LossEvent { id: format!("sessions_lost-{:x}", self.first_zxid), group, recovery, is_redacted: false }
    }
}

/// Rewrites a clause of [`Cause::clause`] for a single session.
pub(super) fn singular(clause: String) -> String {
    const FORMS: [(&str, &str); 5] = [
        ("their proxy", "its proxy"),
        ("their connections", "its connection"),
        ("their client processes", "its client process"),
        ("their clients", "its client"),
        (" them", " it"),
    ];
    FORMS.iter().fold(clause, |clause, (plural, singular)| clause.replace(plural, singular))
}

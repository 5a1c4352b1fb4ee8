//! Decides whether the znodes and the clients of lost sessions are back.
//!
//! A client returns with a new session, and often with new names for its znodes. A parent of lost ephemerals therefore counts
//! the ephemerals that are created below it afterwards. Clients without such a parent are matched by address and timeout.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::journal::Journal;
use super::loss_group::{BURST_MS, LossGroup, LostSession};
use crate::cause::Cause;
use crate::format::counted;

/// Limits of one group: parents followed, names and stems kept per parent, and kinds of clients awaited.
const MAX_PARENTS: usize = 16;
const MAX_NAMES: usize = 64;
const MAX_STEMS: usize = 8;
const MAX_CLIENTS: usize = 256;
/// The session records may have truncated a longer path.
const MAX_PATH_BYTES: usize = 250;
/// Number of parents that the text describes.
const DESCRIBED: usize = 3;
/// Times after the last loss for which znodes and new sessions count as returns.
const FOLLOW_ZNODES_MS: i64 = 24 * 3_600_000;
const FOLLOW_CLIENTS_MS: i64 = 600_000;

/// Whether the znodes and clients of a group of lost sessions are back.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Recovery {
    pub state: RecoveryState,
    pub text: String,
    /// Time of the last return, once all are back.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovered_ms: Option<i64>,
    pub znodes: Vec<ZnodeRecovery>,
    #[serde(skip)]
    pub(super) text_without_paths: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum RecoveryState {
    Recovered,
    Partial,
    NotRecovered,
    Unknown,
}

/// A znode that lost `lost` of its `of` ephemeral children, of which `back` have been replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ZnodeRecovery {
    pub path: String,
    pub lost: u32,
    pub of: u32,
    pub back: u32,
}

/// The children of a znode after the transaction `zxid`.
#[derive(Clone, Debug, Default)]
pub struct Listing {
    pub zxid: i64,
    pub children: u32,
    /// `None` if there are too many children to list.
    pub ephemerals: Option<Vec<Ephemeral>>,
}

/// An ephemeral znode in a [`Listing`].
#[derive(Clone, Copy, Debug)]
pub struct Ephemeral {
    name: u32,
    stem: u32,
    czxid: i64,
    created_ms: i64,
}

impl Ephemeral {
    pub fn new(name: &str, czxid: i64, created_ms: i64) -> Ephemeral {
        Ephemeral { name: hash(name.bytes()), stem: stem(name), czxid, created_ms }
    }
}

/// FNV-1a, which is the same in every release.
fn hash(bytes: impl Iterator<Item = u8>) -> u32 {
    bytes.fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193))
}

/// Hashes a name without its digits. This tells apart applications that share a parent, such as `web-1` and `db-1`.
fn stem(name: &str) -> u32 {
    hash(name.bytes().filter(|byte| !byte.is_ascii_digit()))
}

/// The properties by which a new session resembles a lost one.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Client {
    pub address: IpAddr,
    pub timeout_ms: u32,
    pub has_ephemerals: bool,
}

/// The state of the recovery of one group.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Progress {
    /// Cleared when the group has recovered or is too old. It does not change afterwards.
    pub(super) is_followed: bool,
    pub(super) recovered_ms: Option<i64>,
    /// Time of the latest return.
    returned_ms: i64,
    parents: Vec<Parent>,
    /// Number of lost ephemerals outside `parents`.
    other_ephemerals: u64,
    /// Number of lost sessions without an ephemeral in `parents`, and of the new sessions that resemble them.
    clients: u32,
    clients_back: u32,
    /// Those that are still missing, with their numbers.
    awaited: Vec<(Client, u32)>,
    /// Sessions opened until this time have been considered.
    counted_ms: i64,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Parent {
    path: String,
    lost: u32,
    /// Number of children before the first loss.
    of: u32,
    /// Number of children that are not ephemeral, at the first listing.
    persistent: Option<u32>,
    /// Number of children after the last loss.
    left: u32,
    back: u32,
    /// The first and the last loss.
    first_zxid: i64,
    last_zxid: i64,
    /// The number of children after the last loss, plus the returns since. Only children beyond this number are
    /// returns: the others replace members that were never lost.
    expected: u32,
    /// Ephemerals created until this transaction have been considered.
    counted_zxid: i64,
    /// Hashes of some names that are still missing.
    names: Vec<u32>,
    /// The stems of all lost names, or `None` if there are too many or some are unknown.
    stems: Option<Vec<u32>>,
    /// Number of additional children whose stem is that of surviving members, and of no lost one.
    unlike: u32,
    /// Earliest time at which a lost client was last heard.
    silent_ms: i64,
    /// Number of ephemerals that were created after `silent_ms`, but too early to count as returns. A client that
    /// restarts quickly registers again before its old session expires.
    early: u32,
    is_too_large: bool,
}

impl Parent {
    fn missing(&self) -> u32 {
        self.lost.saturating_sub(self.back)
    }

    fn may_be_replaced(&self) -> bool {
        self.missing() > 0 && self.early.saturating_add(self.unlike) >= self.missing()
    }

    /// Returns the number of ephemerals before the first loss. Until a listing, it includes the other children.
    fn members(&self) -> u32 {
        self.of.saturating_sub(self.persistent.unwrap_or(0))
    }

    /// Records the names of `deleted` lost children.
    fn add_names(&mut self, names: &[&str], deleted: u32) {
        let room = MAX_NAMES.saturating_sub(self.names.len());
        self.names.extend(names.iter().take(room).map(|name| hash(name.bytes())));
        if let Some(stems) = &mut self.stems {
            stems.extend(names.iter().map(|name| stem(name)));
            stems.sort_unstable();
            stems.dedup();
        }
        self.stems.take_if(|stems| stems.len() > MAX_STEMS || names.len() < deleted as usize);
    }

    fn text(&self) -> String {
        let &Parent { ref path, lost, back, early, unlike, .. } = self;
        let [lost_members, members] = [lost, self.members()].map(|count| counted(count as usize, "member"));
        let loss = match self.persistent {
            None => return format!("{path} lost {lost_members}."),
            Some(_) if lost > self.members() => format!("{path} lost {lost_members} while others joined"),
            Some(_) => format!("{path} lost {lost} of {members}"),
        };
        if self.is_too_large && self.missing() > 0 {
            return format!("{loss}; it has too many children to follow.");
        }
        let doubts = [
            (early, "shortly before the loss, possibly from restarted clients"),
            (unlike, "under names like those of the surviving members"),
        ];
        let doubts = doubts.into_iter().filter(|&(count, _)| count > 0 && self.missing() > 0);
        let doubts: Vec<String> = doubts.map(|(count, how)| format!("{count} joined {how}")).collect();
        let but = if doubts.is_empty() { "" } else { ", but " };
        format!("{loss}; {}{but}{}.", are_back(back.into()), doubts.join(", and "))
    }
}

fn are_back(count: u64) -> String {
    match count {
        0 => "none is back".to_owned(),
        1 => "1 is back".to_owned(),
        _ => format!("{count} are back"),
    }
}

impl Progress {
    pub(super) fn new(at_ms: i64) -> Progress {
        Progress { is_followed: true, counted_ms: at_ms, ..Progress::default() }
    }

    fn parent(&self, path: &str) -> Option<usize> {
        self.parents.iter().position(|parent| parent.path == path)
    }

    pub(super) fn shares_parent(&self, loss: &LostSession) -> bool {
        loss.parents.iter().any(|(path, ..)| self.parent(path).is_some())
    }

    /// Whether the lost session is known to have had no znodes in common with this group.
    pub(super) fn has_other_znodes_than(&self, loss: &LostSession) -> bool {
        match loss.parents.is_empty() {
            true => self.clients == 0,
            false => self.other_ephemerals == 0 && !self.shares_parent(loss),
        }
    }

    /// Whether a parent of the lost session's ephemerals has gained children since its last loss in this group.
    pub(super) fn has_regrown_before(&self, loss: &LostSession) -> bool {
        let has_regrown = |(path, _, children): &(String, u32, u32)| {
            self.parent(path).is_some_and(|index| *children > self.parents[index].left)
        };
        loss.parents.iter().any(has_regrown)
    }

    pub(super) fn add(&mut self, loss: &LostSession) {
        // The client of a killed session was running, so nothing has replaced it earlier.
        let silent_ms = if loss.cause == Cause::KilledByOperator { loss.at_ms } else { loss.last_heard_ms };
        let mut followed = 0u32;
        for &(ref path, deleted, children) in &loss.parents {
            if self.parent(path).is_none() && self.parents.len() < MAX_PARENTS && path.len() <= MAX_PATH_BYTES
            {
                let (path, of, first_zxid, stems) = (path.clone(), children, loss.zxid, Some(Vec::new()));
                self.parents.push(Parent { path, of, first_zxid, stems, silent_ms, ..Parent::default() });
            }
            let Some(index) = self.parent(path) else { continue };
            let parent = &mut self.parents[index];
            followed = followed.saturating_add(deleted);
            parent.lost = parent.lost.saturating_add(deleted);
            parent.left = children.saturating_sub(deleted);
            (parent.last_zxid, parent.expected) = (loss.zxid, parent.left);
            parent.silent_ms = parent.silent_ms.min(silent_ms);
            let split = loss.paths.iter().filter_map(|child| child.rsplit_once('/'));
            let names = split.filter(|(above, _)| *above == path.trim_end_matches('/')).map(|(_, name)| name);
            parent.add_names(&Vec::from_iter(names), deleted);
        }
        self.other_ephemerals =
            self.other_ephemerals.saturating_add(loss.ephemerals.saturating_sub(followed).into());
        if followed > 0 {
            return;
        }
        self.clients = self.clients.saturating_add(1);
        let Some(address) = loss.address else { return };
        let client = Client { address, timeout_ms: loss.timeout_ms, has_ephemerals: loss.ephemerals > 0 };
        match self.awaited.binary_search_by_key(&client, |&(client, _)| client) {
            Ok(index) => self.awaited[index].1 = self.awaited[index].1.saturating_add(1),
            Err(index) if self.awaited.len() < MAX_CLIENTS => self.awaited.insert(index, (client, 1)),
            Err(_) => {}
        }
    }

    /// Counts a new session as a return, if a client like it is awaited.
    fn welcome(&mut self, opened_ms: i64, client: Client) -> bool {
        let found = self.awaited.binary_search_by_key(&client, |&(client, _)| client);
        let Some(index) = found.ok().filter(|_| opened_ms > self.counted_ms) else { return false };
        match &mut self.awaited[index].1 {
            0 | 1 => drop(self.awaited.remove(index)),
            count => *count -= 1,
        }
        self.clients_back = self.clients_back.saturating_add(1);
        self.returned_ms = self.returned_ms.max(opened_ms);
        true
    }

    fn sum(&self, of: impl Fn(&Parent) -> u32) -> u64 {
        self.parents.iter().map(|parent| u64::from(of(parent))).sum()
    }

    /// Returns the number of znodes and clients that are back.
    pub(super) fn back(&self) -> u64 {
        self.sum(|parent| parent.back) + u64::from(self.clients_back)
    }

    fn is_complete(&self) -> bool {
        self.sum(Parent::missing) == 0 && self.clients_back >= self.clients
    }

    /// Returns the number of clients that are back. For the owners of ephemerals it follows from the share of those.
    pub(super) fn returned(&self, sessions: u32) -> usize {
        let owners = u128::from(sessions.saturating_sub(self.clients));
        let (back, lost) = (self.sum(|parent| parent.back), self.sum(|parent| parent.lost));
        let owners = (owners * u128::from(back.min(lost))).checked_div(lost.into()).unwrap_or(0);
        (owners as usize).saturating_add(self.clients_back as usize)
    }

    pub(super) fn recovery(&self, sessions: u32) -> Recovery {
        let mut parents: Vec<&Parent> = self.parents.iter().collect();
        parents.sort_by_key(|parent| Reverse((parent.missing(), parent.lost)));
        let is_known_missing =
            |parent: &&Parent| parent.missing() > 0 && !parent.is_too_large && !parent.may_be_replaced();
        let state = match self.recovered_ms {
            Some(_) => RecoveryState::Recovered,
            None if self.sum(Parent::missing) > 0 && !parents.iter().any(is_known_missing) => {
                RecoveryState::Unknown
            }
            None if self.back() > 0 => RecoveryState::Partial,
            None if parents.is_empty() => RecoveryState::Unknown,
            None => RecoveryState::NotRecovered,
        };
        let (described, rest) = parents.split_at(parents.len().min(DESCRIBED));
        let mut sentences: Vec<String> = described.iter().map(|parent| parent.text()).collect();
        if !rest.is_empty() {
            let sum = |of: fn(&Parent) -> u32| rest.iter().map(|parent| u64::from(of(parent))).sum::<u64>();
            let (paths, lost) =
                (counted(rest.len(), "more path"), counted(sum(|one| one.lost) as usize, "member"));
            sentences.push(format!("{paths} lost {lost}; {}.", are_back(sum(|one| one.back))));
        }
        if self.other_ephemerals > 0 {
            sentences.push(format!("Ephemerals that are not followed by path: {}.", self.other_ephemerals));
        }
        sentences.extend(self.clients_text(sessions));
        let znode = |parent: &&Parent| ZnodeRecovery {
            path: parent.path.clone(),
            lost: parent.lost,
            of: parent.members().max(parent.lost),
            back: parent.back,
        };
        let znodes = parents.iter().map(znode).collect();
        let totals: Vec<String> = self.totals_text().into_iter().chain(self.clients_text(sessions)).collect();
        let (text, text_without_paths) = (sentences.join(" "), totals.join(" "));
        Recovery { state, text, recovered_ms: self.recovered_ms, znodes, text_without_paths }
    }

    /// Describes the ephemerals of all parents together.
    fn totals_text(&self) -> Option<String> {
        let (lost, back) = (self.sum(|parent| parent.lost), are_back(self.sum(|parent| parent.back)));
        let deleted = match lost.saturating_add(self.other_ephemerals) {
            0 => return None,
            1 => "1 ephemeral znode was deleted".to_owned(),
            all => format!("{all} ephemeral znodes were deleted"),
        };
        let is_uncertain =
            |parent: &Parent| parent.may_be_replaced() || parent.is_too_large && parent.missing() > 0;
        let doubt = if self.parents.iter().any(is_uncertain) { " for certain" } else { "" };
        Some(match (lost, self.other_ephemerals) {
            (0, _) => format!("{deleted}."),
            (_, 0) => format!("{deleted}; {back}{doubt}."),
            _ => format!("{deleted}; of {lost} followed by path, {back}{doubt}."),
        })
    }

    fn clients_text(&self, sessions: u32) -> Option<String> {
        let (clients, back) = (self.clients, self.clients_back);
        let other = if clients < sessions { "other " } else { "" };
        Some(match (clients, back) {
            (0, _) => return None,
            (1, 0) => {
                format!("It is unknown whether the {other}client is back: no similar session has appeared.")
            }
            (1, _) => {
                format!("The {other}client appears to be back: its address has opened a similar session.")
            }
            (_, 0) => format!(
                "It is unknown whether the {clients} {other}clients are back: no similar sessions have appeared."
            ),
            _ => format!(
                "Judging by similar sessions from the same addresses, {back} of {clients} {other}clients {} back.",
                if back == 1 { "is" } else { "are" }
            ),
        })
    }
}

impl Journal {
    /// Returns the znodes that still miss children.
    pub fn awaited_parents(&self) -> BTreeSet<String> {
        let followed = self.groups().filter(|group| group.progress.is_followed);
        let parents = followed.flat_map(|group| &group.progress.parents);
        parents.filter(|parent| parent.missing() > 0).map(|parent| parent.path.clone()).collect()
    }

    /// Counts the new ephemerals below `path` as returns, each for one group. All losses up to the listing's zxid must
    /// have been added.
    pub fn count_znodes(&mut self, path: &str, listing: &Listing) {
        let with_parent = |group: &LossGroup| group.progress.parent(path).map(|index| (group.clone(), index));
        let mut groups: Vec<(LossGroup, usize)> = self.groups().filter_map(with_parent).collect();
        groups.sort_by_key(|(group, index)| Reverse(group.progress.parents[*index].last_zxid));
        let before = groups.clone();
        count_returns(&mut groups, listing);
        for ((group, _), (old, _)) in groups.into_iter().zip(before) {
            if group != old {
                self.put_group(group);
            }
        }
    }

    /// Returns the time after which new sessions may be returning clients, if any are awaited.
    pub fn clients_awaited_since_ms(&self) -> Option<i64> {
        let awaiting = self.groups().filter(|group| !group.progress.awaited.is_empty());
        awaiting.map(|group| group.progress.counted_ms).min()
    }

    /// Counts new sessions as returns, each for one lost client. `opened` has the sessions opened until `until_ms`, with
    /// their times.
    pub fn count_clients(&mut self, opened: &[(i64, Client)], until_ms: i64) {
        let mut groups: Vec<LossGroup> =
            self.groups().filter(|group| !group.progress.awaited.is_empty()).cloned().collect();
        let mut has_changed = false;
        for &(opened_ms, client) in opened {
            has_changed |= groups.iter_mut().rev().any(|group| group.progress.welcome(opened_ms, client));
        }
        for mut group in groups.into_iter().filter(|_| has_changed) {
            group.progress.counted_ms = group.progress.counted_ms.max(until_ms);
            self.put_group(group);
        }
    }

    /// Marks the groups whose znodes and clients are all back as recovered, and stops following old ones.
    pub fn settle_losses(&mut self, now_ms: i64) {
        let settled = |group: &LossGroup| {
            let (quiet_ms, progress) = (now_ms - group.until_ms, &group.progress);
            // More losses of the same incident may follow at once.
            let is_recovered = quiet_ms > BURST_MS && progress.is_complete();
            let is_final = is_recovered || quiet_ms > FOLLOW_ZNODES_MS;
            let is_late = quiet_ms > FOLLOW_CLIENTS_MS && !progress.awaited.is_empty();
            let mut group = (progress.is_followed && (is_final || is_late)).then(|| group.clone())?;
            let progress = &mut group.progress;
            progress.awaited = Vec::new();
            if is_final {
                progress.is_followed = false;
                progress.recovered_ms = is_recovered.then_some(progress.returned_ms.max(group.until_ms));
                progress.parents.iter_mut().for_each(|parent| parent.names = Vec::new());
            }
            Some(group)
        };
        let groups: Vec<LossGroup> = self.groups().filter_map(settled).collect();
        groups.into_iter().for_each(|group| self.put_group(group));
    }
}

/// Assigns the new ephemerals of one parent to groups. Each group comes with the index of that parent, and the group with
/// the latest loss comes first.
fn count_returns(groups: &mut [(LossGroup, usize)], listing: &Listing) {
    fn parent((group, index): &(LossGroup, usize)) -> &Parent {
        &group.progress.parents[*index]
    }
    let Some(&Parent { last_zxid, mut expected, .. }) = groups.first().map(parent) else { return };
    if last_zxid > listing.zxid {
        return;
    }
    let counted_zxid = groups.iter().map(|entry| parent(entry).counted_zxid).max().unwrap_or(0);
    let all = listing.ephemerals.as_deref().unwrap_or_default();
    let mut new: Vec<&Ephemeral> = all.iter().filter(|znode| znode.czxid > counted_zxid).collect();
    new.sort_by_key(|znode| znode.czxid);
    let has_new = !new.is_empty();
    let mut oldest = BTreeMap::new();
    for znode in all {
        let created_ms = oldest.entry(znode.stem).or_insert(znode.created_ms);
        *created_ms = znode.created_ms.min(*created_ms);
    }
    let is_unlike = |znode: &Ephemeral, parent: &Parent| {
        parent.stems.as_ref().is_some_and(|stems| !stems.contains(&znode.stem))
            && oldest[&znode.stem] < parent.silent_ms
    };
    // A znode with a lost name belongs to the group that lost it. Any other is counted for the latest loss.
    for by_name in [true, false] {
        new.retain(|znode| {
            let is_after_losses = znode.czxid > last_zxid;
            let fits = |entry: &&mut (LossGroup, usize)| {
                let lacks = entry.0.progress.is_followed && parent(entry).missing() > 0;
                lacks
                    && znode.czxid > parent(entry).first_zxid
                    && match by_name {
                        true => parent(entry).names.contains(&znode.name),
                        false => !is_unlike(znode, parent(entry)),
                    }
            };
            let is_return = by_name || !is_after_losses || listing.children > expected;
            let Some((group, index)) = groups.iter_mut().find(fits).filter(|_| is_return) else {
                return true;
            };
            group.progress.returned_ms = group.progress.returned_ms.max(znode.created_ms);
            let parent = &mut group.progress.parents[*index];
            parent.back += 1;
            parent.names.retain(|&name| name != znode.name);
            expected = expected.saturating_add(is_after_losses.into());
            false
        });
    }
    for (position, (group, index)) in groups.iter_mut().enumerate() {
        let is_followed = group.progress.is_followed;
        let parent = &mut group.progress.parents[*index];
        if position == 0 {
            parent.expected = expected;
        }
        if !is_followed {
            continue;
        }
        parent.is_too_large = listing.ephemerals.is_none();
        let persistent =
            if parent.is_too_large { 0 } else { listing.children.saturating_sub(all.len() as u32) };
        parent.persistent.get_or_insert(persistent);
        let unlike = all.iter().filter(|znode| znode.czxid > parent.first_zxid && is_unlike(znode, parent));
        let unlike = unlike.count() as u32;
        parent.unlike = listing.children.saturating_sub(expected).min(unlike);
        let is_first_listing = parent.counted_zxid < parent.last_zxid;
        if is_first_listing {
            let joined = all.iter().filter(|znode| znode.created_ms > parent.silent_ms).count();
            parent.early = (joined as u32).saturating_sub(parent.back).saturating_sub(unlike);
        }
        if (is_first_listing || has_new) && !parent.is_too_large {
            parent.counted_zxid = listing.zxid;
        }
    }
}

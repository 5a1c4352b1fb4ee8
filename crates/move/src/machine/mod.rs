//! The protocol of one host, without I/O (`docs/internals/decisions/0021-live-migration.md`).
//!
//! Each cut, rollback and finish is a *round* of an atomic commit without a coordinator. Hosts announce their
//! [`Record`] over ordered links, and each advances by the records of the others:
//!
//! ```text
//! Following -> Ready -all-> Sealed -all-> Prepared -all-> VotedCommit -majority-> Committed
//!     |          |            |              '--failure-> VotedAbort --half-----> Aborted
//!     '----------'------------'-----------------failure-------------------------> Aborted
//! ```

mod host;
mod record;

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::time::{Millis, MonoTime};
use serde::{Deserialize, Serialize};

pub use self::host::{Host, Progress};
pub use self::record::{Goal, HostId, Phase, Record, Seal, Seals, State};
use crate::error::{Error, Result, bail};

/// Limit on a phase, and on the silence of a host. A JVM with 2 GiB takes 0.6 s to exit.
const TIMEOUT: Millis = Millis(5_000);
/// Limit on a phase that reads, writes or transfers the whole tree.
const EXPORT_TIMEOUT: Millis = Millis(300_000);

/// An operator's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Opens a round. A cut then follows ZooKeeper until [`Command::Cut`].
    Begin(Goal),
    Cut,
    Cancel,
}

pub struct Machine {
    id: HostId,
    others: BTreeSet<HostId>,
    record: Record,
    /// The latest record of each other host, and the time of its arrival.
    heard: BTreeMap<HostId, (Record, MonoTime)>,
    /// The start of the current phase.
    since: MonoTime,
    /// The reason for an abort that is not recorded yet.
    failure: Option<String>,
}

impl Machine {
    /// Resumes from the stored record. A restart loses the copy, the ports and the locks, so it fails an open round.
    pub fn new(id: HostId, others: BTreeSet<HostId>, record: Record, now: MonoTime) -> Machine {
        let failure = (record.phase <= Phase::Prepared).then(|| format!("server {id}: Ostler was restarted"));
        Machine { id, others, record, heard: BTreeMap::new(), since: now, failure }
    }

    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The record to send to the other hosts. A failed round is withheld until its abort is recorded: after a failed
    /// write, the stored phase may be one that this host has already abandoned.
    pub fn announcement(&self) -> Option<&Record> {
        self.failure.is_none().then_some(&self.record)
    }

    pub fn receive(&mut self, from: HostId, record: Record, now: MonoTime) {
        if self.others.contains(&from) {
            self.heard.insert(from, (record, now));
        }
    }

    /// Accepts or refuses a command. A refusal changes nothing.
    pub fn command(&mut self, command: Command, host: &mut impl Host, now: MonoTime) -> Result<()> {
        match command {
            Command::Begin(goal) => {
                self.require_all(now, |record| record.allows(goal))?;
                let last = self.records().map(|record| record.round).max().unwrap_or(0);
                self.open(last.saturating_add(1), goal, host, now);
            }
            Command::Cut => {
                self.require_all(now, |record| {
                    self.is_same_round(record) && record.phase == Phase::Following
                })?;
                self.get_ready(host, now)?;
            }
            Command::Cancel if self.record.phase <= Phase::Prepared => self.fail("canceled by the operator"),
            Command::Cancel => bail!("nothing can be canceled in state {}", self.record.state().name()),
        }
        Ok(())
    }

    /// Takes the next step, if one is possible. After an error, a later call tries again.
    pub fn step(&mut self, host: &mut impl Host, now: MonoTime) -> Result<()> {
        if self.record.phase >= Phase::Committed {
            return if self.record.is_pending { self.apply_outcome(host, now) } else { self.idle(host, now) };
        }
        if self.record.goal == Goal::Finish {
            self.serve(host).unwrap_or_else(|error| self.fail(error));
        }
        if let Some((phase, reason)) = self.outcome() {
            return self.decide(phase, reason, host, now);
        }
        if self.record.phase > Phase::Prepared {
            return Ok(());
        }
        if self.failure.is_none() {
            self.advance(host, now).unwrap_or_else(|error| self.fail(error));
        }
        let Some(reason) = self.failure.clone() else { return Ok(()) };
        // M3: once this host is prepared, the others may commit, so it can only vote.
        let phase = if self.record.phase == Phase::Prepared { Phase::VotedAbort } else { Phase::Aborted };
        self.decide(phase, Some(reason), host, now)
    }

    /// Makes the next step abort the round, or vote to. Has no effect after this host has voted.
    pub fn fail(&mut self, cause: impl std::fmt::Display) {
        if self.record.phase <= Phase::Prepared {
            self.failure.get_or_insert(format!("server {}: {cause}", self.id));
        }
    }

    /// Joins a round that another host has opened, or keeps the current system running.
    fn idle(&mut self, host: &mut impl Host, now: MonoTime) -> Result<()> {
        let is_open = |other: &&Record| {
            other.round > self.record.round && other.phase <= Phase::Ready && self.record.allows(other.goal)
        };
        let opened = self.records().find(is_open).map(|other| (other.round, other.goal));
        match (opened, self.record.state()) {
            (Some((round, goal)), _) => self.open(round, goal, host, now),
            (None, State::None) => self.adopt(host, now)?,
            (None, State::Trial | State::Done) => self.serve(host)?,
            (None, _) => {}
        }
        Ok(())
    }

    fn serve(&self, host: &mut impl Host) -> Result<()> {
        let is_trial = self.record.state() != State::Done;
        if is_trial && !host.is_fenced() {
            bail!(
                "the fence was removed, so ZooKeeper may have newer data than Ostler; see \"Manual recovery\" in \
                 docs/manual/live-migration.md"
            );
        }
        host.serve(is_trial)
    }

    /// Fences a host with a new disk, if a majority runs Ostler.
    fn adopt(&mut self, host: &mut impl Host, now: MonoTime) -> Result<()> {
        let serving = self.records().filter(|other| matches!(other.state(), State::Trial | State::Done));
        let serving: Vec<&Record> = serving.collect();
        if serving.len() < self.majority() {
            return Ok(());
        }
        let record = Record { seal: None, ..serving[0].clone() };
        if let Progress::Waiting(condition) = host.stop_zookeeper()? {
            return Err(Error(condition));
        }
        host.write_fence()?;
        self.store(record, host, now)
    }

    fn open(&mut self, round: u64, goal: Goal, host: &mut impl Host, now: MonoTime) {
        self.record = Record { round, goal, phase: Phase::Following, is_pending: true, ..Record::default() };
        let opened = if goal == Goal::Cut { host.save(&self.record) } else { self.get_ready(host, now) };
        opened.unwrap_or_else(|error| self.fail(error));
        self.since = now;
    }

    fn get_ready(&mut self, host: &mut impl Host, now: MonoTime) -> Result<()> {
        host.check_ready(self.record.goal)?;
        self.store(Record { phase: Phase::Ready, ..self.record.clone() }, host, now)
    }

    /// Moves towards a commit. An error fails the round.
    fn advance(&mut self, host: &mut impl Host, now: MonoTime) -> Result<()> {
        let phase = self.record.phase;
        if phase == Phase::Prepared && self.may_commit() {
            return self.store(Record { phase: Phase::VotedCommit, ..self.record.clone() }, host, now);
        }
        self.failure = self.abort_reason();
        if self.failure.is_some() {
            return Ok(());
        }
        self.check_contact(now)?;
        let progress = match (phase, self.first_before(phase)) {
            (Phase::Following, _) if self.count(Phase::Ready) > 0 => return self.get_ready(host, now),
            (Phase::Following, _) => return host.follow(),
            // M1: each phase needs all hosts.
            (_, Some(other)) => {
                Progress::Waiting(format!("server {other} has not completed its step; see its log"))
            }
            (Phase::Ready, None) => self.seal(host, now)?,
            (Phase::Sealed, None) => self.prepare(host, now)?,
            (_, None) => bail!("the servers prepared different data; run `ostler move check` for details"),
        };
        let limit =
            if self.record.goal == Goal::Back && phase > Phase::Ready { EXPORT_TIMEOUT } else { TIMEOUT };
        match progress {
            Progress::Waiting(condition) if now.since(self.since) > limit => bail!("timed out: {condition}"),
            _ => Ok(()),
        }
    }

    fn seal(&mut self, host: &mut impl Host, now: MonoTime) -> Result<Progress<()>> {
        let seal = match self.record.goal {
            Goal::Cut => {
                if let waiting @ Progress::Waiting(_) = host.stop_zookeeper()? {
                    return Ok(waiting);
                }
                host.write_fence()?;
                host.seal_zookeeper()?
            }
            Goal::Back => host.seal_ostler()?,
            Goal::Finish => Seal::default(),
        };
        // Not stored: a restart aborts the round in this phase as in the previous one.
        (self.record.phase, self.record.seal, self.since) = (Phase::Sealed, Some(seal), now);
        Ok(Progress::Done(()))
    }

    fn prepare(&mut self, host: &mut impl Host, now: MonoTime) -> Result<Progress<()>> {
        let seals: Seals = self.round().filter_map(|(id, record)| Some((id, record.seal.clone()?))).collect();
        let source = seals.iter().max_by_key(|(_, seal)| seal.end).map_or(self.id, |(&id, _)| id);
        let prepared = match self.record.goal {
            Goal::Cut => check_one_epoch(&seals).and_then(|()| host.prepare_import(source, &seals))?,
            Goal::Back => host.prepare_export(source, &seals)?,
            Goal::Finish => Progress::Done(0),
        };
        match prepared {
            Progress::Done(digest) => {
                let record = Record { phase: Phase::Prepared, digest: Some(digest), ..self.record.clone() };
                self.store(record, host, now).map(Progress::Done)
            }
            Progress::Waiting(condition) => Ok(Progress::Waiting(condition)),
        }
    }

    /// Whether all hosts have prepared the same state. A vote to commit proves that too.
    fn may_commit(&self) -> bool {
        let is_prepared =
            |record: &Record| record.phase == Phase::Prepared && record.digest == self.record.digest;
        let prepared = self.round().filter(|(_, record)| is_prepared(record)).count();
        prepared == self.size() || self.count(Phase::VotedCommit) > 0
    }

    /// The outcome of the round and its reason, if the records determine it.
    fn outcome(&self) -> Option<(Phase, Option<String>)> {
        let is_committed =
            self.count(Phase::Committed) > 0 || self.count(Phase::VotedCommit) >= self.majority();
        if is_committed && self.record.phase >= Phase::Prepared {
            return Some((Phase::Committed, None));
        }
        // A round cannot commit without all hosts, and the round after a commit opens only when all have applied it.
        let is_superseded =
            self.records().any(|other| other.round >= self.record.round && !self.is_same_round(other));
        let is_aborted =
            self.count(Phase::Aborted) > 0 || self.size() - self.count(Phase::VotedAbort) < self.majority();
        let reason =
            || self.abort_reason().unwrap_or_else(|| "another command ran at the same time".to_owned());
        (is_aborted || is_superseded).then(|| (Phase::Aborted, Some(reason())))
    }

    fn abort_reason(&self) -> Option<String> {
        self.round().find_map(|(_, record)| record.reason.clone())
    }

    /// Records an outcome or a vote to abort.
    fn decide(
        &mut self,
        phase: Phase,
        reason: Option<String>,
        host: &mut impl Host,
        now: MonoTime,
    ) -> Result<()> {
        let before = self.record.phase;
        // Following changes no files. A fence that exists then belongs to something else, and must stay.
        let record = Record { phase, reason, is_pending: before > Phase::Following, ..self.record.clone() };
        if before >= Phase::Prepared {
            self.store(record, host, now)?;
        } else {
            // A restart would abort too, so a full disk need not keep the old system stopped.
            let _ = host.save(&record);
            self.record = record;
            host.release();
        }
        self.failure = None;
        Ok(())
    }

    /// Applies the outcome to this host. M4: once that is recorded, a restart repeats none of it.
    fn apply_outcome(&mut self, host: &mut impl Host, now: MonoTime) -> Result<()> {
        let applied = Record { is_pending: false, ..self.record.clone() };
        match (self.record.goal, self.record.phase) {
            (Goal::Cut, Phase::Committed) => host.install_import()?,
            (Goal::Back, Phase::Committed) => {
                // M5: the fence is removed last. Without it, ZooKeeper may already have newer data.
                if host.is_fenced() {
                    host.install_export(&self.record)?;
                }
                host.release();
                host.remove_fence()?;
            }
            (Goal::Cut, _) => {
                host.release();
                host.remove_fence()?;
            }
            (Goal::Back | Goal::Finish, _) => host.release(),
        }
        if applied.phase == Phase::Aborted {
            // Applying an abort twice is harmless, so a full disk need not delay it.
            self.record = applied.clone();
        }
        self.store(applied, host, now)
    }

    fn store(&mut self, record: Record, host: &mut impl Host, now: MonoTime) -> Result<()> {
        host.save(&record)?;
        (self.record, self.since) = (record, now);
        Ok(())
    }

    fn check_contact(&self, now: MonoTime) -> Result<()> {
        let last_heard = |id| self.heard.get(id).map_or(self.since, |&(_, at)| at);
        match self.others.iter().find(|id| now.since(last_heard(id)) > TIMEOUT) {
            Some(id) => bail!("no contact with server {id}; check that Ostler is running there"),
            None => Ok(()),
        }
    }

    fn require_all(&self, now: MonoTime, is_met: impl Fn(&Record) -> bool) -> Result<()> {
        self.check_contact(now)?;
        let others = self.others.iter().map(|&id| (id, self.heard.get(&id).map(|(record, _)| record)));
        for (id, record) in others.chain([(self.id, self.announcement())]) {
            if !record.is_some_and(&is_met) {
                let state = record.map_or("unknown", |record| record.state().name());
                bail!("server {id} is in state {state}; see `ostler move status`");
            }
        }
        Ok(())
    }

    /// The latest records of all hosts, including this one.
    fn records(&self) -> impl Iterator<Item = &Record> {
        self.heard.values().map(|(record, _)| record).chain([&self.record])
    }

    /// The records of the current round, including this host's.
    fn round(&self) -> impl Iterator<Item = (HostId, &Record)> {
        let others = self.heard.iter().map(|(&id, (record, _))| (id, record));
        others.filter(|(_, record)| self.is_same_round(record)).chain([(self.id, &self.record)])
    }

    fn is_same_round(&self, other: &Record) -> bool {
        (other.round, other.goal) == (self.record.round, self.record.goal)
    }

    /// Returns a host that has not reached `phase`.
    fn first_before(&self, phase: Phase) -> Option<HostId> {
        let has_reached = |other| self.round().any(|(id, record)| id == other && record.phase >= phase);
        self.others.iter().copied().find(|&other| !has_reached(other))
    }

    fn count(&self, phase: Phase) -> usize {
        self.round().filter(|(_, record)| record.phase == phase).count()
    }

    fn size(&self) -> usize {
        self.others.len() + 1
    }

    fn majority(&self) -> usize {
        self.size() / 2 + 1
    }
}

/// M2: a later leader may have dropped transactions that were copied. It first makes a majority accept its epoch.
fn check_one_epoch(seals: &Seals) -> Result<()> {
    let newest = seals.values().map(|seal| seal.accepted_epoch).max();
    if seals.values().any(|seal| seal.end.map(|(epoch, _)| epoch) != newest) {
        bail!("ZooKeeper elected a new leader after the copy began; repeat the command");
    }
    Ok(())
}

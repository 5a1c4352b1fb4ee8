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
//!
//! "All" are the round's participants: every host, or a majority of the voters that has given up the others.
//! `between_rounds` has the steps of a host without an open round.

mod between_rounds;
mod host;
mod record;

use std::collections::{BTreeMap, BTreeSet};

use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use serde::{Deserialize, Serialize};

pub use self::host::{Host, Progress};
pub use self::record::{Goal, HostId, Phase, Record, Restart, Seal, Seals, State};
use crate::error::{Error, Result, bail};

/// Limit on a phase, and on the silence of a host. A JVM with 2 GiB takes 0.6 s to exit.
const TIMEOUT: Millis = Millis(5_000);
/// Limit on a phase that reads, writes or transfers the whole tree.
const EXPORT_TIMEOUT: Millis = Millis(300_000);

/// An operator's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Opens a round. A cut then follows ZooKeeper until [`Command::Cut`].
    Begin(Goal),
    /// Opens a rollback or a finish without hosts that are down.
    BeginWithout(Goal, BTreeSet<HostId>),
    /// Cuts after a rollback, while ZooKeeper does not serve.
    Resume,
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
            Command::Begin(goal) => self.begin(Record { goal, ..Record::default() }, host, now)?,
            Command::BeginWithout(goal, given_up) => {
                self.check_may_give_up(goal, &given_up, host, now)?;
                self.begin(Record { goal, given_up, ..Record::default() }, host, now)?;
            }
            Command::Resume if self.record.may_resume() => {
                let resumes = Some("ZooKeeper did not serve after the rollback".to_owned());
                self.begin(Record { resumes, ..Record::default() }, host, now)?;
            }
            Command::Resume => bail!("there is no trial to resume in state {}", self.record.state().name()),
            Command::Cut => {
                self.require_all(&BTreeSet::new(), now, |record| {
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

    /// Two rounds must have a participant in common, and the longest log among them must have every write.
    fn check_may_give_up(
        &self,
        goal: Goal,
        given_up: &BTreeSet<HostId>,
        host: &impl Host,
        now: MonoTime,
    ) -> Result<()> {
        if goal == Goal::Cut {
            bail!(
                "a cut needs all hosts; remove a server that cannot return from ZooKeeper's ensemble first"
            );
        }
        for id in given_up {
            if !self.others.contains(id) {
                bail!("cannot give up server {id}: it is not one of the other servers in the configuration");
            }
            if self.heard.get(id).is_some_and(|&(_, at)| now.since(at) <= TIMEOUT) {
                bail!("cannot give up server {id}: Ostler is running there; stop it, or omit --without");
            }
        }
        if !host.is_quorum(&self.others.difference(given_up).copied().chain([self.id]).collect()) {
            bail!(
                "the remaining servers are not a majority of the voters; see \"Manual recovery\" in \
                 docs/manual/live-migration.md"
            );
        }
        Ok(())
    }

    /// Opens the round that `proposal` describes, under the next number.
    fn begin(&mut self, proposal: Record, host: &mut impl Host, now: MonoTime) -> Result<()> {
        let generation = self.newest_generation();
        self.require_all(&proposal.given_up, now, |record| record.allows(proposal.goal))?;
        if self.require_all(&proposal.given_up, now, |record| is_current(record, generation)).is_err() {
            bail!("a server that was given up has not caught up yet; see `ostler move status`");
        }
        let last = self.records().map(|record| record.round).max().unwrap_or(0);
        self.open(Record { round: last.saturating_add(1), generation, ..proposal }, host, now);
        Ok(())
    }

    fn open(&mut self, proposal: Record, host: &mut impl Host, now: MonoTime) {
        let Record { round, goal, given_up, generation, resumes, .. } = proposal;
        let follows = goal == Goal::Cut && resumes.is_none();
        let restart = if follows || goal == Goal::Finish { Restart::Served } else { Restart::Awaited };
        let begun = Record { phase: Phase::Following, is_pending: true, restart, ..Record::default() };
        self.record = Record { round, goal, given_up, generation, resumes, ..begun };
        let opened = if follows { host.save(&self.record) } else { self.get_ready(host, now) };
        opened.unwrap_or_else(|error| self.fail(error));
        self.since = now;
    }

    fn get_ready(&mut self, host: &mut impl Host, now: MonoTime) -> Result<()> {
        host.check_ready(&self.record)?;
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
        self.check_contact(&self.record.given_up, now)?;
        let progress = match (phase, self.first_before(phase)) {
            (Phase::Following, _) if self.count(Phase::Ready) > 0 => return self.get_ready(host, now),
            (Phase::Following, _) => return host.follow(),
            // M1: each phase needs all hosts.
            (_, Some(other)) => {
                Progress::Waiting(format!("server {other} has not completed its step; see its log"))
            }
            (Phase::Ready, None) => self.seal(host, now)?,
            (Phase::Sealed, None) => self.prepare(host, now)?,
            (_, None) => bail!("the servers prepared different data; {}", self.remedy_for_difference()),
        };
        let handles_tree = self.record.goal == Goal::Back || self.record.resumes.is_some();
        let limit = if handles_tree && phase > Phase::Ready { EXPORT_TIMEOUT } else { TIMEOUT };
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
                host.seal_zookeeper(self.record.resumes.is_none())?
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
        let source = self.source();
        let prepared = match self.record.goal {
            // M2: the source is the server that ZooKeeper would elect, and a log that has diverged gives another digest.
            Goal::Cut if self.record.resumes.is_some() => host
                .prepare_import(source, &seals)
                .map_err(|error| Error(format!("{error}; {}", self.remedy_for_difference())))?,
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

    /// The sealed host with the longest log; among equals, the one with the highest id.
    fn source(&self) -> HostId {
        let ends = self.round().filter_map(|(id, record)| Some((record.seal.as_ref()?.end, id)));
        ends.max().map_or(self.id, |(_, id)| id)
    }

    fn remedy_for_difference(&self) -> String {
        if self.record.resumes.is_none() {
            return "run `ostler move check` for details".to_owned();
        }
        format!(
            "if a host's data is outdated, stop Ostler and the guard there, replace its version-2 directories with a copy \
             from server {}, start both, and run `ostler move cut --force`",
            self.source()
        )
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
        let heard = self.participants().filter_map(|id| Some(&self.heard.get(&id)?.0));
        let later: Vec<&Record> =
            heard.filter(|other| other.round >= self.record.round && !self.is_same_round(other)).collect();
        // Hosts are given up only during a trial. So this host's cut has committed, or its other round has not.
        let is_given_up = later.iter().any(|other| other.given_up.contains(&self.id));
        let is_committed = self.count(Phase::Committed) > 0
            || self.count(Phase::VotedCommit) >= self.majority()
            || is_given_up && self.record.goal == Goal::Cut;
        if is_committed && self.record.phase >= Phase::Prepared {
            return Some((Phase::Committed, None));
        }
        // A round cannot commit without all participants, and the next one includes only hosts that have applied it.
        let is_superseded = !later.is_empty();
        let is_aborted =
            self.count(Phase::Aborted) > 0 || self.size() - self.count(Phase::VotedAbort) < self.majority();
        // 0.3.0 joins such a round as an ordinary one.
        let is_unknown_to_0_3 = !self.record.given_up.is_empty() || self.record.resumes.is_some();
        let hint =
            if is_unknown_to_0_3 { ", or a server runs Ostler 0.3.0 and must be upgraded" } else { "" };
        let reason =
            || self.abort_reason().unwrap_or_else(|| format!("another command ran at the same time{hint}"));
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
        let mut record =
            Record { phase, reason, is_pending: before > Phase::Following, ..self.record.clone() };
        if (record.goal, phase) == (Goal::Back, Phase::Committed) && !record.given_up.is_empty() {
            record.generation = record.round;
        }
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
                    if self.record.given_up.contains(&self.id) {
                        host.discard_zookeeper(&self.record)?;
                    } else {
                        host.install_export(&self.record)?;
                    }
                    host.discard_ostler()?;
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

    fn check_contact(&self, given_up: &BTreeSet<HostId>, now: MonoTime) -> Result<()> {
        let last_heard = |id| self.heard.get(id).map_or(self.since, |&(_, at)| at);
        match self.others.difference(given_up).find(|id| now.since(last_heard(id)) > TIMEOUT) {
            Some(id) => bail!("no contact with server {id}; check that Ostler is running there"),
            None => Ok(()),
        }
    }

    fn require_all(
        &self,
        given_up: &BTreeSet<HostId>,
        now: MonoTime,
        is_met: impl Fn(&Record) -> bool,
    ) -> Result<()> {
        self.check_contact(given_up, now)?;
        let others =
            self.others.difference(given_up).map(|&id| (id, self.heard.get(&id).map(|(record, _)| record)));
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

    fn newest_generation(&self) -> u64 {
        self.records().map(|record| record.generation).max().unwrap_or(0)
    }

    /// The other participants of the current round.
    fn participants(&self) -> impl Iterator<Item = HostId> {
        self.others.difference(&self.record.given_up).copied()
    }

    /// The records of the current round, including this host's.
    fn round(&self) -> impl Iterator<Item = (HostId, &Record)> {
        let others = self.participants().filter_map(|id| Some((id, &self.heard.get(&id)?.0)));
        others.filter(|(_, record)| self.is_same_round(record)).chain([(self.id, &self.record)])
    }

    fn is_same_round(&self, other: &Record) -> bool {
        let own = &self.record;
        (other.round, other.goal, &other.given_up, other.resumes.is_some())
            == (own.round, own.goal, &own.given_up, own.resumes.is_some())
    }

    /// Returns a host that has not reached `phase`.
    fn first_before(&self, phase: Phase) -> Option<HostId> {
        let has_reached = |other| self.round().any(|(id, record)| id == other && record.phase >= phase);
        self.participants().find(|&other| !has_reached(other))
    }

    fn count(&self, phase: Phase) -> usize {
        self.round().filter(|(_, record)| record.phase == phase).count()
    }

    fn size(&self) -> usize {
        self.participants().count() + 1
    }

    fn majority(&self) -> usize {
        Quorum::of(self.size()).size()
    }
}

/// Whether a host has the data of this generation, or has taken no part yet.
fn is_current(record: &Record, generation: u64) -> bool {
    record.generation == generation || record.state() == State::None
}

/// M2: a later leader may have dropped transactions that were copied. It first makes a majority accept its epoch.
fn check_one_epoch(seals: &Seals) -> Result<()> {
    let newest = seals.values().map(|seal| seal.accepted_epoch).max();
    if seals.values().any(|seal| seal.end.map(|(epoch, _)| epoch) != newest) {
        bail!("ZooKeeper elected a new leader after the copy began; repeat the command");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_ignores_without_aborts_the_round_and_the_cause_is_named() {
        let joined =
            Record { round: 2, goal: Goal::Back, phase: Phase::Ready, is_pending: true, ..Record::default() };
        let own = Record { given_up: [3].into(), ..joined.clone() };
        let mut machine = Machine::new(1, [2, 3].into(), own, MonoTime::default());
        machine.receive(2, joined, MonoTime::default());
        let Some((Phase::Aborted, Some(reason))) = machine.outcome() else { panic!("the round goes on") };
        assert!(reason.contains("0.3.0"), "{reason}");
    }
}

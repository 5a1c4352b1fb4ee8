//! The steps of a host without an open round: it joins one, catches up with the others, or keeps a system serving.

use std::collections::BTreeSet;

use ostler_types::quorum::Quorum;
use ostler_types::time::MonoTime;

use super::{Goal, Host, HostId, Machine, Phase, Progress, Record, Restart, State, TIMEOUT, is_current};
use crate::error::{Error, Result};

impl Machine {
    pub(super) fn idle(&mut self, host: &mut impl Host, now: MonoTime) -> Result<()> {
        let opened = self.records().find(|other| self.may_join(other)).cloned();
        if let Some(proposal) = opened {
            self.open(proposal, host, now);
            return Ok(());
        }
        match self.record.state() {
            State::None => self.adopt(host, now),
            State::Trial if let Some(ahead) = self.missed_outcome() => self.catch_up(ahead, host, now),
            State::Trial | State::Done => self.serve(host),
            _ if self.record.awaits_zookeeper() => self.await_zookeeper(host, now),
            _ => Ok(()),
        }
    }

    fn may_join(&self, other: &Record) -> bool {
        // M1: once ZooKeeper has served, a host that was given up may remove its fence, and every cut needs it again.
        let needs_all = other.goal == Goal::Cut
            && !(self.record.awaits_zookeeper() && self.record.given_up == other.given_up);
        other.round > self.record.round
            && other.phase <= Phase::Ready
            && self.record.allows(other.goal)
            && is_current(&self.record, other.generation)
            && if needs_all { other.given_up.is_empty() } else { !other.given_up.contains(&self.id) }
    }

    /// Fences a host with a new disk, if a majority runs Ostler.
    fn adopt(&mut self, host: &mut impl Host, now: MonoTime) -> Result<()> {
        let current = self.records().filter(|other| other.generation == self.newest_generation());
        let serving: Vec<&Record> =
            current.filter(|other| matches!(other.state(), State::Trial | State::Done)).collect();
        if !Quorum::of(self.others.len() + 1).is_met_by(serving.len()) {
            return Ok(());
        }
        let done = serving.iter().copied().find(|other| other.state() == State::Done);
        let record = Record { seal: None, ..done.unwrap_or(serving[0]).clone() };
        if let Progress::Waiting(condition) = host.stop_zookeeper()? {
            return Err(Error(condition));
        }
        host.write_fence()?;
        self.store(record, host, now)
    }

    /// The record of a host that has ended this host's trial without it.
    fn missed_outcome(&self) -> Option<Record> {
        let is_ahead = |other: &&Record| match other.state() {
            State::Done => other.generation >= self.record.generation,
            State::Trial => other.generation > self.record.generation,
            // M1: the others may still resume the trial without this host.
            _ if other.awaits_zookeeper() => false,
            _ => other.may_resume() && other.generation > self.record.generation,
        };
        let ahead = self.records().filter(|other| other.given_up.contains(&self.id)).filter(is_ahead);
        let ahead = ahead.max_by_key(|other| other.generation)?;
        // This host may have opened rounds in the meantime, whose numbers it must not use again.
        Some(Record { round: ahead.round.max(self.record.round), seal: None, ..ahead.clone() })
    }

    fn catch_up(&mut self, ahead: Record, host: &mut impl Host, now: MonoTime) -> Result<()> {
        if ahead.may_resume() {
            let back = Record {
                goal: Goal::Back,
                phase: Phase::Committed,
                is_pending: true,
                resumes: None,
                ..ahead
            };
            return self.store(back, host, now);
        }
        // A resumed trial is a new cluster.
        if ahead.generation > self.record.generation {
            host.discard_ostler()?;
        }
        self.store(ahead, host, now)
    }

    /// Resumes the trial if ZooKeeper has served nowhere since the rollback, and too few servers are left to elect a leader.
    fn await_zookeeper(&mut self, host: &mut impl Host, now: MonoTime) -> Result<()> {
        // A failure is kept, because a supervisor may start a failing ZooKeeper again and again.
        let restart = host.watch_restart();
        if restart == Restart::Served
            || restart != Restart::Awaited && self.record.restart == Restart::Awaited
        {
            return self.store(Record { restart, ..self.record.clone() }, host, now);
        }
        let given_up = self.record.given_up.clone();
        let is_retry_due = self.record.state() == State::Left || now.since(self.since) > TIMEOUT;
        if !is_retry_due || self.require_all(&given_up, now, Record::awaits_zookeeper).is_err() {
            return Ok(());
        }
        let (mut causes, mut starting) = (Vec::new(), BTreeSet::<HostId>::new());
        let others = self.participants().map(|id| (id, &self.heard[&id].0));
        for (id, record) in [(self.id, &self.record)].into_iter().chain(others) {
            match &record.restart {
                Restart::Failed(cause) => causes.push(format!("server {id}: {cause}")),
                _ => starting.extend([id]),
            }
        }
        match causes.first() {
            Some(cause) if !host.is_quorum(&starting) => {
                let resumes = Some(format!("ZooKeeper did not serve after the rollback; {cause}"));
                self.begin(Record { given_up, resumes, ..Record::default() }, host, now)
            }
            _ => Ok(()),
        }
    }
}

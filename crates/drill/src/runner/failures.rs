//! Injects each kind of failure, and turns the deficits after it into findings.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ostler_diagnosis::counted;

use super::Runner;
use super::subject::{Expectation, Recovery, Subject};
use crate::args::Failure;
use crate::error::{DrillError, Result};
use crate::finding::{Finding, FindingKind, named, seconds};
use crate::names::{parent, pattern};
use crate::observer::{Counting, Deficits};
use crate::relay::Silenced;
use crate::trap::{Trap, WriteKind};

/// Number of kinds of writes that lose a reply in one step.
const MAX_LOST_REPLIES: usize = 3;
/// Number of further replies that one counter loses. That decides even a counter with one increment between them.
const MAX_COUNTER_TRIALS: usize = 6;
/// Attempts per second, session and server that count as reconnecting without back-off.
const MIN_RATE_LIMIT: f64 = 20.0;
/// The C client tries each server 60 times per session timeout. With a short timeout, the limit is twice that.
const ATTEMPTS_PER_TIMEOUT: f64 = 120.0;

/// The Java client gives up its session after 4/3 of the timeout, and sleeps for up to two seconds between attempts.
const OUTAGE_MARGIN: Duration = Duration::from_millis(2_500);
/// Time at the end of an outage in which connection attempts are counted. By then, a back-off has grown.
const RATE_PERIOD: Duration = Duration::from_secs(2);

/// The result of one injection.
struct Outcome {
    sessions_before: usize,
    extra_sessions: usize,
    /// Whether the trap, if there was one, has caught a write.
    is_complete: bool,
}

impl Runner<'_> {
    /// Returns whether the failure could be injected.
    pub(super) fn test(&mut self, failure: Failure) -> Result<bool> {
        self.subject.settle()?;
        let handshakes = self.subject.handshakes();
        let is_connected =
            |subject: &Subject<'_>| subject.handshakes() > handshakes || subject.counts().sessions > 0;
        if !self.subject.wait_until(2 * self.args.settle, "waiting for a session", is_connected)? {
            return self.skip("the application has no session");
        }
        match failure {
            Failure::Move if !self.subject.testbed.can_move() => self.skip(DrillError::SingleServer),
            Failure::Handover if !self.has_contenders() => self.skip(match self.args.replicas {
                1 => "no two sessions contend for a lock; see --replicas",
                _ => "the replicas do not contend for a lock",
            }),
            Failure::LostReply => self.lose_regular_replies(),
            Failure::ExpiryLostReply => self.lose_replies_after_expiry(),
            _ if self.inject_with_leak_check(failure, None)? => Ok(true),
            Failure::Handover => self.skip("no contested lock was held at that moment"),
            _ => self.skip("no session was open at that moment"),
        }
    }

    fn has_contenders(&self) -> bool {
        let holders = &self.subject.testbed.relay.state().observer.holders;
        holders.has_work() || holders.locks.has_seen_contest
    }

    fn skip(&mut self, reason: impl ToString) -> Result<bool> {
        self.notes.push(reason.to_string());
        Ok(false)
    }

    /// Loses the reply to each kind of write that the application has sent since it settled, or else to its next write.
    fn lose_regular_replies(&mut self) -> Result<bool> {
        let started = Instant::now();
        self.subject.testbed.relay.state().observer.counters.restart();
        let mut tried: Vec<WriteKind> = Vec::new();
        let mut is_tested = false;
        while tried.len() < MAX_LOST_REPLIES {
            let mut kinds =
                self.subject.testbed.relay.state().observer.writes_after(self.subject.settling.changed);
            kinds.retain(|kind| !tried.contains(kind));
            self.random.shuffle(&mut kinds);
            let Some(kind) = kinds.into_iter().min_by_key(|kind| kind.operation) else { break };
            is_tested |= self.inject_with_leak_check(Failure::LostReply, Some(Trap::Kind(kind.clone())))?;
            tried.push(kind);
        }
        if is_tested || self.inject_with_leak_check(Failure::LostReply, Some(Trap::Within("/".to_owned())))? {
            self.test_counters(started)?;
            return Ok(true);
        }
        self.skip(format!("the application wrote nothing for {}", seconds(2 * self.args.settle)))
    }

    /// Loses replies to the counters that are in use, until it is clear whether the application repeats an increment.
    fn test_counters(&mut self, since: Instant) -> Result<()> {
        let mut paths = self.subject.testbed.relay.state().observer.counters.incremented_after(since);
        self.random.shuffle(&mut paths);
        let mut unclear = paths.split_off(paths.len().min(MAX_LOST_REPLIES));
        for path in paths {
            let counting =
                |subject: &Subject<'_>| subject.testbed.relay.state().observer.counters.counting(&path);
            let findings = self.report.findings.len();
            for _ in 0..MAX_COUNTER_TRIALS {
                if counting(&self.subject) != Counting::Undecided
                    || self.report.findings.len() > findings
                    || !self.inject_with_leak_check(Failure::LostReply, Some(Trap::Update(path.clone())))?
                {
                    break;
                }
            }
            match counting(&self.subject) {
                Counting::Once => {}
                Counting::Twice(count) => self.add_finding(Finding::duplicate_update(path, count)),
                Counting::Undecided | Counting::Ambiguous => unclear.push(path),
            }
        }
        if !unclear.is_empty() {
            self.notes.push(format!("could not tell whether {} counted twice", named(&unclear)));
        }
        self.coverage.unclear_counters = unclear;
        Ok(())
    }

    /// Provokes the application's registration, once for each parent of its ephemeral znodes.
    fn lose_replies_after_expiry(&mut self) -> Result<bool> {
        let mut parents: Vec<String> = {
            let ledger = &self.subject.testbed.relay.state().observer.ledger;
            let lasting = ledger.ephemerals().filter(|(_, since)| since.elapsed() >= self.args.settle);
            lasting.map(|(path, _)| pattern(parent(path))).collect::<BTreeSet<_>>().into_iter().collect()
        };
        if parents.is_empty() {
            return self.skip("the application holds no lasting ephemeral znode");
        }
        self.random.shuffle(&mut parents);
        if parents.len() > MAX_LOST_REPLIES {
            self.notes.push(format!("the seed chose {MAX_LOST_REPLIES} of {} parent znodes", parents.len()));
        }
        let mut is_tested = false;
        for parent in parents.into_iter().take(MAX_LOST_REPLIES) {
            is_tested |=
                self.inject_with_leak_check(Failure::ExpiryLostReply, Some(Trap::EphemeralBelow(parent)))?;
        }
        if is_tested {
            Ok(true)
        } else {
            self.skip("the application created no ephemeral znode after the expiry")
        }
    }

    /// Returns whether the failure could be injected.
    fn inject_with_leak_check(&mut self, failure: Failure, trap: Option<Trap>) -> Result<bool> {
        let Some(first) = self.inject(failure, trap.clone(), false)? else { return Ok(false) };
        // One more session may be a coincidence, such as a part of the application that starts late. A leak repeats itself.
        if first.extra_sessions > 0
            && !self.has_found(FindingKind::LeakedSessions)
            && let Some(second) = self.inject(failure, trap, true)?
            && second.extra_sessions > 0
        {
            let counts = [
                first.sessions_before,
                second.sessions_before,
                second.sessions_before + second.extra_sessions,
            ];
            let finding = self.steady_leak()?.unwrap_or_else(|| Finding::leak_on_failure(failure, counts));
            self.report.findings.push(finding);
        }
        Ok(first.is_complete)
    }

    /// Injects the failure once and judges the recovery. Returns `None` if there was nothing to disturb.
    fn inject(
        &mut self,
        failure: Failure,
        trap: Option<Trap>,
        no_extra_sessions: bool,
    ) -> Result<Option<Outcome>> {
        self.subject.settle()?;
        // The moment of the failure varies within the application's own cycle.
        self.subject.wait_until(
            self.args.settle.mul_f64(self.random.f64() / 6.0),
            "about to begin",
            |_| false,
        )?;
        let (handshakes, counts) = (self.subject.handshakes(), self.subject.counts());
        let testbed = &self.subject.testbed;
        testbed.relay.state().observer.take_baseline(self.args.settle, Instant::now());
        // An idle application that holds nothing may connect only when it next needs to.
        let is_active = counts.ephemerals + counts.watches > 0
            || testbed.relay.state().observer.requests > self.requests_at_start;
        let mut expectation = Expectation {
            handshakes: is_active.then_some(handshakes),
            backoff: Duration::ZERO,
            no_extra_sessions,
        };
        let mut former_holder = None;
        let is_injected = match failure {
            Failure::Disconnect => testbed.relay.disconnect(None) > 0,
            Failure::Move => testbed.relay.move_sessions(None) > 0,
            Failure::Handover => {
                let started = Instant::now();
                former_holder = self.depose()?;
                expectation.backoff = started.elapsed();
                former_holder.is_some()
            }
            Failure::Expiry => self.expire_and_change_data()? > 0,
            Failure::ExpiryLostReply => testbed.expire(None, trap, &[])? > 0,
            Failure::Silence => {
                expectation.backoff = self.silence()?;
                true
            }
            Failure::LostReply => {
                testbed.relay.state().observer.trap = trap;
                let has_caught =
                    |subject: &Subject<'_>| subject.testbed.relay.state().observer.trap.is_none();
                self.subject.wait_until(2 * self.args.settle, "waiting for a write", has_caught)?;
                self.subject.testbed.relay.state().observer.trap.take().is_none()
            }
            Failure::Outage => {
                expectation.backoff = self.outage(counts.sessions)?;
                true
            }
        };
        let recovery = is_injected.then(|| self.subject.await_recovery(expectation)).transpose()?;
        let is_complete = self.subject.testbed.relay.state().observer.trap.take().is_none();
        self.note_lost_replies();
        let Some(recovery) = recovery else { return Ok(None) };
        if let Some(former) = former_holder {
            self.observe_former_holder(former)?;
        }
        let outcome = Outcome {
            sessions_before: counts.sessions,
            extra_sessions: recovery.deficits.extra_sessions,
            is_complete,
        };
        self.judge(failure, recovery);
        if let remaining @ 1.. = self.subject.counts().sessions
            && remaining < counts.sessions
        {
            self.notes.push(format!("only {remaining} of {} sessions are connected", counts.sessions));
        }
        Ok(Some(outcome))
    }

    /// Expires all sessions, and changes the data that they followed. Returns the number of sessions.
    fn expire_and_change_data(&mut self) -> Result<usize> {
        let testbed = &self.subject.testbed;
        let followed = match self.has_found(FindingKind::StaleData) {
            true => Vec::new(),
            false => testbed.relay.state().observer.reads.followed.clone(),
        };
        let sessions = testbed.expire(None, None, &followed)?;
        let changed = testbed.relay.state().observer.reads.changed();
        if !changed.is_empty() {
            self.coverage.has_changed_data = true;
            self.notes.push(format!("changed {} while the application was away", named(&changed)));
        }
        Ok(sessions)
    }

    /// Lets nothing through until the sessions have expired, and returns the length of the silence.
    fn silence(&mut self) -> Result<Duration> {
        let length = self.subject.session_timeouts().max().unwrap_or(self.args.session_timeout);
        self.subject.testbed.relay.set_silence(Some(Silenced::All));
        self.subject.wait_until(length, "the connections are silent", |_| false)?;
        self.notes.push(format!("silent for {}", seconds(length)));
        if let unaware @ 1.. = self.subject.counts().sessions {
            self.notes.push(format!(
                "{} did not notice it before the expiry, and cannot stop the work under a lock in time",
                counted(unaware, "client")
            ));
        }
        self.expire_and_change_data()?;
        self.subject.testbed.relay.set_silence(None);
        Ok(length)
    }

    /// Takes the servers down, checks the rate of reconnects meanwhile, and returns the length of the outage.
    fn outage(&mut self, sessions: usize) -> Result<Duration> {
        let closed = self.subject.session_timeouts().max().unwrap_or(self.args.session_timeout) * 4 / 3
            + OUTAGE_MARGIN;
        let length = closed + RATE_PERIOD;
        let shortest_timeout = self.subject.session_timeouts().min().unwrap_or(self.args.session_timeout);
        self.subject.testbed.begin_outage()?;
        self.subject.wait_until(closed, "the servers are down", |_| false)?;
        self.subject.testbed.relay.state().refused.fill(0);
        let counted_from = Instant::now();
        self.subject.testbed.open_ports()?;
        self.subject.wait_until(RATE_PERIOD, "counting reconnects", |_| false)?;
        let attempts = self.subject.testbed.relay.state().refused.iter().copied().max().unwrap_or(0);
        let rate = attempts as f64 / counted_from.elapsed().as_secs_f64() / sessions.max(1) as f64;
        let limit = MIN_RATE_LIMIT.max(ATTEMPTS_PER_TIMEOUT / shortest_timeout.as_secs_f64());
        if rate > limit && !self.has_found(FindingKind::NoBackoff) {
            self.report.findings.push(Finding::no_backoff(rate, limit));
        }
        self.notes.push(format!("down for {}, with {rate:.1} reconnects a second", seconds(length)));
        self.subject.testbed.end_outage()?;
        Ok(length)
    }

    fn judge(&mut self, failure: Failure, recovery: Recovery) {
        let Deficits {
            ended_sessions,
            ephemerals,
            released,
            watches,
            stale,
            duplicates,
            ambiguous_create,
            stopped_write,
            ..
        } = recovery.deficits;
        let waited = recovery.waited;
        let mut findings = Vec::from_iter(self.split_brain(failure));
        if recovery.lacks_connection {
            findings.push(Finding::no_reconnect(failure, waited));
        }
        if !ephemerals.is_empty() {
            findings.push(Finding::lost_ephemerals(failure, ephemerals, waited));
        }
        if !watches.is_empty() {
            findings.push(Finding::lost_watches(failure, watches, waited));
        }
        if !stale.is_empty() {
            findings.push(Finding::stale_data(failure, stale, waited));
        }
        findings
            .extend(duplicates.into_iter().next().map(|duplicate| Finding::duplicate(failure, duplicate)));
        if findings.is_empty() {
            match (stopped_write, recovery.duration) {
                (Some(write), _) => findings.push(Finding::writes_stopped(&write, waited)),
                (None, Some(duration)) => self.notes.push(format!("recovered in {}", seconds(duration))),
                (None, None) => self.notes.push(
                    "the application did not connect again, but it was idle and held nothing".to_owned(),
                ),
            }
        }
        findings.into_iter().for_each(|finding| self.add_finding(finding));
        if ended_sessions > 0 && !failure.may_end_sessions() {
            self.notes.push(format!("the application gave up {}", counted(ended_sessions, "session")));
        }
        if !released.is_empty() {
            self.notes.push(format!("the application deleted {} itself", named(&released)));
        }
        if let Some(path) = ambiguous_create {
            self.notes.push(format!(
                "a duplicate of {path} may go unnoticed, because its creates all have the same name and data"
            ));
        }
    }
}

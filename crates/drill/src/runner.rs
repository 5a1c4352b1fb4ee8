//! Takes the application through the failures, and turns its deficits into findings.

mod subject;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use ostler_diagnosis::counted;

use crate::args::{DrillArgs, Failure};
use crate::error::{DrillError, Result};
use crate::finding::{Finding, FindingKind, named, seconds};
use crate::names::{parent, pattern};
use crate::observer::Deficits;
use crate::report::{Report, Step, Verdict};
use crate::testbed::Testbed;
use crate::trap::{Trap, WriteKind};
use subject::{Expectation, Recovery, Subject};

/// ZooKeeper's default of `minSessionTimeout`.
const MIN_SESSION_TIMEOUT: Duration = Duration::from_secs(4);
/// Number of kinds of writes that lose a reply in one step.
const MAX_LOST_REPLIES: usize = 3;
/// Attempts per second, session and server that count as reconnecting without back-off.
const MIN_RATE_LIMIT: f64 = 20.0;
/// The C client tries each server 60 times per session timeout. With a short timeout, the limit is twice that.
const ATTEMPTS_PER_TIMEOUT: f64 = 120.0;

pub(crate) fn run(args: &DrillArgs) -> Result<Report> {
    if args.servers == 1 && args.failures.contains(&Failure::Move) {
        return Err(DrillError::SingleServer);
    }
    let millis = |timeout: Duration| timeout.as_millis().min(i32::MAX as u128).to_string();
    let timeouts = [
        ("minSessionTimeout", millis(args.session_timeout.min(MIN_SESSION_TIMEOUT))),
        ("maxSessionTimeout", millis(args.session_timeout)),
    ];
    let testbed = Testbed::start(args, &timeouts)?;
    let seed = args.seed.unwrap_or_else(|| fastrand::u32(..).into());
    let subject = Subject::start(args, testbed)?;
    eprintln!("The application is running with OSTLER_SERVERS={}", subject.testbed.relay.connection_string);
    let report = Report { seed, application: Default::default(), steps: Vec::new(), findings: Vec::new() };
    let random = fastrand::Rng::with_seed(seed);
    Runner { args, subject, random, report, notes: Vec::new(), requests_at_start: 0 }.run()
}

struct Runner<'a> {
    args: &'a DrillArgs,
    subject: Subject<'a>,
    random: fastrand::Rng,
    report: Report,
    /// The notes of the current step.
    notes: Vec<String>,
    /// Number of requests until the application first settled.
    requests_at_start: u64,
}

impl Runner<'_> {
    fn run(mut self) -> Result<Report> {
        let mut obstacle = self.start()?;
        let failures =
            if self.args.failures.is_empty() { Failure::value_variants() } else { &self.args.failures };
        for (number, &failure) in (1..).zip(failures) {
            if let Some(obstacle) = obstacle {
                self.report.steps.push(Step {
                    failure,
                    result: Verdict::Skipped,
                    notes: vec![obstacle.to_owned()],
                });
                continue;
            }
            self.subject.begin_progress(format!("[{number}/{}] {failure}", failures.len()));
            let earlier = self.report.findings.len();
            let is_tested = match self.test(failure) {
                Ok(is_tested) => is_tested,
                Err(error) => {
                    obstacle = Some(self.give_up(error, Some(failure))?);
                    self.notes.extend(obstacle.map(str::to_owned));
                    false
                }
            };
            self.judge_restart(failure);
            let findings = &mut self.report.findings[earlier..];
            findings.iter_mut().for_each(|finding| finding.failure = Some(failure));
            let result = match (findings.is_empty(), is_tested) {
                (false, _) => Verdict::Failed,
                (true, true) => Verdict::Passed,
                (true, false) => Verdict::Skipped,
            };
            self.subject.end_progress(&result.to_string());
            self.report.steps.push(Step { failure, result, notes: std::mem::take(&mut self.notes) });
        }
        Ok(self.report)
    }

    /// Waits for the application to settle. Returns the reason if no failure can be tested.
    fn start(&mut self) -> Result<Option<&'static str>> {
        self.subject.begin_progress("Start".to_owned());
        let settled = self.subject.settle();
        self.subject.is_supervised = self.args.restart;
        {
            let observer = &self.subject.testbed.relay.state().observer;
            (self.report.application, self.requests_at_start) = (observer.ledger.counts(), observer.requests);
        }
        self.subject.end_progress(if settled.is_ok() { "settled" } else { "stopped" });
        settled.err().map(|error| self.give_up(error, None)).transpose()
    }

    /// Returns the reason for skipping the remaining failures, if the report is still of use.
    fn give_up(&mut self, error: DrillError, failure: Option<Failure>) -> Result<&'static str> {
        match (error, failure) {
            (DrillError::Exited(status), Some(failure)) => {
                self.report.findings.push(Finding::exited(failure, status, self.subject.output_tail()));
                Ok("the application has exited")
            }
            (DrillError::SessionsLeak(sessions), _) => {
                if !self.has_found(FindingKind::LeakedSessions) {
                    self.report.findings.push(Finding::steady_leak(sessions, self.args.start_timeout));
                }
                Ok("the application does not settle")
            }
            (DrillError::NeverSettled { .. }, _) if !self.report.findings.is_empty() => {
                Ok("the application does not settle")
            }
            (error, _) => {
                let output = self.subject.output_tail();
                if !output.is_empty() && !matches!(error, DrillError::Interrupted(_)) {
                    eprintln!("The end of the application's output:\n  | {}", output.join("\n  | "));
                }
                Err(error)
            }
        }
    }

    fn has_found(&self, kind: FindingKind) -> bool {
        self.report.findings.iter().any(|finding| finding.kind == kind)
    }

    /// Returns whether the failure could be injected.
    fn test(&mut self, failure: Failure) -> Result<bool> {
        self.subject.settle()?;
        let handshakes = self.subject.handshakes();
        let is_connected = |subject: &Subject<'_>| {
            subject.handshakes() > handshakes
                || subject.testbed.relay.state().observer.ledger.counts().sessions > 0
        };
        if !self.subject.wait_until(2 * self.args.settle, "waiting for a session", is_connected)? {
            return self.skip("the application has no session".to_owned());
        }
        match failure {
            Failure::Move if !self.subject.testbed.can_move() => {
                self.skip(DrillError::SingleServer.to_string())
            }
            Failure::LostReply => self.lose_regular_replies(),
            Failure::ExpiryLostReply => self.lose_replies_after_expiry(),
            _ if self.trial(failure, None)? => Ok(true),
            _ => self.skip("no session was open at that moment".to_owned()),
        }
    }

    fn skip(&mut self, reason: String) -> Result<bool> {
        self.notes.push(reason);
        Ok(false)
    }

    /// Loses the reply to each kind of write that the application has sent since it settled, or else to its next write.
    fn lose_regular_replies(&mut self) -> Result<bool> {
        let mut tried: Vec<WriteKind> = Vec::new();
        let mut is_tested = false;
        while tried.len() < MAX_LOST_REPLIES {
            let mut kinds: Vec<WriteKind> = {
                let observer = &self.subject.testbed.relay.state().observer;
                observer
                    .writes_after(self.subject.settling.changed)
                    .filter(|kind| !tried.contains(kind))
                    .cloned()
                    .collect()
            };
            self.random.shuffle(&mut kinds);
            let Some(kind) = kinds.into_iter().min_by_key(|kind| kind.operation) else { break };
            is_tested |= self.trial(Failure::LostReply, Some(Trap::Kind(kind.clone())))?;
            tried.push(kind);
        }
        if is_tested || self.trial(Failure::LostReply, Some(Trap::Within("/".to_owned())))? {
            return Ok(true);
        }
        self.skip(format!("the application wrote nothing for {}", seconds(2 * self.args.settle)))
    }

    /// Provokes the application's registration, once for each parent of its ephemeral znodes.
    fn lose_replies_after_expiry(&mut self) -> Result<bool> {
        let mut parents: Vec<String> = {
            let ledger = &self.subject.testbed.relay.state().observer.ledger;
            let lasting = ledger.ephemerals().filter(|(_, since)| since.elapsed() >= self.args.settle);
            lasting.map(|(path, _)| pattern(parent(path))).collect::<BTreeSet<_>>().into_iter().collect()
        };
        if parents.is_empty() {
            return self.skip("the application holds no lasting ephemeral znode".to_owned());
        }
        self.random.shuffle(&mut parents);
        if parents.len() > MAX_LOST_REPLIES {
            self.notes.push(format!("the seed chose {MAX_LOST_REPLIES} of {} parent znodes", parents.len()));
        }
        for parent in parents.into_iter().take(MAX_LOST_REPLIES) {
            self.trial(Failure::ExpiryLostReply, Some(Trap::EphemeralBelow(parent)))?;
        }
        Ok(true)
    }

    /// Injects a failure and judges the recovery. Returns whether it could be injected.
    fn trial(&mut self, failure: Failure, trap: Option<Trap>) -> Result<bool> {
        let Some(first) = self.attempt(failure, trap.clone(), false)? else { return Ok(false) };
        // One more session may be a coincidence, such as a part of the application that starts late. A leak repeats itself.
        if first.extra_sessions > 0
            && !self.has_found(FindingKind::LeakedSessions)
            && let Some(second) = self.attempt(failure, trap, true)?
            && second.extra_sessions > 0
        {
            let counts = [first.sessions, second.sessions, second.sessions + second.extra_sessions];
            self.report.findings.push(Finding::leak_on_failure(counts));
        }
        Ok(true)
    }

    fn attempt(
        &mut self,
        failure: Failure,
        trap: Option<Trap>,
        no_extra_sessions: bool,
    ) -> Result<Option<SessionCount>> {
        self.subject.settle()?;
        // The moment of the failure varies within the application's own cycle.
        self.subject.wait_until(self.args.settle.mul_f64(self.random.f64() / 6.0), "starting", |_| false)?;
        let handshakes = self.subject.handshakes();
        let (counts, needs_session, caught) = {
            let observer = &mut self.subject.testbed.relay.state().observer;
            observer.take_baseline(self.args.settle, Instant::now());
            let counts = observer.ledger.counts();
            // An idle application that holds nothing may connect only when it next needs to.
            (
                counts,
                counts.ephemerals + counts.watches > 0 || observer.requests > self.requests_at_start,
                observer.caught.len(),
            )
        };
        let mut expectation = Expectation {
            handshakes: needs_session.then_some(handshakes),
            backoff: Duration::ZERO,
            no_extra_sessions,
        };
        let testbed = &self.subject.testbed;
        let is_injected = match failure {
            Failure::Disconnect => testbed.relay.disconnect(None) > 0,
            Failure::Move => testbed.relay.move_sessions(None) > 0,
            Failure::Expiry | Failure::ExpiryLostReply => testbed.expire(None, trap)? > 0,
            Failure::LostReply => {
                testbed.relay.state().observer.trap = trap;
                let has_sprung =
                    |subject: &Subject<'_>| subject.testbed.relay.state().observer.trap.is_none();
                self.subject.wait_until(2 * self.args.settle, "waiting for a write", has_sprung)?;
                self.subject.testbed.relay.state().observer.trap.take().is_none()
            }
            Failure::Outage => {
                expectation.backoff = self.outage(counts.sessions)?;
                true
            }
        };
        let recovery = is_injected.then(|| self.subject.await_recovery(expectation));
        let observer = &mut self.subject.testbed.relay.state().observer;
        observer.trap = None;
        self.notes.extend(observer.caught[caught..].iter().map(|write| format!("lost the reply to {write}")));
        let Some(recovery) = recovery.transpose()? else { return Ok(None) };
        let extra_sessions = recovery.deficits.extra_sessions;
        judge(failure, recovery, self.args.recovery_timeout, &mut self.report.findings, &mut self.notes);
        Ok(Some(SessionCount { sessions: counts.sessions, extra_sessions }))
    }

    /// Takes the servers down, checks the rate of reconnects meanwhile, and returns the length of the outage.
    fn outage(&mut self, sessions: usize) -> Result<Duration> {
        let length = self.subject.session_timeouts().max().unwrap_or(self.args.session_timeout) * 3 / 2;
        let shortest_timeout = self.subject.session_timeouts().min().unwrap_or(self.args.session_timeout);
        self.subject.testbed.begin_outage();
        // An exponential back-off starts with short delays.
        self.subject.wait_until(length / 3, "the servers are down", |_| false)?;
        self.subject.testbed.relay.state().refused.fill(0);
        let counted_from = Instant::now();
        self.subject.wait_until(length - length / 3, "the servers are down", |_| false)?;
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

    /// Reports an exit that has led to a restart.
    fn judge_restart(&mut self, failure: Failure) {
        let Some((status, output)) = self.subject.exit.take() else { return };
        self.notes.push(format!("exited ({status}) and was restarted"));
        if !failure.may_end_sessions() {
            self.report.findings.push(Finding::exited(failure, status, output));
        }
    }
}

/// The number of sessions before a failure, and how many more there are after it.
struct SessionCount {
    sessions: usize,
    extra_sessions: usize,
}

fn judge(
    failure: Failure,
    recovery: Recovery,
    waited: Duration,
    findings: &mut Vec<Finding>,
    notes: &mut Vec<String>,
) {
    let Deficits { ended_sessions, ephemerals, released, watches, duplicates, ambiguous_create, .. } =
        recovery.deficits;
    let earlier = findings.len();
    if recovery.lacks_connection {
        findings.push(Finding::no_reconnect(waited));
    }
    if !ephemerals.is_empty() {
        findings.push(Finding::lost_ephemerals(failure, ephemerals, waited));
    }
    if !watches.is_empty() {
        findings.push(Finding::lost_watches(failure, watches, waited));
    }
    findings.extend(duplicates.into_iter().next().map(Finding::duplicate));
    match recovery.duration {
        _ if findings.len() > earlier => {}
        Some(duration) => notes.push(format!("recovered in {}", seconds(duration))),
        None => {
            notes.push("the application did not connect again, but it was idle and held nothing".to_owned())
        }
    }
    if ended_sessions > 0 && !failure.may_end_sessions() {
        notes.push(format!("{} ended without need", counted(ended_sessions, "session")));
    }
    if !released.is_empty() {
        notes.push(format!("the application deleted {} itself", named(&released)));
    }
    if let Some(path) = ambiguous_create {
        notes.push(format!(
            "a duplicate of {path} cannot be detected, because its creates all have the same name and data"
        ));
    }
}

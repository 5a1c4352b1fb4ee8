//! Decides where Ostler is clearly worse than its reference, misses a goal, or violates a guarantee.

use std::collections::BTreeMap;

use clap::ValueEnum as _;
use serde::Serialize;

use super::condition::{Fault, Target};
use super::contest::caller::Library;
use super::outcome::{Latency, Outcome, PLACEMENT, Probe, milliseconds};
use super::plan::{Goal, Plan, System, name};

/// A figure is clearly worse if it exceeds the reference times `factor`, plus `slack`.
#[derive(Clone, Copy)]
struct Margin {
    factor: f64,
    slack: f64,
}

/// Detects a second round trip or sync. The slack, in milliseconds, is a few time slices of a busy machine.
const MEDIAN: Margin = Margin { factor: 1.5, slack: 25.0 };
/// For times that rest on few requests. TCP doubles its retransmission timeout, and the slack allows for one election.
const SINGLE_TIME: Margin = Margin { factor: 2.0, slack: 2_000.0 };
/// The slack, in bytes, allows for variation in the rate of small requests.
const BYTES: Margin = Margin { factor: 2.0, slack: 1e6 };
/// No incident is tolerated where the reference has none.
const INCIDENTS: Margin = Margin { factor: 2.0, slack: 0.0 };
/// ZooKeeper rounds expiry up to its tick of 2,000 ms.
const EXPIRY: Margin = Margin { factor: 1.0, slack: 2_000.0 };
/// A median of fewer requests is judged like a single time.
const MIN_SAMPLES: usize = 3;
/// Ostler replaces a failing leader sooner than ZooKeeper does, and a split vote takes a second election.
const ELECTIONS_PER_FAULT: u64 = 2;
/// Timeouts within which a dead client's lock must be free although short faults keep recurring. Each election restarts the timeout.
const TIMEOUTS_UNTIL_FREED: u32 = 5;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Measure {
    Guarantee,
    Write,
    Read,
    Sync,
    Bulk,
    Gap,
    Error(String),
    Disconnects,
    Blackout,
    LostSessions,
    /// The session of this contender. The reference is ZooKeeper, also for the proxy.
    Session(String),
    Lock,
    Elections,
    Bytes,
    Memory,
    Serving,
    Diagnosis,
}

#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    pub system: System,
    pub measure: Measure,
    pub text: String,
}

pub fn judge(plan: &Plan, outcomes: &BTreeMap<System, Outcome>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (&system, outcome) in outcomes {
        let Some(reference) = system.reference() else { continue };
        let mut judge = Judge { plan, system, outcome, findings: &mut findings };
        judge.guarantees();
        outcome.misdiagnoses.iter().for_each(|text| judge.find(Measure::Diagnosis, text.clone()));
        plan.goals.iter().for_each(|&goal| judge.goal(goal));
        if let Some(other) = outcomes.get(&reference) {
            judge.compare(&name(&reference), other);
        }
        if let Some(zookeeper) = outcomes.get(&System::Zookeeper) {
            judge.sessions(zookeeper);
        }
    }
    findings.retain(|finding| !plan.only_guarantees || finding.measure == Measure::Guarantee);
    findings
}

struct Judge<'a> {
    plan: &'a Plan,
    system: System,
    outcome: &'a Outcome,
    findings: &'a mut Vec<Finding>,
}

impl Judge<'_> {
    fn find(&mut self, measure: Measure, text: String) {
        self.findings.push(Finding { system: self.system, measure, text });
    }

    fn at_most(&mut self, measure: Measure, label: &str, value: f64, limit: f64) {
        if value > limit {
            self.find(measure, format!("{label}: {}, goal {}", rounded(value), rounded(limit)));
        }
    }

    fn guarantees(&mut self) {
        let own = self.outcome;
        own.violations.iter().for_each(|text| self.find(Measure::Guarantee, text.clone()));
        if let Some(lock) = own.lock.filter(|lock| lock.free_ms < milliseconds(self.plan.timeout)) {
            self.find(Measure::Guarantee, format!("a session expired after only {:.0} ms", lock.free_ms));
        }
        if let Some(limit) = self.plan.memory_mib {
            self.at_most(
                Measure::Memory,
                "peak memory in MiB",
                (own.peak_memory_bytes >> 20) as f64,
                limit as f64,
            );
        }
    }

    fn sessions(&mut self, zookeeper: &Outcome) {
        let (Some(ours), Some(theirs)) = (&self.outcome.contest, &zookeeper.contest) else { return };
        let excused = Library::value_variants().iter().filter(|&&library| self.plan.may_exhaust(library));
        let excused: Vec<_> = excused.map(|library| name(library) + "/").collect();
        let is_excused = |contender: &str| excused.iter().any(|prefix| contender.starts_with(prefix));
        for contender in ours.lost.difference(&theirs.lost).filter(|contender| !is_excused(contender)) {
            self.find(
                Measure::Session(contender.clone()),
                format!("{contender} lost a session that ZooKeeper keeps"),
            );
        }
    }

    /// The time in service, in milliseconds, that the design allows a dead client's session.
    fn lock_limit(&self) -> f64 {
        milliseconds(self.plan.timeout) * if self.plan.servers == 1 { 1.1 } else { 1.5 }
    }

    fn goal(&mut self, goal: Goal) {
        let own = self.outcome;
        match goal {
            Goal::Calm => {
                for (index, probe) in own.probes.iter().enumerate() {
                    // A probe that is stuck in a read sends no write.
                    let median =
                        if probe.write.count == 0 { probe.longest_gap_ms } else { probe.write.median_ms };
                    let label = format!("median write of client {} in ms", index + 1);
                    self.at_most(Measure::Write, &label, median, 1.5 * probe.calm_write.median_ms);
                }
            }
            Goal::Connected => {
                self.at_most(Measure::Disconnects, "disconnects", own.incidents.disconnects as f64, 0.0)
            }
            Goal::NoElection => self.at_most(Measure::Elections, "elections", own.elections as f64, 0.0),
            Goal::Answered => {
                let missing = own.bulk.count - own.bulk_answered;
                self.at_most(Measure::Bulk, "failed or late bulk requests", missing as f64, 0.0);
            }
            Goal::CatchUp => self.at_most(
                Measure::Bytes,
                "catch-up bytes",
                own.catch_up_bytes as f64,
                1.2 * own.bulk_bytes as f64,
            ),
            Goal::Lock => {
                let time = own.lock.map_or(f64::INFINITY, |lock| lock.in_service_ms);
                self.at_most(Measure::Lock, "ms in service until the lock is free", time, self.lock_limit());
            }
            Goal::Freed => {
                let time = own.lock.map_or(f64::INFINITY, |lock| lock.free_ms);
                let limit = milliseconds(self.plan.timeout * TIMEOUTS_UNTIL_FREED);
                self.at_most(Measure::Guarantee, "ms until the lock is free", time, limit);
            }
            Goal::Sync => {
                let limit = 1.5 * milliseconds(self.plan.round_trip());
                self.at_most(
                    Measure::Sync,
                    "median sync in ms",
                    worst(own, |probe| probe.sync.median_ms),
                    limit,
                );
            }
            Goal::Placed => {
                let median = |of: Latency| if of.count == 0 { f64::INFINITY } else { of.median_ms };
                let mut medians: Vec<f64> = own.probes.iter().map(|probe| median(probe.late_write)).collect();
                medians.sort_by(f64::total_cmp);
                let limit = 1.5 * worst(own, |probe| probe.calm_write.median_ms);
                self.at_most(
                    Measure::Write,
                    "median write after 30 s in ms",
                    medians[medians.len() - 2],
                    limit,
                );
            }
            Goal::Serving => {
                self.at_most(Measure::Serving, "servers out of service", own.not_serving as f64, 0.0)
            }
        }
    }

    fn compare(&mut self, reference: &str, other: &Outcome) {
        let (plan, own, lock_limit) = (self.plan, self.outcome, self.lock_limit());
        let is_proxied = self.system == System::Proxied;
        let mut check = |measure, label: &str, margin: Margin, figure: &dyn Fn(&Outcome) -> f64| {
            let (ours, theirs) = (figure(own), figure(other));
            if ours > theirs * margin.factor + margin.slack {
                self.find(measure, format!("{label}: {}, {reference} {}", rounded(ours), rounded(theirs)));
            }
        };
        // The worst clients are compared, because failovers and the proxy change the server of a client.
        let mut median = |measure, label, of: fn(&Probe) -> Latency| {
            let is_sparse = other.probes.iter().any(|probe| of(probe).count < MIN_SAMPLES);
            check(measure, label, if is_sparse { SINGLE_TIME } else { MEDIAN }, &|o| {
                worst(o, |p| of(p).median_ms)
            });
        };
        median(Measure::Write, "median write in ms", |probe| probe.write);
        median(Measure::Read, "median read in ms", |probe| probe.read);
        median(Measure::Sync, "median sync in ms", |probe| probe.sync);
        check(Measure::Gap, "longest gap in ms", SINGLE_TIME, &|o| worst(o, |probe| probe.longest_gap_ms));
        if other.bulk_answered > 0 {
            check(Measure::Bulk, "median bulk request in ms", SINGLE_TIME, &|o| o.bulk.median_ms);
        }
        check(Measure::Disconnects, "disconnects", INCIDENTS, &|o| o.incidents.disconnects as f64);
        // In the total, the long blackouts, which no connection survives, would hide the short ones.
        for (index, blackout) in other.blackouts.iter().enumerate().filter(|(_, it)| it.disconnects == 0) {
            let label = format!("disconnects in a blackout of {:.0} ms", blackout.length_ms);
            let count = |o: &Outcome| o.blackouts.get(index).map_or(0.0, |it| it.disconnects as f64);
            check(Measure::Blackout, &label, INCIDENTS, &count);
        }
        // ZooKeeper's late expiry saves sessions in a blackout of about the timeout.
        let is_marginal =
            own.blackouts.iter().any(|it| it.length_ms + EXPIRY.slack > milliseconds(plan.timeout));
        if is_proxied || !(is_marginal || plan.may_exhaust(Library::ZookeeperClient)) {
            check(Measure::LostSessions, "lost sessions", INCIDENTS, &|o| o.incidents.lost_sessions as f64);
        }
        for code in own.incidents.errors.keys().filter(|&code| !other.incidents.errors.contains_key(code)) {
            let count = |o: &Outcome| o.incidents.errors.get(code).map_or(0.0, |&count| count as f64);
            check(Measure::Error(code.clone()), code, INCIDENTS, &count);
        }
        let lock = |o: &Outcome| o.lock.map_or(0.0, |lock| lock.in_service_ms);
        if lock(own) > lock_limit {
            check(Measure::Lock, "ms in service until the lock is free", EXPIRY, &lock);
        }
        let elections =
            Margin { slack: (ELECTIONS_PER_FAULT * failures(plan) + bad_leaders(plan)) as f64, ..INCIDENTS };
        check(Measure::Elections, "elections", elections, &|o| o.elections as f64);
        // Each value that the reference did not get to write travels to the leader and to every follower.
        let more_work = own.bulk_bytes.saturating_sub(other.bulk_bytes) * u64::from(plan.servers);
        let bytes = Margin { slack: BYTES.slack + BYTES.factor * more_work as f64, ..BYTES };
        check(Measure::Bytes, "extra bytes between servers", bytes, &|o| o.extra_peer_bytes as f64);
    }
}

/// Counts the occurrences of conditions that can justify an election.
fn failures(plan: &Plan) -> u64 {
    let failures = plan.conditions.iter().filter(|c| {
        !matches!(c.fault, Fault::Link(_) | Fault::Cpu(_) | Fault::Dns | Fault::Clock(_) | Fault::Blackout)
    });
    failures.map(|condition| condition.occurrences(plan.length).count() as u64).sum()
}

/// Counts the conditions that justify one transfer of leadership: those that last, and affect only some servers.
fn bad_leaders(plan: &Plan) -> u64 {
    let penalties = plan.conditions.iter().filter(|c| matches!(c.fault, Fault::Link(_) | Fault::Cpu(_)));
    penalties.filter(|c| c.on != Target::All && c.lasts.unwrap_or(plan.length) > PLACEMENT / 2).count() as u64
}

fn worst(outcome: &Outcome, figure: impl Fn(&Probe) -> f64) -> f64 {
    outcome.probes.iter().map(figure).fold(0.0, f64::max)
}

/// Rounds a figure for display.
pub fn rounded(value: f64) -> f64 {
    if value < 100.0 { (value * 10.0).round() / 10.0 } else { value.round() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plans::outcome::{Blackout, Lock};

    type Change = fn(&mut Outcome);

    fn outcome(change: Change) -> Outcome {
        let fast = Latency { count: 50, median_ms: 4.0, p99_ms: 9.0 };
        let probe = Probe {
            calm_write: fast,
            write: fast,
            late_write: fast,
            read: fast,
            sync: fast,
            longest_gap_ms: 100.0,
        };
        let mut outcome = Outcome {
            probes: vec![probe; 3],
            bulk: fast,
            bulk_answered: 50,
            bulk_bytes: 1_000_000,
            catch_up_bytes: 1_100_000,
            extra_peer_bytes: 3_000_000,
            blackouts: vec![
                Blackout { length_ms: 2_000.0, disconnects: 0 },
                Blackout { length_ms: 7_000.0, disconnects: 3 },
            ],
            lock: lock(10_500.0),
            ..Outcome::default()
        };
        change(&mut outcome);
        outcome
    }

    fn lock(ms: f64) -> Option<Lock> {
        Some(Lock { free_ms: ms, in_service_ms: ms })
    }

    fn found(plan: &str, systems: &[(System, Change)]) -> Vec<(System, Measure)> {
        let outcomes = systems.iter().map(|&(system, change)| (system, outcome(change))).collect();
        judge(&Plan::parse(plan).unwrap(), &outcomes).into_iter().map(|f| (f.system, f.measure)).collect()
    }

    #[test]
    fn each_figure_is_held_against_the_reference() {
        let changes: [(Measure, Change); 12] = [
            (Measure::Write, |o| o.probes[1].write.median_ms = 201.0),
            (Measure::Read, |o| o.probes[0].read.median_ms = 40.0),
            (Measure::Sync, |o| o.probes[2].sync.median_ms = 40.0),
            (Measure::Gap, |o| o.probes[1].longest_gap_ms = 4_000.0),
            (Measure::Bulk, |o| o.bulk.median_ms = 3_000.0),
            (Measure::Disconnects, |o| o.incidents.disconnects = 1),
            (Measure::Blackout, |o| o.blackouts[0].disconnects = 1),
            (Measure::LostSessions, |o| o.incidents.lost_sessions = 1),
            (Measure::Error("NoAuth".into()), |o| o.incidents.errors = [("NoAuth".into(), 1)].into()),
            (Measure::Lock, |o| o.lock = lock(15_100.0)),
            (Measure::Elections, |o| o.elections = 1),
            (Measure::Bytes, |o| o.extra_peer_bytes = 8_000_000),
        ];
        for (measure, bad) in changes {
            let good: Change = |_| ();
            let of =
                |a, b, c| found("", &[(System::Zookeeper, a), (System::Ostler, b), (System::Proxied, c)]);
            assert_eq!(of(good, bad, bad), [(System::Ostler, measure.clone())]);
            assert_eq!(of(bad, good, bad), [(System::Proxied, measure)]);
            assert_eq!(of(bad, bad, bad), []);
        }
    }

    #[test]
    fn goals_and_guarantees_need_no_reference() {
        let changes: [(&str, Measure, Change); 14] = [
            ("--goal sync --condition link:rtt=80ms", Measure::Sync, |o| o.probes[1].sync.median_ms = 160.0),
            ("--goal calm", Measure::Write, |o| o.probes[2].write.median_ms = 6.1),
            ("--goal calm", Measure::Write, |o| o.probes[2].write = Latency::default()),
            ("--goal connected", Measure::Disconnects, |o| o.incidents.disconnects = 1),
            ("--goal no-election", Measure::Elections, |o| o.elections = 1),
            ("--goal answered", Measure::Bulk, |o| o.bulk_answered = 49),
            ("--goal catch-up", Measure::Bytes, |o| o.catch_up_bytes = 1_210_000),
            ("--goal lock", Measure::Lock, |o| o.lock = lock(15_100.0)),
            ("--goal lock --servers 1", Measure::Lock, |o| o.lock = lock(13_333.0)),
            ("--goal freed --only-guarantees", Measure::Guarantee, |o| o.lock = lock(50_100.0)),
            ("--goal serving", Measure::Serving, |o| o.not_serving = 1),
            ("--memory 128", Measure::Memory, |o| o.peak_memory_bytes = 129 << 20),
            ("", Measure::Guarantee, |o| o.lock = lock(9_900.0)),
            ("", Measure::Guarantee, |o| o.violations.push("not linearizable".into())),
        ];
        for (options, measure, bad) in changes {
            let plan = format!("--dead-client --load values:size=1MB {options}");
            assert_eq!(found(&plan, &[(System::Ostler, bad)]), [(System::Ostler, measure)], "{options}");
            assert_eq!(found(&plan, &[(System::Zookeeper, bad), (System::Ostler, |_| ())]), [], "{options}");
        }
    }

    #[test]
    fn each_contender_keeps_the_session_that_it_keeps_on_zookeeper() {
        let c: Change = |o| _ = o.contest.get_or_insert_default().lost.insert("c".into());
        let go: Change = |o| _ = o.contest.get_or_insert_default().lost.insert("go".into());
        let of = |reference| {
            found("", &[(System::Zookeeper, reference), (System::Ostler, go), (System::Proxied, go)])
        };
        assert_eq!(
            of(c),
            [System::Ostler, System::Proxied].map(|system| (system, Measure::Session("go".into())))
        );
        assert_eq!(of(go), []);
    }

    #[test]
    fn slow_disks_excuse_only_the_libraries_that_give_up() {
        let lost: Change = |o| {
            o.contest.get_or_insert_default().lost =
                ["zookeeper/idle".into(), "zookeeper-client/idle".into()].into()
        };
        let none: Change = |o| o.contest = Some(Default::default());
        let count = |plan| found(plan, &[(System::Zookeeper, none), (System::Ostler, lost)]).len();
        assert_eq!(count("--condition stalled-disk --seconds 11"), 0);
        assert_eq!(
            ["", "--condition slow-disk:sync=200ms", "--condition stalled-disk"].map(count),
            [2, 2, 1]
        );
    }

    #[test]
    fn a_plan_can_be_judged_by_its_guarantees_alone() {
        let bad: Change = |o| (o.elections, o.violations) = (1, vec!["two holders".into()]);
        assert_eq!(
            found("--goal no-election --only-guarantees", &[(System::Ostler, bad)]),
            [(System::Ostler, Measure::Guarantee)]
        );
    }

    #[test]
    fn a_pause_justifies_an_election_but_a_narrow_link_does_not() {
        let of = |plan| found(plan, &[(System::Zookeeper, |_| ()), (System::Ostler, |o| o.elections = 1)]);
        assert_eq!(of("--condition pause:on=leader,for=2s"), []);
        assert_eq!(of("--condition link:rate=1MB"), [(System::Ostler, Measure::Elections)]);
    }
}

//! The report of a run: its attempts, its verdict, and their text form.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use serde::Serialize;

use super::judge::{Finding, Measure, judge, rounded};
use super::outcome::{Outcome, Probe};
use super::plan::{Plan, System, name};

#[derive(Serialize)]
pub struct Report {
    pub name: String,
    pub plan: Plan,
    /// The first attempt, then the repetitions of the systems with findings.
    pub attempts: Vec<BTreeMap<System, Outcome>>,
    /// Violated guarantees, and findings that occurred in every attempt.
    pub failures: Vec<Finding>,
    /// Findings that occurred only in some attempts.
    pub unconfirmed: Vec<Finding>,
    /// The reason why the run could not be carried out.
    pub error: Option<String>,
    /// The directory with the logs, if it was kept.
    pub dir: Option<PathBuf>,
}

impl Report {
    pub fn new(name: String, plan: Plan) -> Report {
        let (attempts, failures, unconfirmed) = Default::default();
        Report { name, plan, attempts, failures, unconfirmed, error: None, dir: None }
    }

    /// Judges an attempt.
    pub fn add(&mut self, outcomes: BTreeMap<System, Outcome>) {
        let is_among = |finding: &Finding, others: &[Finding]| {
            others.iter().any(|other| other.system == finding.system && other.measure == finding.measure)
        };
        let findings = judge(&self.plan, &outcomes);
        let is_gone = |old: &mut Finding| old.measure != Measure::Guarantee && !is_among(old, &findings);
        self.unconfirmed.extend(self.failures.extract_if(.., is_gone));
        for finding in findings {
            if self.attempts.is_empty() || finding.measure == Measure::Guarantee {
                self.failures.push(finding);
            } else if !is_among(&finding, &self.failures) {
                self.unconfirmed.push(finding);
            }
        }
        self.attempts.push(outcomes);
    }

    /// Whether the next attempt has to include `system`.
    pub fn needs(&self, system: System) -> bool {
        let mut doubtful = self.failures.iter().filter(|finding| finding.measure != Measure::Guarantee);
        let reference = |finding: &Finding| match finding.measure {
            Measure::Session(_) => Some(System::Zookeeper),
            _ => finding.system.reference(),
        };
        self.attempts.is_empty() || doubtful.any(|f| f.system == system || reference(f) == Some(system))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match (self.failures.is_empty(), &self.error) {
            (false, _) => "FAILED",
            (true, Some(_)) => "NOT RUN",
            (true, None) => "passed",
        };
        writeln!(f, "{}: {verdict}\n  {}", self.name, self.plan)?;
        for (number, outcomes) in (1..).zip(&self.attempts) {
            table(f, number, if self.plan.measures() { PROBE_ROWS } else { WORKLOAD_ROWS }, outcomes)?;
        }
        let mut list = |label: &str, findings: &[Finding]| {
            findings
                .iter()
                .try_for_each(|found| writeln!(f, "  {label}: {}: {}", name(&found.system), found.text))
        };
        list("FAILED", &self.failures)?;
        list("unconfirmed", &self.unconfirmed)?;
        self.error.iter().try_for_each(|error| writeln!(f, "  error: {error}"))?;
        self.dir.iter().try_for_each(|dir| writeln!(f, "  logs: {}", dir.display()))
    }
}

/// Returns the reasons why the workloads of these runs prove too little. A single run may lack service for all its length.
pub fn doubts(reports: &[Report]) -> Vec<String> {
    let outcomes = reports.iter().flat_map(|report| &report.attempts).flat_map(BTreeMap::values);
    let (mut checked, mut rounds, mut undecided) = (BTreeMap::<_, u64>::new(), 0, 0);
    for Outcome { round, .. } in outcomes.filter(|outcome| !outcome.round.checked.is_empty()) {
        round.checked.iter().for_each(|(workload, count)| *checked.entry(workload).or_default() += count);
        rounds += 1;
        undecided += round.undecided;
    }
    checked.retain(|_, count| *count == 0);
    let idle = checked.keys().map(|workload| format!("{workload}: nothing was checked"));
    idle.chain((undecided > 0).then(|| format!("{undecided} histories in {rounds} runs were not decided")))
        .collect()
}

/// Writes a column for each system, and omits empty rows.
fn table(
    f: &mut fmt::Formatter<'_>,
    number: u32,
    figures: &[Row],
    outcomes: &BTreeMap<System, Outcome>,
) -> fmt::Result {
    let mut rows = vec![(format!("attempt {number}"), outcomes.keys().map(name).collect::<Vec<_>>())];
    rows.extend(
        figures.iter().map(|(label, cell)| (format!("  {label}"), outcomes.values().map(cell).collect())),
    );
    rows.retain(|(_, cells)| cells.iter().any(|cell| !cell.is_empty()));
    let width = rows.iter().flat_map(|(_, cells)| cells).map(String::len).max().unwrap_or(0);
    for (label, cells) in rows {
        let cells: Vec<_> = cells.iter().map(|cell| format!("{cell:width$}")).collect();
        writeln!(f, "  {label:34} {}", cells.join(" | ").trim_end())?;
    }
    Ok(())
}

type Row = (&'static str, fn(&Outcome) -> String);

const WORKLOAD_ROWS: &[Row] = &[
    ("answered, refused, unknown", |o| {
        let counts = o.round.counts;
        format!("{}, {}, {}", counts.answered, counts.refused, counts.unknown)
    }),
    ("sessions opened, moved, expired", |o| {
        let counts = o.round.counts;
        format!("{}, {}, {}", counts.sessions, counts.moves, counts.expired)
    }),
    ("moved by the proxy", |o| counts(&o.proxy_moves)),
    ("closed by the proxy", |o| counts(&o.proxy_closes)),
    ("observations checked", |o| counts(&o.round.checked)),
    ("histories not decided", |o| o.round.undecided.to_string()),
    ("recovery, ms", |o| o.round.recovery.as_millis().to_string()),
];

const PROBE_ROWS: &[Row] = &[
    ("calm write, median ms", |o| each(o, |probe| probe.calm_write.median_ms)),
    ("write, median ms", |o| each(o, |probe| probe.write.median_ms)),
    ("write, p99 ms", |o| each(o, |probe| probe.write.p99_ms)),
    ("read, median ms", |o| each(o, |probe| probe.read.median_ms)),
    ("sync and read, median ms", |o| each(o, |probe| probe.sync.median_ms)),
    ("longest gap, ms", |o| each(o, |probe| probe.longest_gap_ms)),
    ("bulk answered, median ms", |o| match o.bulk.count {
        0 => String::new(),
        count => format!("{} of {count}, {:.0}", o.bulk_answered, o.bulk.median_ms),
    }),
    ("disconnects, lost sessions", |o| format!("{}, {}", o.incidents.disconnects, o.incidents.lost_sessions)),
    ("disconnects in each blackout", |o| {
        o.blackouts.iter().map(|it| it.disconnects.to_string()).collect::<Vec<_>>().join(" ")
    }),
    ("libraries: replies, locks", |o| {
        o.contest
            .as_ref()
            .map(|it| format!("{}, {}", it.replies, it.grants.values().sum::<usize>()))
            .unwrap_or_default()
    }),
    ("contenders that lost a session", |o| {
        o.contest.as_ref().map(|it| it.lost.len().to_string()).unwrap_or_default()
    }),
    ("requests without a reply", |o| o.incidents.unanswered.to_string()),
    ("error codes", |o| counts(&o.incidents.errors)),
    ("closed by the proxy", |o| counts(&o.proxy_closes)),
    ("lock free, ms (in service)", |o| {
        o.lock.map(|lock| format!("{:.0} ({:.0})", lock.free_ms, lock.in_service_ms)).unwrap_or_default()
    }),
    ("elections, servers not serving", |o| format!("{}, {}", o.elections, o.not_serving)),
    ("kB between servers (beyond calm)", |o| {
        format!("{} ({})", o.peer_bytes / 1_000, o.extra_peer_bytes / 1_000)
    }),
    ("kB to the follower, of bulk data", |o| match o.bulk_bytes {
        0 => String::new(),
        bytes => format!("{}, {}", o.catch_up_bytes / 1_000, bytes / 1_000),
    }),
    ("peak memory, MiB", |o| (o.peak_memory_bytes >> 20).to_string()),
    ("requests checked, violations", |o| format!("{}, {}", o.checked, o.violations.len())),
    ("lag of this machine, ms", |o| format!("{:.0}", o.machine_lag_ms)),
];

fn each(outcome: &Outcome, figure: fn(&Probe) -> f64) -> String {
    outcome.probes.iter().map(|probe| rounded(figure(probe)).to_string()).collect::<Vec<_>>().join(" ")
}

fn counts(counts: &BTreeMap<String, u64>) -> String {
    counts.iter().map(|(name, count)| format!("{count} {name}")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the numbers of failures and of unconfirmed findings.
    fn after(attempts: [&Outcome; 2]) -> (usize, usize) {
        let mut report = Report::new("test".into(), Plan::parse("--goal no-election").unwrap());
        attempts.into_iter().for_each(|outcome| report.add([(System::Ostler, outcome.clone())].into()));
        (report.failures.len(), report.unconfirmed.len())
    }

    #[test]
    fn idle_checkers_and_undecided_histories_are_doubted() {
        let of = |rounds: &[(u64, u64)]| {
            let mut report = Report::new("test".into(), Plan::parse("--workload set").unwrap());
            for &(checked, undecided) in rounds {
                let mut outcome = Outcome::default();
                (outcome.round.checked, outcome.round.undecided) =
                    ([("set".into(), checked)].into(), undecided);
                report.add([(System::Ostler, outcome)].into());
            }
            doubts(&[report])
        };
        assert!(of(&[(0, 0), (5, 0)]).is_empty());
        assert_eq!(of(&[(0, 0), (0, 0)]), ["set: nothing was checked"]);
        assert_eq!(of(&[(5, 1)]), ["1 histories in 1 runs were not decided"]);
        assert_eq!(
            of(&[vec![(5, 0); 99], vec![(5, 1)]].concat()),
            ["1 histories in 100 runs were not decided"]
        );
    }

    #[test]
    fn a_finding_must_recur_unless_it_violates_a_guarantee() {
        let good = Outcome::default();
        let election = Outcome { elections: 1, ..Outcome::default() };
        let violation = Outcome { violations: vec!["not linearizable".into()], ..Outcome::default() };
        assert_eq!(after([&election, &election]), (1, 0));
        assert_eq!(after([&election, &good]), (0, 1));
        assert_eq!(after([&violation, &good]), (1, 0));
        assert_eq!(after([&election, &violation]), (1, 1));
    }
}

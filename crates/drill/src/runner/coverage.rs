//! Lists what a drill has not tested, so that a report without findings promises no more than it has shown.

use clap::ValueEnum;

use super::Runner;
use crate::args::Failure;
use crate::finding::{FindingKind, named, seconds};
use crate::report::Verdict;

#[derive(Debug, Default)]
pub(super) struct Coverage {
    /// Whether followed data was changed while the application was away.
    pub(super) has_changed_data: bool,
    /// Whether a successor took over the writes of a holder.
    pub(super) has_seen_handover: bool,
    /// The counters that may have counted twice.
    pub(super) unclear_counters: Vec<String>,
}

impl Runner<'_> {
    pub(super) fn untested(&self) -> Vec<String> {
        let mut untested = Vec::new();
        let is_tested = |failure: &&Failure| {
            self.report.steps.iter().any(|step| step.failure == **failure && step.result != Verdict::Skipped)
        };
        let omitted: Vec<String> = Failure::value_variants()
            .iter()
            .filter(|failure| !is_tested(failure))
            .map(Failure::to_string)
            .collect();
        if !omitted.is_empty() {
            untested.push(format!("These failures: {}.", omitted.join(", ")));
        }
        let held = self.report.application;
        let lacking = match (held.ephemerals, held.watches) {
            (0, 0) => " It held no ephemeral znode and no watch when the drill began.",
            (0, _) => " It held no ephemeral znode when the drill began.",
            (_, 0) => " It held no watch when the drill began.",
            _ => "",
        };
        untested.push(format!(
            "Whatever the application sets up after a pause of more than {}.{lacking} If it starts in stages, raise --settle.",
            seconds(self.args.settle)
        ));
        let observer = &self.subject.testbed.relay.state().observer;
        if !self.coverage.has_seen_handover && !self.has_found(FindingKind::SplitBrain) {
            let reason = match (observer.holders.has_work(), self.args.replicas) {
                (true, _) => "no handover moved the holder's writes to a successor".to_owned(),
                (false, 1) => "use --replicas 2".to_owned(),
                (false, _) => format!(
                    "within {}, no write recurred that only the holder sends. If such writes are rare, raise --settle",
                    seconds(2 * self.args.settle)
                ),
            };
            untested.push(format!("Whether a former leader or lock holder stops its writes: {reason}."));
        }
        if !self.coverage.unclear_counters.is_empty() {
            untested.push(format!(
                "Whether a lost reply makes {} count twice. It does if the application or its library retries an increment, \
                 which shows only if the retry comes sooner than any regular increment. Increment every few seconds to test it.",
                named(&self.coverage.unclear_counters)
            ));
        }
        if !self.coverage.has_changed_data {
            let reason = match observer.reads.followed.is_empty() {
                true => "the application follows the data of no persistent znode",
                false => "only an expiry and a silence change it",
            };
            untested.push(format!("Whether data is read again after a missed change: {reason}."));
        }
        if !observer.reads.only_watched.is_empty() {
            untested.push(format!(
                "The data of {}. After a change, the application renewed its watch but did not read. If it reads with a delay, \
                 raise --settle.",
                named(&observer.reads.only_watched)
            ));
        }
        if !observer.reads.on_demand.is_empty() {
            let paths: Vec<String> = observer.reads.on_demand.iter().cloned().collect();
            untested.push(format!(
                "The watches on {}. The application did not react to a change, so it seems to read them on demand. Such a \
                 cache must be emptied when the connection is lost.",
                named(&paths)
            ));
        }
        untested.push("Work outside ZooKeeper, such as a leader's writes to a database.".to_owned());
        untested
    }
}

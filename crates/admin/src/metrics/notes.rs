//! Failures and warnings that the server reports about itself.

use std::time::Duration;

use ostler_analysis::limits::duration;
use ostler_diagnosis::health::note::{Class, Kind, Note};
use ostler_diagnosis::health::reason::Reason;
use ostler_diagnosis::health::{Level, MEMBERS_CHANGE};
use ostler_platform::clock;
use ostler_runtime::limits::memory::MemoryPressure;

use super::Metrics;
use super::table::Sources;
use crate::four_letter::Trouble;

/// Time window in which expired sessions are reported, in minutes.
pub(crate) const RECENT_MINUTES: i64 = 10;
/// Minimum number of expired sessions in that window for a report.
pub(crate) const MIN_LOST_SESSIONS: usize = 20;
/// A server whose requests take this long does not count as accepting writes.
const STALLED_MS: u64 = 5_000;
/// Duration of the warning after data was set aside.
const SET_ASIDE_WARNING_PERIOD: Duration = Duration::from_secs(86_400);
/// Warn if a disk is projected to fill up within this time.
const DISK_FULL_HORIZON: Duration = Duration::from_secs(7 * 86_400);

impl Metrics {
    /// Returns the server's partial failures, most severe first.
    pub(crate) fn troubles(&self) -> impl Iterator<Item = Trouble> {
        let Sources { resources, snapshots, .. } = &self.sources;
        let memory = resources.memory();
        let own = memory.usage().filter(|_| memory.is_short()).map(Trouble::Memory);
        let all = [
            resources
                .log_obstacle()
                .map(Trouble::Log)
                .or_else(|| resources.log_full_elsewhere().map(Trouble::LogElsewhere)),
            own.or_else(|| memory.elsewhere().map(Trouble::MemoryElsewhere)),
            snapshots.obstacle().map(Trouble::Snapshots),
        ];
        all.into_iter().flatten()
    }

    /// Whether this server sends its clients to other servers because its log cannot grow.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.sources.lease.is_out_of_space()
    }

    /// Returns the only trouble that can keep this server from serving.
    pub(crate) fn full_log(&self) -> Option<Trouble> {
        self.sources.resources.log_obstacle().map(Trouble::Log)
    }

    /// Returns the most severe of the [troubles](Self::troubles).
    pub(crate) fn trouble(&self) -> Option<Trouble> {
        self.troubles().next()
    }

    pub(crate) fn notes(&self) -> Vec<Note> {
        let mut notes = Vec::from_iter(self.trouble().map(Trouble::note));
        for slowdown in self.slowdowns() {
            let mut note = slowdown.note();
            let is_stalled = note.severity == Level::Critical && slowdown.duration_ms >= STALLED_MS;
            if is_stalled && notes.iter().all(|note| note.class != Class::Trouble) {
                note.class = Class::Trouble;
            }
            notes.push(note);
        }
        let Sources { backups, migration, .. } = &self.sources;
        let noted = |kind, reason: Option<Reason>| reason.map(|reason| Note::of(kind, reason));
        let trial = migration.is_trial().then(|| {
            Reason::new(
                "session passwords are predictable, as in ZooKeeper",
                "remove ostler.migrationTrial when you no longer need a rollback",
            )
        });
        notes.extend(noted(Kind::WeakQuorum, self.weakness()));
        notes.extend(noted(Kind::ServerLines, self.lines_notice()));
        notes.extend(self.service().missing_levels.as_ref().map(super::feature_levels::note));
        notes.extend(self.placement_notes());
        notes.extend(self.set_aside());
        notes.extend(noted(
            Kind::BackupsFailing,
            backups.as_ref().and_then(|backups| backups.lasting_failure()).map(Reason::parse),
        ));
        notes.extend(self.low_memory());
        notes.extend(self.full_disk());
        notes.extend(self.outlook.lock().notes());
        notes.extend(noted(Kind::Migration, migration.note().map(Reason::parse).or(trial)));
        notes.extend(self.session_notes());
        notes.extend(
            self.is_membership_changing().then(|| Note::new(Kind::MembershipChange, MEMBERS_CHANGE, "")),
        );
        notes
    }

    fn set_aside(&self) -> Option<Note> {
        let aside = self.sources.set_aside.as_ref().filter(|aside| aside.age() < SET_ASIDE_WARNING_PERIOD)?;
        Some(Note::new(
            Kind::DataSetAside,
            "the data of this server could not be used and was fetched again from the other servers",
            format!(
                "check the disk. The old data is in {}: remove it when it is no longer needed",
                aside.dir.display()
            ),
        ))
    }

    pub(crate) fn lines_notice(&self) -> Option<Reason> {
        let faults = self.sources.resources.faults();
        faults.address_notice().or_else(|| faults.lines_notice()).map(Reason::parse)
    }

    fn is_membership_changing(&self) -> bool {
        self.sources.state.membership().pending.is_some()
    }

    pub(crate) fn low_memory(&self) -> Option<Note> {
        let memory = self.sources.resources.memory();
        let room = memory.usage().filter(|_| memory.pressure() == MemoryPressure::Low)?;
        let threshold = room.limit.saturating_sub(room.reserve()) >> 20;
        Some(Note::new(
            Kind::MemoryLow,
            format!("{room} of memory are in use, and creates will be refused at {threshold} MiB"),
            room.remedy(),
        ))
    }

    pub(crate) fn full_disk(&self) -> Option<Note> {
        let (directory, time) = self.sources.space.full_first()?;
        (time < DISK_FULL_HORIZON).then(|| {
            Note::new(
                Kind::DiskFilling,
                format!("the disk of {directory} will be full in about {}", duration(time.as_secs())),
                "free space, enlarge it, or set autopurge.purgeInterval if old snapshots fill it",
            )
        })
    }

    /// Returns the notes about session expiry. Only the leader reports them, for the whole ensemble.
    fn session_notes(&self) -> Vec<Note> {
        let status = self.status();
        if !status.is_leader {
            return Vec::new();
        }
        let expiring = status.expiry.is_alarm_raised.then(|| {
            Note::of(Kind::SessionsExpiring, Reason::about_to_expire(status.expiry.about_to_expire))
        });
        let gone = self.sources.recorder.expired_since(clock::wall_ms() - RECENT_MINUTES * 60_000);
        let gone = (gone >= MIN_LOST_SESSIONS)
            .then(|| Note::of(Kind::SessionsLost, Reason::lost(gone, RECENT_MINUTES)));
        expiring.into_iter().chain(gone).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use ostler_datadir::lost_data::SetAside;

    use super::super::table::tests::idle_metrics;
    use super::*;

    #[test]
    fn notes_are_empty_unless_there_is_a_problem() {
        let metrics = idle_metrics();
        assert_eq!(metrics.notes(), []);
    }

    #[test]
    fn data_that_was_set_aside_is_reported_for_a_day() {
        let mut metrics = idle_metrics();
        for (ago, warnings) in [(86_400 - 60, 1), (86_400 + 60, 0)] {
            let at = SystemTime::now() - Duration::from_secs(ago);
            metrics.sources.set_aside = Some(SetAside { dir: "/data/ostler.damaged-x".into(), at });
            let classes = Vec::from_iter(metrics.notes().iter().map(|note| note.class));
            assert_eq!(classes, vec![Class::Warning; warnings]);
            assert!(
                crate::four_letter::mntr(&metrics.table())
                    .contains("ostler_data_set_aside_timestamp_seconds\t")
            );
        }
    }
}

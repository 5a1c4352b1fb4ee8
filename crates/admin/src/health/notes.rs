//! Failures and warnings that the server reports about itself.

use std::cmp::Reverse;
use std::time::Duration;

use ostler_analysis::limits::duration;
use ostler_diagnosis::health::note::{Class, Kind, Note};
use ostler_diagnosis::health::reason::Reason;
use ostler_diagnosis::health::urgency::Urgency;
use ostler_diagnosis::health::{DRAINED, Level, MEMBERS_CHANGE};
use ostler_engine::Presence;
use ostler_platform::clock;
use ostler_runtime::limits::memory::MemoryPressure;

use super::{feature_levels, survival};
use crate::metrics::{Metrics, Sources, Trouble, zone_warning};
use crate::reports::ServerReport;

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

/// Returns the data for `srvr`.
pub(crate) fn server_report(metrics: &Metrics) -> ServerReport {
    ServerReport {
        member: survival::member_report(metrics),
        notes: notes(metrics),
        ..metrics.server_with(&metrics.sources.state.summary())
    }
}

fn notes(metrics: &Metrics) -> Vec<Note> {
    let mut notes = Vec::from_iter(metrics.trouble().map(Trouble::note));
    for slowdown in metrics.slowdowns() {
        let mut note = slowdown.note();
        let is_stalled = note.severity == Level::Critical && slowdown.duration_ms >= STALLED_MS;
        if is_stalled && notes.iter().all(|note| note.class != Class::Trouble) {
            note.class = Class::Trouble;
        }
        notes.push(note);
    }
    let Sources { backups, migration, .. } = &metrics.sources;
    let noted = |kind, reason: Option<Reason>| reason.map(|reason| Note::of(kind, reason));
    let trial = migration.is_trial().then(|| {
        Reason::new(
            "session passwords are predictable, as in ZooKeeper",
            "remove ostler.migrationTrial when you no longer need a rollback",
        )
    });
    notes.extend(noted(Kind::WeakQuorum, survival::weakness(metrics)));
    notes.extend(lines_note(metrics));
    notes.extend(metrics.service().missing_levels.as_ref().map(feature_levels::note));
    notes.extend(placement_notes(metrics));
    notes.extend(set_aside(metrics));
    notes.extend(noted(
        Kind::BackupsFailing,
        backups.as_ref().and_then(|backups| backups.lasting_failure()).map(Reason::parse),
    ));
    let shared_store = backups.as_ref().and_then(|backups| backups.shared_store());
    notes.extend(noted(Kind::BackupsFailing, shared_store.map(Reason::parse)));
    notes.extend(low_memory(metrics));
    notes.extend(full_disk(metrics));
    notes.extend(metrics.outlook_notes());
    notes.extend(noted(Kind::Migration, migration.note().map(Reason::parse).or(trial)));
    notes.extend(session_notes(metrics));
    let is_changing = metrics.sources.state.membership().pending.is_some();
    notes.extend(is_changing.then(|| Note::new(Kind::MembershipChange, MEMBERS_CHANGE, "")));
    notes.sort_by_key(|note| (Reverse(note.severity), note.urgency));
    notes
}

fn set_aside(metrics: &Metrics) -> Option<Note> {
    let aside = metrics.sources.set_aside.as_ref().filter(|aside| aside.age() < SET_ASIDE_WARNING_PERIOD)?;
    Some(Note::new(
        Kind::DataSetAside,
        "the data of this server could not be used and was fetched again from the other servers",
        format!(
            "check the disk. The old data is in {}: remove it when it is no longer needed",
            aside.dir.display()
        ),
    ))
}

pub(crate) fn lines_note(metrics: &Metrics) -> Option<Note> {
    let notice = metrics.sources.resources.faults().lines_notice()?;
    let note = Note::of(Kind::ServerLines, Reason::parse(notice.text));
    Some(if notice.is_trouble { Note { class: Class::Trouble, ..note } } else { note })
}

pub(crate) fn low_memory(metrics: &Metrics) -> Option<Note> {
    let memory = metrics.sources.resources.memory();
    let room = memory.usage().filter(|_| memory.pressure() == MemoryPressure::Low)?;
    let threshold = room.limit.saturating_sub(room.reserve()) >> 20;
    Some(Note::new(
        Kind::MemoryLow,
        format!("{room} of memory are in use, and creates will be refused at {threshold} MiB"),
        room.remedy(),
    ))
}

pub(crate) fn full_disk(metrics: &Metrics) -> Option<Note> {
    let (directory, time) = metrics.sources.space.full_first()?;
    (time < DISK_FULL_HORIZON).then(|| Note {
        urgency: Urgency::of(Kind::DiskFilling, Some(time.as_secs())),
        ..Note::new(
            Kind::DiskFilling,
            format!("the disk of {directory} will be full in about {}", duration(time.as_secs())),
            "free space, enlarge it, or set autopurge.purgeInterval if old snapshots fill it",
        )
    })
}

/// Returns the notes about session expiry. Only the leader reports them, for the whole ensemble.
fn session_notes(metrics: &Metrics) -> Vec<Note> {
    let status = metrics.status();
    if !status.is_leader {
        return Vec::new();
    }
    let expiring = status
        .expiry
        .is_alarm_raised
        .then(|| Note::of(Kind::SessionsExpiring, Reason::about_to_expire(status.expiry.about_to_expire)));
    let gone = metrics.sources.recorder.expired_since(clock::wall_ms() - RECENT_MINUTES * 60_000);
    let gone =
        (gone >= MIN_LOST_SESSIONS).then(|| Note::of(Kind::SessionsLost, Reason::lost(gone, RECENT_MINUTES)));
    expiring.into_iter().chain(gone).collect()
}

fn placement_notes(metrics: &Metrics) -> Vec<Note> {
    let view = metrics.service();
    let drained = view.member(view.own).filter(|own| own.report.is_drained).map(|own| {
        let effect = if metrics.is_drained() {
            "accepts no clients"
        } else {
            "accepts clients only because no other does"
        };
        let remedy = format!("run `ostler undrain {}` after the maintenance", own.server);
        Note::new(Kind::Drained, format!("{DRAINED} and {effect}"), remedy)
    });
    let is_unwilling = view.voters().count() > 1
        && view.voters().all(|voter| voter.presence == Presence::Reporting && voter.report.priority == 0);
    let unwilling = is_unwilling.then(|| {
        let condition = "every voter has ostler.leaderPriority=0, so the leader cannot be moved";
        Note::new(Kind::Placement, condition, "raise it on those that should lead")
    });
    drained.into_iter().chain(unwilling).chain(zone_warning(&view)).collect()
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use ostler_datadir::lost_data::SetAside;

    use super::*;
    use crate::metrics::tests::idle_metrics;

    #[test]
    fn notes_are_empty_unless_there_is_a_problem() {
        let metrics = idle_metrics();
        assert_eq!(notes(&metrics), []);
    }

    #[test]
    fn data_that_was_set_aside_is_reported_for_a_day() {
        let mut metrics = idle_metrics();
        for (ago, warnings) in [(86_400 - 60, 1), (86_400 + 60, 0)] {
            let at = SystemTime::now() - Duration::from_secs(ago);
            metrics.sources.set_aside = Some(SetAside { dir: "/data/ostler.damaged-x".into(), at });
            let classes = Vec::from_iter(notes(&metrics).iter().map(|note| note.class));
            assert_eq!(classes, vec![Class::Warning; warnings]);
            assert!(
                crate::four_letter::mntr(&metrics.table())
                    .contains("ostler_data_set_aside_timestamp_seconds\t")
            );
        }
    }
}

//! Reads the state of this server for the journal.

use ostler_diagnosis::events::{Alarm, AlarmKind, Member, Reading, SlowedClient, Witnesses};
use ostler_diagnosis::health::note::Note;
use ostler_fairness::{Client, Load};
use ostler_platform::clock;
use ostler_types::ServerId;
use ostler_types::text::mask_controls;
use ostler_types::time::MonoTime;

use super::journal::History;
use crate::health::notes::{full_disk, low_memory};
use crate::metrics::{Metrics, Trouble};

pub(super) fn read(history: &History) -> Reading {
    let server = &history.server;
    let membership = server.state.membership();
    let status = server.metrics.status();
    let (now, now_ms) = (clock::now(), clock::wall_ms());
    let wall_ms = |at: MonoTime| now_ms - now.since(at.min(now)).get() as i64;
    let member = |(id, member): (ServerId, &ostler_tree::Member)| {
        (id.get(), Member { line: member.spec.to_string(), node: member.node.map(|node| node.0) })
    };
    let silent = history.exchange.lock().silent.clone();
    // A removed server has lost its links and its quorum on purpose.
    let members = membership.by_id(&membership.members).into_iter().filter(|_| !status.removed);
    let faults = server.resources.faults();
    Reading {
        now_ms,
        clock_offset_ms: now_ms - now.get() as i64,
        // Before the first contact and after a removal, the time is at the beginning of the clock.
        contact_ms: Some(wall_ms(status.contact)).filter(|&at_ms| at_ms >= server.metrics.started_ms()),
        witnesses: if membership.members.len() < 2 || status.removed {
            Witnesses::Standalone
        } else {
            Witnesses::All
        },
        leader: status.leader.and_then(|node| Some((server.state.server_of(node)?.get(), status.term.0))),
        leading_since_ms: status.leading_since.map(wall_ms),
        is_serving: status.serving && !status.removed,
        version: membership.version.0,
        members: members.map(member).collect(),
        connected: server.peers().iter().flat_map(|peers| peers.connected()).map(ServerId::get).collect(),
        silent,
        refusing: faults.refusing(),
        alarms: alarms(&server.metrics),
        bursts: faults.take(),
        slowed: server.metrics.load().slowed(now).into_iter().map(slowed_client).collect(),
    }
}

fn slowed_client((client, load): (Client, Load)) -> SlowedClient {
    SlowedClient {
        tenant: client.tenant.as_deref().map(str::to_owned),
        address: client.address.to_canonical(),
        namespace: mask_controls(&client.namespace),
        by_limit: load.limit_wait_ms > load.share_wait_ms,
    }
}

fn alarms(metrics: &Metrics) -> Vec<Alarm> {
    let own = |trouble| {
        let kind = match trouble {
            Trouble::Log(_) => AlarmKind::LogFull,
            Trouble::Memory(_) => AlarmKind::MemoryShort,
            Trouble::Snapshots(_) => AlarmKind::SnapshotsFail,
            Trouble::LogElsewhere(_) | Trouble::MemoryElsewhere(_) => return None,
        };
        Some((kind, trouble.note()))
    };
    let warnings =
        [(AlarmKind::MemoryLow, low_memory(metrics)), (AlarmKind::DiskFilling, full_disk(metrics))];
    let warnings = warnings.into_iter().filter_map(|(kind, note)| Some((kind, note?)));
    let alarm = |(kind, note): (AlarmKind, Note)| Alarm { kind, text: note.condition(), remedy: note.remedy };
    let backups = metrics.backups().and_then(|backups| backups.failure()).map(|text| Alarm {
        kind: AlarmKind::BackupsFail,
        text,
        remedy: "check the store in ostler.backup.to; the server retries by itself".to_owned(),
    });
    metrics.troubles().filter_map(own).chain(warnings).map(alarm).chain(backups).collect()
}

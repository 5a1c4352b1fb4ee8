//! Waits until this server belongs to a cluster, and logs the reason for waiting. [`ostler_node::Discovery`] has the
//! rules.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use ostler_config::EnsembleConfig;
use ostler_node::{
    BootstrapOutcome, DataPaths, Discovery, LostData, PeerAnnouncement, PeerStatus, PriorData,
};
use ostler_peers::{Hello, PeerEvent};
use ostler_platform::clock;
use ostler_platform::random::random_id;
use ostler_platform::startup::StartupStatus;
use ostler_types::NodeId;

use crate::faults::RecentRefusal;
use crate::messages::CoreEvent;

/// Interval between checks of the operator's marker files and of the reason for waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A reason is logged once it has been unchanged for this long, because servers rarely start at the same time.
const LOG_DELAY: Duration = Duration::from_secs(1);
/// Interval at which an unchanged reason is logged again.
const LOG_REPEAT: Duration = Duration::from_secs(60);

/// Announces this server to its peers until it has bootstrapped or joined a cluster. `events` carries only peer events.
/// The reason for waiting is logged and stored in `waits_for`. `announce` replaces the text sent to peers, which is
/// initially the [`announcement`](ostler_node::announcement). Returns `None` if the data was replaced meanwhile.
///
/// # Errors
/// The event channel is disconnected because the server is stopping.
pub fn wait(
    (node, past): (NodeId, &PriorData),
    config: &EnsembleConfig,
    (home, allows_empty_tree): (&DataPaths, impl Fn() -> bool),
    events: &Receiver<CoreEvent>,
    waits_for: &StartupStatus,
    announce: impl Fn(String),
) -> Result<Option<BootstrapOutcome>, RecvTimeoutError> {
    let me = (config.server_id, node);
    let mut discovery = Discovery::new(me, config.servers.clone(), past.clone(), clock::now());
    discovery.allow_empty_tree(allows_empty_tree());
    let mut reason = WaitReason::log_first(discovery.reason());
    let (mut polled_at, mut announced) = (Instant::now(), String::new());
    let unreachable = RecentRefusal::default();
    loop {
        waits_for.lock().clone_from(&reason.text);
        let joined = match events.recv_timeout(POLL_INTERVAL) {
            Ok(CoreEvent::Peer(PeerEvent::Heard { hello, standing, .. })) => {
                // Only a cluster member can report this server's status.
                let standing = standing.filter(|standing| *standing != PeerStatus::Uninitialized);
                discovery.handle_announcement(caller(hello), standing, clock::now())
            }
            Ok(CoreEvent::Peer(PeerEvent::Unreachable { reason })) => {
                unreachable.set(reason);
                None
            }
            Ok(_) | Err(RecvTimeoutError::Timeout) => None,
            Err(error @ RecvTimeoutError::Disconnected) => return Err(error),
        };
        if polled_at.elapsed() >= POLL_INTERVAL {
            polled_at = Instant::now();
            // Tools that supply data, such as `ostler recover`, remove the marker file.
            if matches!(past, PriorData::Lost(_)) && !LostData::is_marked(&*home.disk, &home.data_dir) {
                return Ok(None);
            }
            discovery.update(clock::now(), home.has_new_ensemble_file());
            discovery.allow_empty_tree(allows_empty_tree());
            let introduction = discovery.announcement();
            if announced != introduction {
                announce(introduction.clone());
                announced = introduction;
            }
        }
        if let Some(outcome) = joined.or_else(|| discovery.try_bootstrap(&mut random_id)) {
            if matches!(outcome, BootstrapOutcome::Bootstrapped(..)) {
                // Bootstrapping takes long with much data. This shows the peers that it is in progress.
                announce(discovery.announcement());
            }
            return Ok(Some(outcome));
        }
        reason.update(unreachable.get().unwrap_or_else(|| discovery.reason()), Instant::now());
    }
}

fn caller(hello: Hello) -> PeerAnnouncement {
    let from = hello.from;
    PeerAnnouncement {
        server: from.server_id,
        node: NodeId(from.node_id),
        cluster_id: from.cluster_id,
        text: from.members,
    }
}

/// The current reason for waiting, and its logging state.
struct WaitReason {
    text: String,
    since: Instant,
    /// Time at which the reason was last logged.
    logged_at: Option<Instant>,
}

impl WaitReason {
    fn log_first(text: String) -> WaitReason {
        tracing::info!("{text}");
        WaitReason { text, since: Instant::now(), logged_at: Some(Instant::now()) }
    }

    fn update(&mut self, text: String, now: Instant) {
        if self.text != text {
            *self = WaitReason { text, since: now, logged_at: None };
        }
        if self.logged_at.map_or(now - self.since >= LOG_DELAY, |logged_at| now - logged_at >= LOG_REPEAT) {
            tracing::warn!("{}", self.text);
            self.logged_at = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::mpsc::channel;

    use ostler_peers::testing::hello;
    use ostler_platform::testing::Log;
    use ostler_storage::{Disk as _, Identity, LogOptions, SimDisk};

    use super::*;
    use crate::core::peer_addresses::tests::config_of;

    const LINES: [&str; 3] = ["a:1:9", "b:1:9", "c:1:9"];

    fn heard(server: u8, cluster_id: Option<u64>, standing: Option<PeerStatus>) -> CoreEvent {
        let says =
            ostler_node::announcement(&config_of(server, &LINES).servers, server.into(), &PriorData::New);
        let mut hello = hello(server, &says);
        hello.from.cluster_id = cluster_id;
        CoreEvent::Peer(PeerEvent::Heard { hello, standing, is_trusted: true })
    }

    fn home() -> DataPaths {
        let (disk, dir) = (SimDisk::new(1), Path::new("/d"));
        disk.create_dir_all(dir).unwrap();
        let log = LogOptions::with_segment_bytes(4096);
        DataPaths { disk: Arc::new(disk), data_dir: dir.to_owned(), data_log_dir: dir.to_owned(), log }
    }

    /// Runs discovery for a new server 1 with these events. Returns the outcome and the last announcement.
    fn run_discovery(events: Vec<CoreEvent>) -> (Option<BootstrapOutcome>, String) {
        let (sender, receiver) = channel();
        events.into_iter().for_each(|event| sender.send(event).unwrap());
        drop(sender);
        let (announced, waits_for) = (RefCell::new(String::new()), StartupStatus::default());
        let announce = |text| *announced.borrow_mut() = text;
        let outcome = wait(
            (NodeId(101), &PriorData::New),
            &config_of(1, &LINES),
            (&home(), || true),
            &receiver,
            &waits_for,
            announce,
        );
        assert!(waits_for.lock().starts_with("this server is empty"), "{waits_for:?}");
        (outcome.ok().map(Option::unwrap), announced.take())
    }

    #[test]
    fn a_server_joins_only_when_a_peer_confirms_its_membership() {
        let unknown = || heard(2, Some(7), Some(PeerStatus::Unknown));
        assert_eq!(run_discovery(vec![unknown(), heard(2, Some(7), None)]).0, None);
        let (outcome, _) = run_discovery(vec![unknown(), heard(2, Some(7), Some(PeerStatus::Member))]);
        assert_eq!(outcome, Some(BootstrapOutcome::Joined(Identity { cluster_id: 7, node_id: 101 })));
    }

    #[test]
    fn a_server_announces_and_bootstraps_when_all_peers_are_present() {
        assert_eq!(run_discovery(vec![heard(2, None, None)]).0, None);
        let (outcome, announced) =
            run_discovery(vec![heard(2, None, None), heard(3, None, Some(PeerStatus::Uninitialized))]);
        let Some(BootstrapOutcome::Bootstrapped(_, members)) = outcome else { panic!("{outcome:?}") };
        assert_eq!(Vec::from_iter(members.values().map(|member| member.node.unwrap().0)), [101, 102, 103]);
        assert!(announced.ends_with(",first=1"), "{announced}");
    }

    #[test]
    fn lost_data_is_announced_until_the_marker_is_removed() {
        let (home, (_sender, events)) = (home(), channel());
        LostData::mark(&*home.disk, &home.data_dir, (true, "a bit flipped"), &mut random_id).unwrap();
        let (past, announced) = (PriorData::Lost("a bit flipped".to_owned()), RefCell::new(String::new()));
        let announce = |text| {
            *announced.borrow_mut() = text;
            LostData::forget(&*home.disk, &home.data_dir).unwrap();
        };
        let outcome = wait(
            (NodeId(101), &past),
            &config_of(1, &LINES),
            (&home, || true),
            &events,
            &StartupStatus::default(),
            announce,
        );
        assert_eq!(outcome, Ok(None));
        assert!(announced.borrow().ends_with(",lost"), "{announced:?}");
    }

    #[test]
    fn the_new_ensemble_file_is_announced_and_missing_servers_are_reported() {
        let (home, (sender, events), waits_for) = (home(), channel(), StartupStatus::default());
        home.disk.create_dir_all(&home.data_dir.join(ostler_node::NEW_ENSEMBLE_FILE)).unwrap();
        sender.send(heard(2, None, None)).unwrap();
        let (sender, announced) = (RefCell::new(Some(sender)), RefCell::new(String::new()));
        let announce = |text| {
            *announced.borrow_mut() = text;
            sender.take();
        };
        wait(
            (NodeId(101), &PriorData::New),
            &config_of(1, &LINES),
            (&home, || true),
            &events,
            &waits_for,
            announce,
        )
        .unwrap_err();
        assert!(announced.borrow().ends_with(",new"), "{announced:?}");
        let reason = waits_for.lock();
        assert!(reason.contains("server 3 ("), "{reason}");
    }

    #[test]
    fn the_wait_reason_is_logged_once_stable_and_then_periodically() {
        let (log, mut reason, mut now) =
            (Log::start(), WaitReason::log_first("for all".to_owned()), Instant::now());
        for (after, logged_at) in
            [(LOG_DELAY, 0), (LOG_DELAY / 2, 0), (LOG_DELAY / 2, 1), (LOG_DELAY, 1), (LOG_REPEAT, 2)]
        {
            now += after;
            reason.update("for one".to_owned(), now);
            assert_eq!(log.count("for one"), logged_at);
        }
    }
}

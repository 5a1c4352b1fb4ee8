use ostler_connection::Session;
use ostler_types::{CreateMode, ErrorCode};

use super::*;
use crate::effect::{Creation, Rejection, Watch, WatchKind};

const SETTLE: Duration = Duration::from_secs(3);

/// An application with one session at a time.
struct Scene {
    observer: Observer,
    session: SessionId,
    now: Instant,
    sequence: u32,
}

impl Scene {
    fn new() -> Scene {
        let observer = Observer::new(vec!["/ignored".to_owned()]);
        let mut scene = Scene { observer, session: SessionId(0), now: Instant::now(), sequence: 0 };
        scene.open_session();
        scene
    }

    fn open_session(&mut self) {
        self.session.0 += 1;
        self.reconnect();
    }

    fn reconnect(&mut self) {
        let session =
            Session { id: self.session, password: Vec::new(), timeout: 2 * SETTLE, read_only: None };
        self.observer.ledger.attach(session, 0, self.now);
    }

    fn expire(&mut self) {
        self.observer.end_session(self.session, self.now);
        self.open_session();
    }

    fn record(&mut self, effect: Effect) -> Delivery {
        self.observer.record(self.session, vec![effect], Delivery::Delivered, self.now)
    }

    fn create(&mut self, requested: &str, mode: CreateMode, data_hash: u64) -> String {
        self.sequence += 1;
        let path = if mode.is_sequential() {
            format!("{requested}{:010}", self.sequence)
        } else {
            requested.to_owned()
        };
        self.record(Effect::Created(Creation {
            requested: requested.to_owned(),
            path: path.clone(),
            mode,
            data_hash,
        }));
        path
    }

    fn create_without_reply(&mut self, requested: &str, mode: CreateMode, data_hash: u64) -> String {
        self.observer.trap = Some(Trap::Within("/".to_owned()));
        let path = self.create(requested, mode, data_hash);
        assert!(self.observer.trap.is_none());
        self.reconnect();
        path
    }

    /// Each of the sessions updates `path` once, and then half a second passes.
    fn update_by(&mut self, sessions: &[i64], path: &str) {
        for &session in sessions {
            self.observer.record(
                SessionId(session),
                vec![Effect::Updated(path.to_owned())],
                Delivery::Delivered,
                self.now,
            );
        }
        self.now += Duration::from_millis(500);
    }

    /// Session 1 leads and updates `/state`, session 2 waits, and both update `/heartbeat`. Each is a replica.
    fn with_election() -> Scene {
        let mut scene = Scene::new();
        scene.observer.replicas.extend([(SessionId(1), 0), (SessionId(2), 1), (SessionId(3), 0)]);
        scene.join("a");
        scene.open_session();
        scene.join("b");
        scene.observer.holders.is_learning = true;
        for _ in 0..3 {
            scene.update_by(&[1], "/state");
            scene.update_by(&[1, 2], "/heartbeat");
        }
        scene.observer.end_learning();
        scene
    }

    /// Two replicas register as `members`. The first holds `leader`, which the second only watches. Then `writer`
    /// updates `path`.
    fn with_standby(members: [&str; 2], leader: &str, writer: i64, path: &str) -> Scene {
        let mut scene = Scene::new();
        scene.observer.replicas.extend([(SessionId(1), 0), (SessionId(2), 1), (SessionId(3), 0)]);
        scene.create(members[0], CreateMode::Ephemeral, 0);
        scene.create(leader, CreateMode::Ephemeral, 0);
        scene.open_session();
        scene.create(members[1], CreateMode::Ephemeral, 0);
        scene.read_with_watch(members[0]);
        scene.read_with_watch(leader);
        scene.observer.holders.is_learning = true;
        (0..3).for_each(|_| scene.update_by(&[writer], path));
        scene.observer.end_learning();
        scene
    }

    fn join(&mut self, name: &str) {
        self.create(&format!("/members/{name}"), CreateMode::Ephemeral, 0);
        self.create("/election/n-", CreateMode::EphemeralSequential, 0);
    }

    /// The leader expires, and joins again as session 3.
    fn hand_over(&mut self) {
        self.observer.end_session(SessionId(1), self.now);
        self.open_session();
        self.join("a");
    }

    fn read_with_watch(&mut self, path: &str) {
        self.record(Effect::WatchSet(watch(path, WatchKind::Data)));
        self.record(Effect::Read(path.to_owned()));
    }

    /// The drill changes `paths`, and the application reads and watches `reloaded` again.
    fn probe(&mut self, paths: &[&str], reloaded: &[&str]) {
        for path in paths {
            self.read_with_watch(path);
            self.observer.reads.expect_reaction(path);
            self.record(Effect::WatchEnded(watch(path, WatchKind::Data)));
        }
        reloaded.iter().for_each(|path| self.read_with_watch(path));
        self.observer.reads.classify();
    }

    fn settle(&mut self) {
        self.now += SETTLE;
        self.observer.take_baseline(SETTLE, self.now);
    }

    fn deficits(&mut self) -> Deficits {
        self.now += SETTLE;
        self.observer.deficits(self.now)
    }
}

fn watch(path: &str, kind: WatchKind) -> Watch {
    Watch { path: path.to_owned(), kind }
}

#[test]
fn only_lasting_ephemerals_are_expected_back_and_they_may_have_new_names() {
    let mut scene = Scene::new();
    scene.create("/members/a", CreateMode::Ephemeral, 0);
    scene.create("/latch/n-", CreateMode::EphemeralSequential, 0);
    scene.create("/ignored/a", CreateMode::Ephemeral, 0);
    scene.now += SETTLE;
    scene.create("/lock/n-", CreateMode::EphemeralSequential, 0);
    scene.observer.take_baseline(SETTLE, scene.now);
    scene.expire();
    scene.create("/latch/n-", CreateMode::EphemeralSequential, 0);
    assert_eq!(scene.deficits().ephemerals, ["/members/a"]);
}

#[test]
fn a_short_lived_znode_replaces_no_lasting_one() {
    let mut scene = Scene::new();
    scene.create("/w/1", CreateMode::Ephemeral, 0);
    scene.settle();
    scene.expire();
    scene.create("/w/2", CreateMode::Ephemeral, 0);
    assert_eq!(scene.observer.deficits(scene.now).ephemerals, ["/w/1"]);
}

#[test]
fn releasing_a_lost_lock_is_no_deficit() {
    let mut scene = Scene::new();
    let path = scene.create("/lock/n-", CreateMode::EphemeralSequential, 0);
    scene.settle();
    scene.expire();
    scene.record(Effect::AlreadyDeleted(path.clone()));
    let deficits = scene.deficits();
    assert_eq!((deficits.ephemerals, deficits.released), (Vec::new(), vec![path]));
}

#[test]
fn the_znode_of_an_abandoned_session_does_not_count() {
    let mut scene = Scene::new();
    scene.create("/me", CreateMode::Ephemeral, 0);
    scene.settle();
    scene.observer.ledger.detach(scene.session, 0, scene.now);
    scene.open_session();
    let deficits = scene.deficits();
    assert_eq!((deficits.undecided_sessions, deficits.extra_sessions), (1, 0));
    assert_eq!(deficits.ephemerals, ["/me"]);
    assert_eq!(scene.observer.ledger.abandoned(scene.now).count(), 0);
    assert_eq!(scene.observer.ledger.abandoned(scene.now + 2 * SETTLE).count(), 1);
}

#[test]
fn a_watch_is_expected_back_unless_it_has_fired_or_its_znode_is_gone() {
    let mut scene = Scene::new();
    let predecessor = scene.create("/lock/n-", CreateMode::EphemeralSequential, 0);
    scene.create("/me", CreateMode::Ephemeral, 0);
    for path in ["/config", "/fired", "/renewed", "/me", &predecessor] {
        scene.record(Effect::WatchSet(watch(path, WatchKind::Data)));
    }
    scene.record(Effect::WatchSet(watch("/config", WatchKind::Children)));
    scene.settle();
    scene.record(Effect::WatchEnded(watch("/fired", WatchKind::Data)));
    scene.record(Effect::WatchEnded(watch("/renewed", WatchKind::Data)));
    scene.record(Effect::WatchSet(watch("/renewed", WatchKind::Data)));
    scene.expire();
    scene.create("/me", CreateMode::Ephemeral, 0);
    scene.record(Effect::WatchSet(watch("/config", WatchKind::Children)));
    assert_eq!(
        scene.deficits().watches,
        ["/config", "/me", "/renewed"].map(|path| watch(path, WatchKind::Data))
    );
}

#[test]
fn a_watch_that_fires_all_the_time_is_lasting_and_ends_with_its_connection() {
    let mut scene = Scene::new();
    let busy = watch("/busy", WatchKind::Children);
    for _ in 0..40 {
        scene.now += SETTLE / 30;
        scene.record(Effect::WatchEnded(busy.clone()));
        scene.record(Effect::WatchSet(busy.clone()));
    }
    scene.observer.take_baseline(SETTLE, scene.now);
    scene.reconnect();
    assert_eq!(scene.deficits().watches, [busy]);
}

#[test]
fn a_lock_znode_that_is_left_behind_is_a_duplicate() {
    let mut scene = Scene::new();
    scene.settle();
    let original = scene.create_without_reply("/lock/1f-", CreateMode::EphemeralSequential, 0);
    assert_eq!(scene.deficits().duplicates, []);
    let copy = scene.create("/lock/2e-", CreateMode::EphemeralSequential, 0);
    scene.record(Effect::Deleted(copy.clone()));
    assert_eq!(
        scene.deficits().duplicates,
        [Duplicate { original: original.clone(), copy, mode: CreateMode::EphemeralSequential }]
    );
    scene.record(Effect::Deleted(original));
    assert_eq!(scene.deficits().duplicates, []);
}

#[test]
fn a_claim_is_orphaned_once_a_later_one_has_been_released() {
    let mut scene = Scene::new();
    scene.settle();
    let original = scene.create_without_reply("/taken/job-1", CreateMode::Ephemeral, 0);
    scene.create("/taken/job-2", CreateMode::Ephemeral, 0);
    let copy = scene.create("/taken/job-3", CreateMode::Ephemeral, 0);
    assert_eq!(scene.deficits().duplicates, []);
    scene.record(Effect::Deleted(copy.clone()));
    assert_eq!(
        scene.deficits().duplicates,
        [Duplicate { original: original.clone(), copy, mode: CreateMode::Ephemeral }]
    );
    scene.record(Effect::Deleted(original));
    assert_eq!(scene.deficits().duplicates, []);
}

#[test]
fn two_contenders_are_not_duplicates_but_a_third_znode_is() {
    let mut scene = Scene::new();
    for _ in 0..2 {
        scene.create("/latch/n-", CreateMode::EphemeralSequential, 0);
    }
    scene.settle();
    scene.expire();
    scene.create_without_reply("/latch/n-", CreateMode::EphemeralSequential, 0);
    scene.create("/latch/n-", CreateMode::EphemeralSequential, 0);
    assert_eq!(scene.deficits().duplicates, []);
    scene.create("/latch/n-", CreateMode::EphemeralSequential, 0);
    assert_eq!(scene.deficits().duplicates.len(), 1);
}

#[test]
fn a_repeated_queue_item_is_a_duplicate_unless_its_creator_cleans_up() {
    let (creator, consumer) = (SessionId(1), SessionId(2));
    for (deleters, expected) in [(&[][..], 1), (&[creator], 0), (&[consumer], 1), (&[creator, creator], 1)] {
        let mut scene = Scene::new();
        scene.settle();
        let original = scene.create_without_reply("/q/n-", CreateMode::PersistentSequential, 1);
        scene.create("/q/n-", CreateMode::PersistentSequential, 2);
        let copy = scene.create("/q/n-", CreateMode::PersistentSequential, 1);
        for (path, deleter) in [original, copy].into_iter().zip(deleters) {
            scene.session = *deleter;
            scene.record(Effect::Deleted(path));
        }
        assert_eq!(scene.deficits().duplicates.len(), expected, "{deleters:?}");
    }
}

#[test]
fn a_consumed_queue_item_may_be_repeated_after_a_search() {
    for (has_listed, expected) in [(false, 1), (true, 0)] {
        let mut scene = Scene::new();
        scene.settle();
        let original = scene.create_without_reply("/q/n-", CreateMode::PersistentSequential, 1);
        scene.observer.record(SessionId(2), vec![Effect::Deleted(original)], Delivery::Delivered, scene.now);
        if has_listed {
            scene.record(Effect::Listed("/q".to_owned()));
        }
        scene.create("/q/n-", CreateMode::PersistentSequential, 1);
        assert_eq!(scene.deficits().duplicates.len(), expected);
    }
}

#[test]
fn among_equal_queue_items_only_an_early_one_in_a_regular_series_is_a_retry() {
    for (intervals_ms, is_duplicate) in
        [([500, 500, 500, 500, 100], true), ([500; 5], false), ([400, 500, 500, 500, 100], false)]
    {
        let mut scene = Scene::new();
        scene.settle();
        scene.create("/q/n-", CreateMode::PersistentSequential, 1);
        for (index, interval_ms) in intervals_ms.into_iter().enumerate() {
            scene.now += Duration::from_millis(interval_ms);
            let create = if index == 3 { Scene::create_without_reply } else { Scene::create };
            create(&mut scene, "/q/n-", CreateMode::PersistentSequential, 1);
        }
        let deficits = scene.deficits();
        assert_eq!(
            (deficits.duplicates.len(), deficits.ambiguous_create.is_some()),
            (is_duplicate.into(), !is_duplicate)
        );
    }
}

#[test]
fn a_regular_write_is_expected_again_after_its_reply_was_lost() {
    for (earlier_writes, is_expected) in [(2, false), (3, true)] {
        let mut scene = Scene::new();
        scene.settle();
        for _ in 0..earlier_writes {
            scene.record(Effect::Updated("/status".to_owned()));
            scene.now += SETTLE / 3;
        }
        scene.observer.trap = Some(Trap::Within("/".to_owned()));
        scene.record(Effect::Updated("/status".to_owned()));
        assert_eq!(scene.deficits().stopped_write.is_some(), is_expected);
        scene.record(Effect::Updated("/status".to_owned()));
        assert_eq!(scene.deficits().stopped_write, None);
    }
}

#[test]
fn a_deletion_before_a_failed_create_releases_nothing() {
    let mut scene = Scene::new();
    scene.create("/members/me", CreateMode::Ephemeral, 0);
    scene.settle();
    scene.expire();
    scene.record(Effect::AlreadyDeleted("/members/me".to_owned()));
    scene.record(Effect::EphemeralRefused("/members/me".to_owned()));
    assert_eq!(scene.deficits().ephemerals, ["/members/me"]);
}

#[test]
fn a_trap_catches_one_write_of_its_kind() {
    let mut scene = Scene::new();
    scene.observer.trap = Some(Trap::Within("/a".to_owned()));
    assert_eq!(scene.record(Effect::Updated("/ab".to_owned())), Delivery::Delivered);
    assert_eq!(scene.record(Effect::Listed("/a".to_owned())), Delivery::Delivered);
    assert_eq!(scene.record(Effect::Updated("/a/b".to_owned())), Delivery::Lost);
    assert_eq!(scene.record(Effect::Updated("/a/b".to_owned())), Delivery::Delivered);
}

#[test]
fn nested_containers_are_listed_from_the_inside() {
    let mut scene = Scene::new();
    scene.create("/app", CreateMode::Persistent, 0);
    for path in ["/app/a", "/app/a/b", "/app/other"] {
        scene.create(path, CreateMode::Container, 0);
    }
    scene.create("/app/a/b/me", CreateMode::Ephemeral, 0);
    let sessions: Vec<Session> = scene.observer.ledger.sessions().cloned().collect();
    assert_eq!(scene.observer.ledger.containers_above(&sessions), ["/app/a/b", "/app/a"]);
}

#[test]
fn a_former_holder_may_finish_a_write_but_not_go_on() {
    for (late_writes, is_split) in [(2, false), (3, true)] {
        let mut scene = Scene::with_election();
        scene.hand_over();
        for _ in 0..late_writes {
            scene.update_by(&[2, 3], "/state");
        }
        let split = scene.observer.holders.split_brain.map(|split| (split.lock, split.former, split.holder));
        assert_eq!(split, is_split.then(|| ("/election".to_owned(), Party::Replica(0), Party::Replica(1))));
    }
}

#[test]
fn late_writes_of_separate_failures_do_not_add_up() {
    let mut scene = Scene::with_election();
    scene.hand_over();
    for _ in 0..5 {
        scene.update_by(&[3, 2], "/state");
        assert_eq!(scene.observer.holders.strays(Party::Replica(0)), 1);
        scene.settle();
    }
    assert_eq!(scene.observer.holders.split_brain, None);
}

#[test]
fn a_former_holder_may_work_on_another_job_under_its_lock() {
    for (job, is_split) in [("/progress/job-2", false), ("/progress/job-1", true)] {
        let mut scene = Scene::new();
        scene.observer.replicas.extend([(SessionId(1), 0), (SessionId(2), 1), (SessionId(3), 0)]);
        scene.create("/locks/job-1/n-", CreateMode::EphemeralSequential, 0);
        scene.open_session();
        scene.create("/locks/job-1/n-", CreateMode::EphemeralSequential, 0);
        scene.observer.holders.is_learning = true;
        (0..3).for_each(|_| scene.update_by(&[1], "/progress/job-1"));
        scene.observer.end_learning();
        scene.observer.end_session(SessionId(1), scene.now);
        scene.open_session();
        scene.create("/locks/job-2/n-", CreateMode::EphemeralSequential, 0);
        for _ in 0..5 {
            scene.update_by(&[2], "/progress/job-1");
            scene.update_by(&[3], job);
        }
        assert_eq!(scene.observer.holders.split_brain.is_some(), is_split, "{job}");
    }
}

#[test]
fn a_write_that_needs_no_lock_is_no_split_brain() {
    // All have always sent it; the successor does not send it; one that has never led sends it.
    for (is_handed_over, writers, path) in
        [(true, &[2, 3][..], "/heartbeat"), (true, &[3], "/state"), (false, &[1, 2], "/state")]
    {
        let mut scene = Scene::with_election();
        if is_handed_over {
            scene.hand_over();
        }
        for _ in 0..10 {
            scene.update_by(writers, path);
        }
        assert_eq!(scene.observer.holders.split_brain, None, "{writers:?} {path}");
    }
}

#[test]
fn the_lock_that_guards_writes_is_handed_over_when_it_is_fresh_or_lasting() {
    let mut scene = Scene::with_election();
    let ripe = |scene: &Scene, age| scene.observer.holders.ripe_lock(SETTLE, scene.now + age);
    assert_eq!(ripe(&scene, SETTLE), Some(("/election".to_owned(), Party::Replica(0))));
    scene.hand_over();
    assert_eq!(ripe(&scene, Duration::ZERO), Some(("/election".to_owned(), Party::Replica(1))));
    assert_eq!(ripe(&scene, SETTLE / 2), None);
}

#[test]
fn a_registration_is_not_taken_for_the_lock() {
    for members in
        [["/s/members/m1", "/s/members/m2"], ["/s/members/anna", "/s/members/ben"], ["/s/m1", "/s/m2"]]
    {
        for (writer, path) in [(1, "/s/status"), (1, members[0]), (2, members[1]), (2, "/s/lag")] {
            let scene = Scene::with_standby(members, "/s/primary", writer, path);
            let lock = scene.observer.holders.ripe_lock(SETTLE, scene.now + SETTLE);
            assert_eq!(lock, Some(("/s/primary".to_owned(), Party::Replica(0))), "{members:?} {path}");
        }
    }
}

#[test]
fn a_former_leader_may_update_its_registration_but_not_the_leaders_state() {
    let members = ["/s/members/m1", "/s/members/m2"];
    for ([first, second], expected) in [(members, None), (["/s/status"; 2], Some("/s/leader"))] {
        let mut scene = Scene::with_standby(members, "/s/leader", 1, first);
        scene.observer.end_session(SessionId(1), scene.now);
        scene.create("/s/leader", CreateMode::Ephemeral, 0);
        scene.open_session();
        scene.create(members[0], CreateMode::Ephemeral, 0);
        for _ in 0..5 {
            scene.update_by(&[2], second);
            scene.update_by(&[3], first);
        }
        assert_eq!(scene.observer.holders.split_brain.map(|split| split.lock).as_deref(), expected);
    }
}

#[test]
fn changed_data_is_stale_from_the_new_watch_until_it_is_read() {
    let mut scene = Scene::new();
    scene.probe(&["/app/config"], &["/app/config"]);
    scene.settle();
    scene.expire();
    scene.observer.reads.expect_reaction("/app/config");
    let deficits = scene.deficits();
    assert_eq!((deficits.watches.len(), deficits.stale.len()), (1, 0));
    scene.record(Effect::WatchSet(watch("/app", WatchKind::Recursive)));
    assert_eq!(scene.deficits().stale, ["/app/config"]);
    scene.record(Effect::Read("/app/config".to_owned()));
    assert!(scene.deficits().stale.is_empty());
}

#[test]
fn the_watches_of_a_read_through_cache_are_not_expected_back() {
    let mut scene = Scene::new();
    scene.probe(&["/cache/hot", "/cache/one", "/cache/two", "/config"], &["/cache/hot", "/config"]);
    scene.read_with_watch("/cache/new");
    scene.settle();
    scene.reconnect();
    assert_eq!(scene.observer.reads.followed, ["/config"]);
    assert_eq!(scene.deficits().watches, [watch("/config", WatchKind::Data)]);
}

#[test]
fn a_finding_shows_unusual_errors_and_then_those_next_to_its_paths() {
    let mut scene = Scene::new();
    for (error, path) in [
        (ErrorCode::NodeExists, "/members/me"),
        (ErrorCode::NodeExists, "/other/me"),
        (ErrorCode::NoNode, "/members/taken/job"),
        (ErrorCode::NoNode, "/members/taken/job"),
        (ErrorCode::InvalidAcl, "/secret"),
        (ErrorCode::InvalidAcl, "/secret"),
        (ErrorCode::NoAuth, "/ignored/a"),
    ] {
        scene.record(Effect::Rejected(Rejection {
            code: error.code(),
            request: "create",
            path: Some(path.to_owned()),
        }));
    }
    let errors = scene.observer.rejections.concerning(&["/members/me".to_owned()]);
    assert_eq!(
        errors.iter().map(ToString::to_string).collect::<Vec<_>>(),
        [
            "INVALIDACL for create /secret (2 times)",
            "NONODE for create /members/taken/job (2 times)",
            "NODEEXISTS for create /members/me"
        ]
    );
}

/// Adds 1 to a counter at irregular intervals. After each lost reply, adds `amount` with the next of `delays_ms`.
fn count_with_lost_replies(delays_ms: &[u64], amount: i128, reads: bool) -> Counting {
    const PATH: &str = "/count";
    let (mut scene, mut value) = (Scene::new(), 0);
    let mut add = |pause_ms, amount, is_lost: bool| {
        scene.now += Duration::from_millis(pause_ms);
        value += amount;
        if reads {
            scene.record(Effect::Read(PATH.to_owned()));
        }
        scene.observer.trap = is_lost.then(|| Trap::Update(PATH.to_owned()));
        let effects = vec![Effect::Updated(PATH.to_owned()), Effect::NumberSet(PATH.to_owned(), value)];
        scene.observer.record(scene.session, effects, Delivery::Delivered, scene.now);
    };
    for &delay_ms in delays_ms {
        for pause_ms in [500, 900, 400, 700] {
            add(pause_ms, 1, false);
        }
        add(600, 1, true);
        add(delay_ms, amount, false);
    }
    scene.observer.counters.counting(PATH)
}

#[test]
fn a_counter_counts_twice_if_several_lost_increments_are_all_repeated_early() {
    let [longest_delay, shortest_pause] = [150, 400].map(Duration::from_millis);
    let twice = Counting::Twice(DoubleCount { retries: 3, longest_delay, shortest_pause });
    assert_eq!(count_with_lost_replies(&[100, 150, 120], 1, true), twice);
    assert_eq!(count_with_lost_replies(&[100, 150], 1, true), Counting::Undecided);
    assert_eq!(count_with_lost_replies(&[100, 150, 400], 1, true), Counting::Ambiguous);
}

#[test]
fn a_retry_that_does_not_repeat_an_increment_is_harmless() {
    // The same value; a timestamp; a number that does not depend on the znode.
    for (amount, reads, expected) in
        [(0, true, Counting::Once), (7, true, Counting::Once), (1, false, Counting::Undecided)]
    {
        assert_eq!(count_with_lost_replies(&[100; 6], amount, reads), expected);
    }
}

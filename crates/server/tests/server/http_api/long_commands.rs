//! Reads while a command is applied in steps.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use ostler_testkit::wait::{WAIT_TIMEOUT, wait_for};
use ostler_testkit::words::four_letter_word;
use ostler_tree::incremental_apply::{self, StateLock};
use ostler_tree::test_writer::{WritingSession, create};
use ostler_tree::{Command, KeeperOperation, Operation, State};
use ostler_types::Slot;
use parking_lot::{RwLockUpgradableReadGuard, RwLockWriteGuard};
use serde_json::json;

use super::support::{Reply, World};

const CHILDREN: usize = 1_000;
/// How long the delete pauses. Release 0.3.0 stopped waiting after two seconds.
const PAUSE: Duration = Duration::from_millis(2_500);

/// Holds the lock of a running server's state in place of its core, and calls `midway` when half of the children are deleted.
struct Applier<'s, F> {
    guard: Option<RwLockWriteGuard<'s, State>>,
    midway: Option<F>,
}

impl<F: FnOnce()> StateLock for Applier<'_, F> {
    fn state(&mut self) -> &mut State {
        self.guard.as_mut().unwrap()
    }

    fn pause(&mut self) {
        let is_midway = self.state().node_count() < CHILDREN / 2;
        if let Some(midway) = self.midway.take_if(|_| is_midway) {
            // Admits readers, but not the core.
            let guard = RwLockWriteGuard::downgrade_to_upgradable(self.guard.take().unwrap());
            midway();
            self.guard = Some(RwLockUpgradableReadGuard::upgrade(guard));
        }
    }

    fn released<T>(&mut self, work: impl FnOnce() -> T) -> T {
        work()
    }

    fn is_watched(&self) -> bool {
        false
    }
}

/// Starts a server whose core has nothing more to apply. One that waited for an [`Applier`] would keep the frontends waiting too.
fn idle_world(settings: &str) -> World {
    let world = World::new(settings);
    assert_eq!(world.ask("POST", "znode", &[], &json!({ "path": "/small" })).status, 201);
    wait_for("the end of that request's session", || world.server.state().read().sessions().len() == 0);
    world
}

/// Creates `/big` with its children and a quota, and returns the command that deletes it.
fn fill(state: &mut State) -> Command<'static> {
    let mut session = WritingSession::open(state, Slot(9));
    let quota =
        ["", "/zookeeper_stats", "/zookeeper_limits"].map(|name| format!("/zookeeper/quota/big{name}"));
    let children = (0..CHILDREN).map(|number| format!("/big/n{number}"));
    for path in ["/big".to_owned()].into_iter().chain(quota).chain(children) {
        let data = path.contains("/zookeeper_").then_some(&b"count=5000,bytes=-1"[..]);
        state.apply(&session.command(create(&path, data)), None);
    }
    session.command(Operation::Keeper(KeeperOperation::RemoveRecursive { path: "/big", limit: u32::MAX }))
}

#[test]
fn no_response_shows_half_of_a_recursive_delete() {
    let world = &idle_world("");
    let state = world.server.state();
    let mut guard = state.write();
    let delete = fill(&mut guard);
    let znodes = guard.node_count();
    let targets = ["znode/children?path=/big", "znode/subtree?path=/big", "search?path=/big&text=n"];
    let mut requests = Vec::new();

    let midway = || {
        for target in targets {
            requests.push(world.begin("GET", target, &[("Host", &world.http.to_string())], ""));
            // Later requests are served, and each gives the earlier ones time to reach the state.
            assert_eq!(world.get("overview", &[])["totals"]["znodes"], znodes);
        }
        std::thread::sleep(PAUSE);
    };
    let mut applier = Applier { guard: Some(guard), midway: Some(midway) };
    incremental_apply::apply(&mut applier, &delete, &mut Vec::new());
    drop(applier);

    // A reply from before the end of the delete would have found `/big`.
    assert_eq!(requests.into_iter().map(|stream| Reply::read(stream).status).collect::<Vec<_>>(), [404; 3]);
}

fn send_word(world: &World, word: &str) -> TcpStream {
    let mut stream = TcpStream::connect(world.server.address()).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream.write_all(word.as_bytes()).unwrap();
    stream
}

fn text_of(mut stream: TcpStream) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    text
}

#[test]
fn four_letter_words_show_the_previous_state_during_a_recursive_delete() {
    let world = &idle_world("4lw.commands.whitelist=mntr,conf,hash");
    let word = |word: &str| four_letter_word(world.server.address(), word).unwrap();
    let usage = || {
        let text = word("mntr");
        let line = text.lines().find(|line| line.contains("quota_count_usage")).expect("there is a quota");
        line.split_once('\t').unwrap().1.parse::<usize>().unwrap()
    };
    let state = world.server.state();
    let delete = fill(&mut state.write());
    assert_eq!(usage(), CHILDREN + 1);

    let before = ["conf", "hash"].map(word);
    let midway = || assert_eq!((usage(), ["conf", "hash"].map(word)), (CHILDREN + 1, before));
    let mut applier = Applier { guard: Some(state.write()), midway: Some(midway) };
    incremental_apply::apply(&mut applier, &delete, &mut Vec::new());
    assert!(applier.midway.is_none(), "the delete did not pause");
    drop(applier);

    assert_eq!(usage(), 0);
}

#[test]
fn ruok_does_not_wait_behind_a_dump() {
    let world = &idle_world("4lw.commands.whitelist=dump,ruok");
    let (state, mut dump) = (world.server.state(), None);
    let delete = fill(&mut state.write());

    let midway = || {
        dump = Some(send_word(world, "dump"));
        // The first may overtake the dump on another I/O thread.
        assert_eq!(
            ["ruok"; 3].map(|word| four_letter_word(world.server.address(), word).unwrap()),
            ["imok"; 3]
        );
    };
    let mut applier = Applier { guard: Some(state.write()), midway: Some(midway) };
    incremental_apply::apply(&mut applier, &delete, &mut Vec::new());
    drop(applier);

    assert!(text_of(dump.expect("the delete pauses")).contains("ephemeral nodes dump"));
}

//! Tests the mirror against a simulated server that sends replies and events in the order ZooKeeper guarantees. The
//! client processes either at arbitrary times.

use std::collections::{BTreeMap, VecDeque};

use ostler_client::{EventType, Stat, WatchedEvent, Zxid};
use proptest::prelude::*;

use super::{Change, Mirror, Read, ReadKind};

#[derive(Clone, Debug)]
enum Step {
    /// Creates, changes or deletes one of a few znodes, if that is possible.
    Write { path: usize, choice: u8 },
    /// The server answers this many reads.
    Answer(usize),
    /// This many answers and events arrive.
    Arrive(usize),
    /// The cache handles everything that has arrived.
    Run,
    /// The connection is lost, and there is a new one.
    Reconnect,
}

const PATHS: [&str; 9] = ["/r", "/r/a", "/r/a/b", "/r/a/b/c", "/r/a/d", "/r/ab", "/r/ab/a", "/r/z", "/other"];

fn parent(path: &str) -> &str {
    path.rsplit_once('/').unwrap().0
}

enum Sent {
    Event(EventType, String, Zxid),
    Data(Read, Option<(Vec<u8>, Stat)>),
    Children(Read, Vec<String>),
    Missed,
}

struct Harness {
    tree: BTreeMap<String, Stat>,
    zxid: i64,
    asked: VecDeque<Read>,
    wire: VecDeque<Sent>,
    /// Replies and events that have arrived, in separate queues.
    answers: VecDeque<Sent>,
    events: VecDeque<Sent>,
    mirror: Mirror,
    /// The result of the mirror's changes.
    copy: BTreeMap<String, Stat>,
    is_complete: bool,
}

impl Harness {
    fn new(depth: usize) -> Harness {
        Harness {
            tree: BTreeMap::new(),
            zxid: 0,
            asked: VecDeque::new(),
            wire: VecDeque::new(),
            answers: VecDeque::new(),
            events: VecDeque::new(),
            mirror: Mirror::new("/r", depth),
            copy: BTreeMap::new(),
            is_complete: false,
        }
    }

    fn write(&mut self, path: &str, choice: u8) {
        let zxid = Zxid(self.zxid + 1);
        let has_children = self.tree.keys().any(|other| parent(other) == path);
        let has_parent = parent(path).is_empty() || self.tree.contains_key(parent(path));
        let kind = match self.tree.get_mut(path) {
            None if has_parent => {
                self.tree.insert(path.to_owned(), Stat { czxid: zxid, mzxid: zxid, ..Stat::default() });
                EventType::NodeCreated
            }
            Some(_) if choice == 0 && !has_children => {
                self.tree.remove(path);
                EventType::NodeDeleted
            }
            Some(stat) => {
                stat.mzxid = zxid;
                EventType::NodeDataChanged
            }
            None => return,
        };
        self.zxid += 1;
        if path.starts_with("/r") {
            self.wire.push_back(Sent::Event(kind, path.to_owned(), zxid));
        }
    }

    fn answer(&mut self) {
        let Some(read) = self.asked.pop_front() else { return };
        let sent = match read.kind {
            ReadKind::Data => {
                let children = self.tree.keys().filter(|path| parent(path) == read.path).count();
                let stat = self.tree.get(&read.path);
                let there = stat.map(|stat| (Vec::new(), Stat { num_children: children as i32, ..*stat }));
                Sent::Data(read, there)
            }
            ReadKind::Children => {
                let names = self.tree.keys().filter(|path| parent(path) == read.path);
                let names = names.map(|path| path.rsplit('/').next().unwrap().to_owned()).collect();
                Sent::Children(read, names)
            }
        };
        self.wire.push_back(sent);
    }

    fn arrive(&mut self) {
        let Some(sent) = self.wire.pop_front() else { return };
        match sent {
            Sent::Event(..) | Sent::Missed => self.events.push_back(sent),
            Sent::Data(..) | Sent::Children(..) => self.answers.push_back(sent),
        }
    }

    fn reconnect(&mut self) {
        // Events in transit are lost. Unanswered reads are resent in order, before all others.
        let mut again = VecDeque::new();
        for sent in std::mem::take(&mut self.wire) {
            match sent {
                Sent::Data(read, _) | Sent::Children(read, _) => again.push_back(read),
                Sent::Event(..) => {}
                // It is sent again below.
                Sent::Missed => {}
            }
        }
        again.append(&mut self.asked);
        self.asked = again;
        self.wire.push_back(Sent::Missed);
    }

    /// Like `Cache::poll_next`: answers first, and again before each event.
    fn run(&mut self) {
        loop {
            while let Some(answer) = self.answers.pop_front() {
                match answer {
                    Sent::Data(read, there) => self.mirror.data(read, there),
                    Sent::Children(read, names) => self.mirror.children(read, names),
                    Sent::Event(..) | Sent::Missed => unreachable!(),
                }
            }
            match self.events.pop_front() {
                Some(Sent::Event(kind, path, zxid)) => {
                    self.mirror.event(&WatchedEvent { kind, path, zxid: Some(zxid) });
                }
                Some(Sent::Missed) => self.mirror.missed(),
                Some(_) => unreachable!(),
                None => break,
            }
        }
        while let Some(read) = self.mirror.next_read() {
            self.asked.push_back(read);
        }
        while let Some(change) = self.mirror.next_change() {
            self.apply(change);
        }
    }

    /// Checks that the change is possible, and applies it.
    fn apply(&mut self, change: Change) {
        self.is_complete = change == Change::Complete;
        match change {
            Change::Added(node) => {
                assert!(
                    node.path == "/r" || self.copy.contains_key(parent(&node.path)),
                    "{node:?} has no parent"
                );
                assert_eq!(self.copy.insert(node.path.clone(), node.stat), None, "{node:?} was there");
            }
            Change::Updated { before, now } => {
                assert!(before.stat.mzxid < now.stat.mzxid);
                assert_eq!(self.copy.insert(now.path.clone(), now.stat), Some(before.stat));
            }
            Change::Removed(node) => {
                assert!(self.copy.keys().all(|path| parent(path) != node.path), "{node:?} has children");
                assert_eq!(self.copy.remove(&node.path), Some(node.stat));
            }
            Change::Complete => {}
        }
    }

    /// Delivers all messages, without further writes.
    fn settle(&mut self) {
        loop {
            self.run();
            if self.asked.is_empty() && self.wire.is_empty() {
                return;
            }
            while !self.asked.is_empty() {
                self.answer();
            }
            while !self.wire.is_empty() {
                self.arrive();
            }
        }
    }
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        6 => (0..PATHS.len(), 0..3_u8).prop_map(|(path, choice)| Step::Write { path, choice }),
        3 => (1..6_usize).prop_map(Step::Answer),
        3 => (1..6_usize).prop_map(Step::Arrive),
        3 => Just(Step::Run),
        1 => Just(Step::Reconnect),
    ];
    prop::collection::vec(step, 0..120)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn the_cache_ends_up_equal_to_the_server(steps in steps(), depth in prop_oneof![Just(1), Just(usize::MAX)]) {
        let mut harness = Harness::new(depth);
        for step in steps {
            match step {
                Step::Write { path, choice } => harness.write(PATHS[path], choice),
                Step::Answer(count) => (0..count).for_each(|_| harness.answer()),
                Step::Arrive(count) => (0..count).for_each(|_| harness.arrive()),
                Step::Run => harness.run(),
                Step::Reconnect => harness.reconnect(),
            }
        }
        harness.settle();
        let mut expected = harness.tree.clone();
        expected.retain(|path, _| path.starts_with("/r") && path.matches('/').count() <= depth.saturating_add(1));
        // The number of children is as of the last read, so it is not compared.
        let versions = |tree: &BTreeMap<String, Stat>| -> Vec<_> {
            tree.iter().map(|(path, stat)| (path.clone(), stat.czxid, stat.mzxid)).collect()
        };
        prop_assert_eq!(versions(&harness.copy), versions(&expected));
        let known = harness.mirror.nodes.iter().map(|(path, known)| (path.clone(), known.node.stat)).collect();
        prop_assert_eq!(harness.copy, known);
        prop_assert!(harness.mirror.unanswered.is_empty());
    }
}

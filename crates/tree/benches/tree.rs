//! Benchmarks of reading and changing the replicated state, without a log, a frontend or a codec.
//!
//! `cargo bench -p ostler-tree`, or `benches/instructions`.

use std::hint::black_box;

use divan::Bencher;
use ostler_testkit::cases::{Case, counted, prepared};
use ostler_tree::{AclEntry, Command, Operation, Outcome, State, Verdict};
use ostler_types::{Generation, LogIndex, NodeKind, Sequence, SessionId, Slot, Term, WriteId};

const VALUE: [u8; 100] = [b'v'; 100];
/// Number of children of the parent, large enough to expose any per-child cost.
const CHILDREN: usize = 10_000;

const CASES: &[Case] = &[
    Case { name: "get", prepare: get },
    Case { name: "children of 10000", prepare: children },
    Case { name: "set", prepare: set },
    Case { name: "create and delete", prepare: create_and_delete },
    Case { name: "create and delete sequential ephemeral", prepare: create_and_delete_sequential },
    Case { name: "multi of 10 sets", prepare: multi },
    Case { name: "multi of 10 that fails", prepare: failing_multi },
    Case { name: "create session and end it", prepare: session },
];

fn main() {
    if !counted(CASES) {
        divan::main();
    }
}

#[divan::bench(args = CASES.iter().map(|case| case.name))]
fn tree(bencher: Bencher<'_, '_>, name: &str) {
    bencher.bench_local(prepared(CASES, name));
}

/// The state, and a session that writes to it.
struct World {
    state: State,
    session: SessionId,
    generation: Generation,
    sequence: u64,
    /// createSession commands so far.
    lane: u64,
}

impl World {
    /// With [`CHILDREN`] znodes below one parent.
    fn new() -> World {
        let mut state = State::with_index_seed(7);
        state.begin_entry(Term(1), LogIndex(1), 1_700_000_000_000);
        state.apply(&Command::RegisterBoot { server: Slot(1), boot: 1, nonce: 1 }, None);
        let mut world =
            World { state, session: SessionId::NONE, generation: Generation(0), sequence: 0, lane: 0 };
        (world.session, world.generation) = world.create_session();
        world.write(create("/parent", 0));
        for number in 0..CHILDREN {
            world.write(create(&child(number), 0));
        }
        world
    }

    fn create_session(&mut self) -> (SessionId, Generation) {
        self.lane += 1;
        let create = Command::CreateSession {
            server: Slot(1),
            boot: 1,
            number: self.lane,
            timeout_ms: 30_000,
            secret_hash: [7; 32],
        };
        let Outcome::SessionCreated { session, generation, .. } = self.state.apply(&create, None) else {
            panic!("no session")
        };
        (session, generation)
    }

    /// Each write in an entry of its own, as an idle server has them.
    fn apply(&mut self, operation: Operation<'_>) -> Outcome {
        let index = LogIndex(self.state.applied_index().0 + 1);
        self.state.begin_entry(Term(1), index, 1_700_000_000_000);
        self.sequence += 1;
        let (session, generation, sequence) = (self.session, self.generation, Sequence(self.sequence));
        let id = WriteId { session, generation, sequence };
        self.state.apply(&Command::Write { id, auth: &[], operation }, None)
    }

    fn write(&mut self, operation: Operation<'_>) -> Outcome {
        let outcome = self.apply(operation);
        assert!(matches!(&outcome, Outcome::Write(Verdict::Applied { result: Ok(_), .. })), "{outcome:?}");
        outcome
    }
}

fn child(number: usize) -> String {
    format!("/parent/child-{number:05}")
}

fn create(path: &str, flags: i32) -> Operation<'_> {
    let kind = NodeKind::Plain;
    Operation::Create { path, data: Some(&VALUE), acl: Some(AclEntry::open()), flags, kind, want_stat: false }
}

fn set_data(path: &str) -> Operation<'_> {
    Operation::SetData { path, data: Some(&VALUE), version: -1 }
}

fn get() -> Box<dyn FnMut()> {
    let (world, path) = (World::new(), child(4_242));
    Box::new(move || {
        let znode = world.state.lookup(black_box(&path)).expect("it is there");
        black_box((znode.data(), znode.stat()));
    })
}

fn children() -> Box<dyn FnMut()> {
    let world = World::new();
    Box::new(move || {
        let parent = world.state.lookup(black_box("/parent")).expect("it is there");
        assert_eq!(parent.children().map(black_box).count(), CHILDREN);
    })
}

fn set() -> Box<dyn FnMut()> {
    let (mut world, path) = (World::new(), child(4_242));
    Box::new(move || {
        black_box(world.write(set_data(black_box(&path))));
    })
}

fn create_and_delete() -> Box<dyn FnMut()> {
    let mut world = World::new();
    Box::new(move || {
        let path = black_box("/parent/new");
        world.write(create(path, 0));
        world.write(Operation::Delete { path, version: -1 });
    })
}

fn create_and_delete_sequential() -> Box<dyn FnMut()> {
    /// CreateMode EPHEMERAL_SEQUENTIAL.
    const FLAGS: i32 = 3;
    let mut world = World::new();
    Box::new(move || {
        let outcome = world.write(create(black_box("/parent/lock-"), FLAGS));
        let Outcome::Write(Verdict::Applied { result: Ok(result), .. }) = outcome else { unreachable!() };
        let ostler_tree::OpResult::Created { path, .. } = result else { unreachable!() };
        world.write(Operation::Delete { path: &path, version: -1 });
    })
}

fn multi() -> Box<dyn FnMut()> {
    let mut world = World::new();
    let paths: Vec<String> = (0..10).map(|number| child(number * 100)).collect();
    Box::new(move || {
        let sets = paths.iter().map(|path| set_data(path)).collect();
        black_box(world.write(Operation::Multi(sets)));
    })
}

/// The last of ten operations fails, and the others are undone.
fn failing_multi() -> Box<dyn FnMut()> {
    let mut world = World::new();
    let paths: Vec<String> = (0..9).map(|number| child(number * 100)).collect();
    Box::new(move || {
        let sets = paths.iter().map(|path| set_data(path));
        let operations = sets.chain([Operation::Delete { path: "/missing", version: -1 }]).collect();
        black_box(world.apply(Operation::Multi(operations)));
    })
}

fn session() -> Box<dyn FnMut()> {
    use ostler_tree::{EndCause, EndCondition};
    let mut world = World::new();
    Box::new(move || {
        let (session, _) = world.create_session();
        let end = Command::EndSession {
            session,
            condition: EndCondition::Always,
            cause: EndCause::Killed,
            last_heard_ms: 0,
            owner: ostler_types::Slot(1),
        };
        let outcome = world.state.apply(&end, None);
        assert!(matches!(outcome, Outcome::SessionEnded(_)), "{outcome:?}");
    })
}

//! Property tests of the client's guarantees under faults: each request is answered once, no write is sent twice, no
//! event is lost or repeated without notice, and state transitions are as documented.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ostler_types::{AddWatchMode, Zxid};
use ostler_wire::{OpCode, Request};
use proptest::collection::vec;
use proptest::prelude::*;

use super::model::{Bench, Id, config, submission};
use crate::error::{Error, Outcome};
use crate::machine::requests::MAX_SENDS;
use crate::machine::{Action, Caller, Config, Effect, Ephemeral, WatchKind, WatcherId};
use crate::state::State;

#[derive(Clone, Debug)]
enum Op {
    Write(u8),
    Read(u8),
    Watch(u8),
    AddWatch(u8),
    Forget(u8),
    /// Another client writes.
    Other(u8),
    Dial(bool),
    Send(usize),
    Void(usize),
    Receive(usize),
    Cut,
    Expire,
    Advance(u64),
}

fn op() -> impl Strategy<Value = Op> {
    let bytes = prop_oneof![1usize..60, Just(usize::MAX)];
    prop_oneof![
        3 => (0u8..4).prop_map(Op::Write),
        2 => (0u8..4).prop_map(Op::Read),
        3 => (0u8..4).prop_map(Op::Watch),
        1 => (0u8..4).prop_map(Op::AddWatch),
        1 => (0u8..20).prop_map(Op::Forget),
        3 => (0u8..4).prop_map(Op::Other),
        3 => prop_oneof![4 => Just(true), 1 => Just(false)].prop_map(Op::Dial),
        5 => bytes.clone().prop_map(Op::Send),
        1 => bytes.clone().prop_map(Op::Void),
        5 => bytes.prop_map(Op::Receive),
        1 => Just(Op::Cut),
        1 => Just(Op::Expire),
        3 => (1u64..4_000).prop_map(Op::Advance),
    ]
}

/// A watch that the test has set.
#[derive(Debug)]
struct Watch {
    path: String,
    kind: WatchKind,
    request: Id,
    forgotten: bool,
    /// Zxid (if the server knew it) and step of each event.
    events: Vec<(Zxid, usize)>,
    missed: Vec<usize>,
    ended: bool,
    /// The step in which the client learned that the watch is set, and the zxid of the state it was set in.
    set: Option<(usize, Zxid)>,
}

#[derive(Default)]
struct Judge {
    /// The data of each write.
    writes: BTreeMap<Id, Vec<u8>>,
    submitted: usize,
    answers: BTreeMap<Id, Result<Zxid, Error>>,
    order: Vec<Id>,
    watches: BTreeMap<WatcherId, Watch>,
    state: Option<State>,
    /// Numbers of lost connections and of expired sessions.
    losses: usize,
    expired: usize,
}

fn path(n: u8) -> String {
    format!("/{n}")
}

impl Judge {
    /// Handles the machine's actions.
    fn look(&mut self, bench: &mut Bench) {
        let step = bench.world.step;
        for action in std::mem::take(&mut bench.actions) {
            match action {
                Action::Reply { caller, result, .. } => {
                    let missing =
                        matches!(result, Err(Error::Server { code: ostler_types::ErrorCode::NoNode, .. }));
                    if result.is_ok() || missing {
                        self.order.push(caller);
                        for watch in self.watches.values_mut().filter(|watch| watch.request == caller) {
                            // A missing znode was never changed, because none is ever deleted.
                            let zxid = result.as_ref().map_or(Zxid::ZERO, |reply| reply.zxid);
                            watch.set = Some((step, zxid));
                        }
                    }
                    let result = result.map(|reply| reply.zxid);
                    assert!(self.answers.insert(caller, result).is_none(), "{caller:?} is answered twice");
                }
                Action::Event { watcher, zxid, path, is_last, .. } => {
                    let watch = self.watches.get_mut(&watcher).unwrap();
                    assert_eq!(watch.path, path);
                    assert!(watch.set.is_some(), "an event before the reply that set the watch");
                    // A persistent watch must also be notified of its end, which may be known before the event is passed
                    // on. So none of its events may be marked as the last.
                    assert_eq!(is_last, watch.kind.is_one_shot());
                    assert!(!watch.forgotten, "an event for a watch that was dropped");
                    watch.events.push((zxid, step));
                    let events = watch.events.len();
                    assert!(!watch.kind.is_one_shot() || events == 1, "{watch:?} fired twice");
                }
                Action::Missed { watcher } => {
                    let watch = self.watches.get_mut(&watcher).unwrap();
                    assert!(!watch.kind.is_one_shot());
                    watch.missed.push(step);
                }
                Action::WatchEnded { watcher, .. } => self.watches.get_mut(&watcher).unwrap().ended = true,
                Action::Status(status) => {
                    let before = self.state.replace(status.state).unwrap_or(State::Connecting);
                    self.losses += usize::from(status.state == State::Disconnected);
                    self.expired += usize::from(status.state == State::Expired);
                    use State::*;
                    let legal = before == status.state
                        || matches!(
                            (before, status.state),
                            (Connecting | Disconnected | Expired, Connected)
                                | (Connected, Disconnected)
                                | (Disconnected, Expired)
                                | (_, Closed)
                        );
                    assert!(legal, "{before:?} to {:?}", status.state);
                }
                Action::Failed(_) | Action::Succeeded(_) => {}
                other => panic!("{other:?}"),
            }
        }
    }

    fn submit(&mut self, bench: &mut Bench, request: &Request<'_>, effect: Effect) -> Id {
        let id = Id(self.submitted);
        self.submitted += 1;
        if let Effect::Watch { watcher, kind, path } = &effect {
            let watch = Watch {
                path: path.clone(),
                kind: *kind,
                request: id,
                forgotten: false,
                events: Vec::new(),
                missed: Vec::new(),
                ended: false,
                set: None,
            };
            self.watches.insert(*watcher, watch);
        }
        bench.machine.submit(bench.now, submission(id, request, effect));
        bench.perform();
        id
    }

    fn apply(&mut self, bench: &mut Bench, op: &Op) {
        bench.world.step += 1;
        match *op {
            Op::Write(n) => {
                // Every write has other data.
                let data = (self.submitted as u64).to_be_bytes();
                let request = Request::SetData { path: path(n).into(), data: Some(&data), version: -1 };
                let id = self.submit(bench, &request, Effect::None);
                self.writes.insert(id, data.to_vec());
            }
            Op::Read(n) => {
                let request = Request::Exists { path: path(n).into(), watch: false };
                self.submit(bench, &request, Effect::None);
            }
            Op::Watch(n) => {
                let watcher = WatcherId(self.watches.len() as u64);
                let effect = Effect::Watch { watcher, kind: WatchKind::Data, path: path(n) };
                self.submit(bench, &Request::Exists { path: path(n).into(), watch: true }, effect);
            }
            Op::AddWatch(n) => {
                let watcher = WatcherId(self.watches.len() as u64);
                let effect = Effect::Watch { watcher, kind: WatchKind::Persistent, path: path(n) };
                let request = Request::AddWatch { path: path(n).into(), mode: AddWatchMode::Persistent };
                self.submit(bench, &request, effect);
            }
            Op::Forget(n) => {
                let watcher = WatcherId(n.into());
                if let Some(watch) = self.watches.get_mut(&watcher).filter(|watch| watch.set.is_some()) {
                    watch.forgotten = true;
                    bench.machine.forget_watcher(bench.now, watcher);
                    bench.perform();
                }
            }
            Op::Other(n) => drop(bench.world.write(&path(n), b"other")),
            Op::Dial(works) => bench.answer_dial(works),
            Op::Send(count) => drop(bench.send(count)),
            Op::Void(count) => bench.send_into_the_void(count),
            Op::Receive(count) => drop(bench.receive(count)),
            Op::Cut => bench.cut(),
            Op::Expire => bench.world.expire(),
            Op::Advance(ms) => bench.advance(Duration::from_millis(ms)),
        }
        self.look(bench);
    }

    /// Checks the guarantees after all activity has stopped.
    fn judge(&self, bench: &Bench, is_exact: bool) {
        let applied: Vec<&[u8]> = bench.world.changes.iter().map(|change| &change.data[..]).collect();
        for id in (0..self.submitted).map(Id) {
            let answer = self.answers.get(&id).unwrap_or_else(|| panic!("{id:?} is not answered"));
            let Some(data) = self.writes.get(&id) else {
                let is_answer = match answer {
                    Ok(_) => true,
                    Err(error) => error.code().is_some(),
                };
                let may_be_overtaken = matches!(answer, Err(Error::OutcomeUnknown { .. }))
                    && self.writes.range(id..).any(|(write, data)| {
                        let is_unknown = matches!(self.answers[write], Err(Error::OutcomeUnknown { .. }));
                        is_unknown || applied.contains(&&data[..])
                    });
                assert!(
                    is_answer || may_be_overtaken || bench.machine.is_over(),
                    "a read failed: {answer:?}"
                );
                continue;
            };
            let times = applied.iter().filter(|applied| *applied == data).count();
            if is_exact && self.expired == 0 && self.losses < 8 {
                assert!(answer.is_ok(), "{id:?}: {answer:?}");
            }
            match answer {
                Ok(_) => assert_eq!(times, 1, "{id:?} succeeded"),
                Err(error) => match error.outcome() {
                    Outcome::NotCarriedOut => assert_eq!(times, 0, "{id:?}: {error}"),
                    Outcome::Unknown => assert!(times <= 1, "{id:?}: {error}"),
                    Outcome::CarriedOut => panic!("{id:?}: {error}"),
                },
            }
        }
        let heard = bench.world.heard.iter().filter(|(op, _)| *op == OpCode::SetData);
        let bodies: Vec<&Vec<u8>> = heard.map(|(_, body)| body).collect();
        assert_eq!(bodies.iter().collect::<BTreeSet<_>>().len(), bodies.len(), "a write was sent twice");
        assert!(self.order.is_sorted(), "answers out of order: {:?}", self.order);
        for watch in self.watches.values() {
            let Some((set_step, set_zxid)) = watch.set.filter(|_| !watch.forgotten && !watch.ended) else {
                continue;
            };
            let changes = bench
                .world
                .changes
                .iter()
                .filter(|change| change.path == watch.path && change.zxid > set_zxid);
            if watch.kind.is_one_shot() {
                let changed = changes.count() > 0;
                assert_eq!(!watch.events.is_empty(), changed, "{watch:?}");
                continue;
            }
            let is_replayed = bench.world.history.is_some() && bench.world.refused_replays == 0;
            if is_replayed && self.losses < MAX_SENDS as usize {
                let events = watch.events.iter().map(|(zxid, _)| *zxid);
                assert!(events.eq(changes.clone().map(|change| change.zxid)), "{watch:?}");
                assert!(watch.missed.is_empty() || !watch.request.wants_resumable_watch(), "{watch:?}");
            }
            let mut seen = BTreeSet::new();
            // If a server notices a change while it sets a one-shot watch again, the event has no zxid and goes to all
            // watchers of the znode.
            let events = watch.events.iter().filter(|(zxid, _)| zxid.0 > 0);
            for (zxid, _) in events.clone() {
                assert!(seen.insert(*zxid), "{watch:?}: an event twice");
            }
            assert!(events.is_sorted_by_key(|(zxid, _)| *zxid), "{watch:?}: events out of order");
            for change in changes.filter(|change| change.step > set_step) {
                let told =
                    seen.contains(&change.zxid) || watch.missed.iter().any(|&step| step >= change.step);
                assert!(told, "{watch:?} has not been told of {change:?}");
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 300, max_shrink_iters: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn guarantees_hold_under_faults(
        seed in 0u64..1_000,
        (exactly_once, remembers) in any::<(bool, bool)>(),
        history in prop_oneof![Just(None), Just(Some(2)), Just(Some(1_000))],
        is_cut in any::<Option<bool>>(),
        ops in vec(op(), 1..120),
    ) {
        let mut bench = Bench::new(Config { exactly_once, ..config(seed) });
        bench.world.remembers = remembers;
        bench.world.history = history;
        // Opening a session takes a zxid on a real server, so no reply there has zxid 0, which is not a position for a replay.
        bench.world.zxid = 1;
        let mut judge = Judge::default();
        judge.look(&mut bench);
        for op in &ops {
            judge.apply(&mut bench, op);
        }
        bench.world.step += 1;
        bench.settle();
        judge.look(&mut bench);
        judge.judge(&bench, exactly_once && remembers);
        // The client still works: it creates an ephemeral, loses the session, gets a successor, and closes.
        let create = Request::Create(ostler_wire::Create {
            form: ostler_wire::CreateForm::Create2,
            path: "/e".into(),
            data: None,
            acl: None,
            flags: ostler_types::CreateMode::Ephemeral as i32,
        });
        let ephemeral = Ephemeral { id: 0, path: "/e".to_owned(), data: Vec::new(), acl: Vec::new() };
        let id = judge.submit(&mut bench, &create, Effect::Register(ephemeral));
        bench.settle();
        prop_assert!(bench.world.ephemerals.contains_key("/e"));
        bench.world.expire();
        bench.settle();
        judge.look(&mut bench);
        prop_assert!(judge.answers.contains_key(&id));
        prop_assert!(bench.world.ephemerals.contains_key("/e"));
        // The connection may be cut before or after the request to close. Another connection then follows in time.
        if is_cut == Some(false) {
            bench.cut();
        }
        bench.machine.close(bench.now, Some(Id(usize::MAX)));
        bench.perform();
        if is_cut == Some(true) {
            bench.send(usize::MAX);
            bench.cut();
        }
        bench.settle();
        judge.look(&mut bench);
        prop_assert!(bench.machine.is_over());
        prop_assert!(judge.answers[&Id(usize::MAX)].is_ok());
        prop_assert!(bench.world.ephemerals.is_empty(), "its ephemeral went with it");
    }
}

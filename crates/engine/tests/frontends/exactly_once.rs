//! The Rust client's machine against a server, with connections cut at every byte. Each write must be executed once and
//! answered.

use std::time::Duration;

use ostler_client::machine::{Action, Backoff, Caller, Config, Effect, Machine, Reply, Retry, Submission};
use ostler_client::{Error, LossCause, ServerAddress};
use ostler_types::time::MonoTime;
use ostler_types::{Xid, Zxid};
use ostler_wire::multi::{OpResult, WriteOp};
use ostler_wire::{Request, Response};

use crate::world::{Peer, World, create, create_with, delete, get, set};

/// Flags of a persistent sequential znode.
const SEQUENTIAL: i32 = 2;
/// A world slows down with the number of sockets that it has had.
const RUNS_PER_WORLD: usize = 50;

/// The index of a request.
struct Number(usize);

impl Caller for Number {}

/// The point at which a connection is cut.
#[derive(Clone, Copy, Debug)]
enum Cut {
    /// This many bytes arrive at the server; the client's socket has taken the rest as well.
    Up(usize),
    /// Like `Up`, but these bytes enter the log only after the client has reconnected.
    UpLate(usize),
    /// This many bytes arrive at the client.
    Down(usize),
}

/// A client whose first connections are cut.
struct Client<'w> {
    world: &'w mut World,
    core: Machine<Number>,
    connection: Option<Peer>,
    cuts: Vec<Cut>,
    /// Bytes on this connection.
    up: usize,
    down: usize,
    answers: Vec<(usize, Result<Reply, Error>)>,
}

impl Client<'_> {
    fn new(world: &mut World, cuts: Vec<Cut>) -> Client<'_> {
        let config = Config {
            session_timeout: Duration::from_secs(40),
            timeout_jitter: 0.0,
            read_only: false,
            resume: None,
            last_zxid_seen: Zxid::ZERO,
            backoff: Backoff { first: Duration::ZERO, most: Duration::ZERO },
            attempt_timeout: None,
            expire_by_clock: true,
            successor: false,
            retry: Retry::Reads,
            exactly_once: true,
            max_outstanding: 100,
            max_reply_bytes: 1 << 20,
            max_watches_bytes: 1 << 10,
            seed: 1,
            plants: (),
        };
        let core = Machine::new(config, Duration::from_millis(world.now.get()));
        Client { world, core, connection: None, cuts, up: 0, down: 0, answers: Vec::new() }
    }

    fn now(&self) -> Duration {
        Duration::from_millis(self.world.now.get())
    }

    fn submit(&mut self, number: usize, request: &Request<'_>) {
        let mut frame = Vec::new();
        request.encode(Xid(0), &mut frame);
        let (caller, op) = (Number(number), request.op());
        let submission =
            Submission { caller, op, frame, versioned: false, effect: Effect::None, session: None };
        self.core.submit(self.now(), submission);
    }

    fn perform(&mut self) {
        while let Some(action) = self.core.next_action() {
            let now = self.now();
            match action {
                Action::ListServers => {
                    self.core.servers(now, vec![ServerAddress { host: "a".to_owned(), port: 1 }]);
                }
                Action::Connect { attempt, .. } => {
                    self.connection = Some(self.world.open(0));
                    (self.up, self.down) = (0, 0);
                    self.core.connected(now, attempt);
                }
                Action::Disconnect => {
                    if let Some(peer) = self.connection.take() {
                        self.world.cut(peer);
                    }
                }
                Action::Reply { caller, result, .. } => self.answers.push((caller.0, result)),
                _ => {}
            }
        }
    }

    fn lose(&mut self, peer: Peer) {
        self.cuts.remove(0);
        self.world.cut(peer);
        self.connection = None;
        self.core.connection_ended(self.now(), LossCause::ClosedByServer);
    }

    /// Moves bytes in both directions, once.
    fn turn(&mut self) {
        self.perform();
        let Some(peer) = self.connection else {
            // Only a client that is closing its session pauses between attempts.
            let next = self.core.deadline().unwrap_or_default();
            self.world.now = self.world.now.max(MonoTime(next.as_millis() as u64 + 1));
            return self.core.tick(self.now());
        };
        let cut = self.cuts.first().copied();
        let bytes = self.core.output().to_vec();
        let arriving = match cut {
            Some(Cut::Up(most) | Cut::UpLate(most)) if self.up + bytes.len() > most => most - self.up,
            _ => bytes.len(),
        };
        let is_up_cut = arriving < bytes.len();
        self.up += arriving;
        self.world.hold_disk |= is_up_cut && matches!(cut, Some(Cut::UpLate(_)));
        self.world.send(peer, &bytes[..arriving]);
        self.core.wrote(bytes.len());
        self.world.settle();
        if is_up_cut {
            return self.lose(peer);
        }
        // This connection's attach is now queued behind the previous connection's writes.
        self.world.hold_disk = false;
        self.world.settle();
        let mut bytes = self.world.received(peer);
        let is_down_cut = matches!(cut, Some(Cut::Down(most)) if self.down + bytes.len() > most);
        if let Some(Cut::Down(most)) = cut
            && is_down_cut
        {
            bytes.truncate(most - self.down);
        }
        self.down += bytes.len();
        self.core.received(self.now(), &bytes);
        if is_down_cut {
            self.lose(peer);
        }
    }

    fn run_until(&mut self, answers: usize) {
        for _ in 0..1_000 {
            if self.answers.len() >= answers {
                return;
            }
            self.turn();
        }
        panic!("no answers after {:?}: {:?}", self.answers, self.core.last_zxid_seen());
    }
}

/// Runs writes whose results change if they are repeated or reordered. Returns the bytes sent and received on the first
/// connection that was not cut.
fn run(world: &mut World, root: &str, cuts: Vec<Cut>) -> (usize, usize) {
    let before = world.state.read().node_count();
    let mut client = Client::new(world, cuts.clone());
    let (queue, value, gone) = (format!("{root}/q-"), format!("{root}/v"), format!("{root}/gone"));
    let sequential = |data| create_with(&queue, data, SEQUENTIAL);
    let Request::Create(in_multi) = sequential(b"4") else { unreachable!() };
    let requests = [
        create(root, 0),
        sequential(b"1"),
        create(&value, 0),
        get(&value, false),
        sequential(b"2"),
        set(&value, b"x"),
        create(&gone, 0),
        delete(&gone),
        Request::Multi(vec![WriteOp::Create(in_multi)]),
        // It fails, once.
        create(root, 0),
        set(&value, b"y"),
    ];
    for (number, request) in requests.iter().enumerate() {
        client.submit(number, request);
    }
    client.run_until(requests.len());
    let (bytes, answers) = ((client.up, client.down), std::mem::take(&mut client.answers));
    client.core.close(client.now(), Some(Number(99)));
    client.run_until(1);
    let numbers: Vec<usize> = answers.iter().map(|(number, _)| *number).collect();
    assert_eq!(numbers, (0..requests.len()).collect::<Vec<_>>(), "{cuts:?}");
    let response = |number: usize| match &answers[number].1 {
        Ok(reply) => reply.response.clone(),
        Err(error) => panic!("{number}: {error} {cuts:?}"),
    };
    // The sequence number counts all earlier children of the parent, including `v` and `gone`.
    for (number, sequence) in [(1, 0), (4, 2)] {
        let path = format!("{queue}{sequence:010}");
        assert_eq!(response(number), Response::Path { path }, "{cuts:?}");
    }
    let path = format!("{queue}{:010}", 4);
    assert_eq!(response(8), Response::Multi { results: vec![OpResult::Create { path }] }, "{cuts:?}");
    for (number, version) in [(5, 1), (10, 2)] {
        let Response::Stat { stat } = response(number) else { panic!("{cuts:?}") };
        assert_eq!(stat.version, version, "{cuts:?}");
    }
    let Err(Error::Server { code, .. }) = &answers[9].1 else { panic!("{:?} {cuts:?}", answers[9]) };
    assert_eq!(*code, ostler_types::ErrorCode::NodeExists);
    assert_eq!(world.state.read().node_count() - before, 5, "{cuts:?}");
    bytes
}

#[test]
fn every_write_is_carried_out_once_wherever_connections_are_cut() {
    let (up, down) = run(&mut World::new(), "/r", Vec::new());
    let points: Vec<Cut> =
        (0..up).flat_map(|at| [Cut::Up(at), Cut::UpLate(at)]).chain((0..down).map(Cut::Down)).collect();
    let mut world = World::new();
    for (number, &first) in points.iter().enumerate() {
        if number % RUNS_PER_WORLD == 0 {
            world = World::new();
        }
        // Each cut point is used first once, and again in combination with others.
        let other = |factor: usize| points[(number * factor + factor) % points.len()];
        run(&mut world, &format!("/a{number}"), vec![first]);
        run(&mut world, &format!("/b{number}"), vec![first, other(101), other(211)]);
    }
}

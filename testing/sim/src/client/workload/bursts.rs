//! Bursts of load. They are rare, because they take long to simulate.

use ostler_types::{Perms, Zxid};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, Request, SetWatches};

use super::{ANYTHING, EPHEMERAL, EXPIRING, LARGE, Purpose, SEQUENTIAL, create};
use crate::Micros;
use crate::world::World;

/// One in this many requests starts a burst.
const RARE: u64 = 2_500;
/// One in this many requests starts a deep pipeline.
const DEEP: u64 = 300;
/// Maximum number of requests in such a pipeline.
const MAX_DEPTH: u64 = 120;
/// Maximum size of an operation that creates a znode with its own ACL.
const OP_BYTES: usize = 104;
/// With a request size limit up to this, the large multis of Keeper's clients are cheap enough to be frequent.
const SHORT_FRAME: usize = 16 << 10;
/// Maximum number of znodes that one request creates.
const MOST_ZNODES: usize = 2_000;
/// Maximum number of watches in one setWatches request. Servers process them as they arrive.
const MOST_WATCHES: u64 = 6_000;
/// More bytes than a server forwards to the leader before it waits for some to be applied.
const MUCH: usize = 8 << 20;
/// Steps of a race with the cleaner, and the pause between them. The cleaner runs once during the race.
const STEPS: u32 = 120;
pub(super) const STEP_US: Micros = 13_000;

impl World {
    /// Starts a burst with a small probability. Returns whether it did.
    pub(super) fn may_burst(&mut self, client: usize) -> bool {
        if self.random.below(DEEP) == 0 {
            let may_exceed = self.clients[client].keeper.is_some() && self.max_frame <= SHORT_FRAME;
            if may_exceed && self.random.chance(50) {
                self.rare("multis beyond the request size limit");
                self.create_in_one_multi(client, (3 * self.max_frame / 2 / OP_BYTES) as u64);
            } else {
                self.pipeline_deeply(client);
            }
            return true;
        }
        if self.random.below(RARE) > 0 {
            return false;
        }
        match self.random.below(5) {
            0 | 1 => self.create_many(client),
            2 => self.send_much(client),
            3 => self.watch_many(client),
            _ => self.clients[client].work.race = STEPS,
        }
        true
    }

    /// Returns the time that a deep pipeline may take because tight limits admit only one request per commit.
    pub(crate) fn pipeline_drain_us(&self) -> Micros {
        if self.options.is_tight { MAX_DEPTH * self.options.scenario.commit_us() } else { 0 }
    }

    /// Sends many requests of the usual mix at once, as the threads of a program do on a shared session.
    fn pipeline_deeply(&mut self, client: usize) {
        self.rare("deep pipelines of reads and writes");
        for _ in 0..self.random.between(MAX_DEPTH / 10, MAX_DEPTH) {
            if self.clients[client].is_up() && !self.clients[client].has_blocking_request() {
                self.send_next_request(client);
            }
        }
    }

    /// Sends a multi that creates as many ephemerals as fit, each with its own ACL, and may fail at the end. Servers
    /// apply the multi, and later the session's close, incrementally.
    fn create_many(&mut self, client: usize) {
        let most = (self.max_frame / OP_BYTES).min(MOST_ZNODES);
        let count = self.random.between(most as u64 / 4, most as u64);
        self.create_in_one_multi(client, count);
    }

    fn create_in_one_multi(&mut self, client: usize, count: u64) {
        let mark = self.next_mark(client);
        let text = mark.text();
        let path = format!("{ANYTHING}/many-");
        let one = |number: u64| {
            let own = AclEntry {
                perms: Perms(1 | 2),
                scheme: Some("digest".into()),
                id: Some(format!("{client}:{number}.{}", mark.number).into()),
            };
            let everybody =
                AclEntry { perms: Perms::ALL, scheme: Some("world".into()), id: Some("anyone".into()) };
            let acl = Some(vec![own, everybody]);
            WriteOp::Create(Create { acl, ..create(&path, text.as_bytes(), EPHEMERAL | SEQUENTIAL) })
        };
        let mut ops: Vec<WriteOp<'_>> = (0..count).map(one).collect();
        if self.random.chance(30) {
            ops.push(WriteOp::Check { path: ANYTHING.into(), version: i32::MAX });
        }
        self.rare("znodes created by the hundred");
        self.request(client, Purpose::Write(Some(mark)), &Request::Multi(ops));
    }

    /// Sends as many bytes as a server may buffer, if the request size limit allows it in a few requests.
    fn send_much(&mut self, client: usize) {
        if self.max_frame < MUCH / 16 {
            return self.create_many(client);
        }
        self.rare("megabytes under way");
        let mut filling = vec![b'.'; self.max_frame - 200];
        for number in 0..=MUCH / self.max_frame {
            let mark = self.next_mark(client);
            let text = mark.text();
            filling[..text.len()].copy_from_slice(text.as_bytes());
            filling[text.len()] = b' ';
            let path = LARGE[number % LARGE.len()];
            let set = Request::SetData { path: path.into(), data: Some(&filling), version: -1 };
            self.request(client, Purpose::Write(Some(mark)), &set);
        }
    }

    /// Sets many watches on znodes that never exist.
    fn watch_many(&mut self, client: usize) {
        let count = self.random.between(10, MOST_WATCHES);
        let exist = (0..count).map(|number| format!("/none/{client}/{number}").into()).collect();
        let watches = SetWatches { relative_zxid: Zxid(0), exist, ..SetWatches::default() };
        self.rare("watches set by the thousand");
        self.request(client, Purpose::Read { watch: None }, &Request::SetWatches(watches));
    }

    /// Repeatedly creates and deletes the only child of a container, so that the cleaner may find the container empty.
    pub(super) fn race_the_cleaner(&mut self, client: usize) {
        let left = &mut self.clients[client].work.race;
        *left -= 1;
        let is_coming = left.is_multiple_of(2);
        let path = format!("{EXPIRING}/c0/child");
        if is_coming {
            let mark = self.next_mark(client);
            let text = mark.text();
            let create = create(&path, text.as_bytes(), 0);
            self.request(client, Purpose::Write(Some(mark)), &Request::Create(create));
        } else {
            self.request(client, Purpose::Write(None), &Request::Delete { path: path.into(), version: -1 });
        }
    }
}

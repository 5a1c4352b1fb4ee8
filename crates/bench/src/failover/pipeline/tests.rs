//! The checks, against a server for one session that has at most one flaw.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ostler_cli::access::Access;
use ostler_types::{EventType, Stat, Xid, Zxid};
use ostler_wire::multi::{ReadOp, WriteOp};
use ostler_wire::{Limits, OpCode, ReplyWriter, Request, RequestHeader};

use super::*;
use crate::fake_server;

const PARENT: &str = "/p";
const REPLIES: u64 = 2000;
/// The server closes the connection after applying every so many requests, without replying to the last.
const DISCONNECT_EVERY: u32 = 301;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    Nothing,
    /// Reads miss the latest write.
    StaleReads,
    /// A write is applied before the multiRead that precedes it.
    WritesOvertakeReads,
    /// Events follow the reply to their write.
    LateEvents,
    /// Events precede the reply to the previous request.
    EarlyEvents,
    /// Watches stay active after an event.
    RepeatedEvents,
    /// Replies to reads have the previous zxid.
    OldZxids,
    /// A disconnect undoes the last ten writes.
    LostWrites,
}

type Tree = BTreeMap<String, (Vec<u8>, Stat)>;

struct Server {
    flaw: Flaw,
    /// The tree at each zxid.
    trees: Vec<Tree>,
    /// Paths, and whether the watch is on their children.
    watches: BTreeSet<(String, bool)>,
    requests: u32,
    /// The previous request or its reply, where the flaw delays it.
    held: Vec<u8>,
}

impl Server {
    fn receive(&mut self, payload: &[u8], out: &mut Vec<u8>) -> bool {
        let (xid, request) = decode(payload);
        self.requests += 1;
        let (mut events, mut reply) = (Vec::new(), Vec::new());
        self.answer(xid, &request, &mut events, &mut reply);
        if self.requests.is_multiple_of(DISCONNECT_EVERY) {
            self.watches.clear();
            self.held.clear();
            if self.flaw == Flaw::LostWrites {
                self.trees.push(self.trees[self.trees.len() - 11].clone());
            }
            return false;
        }
        // The first multiRead of a connection is not pipelined, so it must not be held.
        let is_pipelined = xid.0 > 2;
        let held = std::mem::take(&mut self.held);
        match (self.flaw, &request) {
            (Flaw::LateEvents, _) => out.extend([reply, events].concat()),
            (Flaw::EarlyEvents, Request::Exists { watch: true, .. }) => {
                out.extend(held);
                self.held = reply;
            }
            (Flaw::WritesOvertakeReads, _) => {
                if !held.is_empty() {
                    let (xid, read) = decode(&held);
                    self.answer(xid, &read, &mut Vec::new(), out);
                }
                match request {
                    Request::MultiRead(_) if is_pipelined => self.held = payload.to_vec(),
                    _ => out.extend([events, reply].concat()),
                }
            }
            _ => out.extend([events, held, reply].concat()),
        }
        request != Request::CloseSession
    }

    fn answer(&mut self, xid: Xid, request: &Request<'_>, events: &mut Vec<u8>, out: &mut Vec<u8>) {
        let latest = self.trees.len() - 1;
        let back = |flaw| latest.saturating_sub(usize::from(self.flaw == flaw));
        let (tree, zxid) = (self.trees[back(Flaw::StaleReads)].clone(), Zxid(back(Flaw::OldZxids) as i64));
        let names = || tree.keys().filter_map(|path| path.strip_prefix("/p/"));
        let mut refuse = |code| drop(ReplyWriter::begin(out, xid, zxid, Some(code)));
        let ops = match request.clone() {
            Request::SetData { path, version: 0.., .. } => {
                let exists = self.trees[latest].contains_key(&*path);
                return refuse(if exists { ErrorCode::BadVersion } else { ErrorCode::NoNode });
            }
            Request::GetData { path, .. } if !tree.contains_key(&*path) => return refuse(ErrorCode::NoNode),
            Request::GetData { path, watch } | Request::Exists { path, watch } => {
                self.watches.extend(watch.then(|| (path.to_string(), false)));
                let Some((data, stat)) = tree.get(&*path) else { return refuse(ErrorCode::NoNode) };
                let mut reply = ReplyWriter::begin(out, xid, zxid, None);
                return match request {
                    Request::Exists { .. } => reply.stat(stat),
                    _ => reply.data_and_stat(Some(data), stat),
                };
            }
            Request::GetChildren2 { watch, .. } => {
                self.watches.extend(watch.then(|| (PARENT.to_owned(), true)));
                return ReplyWriter::begin(out, xid, zxid, None).children_and_stat(names(), &tree[PARENT].1);
            }
            Request::MultiRead(ops) => {
                return ReplyWriter::begin(out, xid, zxid, None).multi(|results| {
                    for op in ops {
                        match op {
                            ReadOp::GetChildren { .. } => results.get_children(names()),
                            ReadOp::GetData { path } => match tree.get(&*path) {
                                Some((data, stat)) => results.get_data(Some(data), stat),
                                None => results.error(Some(ErrorCode::NoNode)),
                            },
                        }
                    }
                });
            }
            Request::Create(create) => vec![WriteOp::Create(create)],
            Request::Delete { path, version } => vec![WriteOp::Delete { path, version }],
            Request::SetData { path, data, version } => vec![WriteOp::SetData { path, data, version }],
            Request::Multi(ops) => ops,
            Request::Sync { .. } => return ReplyWriter::begin(out, xid, zxid, None).path("/"),
            _ => return drop(ReplyWriter::begin(out, xid, zxid, None)),
        };
        self.apply(&ops, events);
        let stat = |op: &WriteOp<'_>| self.trees[latest + 1][op.path()].1;
        let mut reply = ReplyWriter::begin(out, xid, Zxid(latest as i64 + 1), None);
        match request {
            Request::Create(create) => reply.path(&create.path),
            Request::SetData { .. } => reply.stat(&stat(&ops[0])),
            Request::Multi(_) => reply.multi(|results| {
                ops.iter().for_each(|op| match op {
                    WriteOp::Create(_) => results.create(op.path()),
                    WriteOp::SetData { .. } => results.set_data(&stat(op)),
                    _ => results.delete(),
                });
            }),
            _ => {}
        }
    }

    fn apply(&mut self, ops: &[WriteOp<'_>], events: &mut Vec<u8>) {
        let mut tree = self.trees.last().unwrap().clone();
        let mut trigger = |path: &str, kind| {
            let watch = (path.to_owned(), kind == EventType::NodeChildrenChanged);
            if self.watches.contains(&watch) {
                ostler_wire::event::encode(events, Zxid(-1), kind, path);
            }
            if self.flaw != Flaw::RepeatedEvents {
                self.watches.remove(&watch);
            }
        };
        for op in ops {
            let old = tree.remove(op.path());
            let (kind, data) = match op {
                WriteOp::Create(create) => (EventType::NodeCreated, create.data),
                WriteOp::SetData { data, .. } => (EventType::NodeDataChanged, *data),
                _ => (EventType::NodeDeleted, None),
            };
            if let Some(data) = data {
                let version = old.map_or(0, |(_, stat)| stat.version + 1);
                let stat = Stat { version, data_length: data.len() as i32, ..Stat::default() };
                tree.insert(op.path().to_owned(), (data.to_vec(), stat));
            }
            trigger(op.path(), kind);
            if kind != EventType::NodeDataChanged {
                tree.get_mut(PARENT).unwrap().1.cversion += 1;
                trigger(PARENT, EventType::NodeChildrenChanged);
            }
        }
        self.trees.push(tree);
    }
}

fn decode(payload: &[u8]) -> (Xid, Request<'_>) {
    let (header, body) = RequestHeader::decode(payload).unwrap();
    (header.xid, Request::decode(OpCode::from_code(header.op).unwrap(), body, Limits::default()).unwrap())
}

async fn check_server(flaw: Flaw) -> Checked {
    let trees = vec![Tree::from([(PARENT.to_owned(), Default::default())])];
    let server =
        Arc::new(Mutex::new(Server { flaw, trees, watches: BTreeSet::new(), requests: 0, held: Vec::new() }));
    let address =
        fake_server::listen(|| {}, move |payload, out| server.lock().unwrap().receive(payload, out));
    let plan = Plan {
        addresses: vec![address],
        access: Access::default(),
        root: String::new(),
        interval: Duration::ZERO,
        outstanding: 0,
        session_timeout: Duration::from_secs(600),
    };
    // With a depth of 4, the ten writes of `LostWrites` include acknowledged ones.
    check(&plan, 0, PARENT.into(), (4, 1), |checked| checked.replies >= REPLIES).await.unwrap()
}

#[tokio::test]
async fn a_correct_server_passes_across_disconnects() {
    let checked = check_server(Flaw::Nothing).await;
    assert_eq!(checked.violations, [""; 0]);
    assert!(checked.replies >= REPLIES && checked.events > 100 && checked.reconnects >= 6, "{checked:?}");
}

#[tokio::test]
async fn each_flaw_is_detected() {
    for (flaw, expected) in [
        (Flaw::StaleReads, "instead of"),
        (Flaw::WritesOvertakeReads, "instead of"),
        (Flaw::LateEvents, "watched by request"),
        (Flaw::EarlyEvents, "which set the watch"),
        (Flaw::RepeatedEvents, "without a watch"),
        (Flaw::OldZxids, "after one with"),
        (Flaw::LostWrites, "after a reconnect"),
    ] {
        let violations = check_server(flaw).await.violations;
        assert!(matches!(&violations[..], [only] if only.contains(expected)), "{flaw:?}: {violations:?}");
    }
}

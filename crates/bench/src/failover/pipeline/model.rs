//! The expected replies and events of a session that is the only writer of a few znodes.
//!
//! Each request is applied to a local copy when it is sent, so its reply must show exactly the session's earlier writes
//! and none of its later ones. Every write has a number of its own as data.

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

use ostler_client::connection::Event;
use ostler_types::{CreateMode, ErrorCode, EventType, Stat, Zxid, open_acl};
use ostler_wire::multi::{OpResult, ReadOp, WriteOp};
use ostler_wire::{AclEntry, Create, CreateForm, Request, Response};

/// Few enough that a pipeline has many reads and writes of each.
const CHILDREN: u32 = 4;
/// Numbers are padded to this many different lengths, so that a Stat also identifies the write.
const LENGTHS: u64 = 61;

/// A description of a violated guarantee.
pub(super) type Violation = String;

/// The children of the session's parent znode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct State {
    /// The data and the version of each child that exists.
    children: [Option<(String, i32)>; CHILDREN as usize],
    cversion: i32,
}

/// The part of a reply, or of one result of a multi, that the model predicts.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Seen {
    Done,
    Error(i32),
    Stat { version: i32, cversion: i32, data_length: i32 },
    Data(String),
    Children(BTreeSet<String>),
}

struct InFlight {
    number: u64,
    expected: Vec<Seen>,
    /// Events that must precede the reply, each with the last read that set its watch.
    events: Vec<(EventType, String, u64)>,
    /// The state after a write.
    state: Option<State>,
}

/// The model of one session, across its connections.
pub(super) struct Model {
    parent: String,
    random: fastrand::Rng,
    /// The state after all requests sent, and after those answered.
    sent: State,
    answered: State,
    /// The last read that set each active watch.
    data_watches: [Option<u64>; CHILDREN as usize],
    child_watch: Option<u64>,
    in_flight: VecDeque<InFlight>,
    next_number: u64,
    last_zxid: Zxid,
}

impl Model {
    /// `parent` must never have had children.
    pub(super) fn new(parent: String, seed: u64) -> Model {
        Model {
            parent,
            random: fastrand::Rng::with_seed(seed),
            sent: State::default(),
            answered: State::default(),
            data_watches: Default::default(),
            child_watch: None,
            in_flight: VecDeque::new(),
            next_number: 1,
            last_zxid: Zxid::ZERO,
        }
    }

    pub(super) fn last_zxid(&self) -> Zxid {
        self.last_zxid
    }

    /// Returns the next request. `buffer` holds its data.
    pub(super) fn next_request<'a>(&mut self, buffer: &'a mut String) -> Request<'a> {
        let number = self.next_number;
        self.next_number += 1;
        *buffer = format!("{number:0width$}", width = (number % LENGTHS) as usize);
        let mut entry = InFlight { number, expected: Vec::new(), events: Vec::new(), state: None };
        let child = self.random.u32(..CHILDREN) as usize;
        let (path, watch) = (self.path(child).into(), self.random.bool());
        let exists = self.sent.children[child].is_some();
        let request = match self.random.u32(..16) {
            0..3 => {
                entry.expected = self.sent.get(child);
                // Unlike exists, getData sets no watch on a missing znode.
                self.data_watches[child] = (watch && exists).then_some(number).or(self.data_watches[child]);
                Request::GetData { path, watch }
            }
            3..5 => {
                entry.expected.extend(self.sent.get(child).pop());
                self.data_watches[child] = watch.then_some(number).or(self.data_watches[child]);
                Request::Exists { path, watch }
            }
            5..7 => {
                entry.expected = vec![self.sent.names(), self.sent.parent_stat()];
                self.child_watch = watch.then_some(number).or(self.child_watch);
                Request::GetChildren2 { path: self.parent.clone().into(), watch }
            }
            7..9 => {
                entry.expected = self.sent.everything();
                self.read_everything()
            }
            9 => {
                // A refused write changes nothing and triggers no watch.
                entry.expected = vec![error(if exists { ErrorCode::BadVersion } else { ErrorCode::NoNode })];
                Request::SetData { path, data: Some(buffer.as_bytes()), version: i32::MAX }
            }
            10 => {
                let children = [child, (child + 1) % CHILDREN as usize];
                Request::Multi(children.map(|child| self.write(child, buffer, &mut entry)).into())
            }
            _ => match self.write(child, buffer, &mut entry) {
                WriteOp::Create(create) => Request::Create(create),
                WriteOp::SetData { path, data, version } => Request::SetData { path, data, version },
                WriteOp::Delete { path, version } | WriteOp::Check { path, version } => {
                    Request::Delete { path, version }
                }
            },
        };
        self.in_flight.push_back(entry);
        request
    }

    /// Creates, deletes or sets a child.
    fn write<'a>(&mut self, child: usize, data: &'a str, entry: &mut InFlight) -> WriteOp<'a> {
        let path = self.path(child);
        let (kind, version) = match &self.sent.children[child] {
            None => (EventType::NodeCreated, Some(0)),
            Some(_) if self.random.u32(..4) == 0 => (EventType::NodeDeleted, None),
            Some((_, version)) => (EventType::NodeDataChanged, Some(version + 1)),
        };
        self.sent.children[child] = version.map(|version| (data.to_owned(), version));
        entry.events.extend(self.data_watches[child].take().map(|read| (kind, path.clone(), read)));
        if kind == EventType::NodeDataChanged {
            entry.expected.extend(self.sent.get(child).pop());
        } else {
            entry.expected.push(Seen::Done);
            self.sent.cversion += 1;
            let event = |read| (EventType::NodeChildrenChanged, self.parent.clone(), read);
            entry.events.extend(self.child_watch.take().map(event));
        }
        entry.state = Some(self.sent.clone());
        let (path, data) = (path.into(), Some(data.as_bytes()));
        match kind {
            EventType::NodeCreated => {
                let anyone = AclEntry {
                    perms: open_acl()[0].perms,
                    scheme: Some("world".into()),
                    id: Some("anyone".into()),
                };
                let (acl, flags) = (Some(vec![anyone]), CreateMode::Persistent as i32);
                WriteOp::Create(Create { form: CreateForm::Create, path, data, acl, flags })
            }
            EventType::NodeDeleted => WriteOp::Delete { path, version: -1 },
            _ => WriteOp::SetData { path, data, version: -1 },
        }
    }

    /// Returns the multiRead of the whole state.
    pub(super) fn read_everything(&self) -> Request<'static> {
        let paths = (0..CHILDREN as usize).map(|child| self.path(child)).chain([self.parent.clone()]);
        let list = ReadOp::GetChildren { path: self.parent.clone().into() };
        Request::MultiRead(paths.map(|path| ReadOp::GetData { path: path.into() }).chain([list]).collect())
    }

    /// Checks an event, in its place among the replies.
    pub(super) fn on_event(&mut self, event: &Event) -> Result<(), Violation> {
        let Event { kind, path, .. } = event;
        let oldest = self.in_flight.front().map_or(u64::MAX, |entry| entry.number);
        for entry in &mut self.in_flight {
            if let Some(index) = entry.events.iter().position(|(k, p, _)| (k, p) == (kind, path)) {
                // A client registers the watch when the reply arrives, and would miss the event.
                return match entry.events.swap_remove(index) {
                    (_, _, read) if read >= oldest => Err(format!(
                        "{kind:?} of {path} arrived before the reply to request {read}, which set the watch"
                    )),
                    _ => Ok(()),
                };
            }
        }
        Err(format!("{kind:?} of {path} arrived without a watch and a write that cause it"))
    }

    /// Checks the reply to the oldest request. The zxid of an error is not available.
    pub(super) fn on_reply(&mut self, reply: Result<(Zxid, Response), i32>) -> Result<(), Violation> {
        let InFlight { number, expected, events, state } =
            self.in_flight.pop_front().expect("a reply has a request");
        let seen = match reply {
            Ok((zxid, response)) => self.advance(zxid, response)?,
            Err(code) => vec![Seen::Error(code)],
        };
        if seen != expected {
            return Err(format!("request {number} returned {} instead of {}", List(&seen), List(&expected)));
        }
        if let Some((kind, path, read)) = events.first() {
            return Err(format!(
                "the reply to request {number} arrived before {kind:?} of {path}, watched by request {read}"
            ));
        }
        if let Some(state) = state {
            self.answered = state;
        }
        Ok(())
    }

    /// Continues on a new connection, given the reply to [`read_everything`](Self::read_everything) after a sync. It must
    /// show all acknowledged writes, and the unanswered ones up to some point.
    pub(super) fn resume(&mut self, zxid: Zxid, response: Response) -> Result<(), Violation> {
        let seen = self.advance(zxid, response)?;
        let unanswered = self.in_flight.drain(..).filter_map(|entry| entry.state);
        let found =
            [self.answered.clone()].into_iter().chain(unanswered).find(|state| state.everything() == seen);
        let Some(state) = found else {
            let (seen, acknowledged) = (List(&seen), self.answered.everything());
            return Err(format!(
                "after a reconnect, the state {seen} is neither the acknowledged {} nor that after an unanswered write",
                List(&acknowledged)
            ));
        };
        (self.sent, self.answered) = (state.clone(), state);
        (self.data_watches, self.child_watch) = Default::default();
        Ok(())
    }

    /// Checks the zxids of a reply and returns its content.
    fn advance(&mut self, zxid: Zxid, response: Response) -> Result<Vec<Seen>, Violation> {
        if zxid < self.last_zxid {
            return Err(format!("a reply has zxid {:#x} after one with {:#x}", zxid.0, self.last_zxid.0));
        }
        self.last_zxid = zxid;
        let mut newest = Zxid::ZERO;
        let mut stat = |Stat { version, cversion, data_length, mzxid, pzxid, .. }| {
            newest = newest.max(mzxid).max(pzxid);
            Seen::Stat { version, cversion, data_length }
        };
        let text =
            |data: Option<Vec<u8>>| Seen::Data(String::from_utf8_lossy(&data.unwrap_or_default()).into());
        let names = |children: Vec<String>| Seen::Children(children.into_iter().collect());
        let seen = match response {
            Response::Stat { stat: found } => vec![stat(found)],
            Response::DataAndStat { data, stat: found } => vec![text(data), stat(found)],
            Response::ChildrenAndStat { children, stat: found } => vec![names(children), stat(found)],
            Response::Multi { results } => {
                let each = results.into_iter().flat_map(|result| match result {
                    OpResult::SetData { stat: found } => vec![stat(found)],
                    OpResult::GetData { data, stat: found } => vec![text(data), stat(found)],
                    OpResult::GetChildren { children } => vec![names(children)],
                    OpResult::Error(code) => vec![Seen::Error(code)],
                    _ => vec![Seen::Done],
                });
                each.collect()
            }
            _ => vec![Seen::Done],
        };
        match newest > zxid {
            true => Err(format!("a reply with zxid {:#x} shows the later change {:#x}", zxid.0, newest.0)),
            false => Ok(seen),
        }
    }

    fn path(&self, child: usize) -> String {
        format!("{}/{child}", self.parent)
    }
}

impl State {
    /// Returns the result of getData. Its last item is the result of exists.
    fn get(&self, child: usize) -> Vec<Seen> {
        match &self.children[child] {
            Some((data, version)) => {
                let stat = Seen::Stat { version: *version, cversion: 0, data_length: data.len() as i32 };
                vec![Seen::Data(data.clone()), stat]
            }
            None => vec![error(ErrorCode::NoNode)],
        }
    }

    fn names(&self) -> Seen {
        let existing = self.children.iter().enumerate().filter(|(_, child)| child.is_some());
        Seen::Children(existing.map(|(child, _)| child.to_string()).collect())
    }

    fn parent_stat(&self) -> Seen {
        Seen::Stat { version: 0, cversion: self.cversion, data_length: 0 }
    }

    /// Returns the result of [`Model::read_everything`].
    fn everything(&self) -> Vec<Seen> {
        let parent = [Seen::Data(String::new()), self.parent_stat(), self.names()];
        (0..CHILDREN as usize).flat_map(|child| self.get(child)).chain(parent).collect()
    }
}

fn error(code: ErrorCode) -> Seen {
    Seen::Error(code.code())
}

/// Prints results without the padding of their data.
struct List<'a>(&'a [Seen]);

impl fmt::Display for List<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = self.0.iter().map(|seen| match seen {
            Seen::Data(data) => format!("data {:?}", data.trim_start_matches('0')),
            other => format!("{other:?}"),
        });
        write!(f, "[{}]", each.collect::<Vec<_>>().join(", "))
    }
}

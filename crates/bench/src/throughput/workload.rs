//! Requests, encoded beforehand: the numbers that differ are patched in.

use std::borrow::Cow;
use std::collections::VecDeque;

use ostler_types::{CreateMode, Xid, open_acl};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, CreateForm, Request};

use super::args::{CreateIn, LoadArgs};
use super::mix::Operation;
use super::profile::{Op, Profile};
use crate::paths::{self, CREATED_DIGITS, SEQUENCE_DIGITS, SESSION_DIGITS, ZNODE_DIGITS};
use crate::znodes::{Listed, Shape, value};

/// A frame for every request of a profile.
pub(super) struct Workload {
    shape: Shape,
    create_in: CreateIn,
    burst: u32,
    templates: Vec<Template>,
    all: Weights,
    reads: Weights,
    writes: Weights,
    /// Sent instead of a request that would delete more znodes than its session has.
    create: Template,
}

/// The state of a session that determines its next request.
#[derive(Debug, Default)]
pub(super) struct History {
    /// Count of created znodes, which are numbered from 0.
    created: u32,
    /// Numbers of the existing ones, oldest first. Ephemeral znodes are deleted first, as applications do.
    ephemeral: VecDeque<u32>,
    persistent: VecDeque<u32>,
    last_was_read: Option<bool>,
}

impl History {
    /// Returns the numbers of the session's existing znodes.
    pub(super) fn znodes(&self) -> impl Iterator<Item = u32> {
        self.ephemeral.iter().chain(&self.persistent).copied()
    }
}

/// Properties of a request that the reply is judged by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sent {
    pub(super) operation: Operation,
    pub(super) must_fail: bool,
}

/// Indexes of templates, each with the sum of the weights up to it.
#[derive(Default)]
struct Weights(Vec<(u64, usize)>);

/// An encoded frame with slots for numbers.
struct Template {
    frame: Vec<u8>,
    slots: Vec<Slot>,
    sent: Sent,
    is_read: bool,
    /// Whether each znode that it creates is ephemeral.
    creates: Vec<bool>,
    deletes: usize,
}

/// The numbers in one path of a frame.
struct Slot {
    /// Offset of the end of the path.
    end: usize,
    target: Target,
}

#[derive(Clone, Copy)]
enum Target {
    /// One of the prepared znodes `first`, `first + step` and so on, of which there are `count`.
    Prepared { first: u32, step: u32, count: u32 },
    /// A new znode of the session, after `offset` others of the same request.
    New { offset: u32 },
    /// The znode of the session that is deleted next.
    Oldest,
    /// The prefix of a sequential znode. The server appends the number of earlier creates under the session's parent, so
    /// the name is the same as with `New`.
    Sequential,
}

impl Workload {
    pub(super) fn new(root: &str, profile: &Profile, load: &LoadArgs) -> Self {
        let shape = profile.shape(load);
        let encoder =
            Encoder { root, shape: &shape, create_in: load.create_in, mixes_sizes: profile.mixes_sizes };
        let (mut all, mut reads, mut writes) = <(Weights, Weights, Weights)>::default();
        for (index, (weight, request)) in profile.requests.iter().enumerate() {
            all.add(*weight, index);
            if request.is_read() { &mut reads } else { &mut writes }.add(*weight, index);
        }
        let create =
            Op::Create { bytes: shape.value_bytes[0], sequential: false, ephemeral: false, fails: false };
        Workload {
            templates: profile.requests.iter().map(|(_, request)| encoder.template(request)).collect(),
            create: encoder.template(&create),
            create_in: load.create_in,
            burst: profile.burst,
            shape,
            all,
            reads,
            writes,
        }
    }

    pub(super) fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Appends the next request of `session`.
    pub(super) fn append(
        &self,
        xid: i32,
        session: u32,
        history: &mut History,
        random: &mut fastrand::Rng,
        out: &mut Vec<u8>,
    ) -> Sent {
        let weights = match history.last_was_read.filter(|_| self.burst > 1 && random.u32(..self.burst) > 0) {
            Some(true) => &self.reads,
            Some(false) => &self.writes,
            None => &self.all,
        };
        let mut template = &self.templates[weights.draw(random)];
        if template.deletes > history.ephemeral.len() + history.persistent.len() {
            template = &self.create;
        }
        let start = out.len();
        out.extend_from_slice(&template.frame);
        let frame = &mut out[start..];
        frame[4..8].copy_from_slice(&xid.to_be_bytes());
        // A multi uses consecutive znodes, so that no two operations have the same one unless there are too few.
        let drawn = random.u32(..self.shape.znodes);
        for (slot, position) in template.slots.iter().zip(drawn..) {
            self.fill(&mut frame[..slot.end], slot.target, position, session, history);
        }
        for &is_ephemeral in &template.creates {
            if is_ephemeral { &mut history.ephemeral } else { &mut history.persistent }
                .push_back(history.created);
            history.created += 1;
        }
        history.last_was_read = Some(template.is_read);
        template.sent
    }

    /// Writes the numbers into the path at the end of `frame`, from the right. See [`paths`] for the separators.
    fn fill(&self, frame: &mut [u8], target: Target, position: u32, session: u32, history: &mut History) {
        match target {
            Target::Prepared { first, step, count } => {
                let number = first + position % count * step;
                let rest = put(frame, number, ZNODE_DIGITS, "/n");
                put(rest, number / self.shape.siblings, ZNODE_DIGITS, "");
            }
            Target::New { offset } => self.fill_own(frame, session, history.created + offset),
            Target::Oldest => {
                let oldest = history.ephemeral.pop_front().or_else(|| history.persistent.pop_front());
                self.fill_own(frame, session, oldest.expect("the session has enough znodes"));
            }
            Target::Sequential => {
                put(put(frame, 0, 0, "/c"), session, SESSION_DIGITS, "");
            }
        }
    }

    fn fill_own(&self, frame: &mut [u8], session: u32, number: u32) {
        if self.create_in == CreateIn::Own {
            put(put(frame, number, SEQUENCE_DIGITS, "/c"), session, SESSION_DIGITS, "");
        } else {
            let rest = put(put(frame, number, CREATED_DIGITS, "-"), session, SESSION_DIGITS, "/x");
            put(rest, number % self.shape.parents(), ZNODE_DIGITS, "");
        }
    }
}

/// Overwrites the last `digits` bytes with `number`. Returns the bytes before it and its `separator`.
fn put<'a>(bytes: &'a mut [u8], mut number: u32, digits: usize, separator: &str) -> &'a mut [u8] {
    let start = bytes.len() - digits;
    for digit in bytes[start..].iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
    &mut bytes[..start - separator.len()]
}

impl Weights {
    fn add(&mut self, weight: u32, index: usize) {
        self.0.push((self.total() + u64::from(weight), index));
    }

    fn total(&self) -> u64 {
        self.0.last().map_or(0, |&(sum, _)| sum)
    }

    fn draw(&self, random: &mut fastrand::Rng) -> usize {
        if let [(_, only)] = self.0[..] {
            return only;
        }
        let number = random.u64(..self.total());
        self.0[self.0.partition_point(|&(sum, _)| sum <= number)].1
    }
}

/// Turns the requests of a profile into templates.
struct Encoder<'a> {
    root: &'a str,
    shape: &'a Shape,
    create_in: CreateIn,
    mixes_sizes: bool,
}

impl Encoder<'_> {
    fn template(&self, request: &Op) -> Template {
        let ops = request.parts();
        let (must_fail, mut creates) = (request.fails(), Vec::new());
        let places: Vec<_> = ops.iter().map(|op| self.place(op, must_fail, &mut creates)).collect();
        let (acl, data) = (open_acl(), value(ops.iter().map(Op::bytes).max().unwrap_or_default()));
        let mut writes = ops.iter().zip(&places).filter_map(|(op, (path, _))| {
            let (path, data) = (Cow::from(path), Some(&data[..op.bytes() as usize]));
            Some(match *op {
                Op::Set { .. } => WriteOp::SetData { path, data, version: -1 },
                Op::Delete { .. } => WriteOp::Delete { path, version: -1 },
                Op::Check { .. } => WriteOp::Check { path, version: -1 },
                Op::Create { sequential, ephemeral, fails, .. } => {
                    let mode = match (ephemeral, sequential && !fails) {
                        (false, false) => CreateMode::Persistent,
                        (true, false) => CreateMode::Ephemeral,
                        (false, true) => CreateMode::PersistentSequential,
                        (true, true) => CreateMode::EphemeralSequential,
                    };
                    let acl = Some(acl.iter().map(AclEntry::from).collect());
                    WriteOp::Create(Create { form: CreateForm::Create, path, data, acl, flags: mode as i32 })
                }
                Op::Get { .. } | Op::Exists { .. } | Op::Children { .. } | Op::Multi { .. } => return None,
            })
        });
        let path = Cow::from(&places[0].0);
        let encoded = match *request {
            Op::Get { watch, .. } => Request::GetData { path, watch },
            Op::Exists { watch, .. } => Request::Exists { path, watch },
            Op::Children { watch, .. } => Request::GetChildren2 { path, watch },
            Op::Multi { .. } | Op::Check { .. } => Request::Multi(writes.collect()),
            Op::Set { .. } | Op::Create { .. } | Op::Delete { .. } => match writes.next() {
                Some(WriteOp::SetData { path, data, version }) => Request::SetData { path, data, version },
                Some(WriteOp::Create(create)) => Request::Create(create),
                _ => Request::Delete { path, version: -1 },
            },
        };
        let mut frame = Vec::new();
        encoded.encode(Xid(0), &mut frame);

        let (mut slots, mut end) = (Vec::new(), 0);
        for (path, target) in &places {
            let found = frame[end..].windows(path.len()).position(|window| window == path.as_bytes());
            end += found.expect("the paths are encoded in order") + path.len();
            slots.extend(target.map(|target| Slot { end, target }));
        }
        let sent = Sent { operation: request.operation(), must_fail };
        if must_fail {
            creates.clear();
        }
        let deletes = slots.iter().filter(|slot| matches!(slot.target, Target::Oldest)).count();
        Template { frame, slots, sent, is_read: request.is_read(), creates, deletes }
    }

    /// Returns the path of an operation, with zeros for the numbers of its target. Adds a create to `creates`.
    fn place(&self, op: &Op, is_undone: bool, creates: &mut Vec<bool>) -> (String, Option<Target>) {
        let Encoder { root, shape, create_in, .. } = *self;
        let prepared = |first: usize, step: usize| {
            let (first, step) = (first as u32, step as u32);
            (paths::znode(root, 0, 0), Some(Target::Prepared { first, step, count: shape.znodes / step }))
        };
        let own = match create_in {
            CreateIn::Own => paths::created(root, 0, 0),
            CreateIn::Shared => paths::created_among(root, 0, 0, 0),
        };
        match *op {
            Op::Create { fails: true, .. } => (paths::parent(root, 0), None),
            _ if op.fails() => (paths::missing(root, 0), None),
            Op::Create { sequential, ephemeral, .. } => {
                let offset = creates.len() as u32;
                creates.push(ephemeral);
                match sequential {
                    true => (paths::created_prefix(root, 0), Some(Target::Sequential)),
                    false => (own, Some(Target::New { offset })),
                }
            }
            Op::Delete { .. } if !is_undone => (own, Some(Target::Oldest)),
            Op::Children { count, name_bytes, .. } => {
                let index = shape.listed.iter().position(|&listed| listed == Listed { count, name_bytes });
                (paths::listed(root, index.expect("the shape is that of the profile")), None)
            }
            Op::Get { bytes, .. } | Op::Set { bytes, .. } if !self.mixes_sizes => {
                let first = shape.value_bytes.iter().position(|&size| size == bytes);
                prepared(first.expect("the shape is that of the profile"), shape.value_bytes.len())
            }
            _ => prepared(0, 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use ostler_wire::{Limits, OpCode, RequestHeader};

    #[derive(Parser)]
    struct Program {
        #[command(flatten)]
        load: LoadArgs,
    }

    fn load(line: &str) -> LoadArgs {
        Program::parse_from(["bench"].into_iter().chain(line.split_ascii_whitespace())).load
    }

    fn of_mix(mix: &str, line: &str) -> Workload {
        Workload::new("/b00", &Profile::of_mix(&mix.parse().unwrap(), &load(line)), &load(line))
    }

    fn of_requests(requests: &str) -> Workload {
        Workload::new("/b00", &Profile::with_requests(requests).unwrap(), &load("--znodes 50 --siblings 10"))
    }

    /// Checks the next request of session 17 if position 42 is drawn. The session has the persistent znode 40 and the
    /// ephemeral znode 41. Returns its znodes after the request.
    #[track_caller]
    fn check(workload: &Workload, expected: &Request<'_>) -> Vec<u32> {
        let mut out = Vec::new();
        let mut history =
            History { created: 42, persistent: [40].into(), ephemeral: [41].into(), last_was_read: None };
        let seed =
            (0..).find(|&seed| fastrand::Rng::with_seed(seed).u32(..workload.shape.znodes) == 42).unwrap();
        workload.append(9, 17, &mut history, &mut fastrand::Rng::with_seed(seed), &mut out);
        let (header, body) = RequestHeader::decode(&out[4..]).unwrap();
        assert_eq!(header.xid, Xid(9));
        let op = OpCode::from_code(header.op).unwrap();
        assert_eq!(Request::decode(op, body, Limits::default()).as_ref(), Ok(expected));
        history.znodes().collect()
    }

    fn create<'a>(path: &'a str, data: &'a [u8], mode: CreateMode) -> Create<'a> {
        let anyone =
            AclEntry { perms: open_acl()[0].perms, scheme: Some("world".into()), id: Some("anyone".into()) };
        Create {
            form: CreateForm::Create,
            path: path.into(),
            data: Some(data),
            acl: Some(vec![anyone]),
            flags: mode as i32,
        }
    }

    /// Returns 10,000 requests of one session, each with its length.
    fn sample(workload: &Workload) -> Vec<(Operation, usize)> {
        let (mut history, mut random) = (History::default(), fastrand::Rng::with_seed(1));
        let next = |xid| {
            let mut out = Vec::new();
            (workload.append(xid, 0, &mut history, &mut random, &mut out).operation, out.len())
        };
        (0..10_000).map(next).collect()
    }

    #[test]
    fn patched_frames_are_the_requests_they_should_be() {
        let data = value(3);
        let line = "--value-bytes 3 --znodes 50 --siblings 10 --multi-ops 3";
        let path = || "/b00/d0000004/n0000042".into();
        check(&of_mix("get", line), &Request::GetData { path: path(), watch: false });
        check(&of_mix("exists", line), &Request::Exists { path: path(), watch: false });
        check(&of_mix("set", line), &Request::SetData { path: path(), data: Some(&data), version: -1 });
        check(&of_mix("children", line), &Request::GetChildren2 { path: "/b00/p0".into(), watch: false });
        let sets = [42, 43, 44].map(|number| WriteOp::SetData {
            path: format!("/b00/d0000004/n00000{number}").into(),
            data: Some(&data),
            version: -1,
        });
        check(&of_mix("multi", line), &Request::Multi(sets.into()));
        for (more, oldest, new) in [
            ("", "/b00/s00017/c0000000041", "/b00/s00017/c0000000042"),
            (" --create-in shared", "/b00/d0000001/x00017-000000041", "/b00/d0000002/x00017-000000042"),
        ] {
            let line = format!("{line}{more}");
            let delete = Request::Delete { path: oldest.into(), version: -1 };
            assert_eq!(check(&of_mix("delete", &line), &delete), [40]);
            let create = Request::Create(create(new, &data, CreateMode::Persistent));
            assert_eq!(check(&of_mix("create", &line), &create), [41, 40, 42]);
        }
    }

    #[test]
    fn multi_wraps_around_with_few_znodes() {
        let path = |number| WriteOp::SetData {
            path: format!("/b00/d0000000/n00000{number:02}").into(),
            data: Some(&[]),
            version: -1,
        };
        let sets = [42, 0, 1].map(path);
        check(&of_mix("multi", "--value-bytes 0 --znodes 43 --multi-ops 3"), &Request::Multi(sets.into()));
    }

    #[test]
    fn a_read_of_a_profile_uses_a_znode_of_its_size() {
        // The sizes are 0 and 7, so the odd znodes have 7 bytes. There are 25 of them.
        let workload = of_requests(r#"[1, {"op": "get", "bytes": 7, "watch": true}]"#);
        assert_eq!(workload.shape.value_bytes, [0, 7]);
        check(&workload, &Request::GetData { path: "/b00/d0000003/n0000035".into(), watch: true });
    }

    #[test]
    fn a_multi_counts_its_znodes_unless_it_fails() {
        let ops = r#"{"op": "create", "sequential": true, "ephemeral": true}, {"op": "delete"}, {"op": "create"}, {"op": "delete"}"#;
        let mut expected = vec![
            WriteOp::Create(create("/b00/s00017/c", b"", CreateMode::EphemeralSequential)),
            WriteOp::Delete { path: "/b00/s00017/c0000000041".into(), version: -1 },
            WriteOp::Create(create("/b00/s00017/c0000000043", b"", CreateMode::Persistent)),
            WriteOp::Delete { path: "/b00/s00017/c0000000040".into(), version: -1 },
        ];
        let multi = |more: &str| of_requests(&format!(r#"[1, {{"op": "multi", "ops": [{ops}{more}]}}]"#));
        assert_eq!(check(&multi(""), &Request::Multi(expected.clone())), [42, 43]);
        expected[1] = WriteOp::Delete { path: "/b00/d0000004/n0000043".into(), version: -1 };
        expected[3] = WriteOp::Delete { path: "/b00/d0000004/n0000045".into(), version: -1 };
        expected.push(WriteOp::Check { path: "/b00/m000000000".into(), version: -1 });
        assert_eq!(check(&multi(r#", {"op": "check", "fails": true}"#), &Request::Multi(expected)), [41, 40]);
        // The session has only two znodes to delete.
        let instead = Request::Create(create("/b00/s00017/c0000000042", b"", CreateMode::Persistent));
        assert_eq!(check(&multi(r#", {"op": "delete"}"#), &instead), [41, 40, 42]);
    }

    #[test]
    fn bursts_change_the_order_but_not_the_proportions() {
        for (burst, expected_changes) in [(1, 3400..4100), (10, 300..450)] {
            let load = load("--value-bytes 1,2,3");
            let mut profile = Profile::of_mix(&"75/25".parse().unwrap(), &load);
            profile.burst = burst;
            let sent = sample(&Workload::new("/b", &profile, &load));
            let sets = sent.iter().filter(|(operation, _)| *operation == Operation::Set).count();
            assert!((2100..2900).contains(&sets), "{burst}: {sets}");
            let changes = sent.windows(2).filter(|pair| pair[0].0 != pair[1].0).count();
            assert!(expected_changes.contains(&changes), "{burst}: {changes}");
        }
    }

    #[test]
    fn sizes_take_turns() {
        let mut lengths: Vec<_> =
            sample(&of_mix("set", "--value-bytes 0,50")).iter().map(|sent| sent.1).collect();
        lengths.sort_unstable();
        lengths.dedup();
        assert_eq!((lengths.len(), lengths[1] - lengths[0]), (2, 50));
    }
}

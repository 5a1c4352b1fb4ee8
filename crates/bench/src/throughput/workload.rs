//! Requests, encoded beforehand: the numbers that differ are patched in.

use ostler_types::{Xid, open_acl};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, CreateForm, Request};

use super::args::{CreateIn, LoadArgs};
use super::mix::Operation;
use crate::paths::{self, CREATED_DIGITS, SESSION_DIGITS, ZNODE_DIGITS};
use crate::random::{Random, value};
use crate::znodes::Shape;

/// Frames for every operation. Where values have several sizes, there is one frame for each.
pub(super) struct Workload {
    shape: Shape,
    create_in: CreateIn,
    get: Template,
    exists: Template,
    children: Template,
    sets: Vec<Template>,
    creates: Vec<Template>,
    delete: Template,
    multis: Vec<Template>,
}

/// An encoded frame with slots for numbers.
struct Template {
    frame: Vec<u8>,
    /// Offset and digit count of each slot.
    slots: Vec<(usize, usize)>,
}

impl Template {
    /// Encodes `request`, which contains `path` one or more times. The numbers in `path` are all zeros, with the widths
    /// in `digits`.
    fn new(request: &Request<'_>, path: &str, digits: &[usize]) -> Self {
        let mut frame = Vec::new();
        request.encode(Xid(0), &mut frame);
        let mut slots = Vec::new();
        let starts = frame.windows(path.len()).enumerate().filter(|(_, window)| *window == path.as_bytes());
        for start in starts.map(|(start, _)| start) {
            // The root may have digits of its own: numbers are found from the end.
            let (mut end, mut found) = (path.len(), Vec::new());
            for &digits in digits.iter().rev() {
                end = path[..end].rfind('0').expect("a path has its numbers") + 1;
                found.push((start + end - digits, digits));
                end -= digits;
            }
            slots.extend(found.into_iter().rev());
        }
        Template { frame, slots }
    }

    /// Appends the frame.
    fn append(&self, xid: i32, numbers: impl IntoIterator<Item = u32>, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.frame);
        let frame = &mut out[start..];
        frame[4..8].copy_from_slice(&xid.to_be_bytes());
        for (&(at, digits), number) in self.slots.iter().zip(numbers) {
            put_digits(&mut frame[at..at + digits], number);
        }
    }
}

impl Workload {
    pub(super) fn new(root: &str, load: &LoadArgs) -> Self {
        let shape = load.shape(true);
        let acl = open_acl();
        let values: Vec<_> = load.value_bytes.iter().map(|&bytes| value(bytes)).collect();
        let path = paths::znode(root, 0, 0);
        let digits = [ZNODE_DIGITS; 2];
        let get = Request::GetData { path: (&path).into(), watch: false };
        let exists = Request::Exists { path: (&path).into(), watch: false };
        let sets = values.iter().map(|value| {
            let set = Request::SetData { path: (&path).into(), data: Some(value), version: -1 };
            Template::new(&set, &path, &digits)
        });
        let multis = values.iter().map(|value| {
            let set = WriteOp::SetData { path: (&path).into(), data: Some(value), version: -1 };
            Template::new(&Request::Multi(vec![set; load.multi_ops as usize]), &path, &digits)
        });
        let listed = paths::listed(root);
        let children = Request::GetChildren2 { path: (&listed).into(), watch: false };
        let (created, created_digits) = match load.create_in {
            CreateIn::Own => (paths::created(root, 0, 0), vec![SESSION_DIGITS, CREATED_DIGITS]),
            CreateIn::Shared => {
                (paths::created_among(root, 0, 0, 0), vec![ZNODE_DIGITS, SESSION_DIGITS, CREATED_DIGITS])
            }
        };
        let creates = values.iter().map(|value| {
            let create = Request::Create(Create {
                form: CreateForm::Create,
                path: (&created).into(),
                data: Some(value),
                acl: Some(acl.iter().map(AclEntry::from).collect()),
                flags: 0,
            });
            Template::new(&create, &created, &created_digits)
        });
        let delete = Request::Delete { path: (&created).into(), version: -1 };
        Workload {
            get: Template::new(&get, &path, &digits),
            exists: Template::new(&exists, &path, &digits),
            children: Template::new(&children, &listed, &[]),
            sets: sets.collect(),
            creates: creates.collect(),
            delete: Template::new(&delete, &created, &created_digits),
            multis: multis.collect(),
            shape,
            create_in: load.create_in,
        }
    }

    /// Appends a request by `session`; `number` is that of the znode it creates or deletes, if it does.
    pub(super) fn append(
        &self,
        operation: Operation,
        xid: i32,
        session: u32,
        number: u32,
        random: &mut Random,
        out: &mut Vec<u8>,
    ) {
        let one_of = |templates: &[Template], random: &mut Random| match templates.len() {
            1 => 0,
            several => random.below(several as u32) as usize,
        };
        match operation {
            Operation::Get => self.get.append(xid, self.any(random), out),
            Operation::Exists => self.exists.append(xid, self.any(random), out),
            Operation::Children => self.children.append(xid, [], out),
            Operation::Set => {
                let set = &self.sets[one_of(&self.sets, random)];
                set.append(xid, self.any(random), out);
            }
            Operation::Multi => {
                let multi = &self.multis[one_of(&self.multis, random)];
                // Consecutive znodes, so that no two operations have the same one unless there are too few.
                let first = random.below(self.shape.znodes);
                let numbers = (0..).map(|i: u32| (first + i) % self.shape.znodes);
                multi.append(xid, numbers.flat_map(|number| [number / self.shape.siblings, number]), out);
            }
            Operation::Create => {
                let create = &self.creates[one_of(&self.creates, random)];
                self.own(create, xid, session, number, out);
            }
            Operation::Delete => self.own(&self.delete, xid, session, number, out),
        }
    }

    fn any(&self, random: &mut Random) -> [u32; 2] {
        let number = random.below(self.shape.znodes);
        [number / self.shape.siblings, number]
    }

    fn own(&self, template: &Template, xid: i32, session: u32, number: u32, out: &mut Vec<u8>) {
        match self.create_in {
            CreateIn::Own => template.append(xid, [session, number], out),
            CreateIn::Shared => template.append(xid, [number % self.shape.parents(), session, number], out),
        }
    }
}

fn put_digits(slot: &mut [u8], mut number: u32) {
    for digit in slot.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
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

    /// The decoded request that is appended.
    fn check(line: &str, operation: Operation, expected: &Request<'_>) {
        let load = Program::parse_from(["bench"].into_iter().chain(line.split_ascii_whitespace())).load;
        let mut out = Vec::new();
        // 42, with a seed that draws it.
        let seed = (0..).find(|&seed| Random::new(seed).below(load.znodes) == 42).unwrap();
        Workload::new("/b00", &load).append(operation, 9, 17, 42, &mut Random::new(seed), &mut out);
        let (header, body) = RequestHeader::decode(&out[4..]).unwrap();
        assert_eq!(header.xid, Xid(9));
        let op = OpCode::from_code(header.op).unwrap();
        assert_eq!(Request::decode(op, body, Limits::default()).as_ref(), Ok(expected));
    }

    #[test]
    fn patched_frames_are_the_requests_they_should_be() {
        let data = value(3);
        let acl = open_acl();
        let line = "--value-bytes 3 --znodes 50 --siblings 10 --multi-ops 3";
        let path = || "/b00/d0000004/n0000042".into();
        check(line, Operation::Get, &Request::GetData { path: path(), watch: false });
        check(line, Operation::Exists, &Request::Exists { path: path(), watch: false });
        check(line, Operation::Set, &Request::SetData { path: path(), data: Some(&data), version: -1 });
        check(line, Operation::Children, &Request::GetChildren2 { path: "/b00/p".into(), watch: false });
        let sets = [42, 43, 44].map(|number| WriteOp::SetData {
            path: format!("/b00/d0000004/n00000{number}").into(),
            data: Some(&data),
            version: -1,
        });
        check(line, Operation::Multi, &Request::Multi(sets.into()));
        for (more, path) in
            [("", "/b00/s00017/c000000042"), (" --create-in shared", "/b00/d0000002/x00017-000000042")]
        {
            let line = format!("{line}{more}");
            check(&line, Operation::Delete, &Request::Delete { path: path.into(), version: -1 });
            let create = Create {
                form: CreateForm::Create,
                path: path.into(),
                data: Some(&data),
                acl: Some(acl.iter().map(AclEntry::from).collect()),
                flags: 0,
            };
            check(&line, Operation::Create, &Request::Create(create));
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
        check("--value-bytes 0 --znodes 43 --multi-ops 3", Operation::Multi, &Request::Multi(sets.into()));
    }

    #[test]
    fn sizes_take_turns() {
        let load = Program::parse_from(["bench", "--value-bytes", "0,50"]).load;
        let workload = Workload::new("/b", &load);
        let mut random = Random::new(1);
        let mut lengths = std::collections::BTreeSet::new();
        for xid in 0..100 {
            let mut out = Vec::new();
            workload.append(Operation::Set, xid, 0, 0, &mut random, &mut out);
            lengths.insert(out.len());
        }
        let lengths: Vec<_> = lengths.into_iter().collect();
        assert_eq!((lengths.len(), lengths[1] - lengths[0]), (2, 50));
    }
}

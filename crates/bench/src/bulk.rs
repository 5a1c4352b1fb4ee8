//! Pipelined bulk requests, used to create and delete the benchmark's znodes.

use std::time::{Duration, Instant};

use ostler_types::{ErrorCode, Xid};
use ostler_wire::{Create, CreateForm, ReplyHeader, Request};

use super::fleet::{Fleet, Handler, REPLY_TIMEOUT};
use super::target::Target;
use super::{BenchError, Result};
use ostler_cli::Progress;

/// Sessions that share the work.
const SESSIONS: usize = 4;
/// Maximum number and total size of requests in flight per session.
const WINDOW: u64 = 256;
const WINDOW_BYTES: usize = 4 << 20;
/// Minimum number of requests for which a summary line is printed.
const MIN_REPORTED_COUNT: u64 = 20_000;
/// Session timeout in milliseconds. Generous, because the load may saturate the server.
const TIMEOUT_MS: i32 = 60_000;

/// Parameters of a bulk operation.
#[derive(Clone, Copy, Debug)]
pub(super) struct Job<'a> {
    /// Servers to send the requests to.
    pub(super) target: &'a Target,
    /// Progress label, such as "znodes created".
    pub(super) what: &'a str,
    /// Error code that counts as success.
    pub(super) tolerated: ErrorCode,
}

/// Creates persistent znodes with these paths and this data.
pub(super) fn create(job: Job<'_>, count: u64, data: &[u8], path: impl Fn(u64) -> String) -> Result<()> {
    let acl = ostler_types::open_acl();
    let acl: Vec<_> = acl.iter().map(ostler_wire::AclEntry::from).collect();
    run(job, count, |number, out| {
        let create = Create {
            form: CreateForm::Create,
            path: path(number).into(),
            data: Some(data),
            acl: Some(acl.clone()),
            flags: 0,
        };
        Request::Create(create).encode(Xid(1), out);
    })
}

/// Deletes the znodes with these paths.
pub(super) fn delete(job: Job<'_>, count: u64, path: impl Fn(u64) -> String) -> Result<()> {
    run(job, count, |number, out| {
        Request::Delete { path: path(number).into(), version: -1 }.encode(Xid(1), out);
    })
}

/// Sends `count` requests, which `encode` appends by number, and waits for all replies.
pub(super) fn run(job: Job<'_>, count: u64, encode: impl FnMut(u64, &mut Vec<u8>)) -> Result<()> {
    if count == 0 {
        return Ok(());
    }
    let mut fleet = Fleet::new(job.target, TIMEOUT_MS)?;
    fleet.open(SESSIONS.min(count as usize))?;
    let mut work = Work { count, sent: 0, answered: 0, tolerated: job.tolerated, encode };
    let mut first = Vec::new();
    work.send_next(&mut first);
    let window = (WINDOW_BYTES / first.len()).clamp(1, WINDOW as usize);
    fleet.send(0, |out| out.extend_from_slice(&first))?;
    for session in 0..SESSIONS.min(count as usize) {
        fleet.send(session, |out| {
            for _ in 0..window {
                work.send_next(out);
            }
        })?;
    }
    let mut progress = Progress::new();
    let (mut deadline, mut seen) = (Instant::now() + REPLY_TIMEOUT, 0);
    while work.answered < count {
        fleet.poll_once(Duration::from_millis(100), &mut work)?;
        if work.answered > seen {
            (deadline, seen) = (Instant::now() + REPLY_TIMEOUT, work.answered);
        } else if Instant::now() > deadline {
            let unanswered = (work.sent - work.answered) as usize;
            return Err(BenchError::Unanswered { unanswered, waited_s: REPLY_TIMEOUT.as_secs() });
        }
        progress.at(|| format!("{} of {count} {}", work.answered, job.what));
    }
    fleet.close()?;
    if count >= MIN_REPORTED_COUNT {
        progress.done(&format!("{count} {}", job.what));
    }
    Ok(())
}

struct Work<E> {
    count: u64,
    sent: u64,
    answered: u64,
    tolerated: ErrorCode,
    encode: E,
}

impl<E: FnMut(u64, &mut Vec<u8>)> Work<E> {
    fn send_next(&mut self, out: &mut Vec<u8>) {
        if self.sent < self.count {
            (self.encode)(self.sent, out);
            self.sent += 1;
        }
    }
}

impl<E: FnMut(u64, &mut Vec<u8>)> Handler for Work<E> {
    fn on_batch(&mut self, _index: usize) {}

    fn on_reply(&mut self, index: usize, payload: &[u8], out: &mut Vec<u8>) -> Result<()> {
        let (header, _) = ReplyHeader::decode(payload).map_err(|_| BenchError::Protocol { index })?;
        if header.xid == Xid::PING {
            return Ok(());
        }
        if header.err != 0 && header.err != self.tolerated.code() {
            return Err(BenchError::Refused { index, code: header.err });
        }
        self.answered += 1;
        self.send_next(out);
        Ok(())
    }
}

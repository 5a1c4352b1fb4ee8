//! A task that pipelines requests, which must complete in order.

use std::collections::VecDeque;
use std::future::Future;
use std::pin::Pin;
use std::task::Poll;
use std::time::Duration;

use ostler_client::{Client, CreateMode, Error, State, Version, WriteResult};

use super::{NAMES, REGISTERS, SEQUENCE, full, is_over};
use crate::Random;
use crate::program::program_log::{Answer, Busy, Note, ProgramLog, ProgramRequest};

/// Maximum number of requests in flight.
const PIPELINE: usize = 8;
/// Longest pause between two requests, in milliseconds.
const PAUSE_MS: u64 = 2_000;
/// While disconnected, one in this many requests closes the session.
const CLOSES_AWAY: u32 = 16;

/// Choices of [`send`] for a setData and a getData.
const SET: u64 = 0;
const GET: u64 = 62;

type Answered = Result<Answer, Error>;

/// A request in flight.
struct Waiting {
    /// `None` once the response has arrived.
    asked: Option<ProgramRequest>,
    answer: Pin<Box<dyn Future<Output = Answered> + Send>>,
    /// Number of connections lost before the request was submitted.
    losses: u64,
    _busy: Busy,
}

/// The znodes that a program knows.
#[derive(Default)]
struct KnownZnodes {
    /// Sequential znodes that it may delete.
    numbered: Vec<String>,
    /// A register and its version, as last read.
    version: Option<(String, i32)>,
}

/// Sends requests until the client has ended.
pub(super) async fn ask(client: Client, program_log: ProgramLog) {
    let mut random = program_log.random();
    let mut waiting: VecDeque<Waiting> = VecDeque::new();
    let mut known = KnownZnodes::default();
    while !is_over(&client) || !waiting.is_empty() {
        let pause = tokio::time::sleep(Duration::from_millis(random.between(1, PAUSE_MS)));
        let answers = async {
            loop {
                next_answers(&mut waiting, &program_log, &mut known).await;
            }
        };
        tokio::select! {
            biased;
            () = answers => {}
            () = pause => {}
        }
        // Mostly one at a time, sometimes many.
        let burst = if random.chance(20) { PIPELINE } else { 1 };
        let draw = |random: &mut Random| (random.below(100), random.pick(&REGISTERS));
        let mut choices: Vec<_> = (0..burst).map(|_| draw(&mut random)).collect();
        if random.chance(30) {
            // If both responses are lost, the read must not reflect the write.
            let register = random.pick(&REGISTERS);
            choices.splice(..1, [(GET, register), (SET, register)]);
        }
        for choice in choices {
            if !program_log.is_quiet() && waiting.len() < PIPELINE && !is_over(&client) {
                waiting.push_back(send(&client, &program_log, choice, &mut random, &mut known));
            }
        }
    }
}

/// Waits for a response, and records all that have arrived.
async fn next_answers(waiting: &mut VecDeque<Waiting>, program_log: &ProgramLog, known: &mut KnownZnodes) {
    std::future::poll_fn(|context| {
        let before = waiting.len();
        let mut overtakes = false;
        waiting.retain_mut(|request| match request.answer.as_mut().poll(context) {
            Poll::Pending => {
                overtakes = true;
                true
            }
            Poll::Ready(answer) => {
                known.learn(&answer);
                let asked = request.asked.take().expect("it is answered once");
                let losses = program_log.losses() - request.losses;
                program_log.note(Note::Answered { asked, answer, overtakes, losses });
                false
            }
        });
        if waiting.len() < before { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl KnownZnodes {
    fn learn(&mut self, answer: &Answered) {
        let Ok(Answer::Znode { path, data, stat }) = answer else { return };
        let path = path.strip_prefix(super::ROOT).unwrap_or(path);
        if path.starts_with(SEQUENCE) {
            self.numbered.push(path.to_owned());
        } else if data.is_some() {
            self.version = Some((path.to_owned(), stat.version));
        }
    }
}

/// Submits the request that `choice`, from 0 to 99, stands for.
fn send(
    client: &Client,
    program_log: &ProgramLog,
    (choice, register): (u64, &'static str),
    random: &mut Random,
    known: &mut KnownZnodes,
) -> Waiting {
    let name = format!("{NAMES}/{}", random.below(4));
    let mark = program_log.next_mark();
    let text = mark.text();
    let data = text.as_bytes();
    let request = |asked, answer| Waiting {
        asked: Some(asked),
        answer,
        losses: program_log.losses(),
        _busy: program_log.busy(),
    };
    let wrote = |stat: ostler_client::Stat| Answer::Wrote(stat.mzxid.0);
    let close = || {
        program_log.note(Note::Closes);
        let status = client.status().borrow().clone();
        let session = status.session.or(status.ended.and_then(|end| end.session)).map(|session| session.id);
        let close = client.close();
        request(
            ProgramRequest::Close { session },
            Box::pin(async move { close.await.map(|()| Answer::Done) }),
        )
    };
    let is_away = client.status().borrow().state == State::Disconnected;
    match choice {
        // Closing while disconnected has its own rules, which need coverage.
        _ if is_away && mark.number.is_multiple_of(CLOSES_AWAY) => close(),
        SET..22 => {
            let set = client.set_data(register, data, Version::Any);
            request(ProgramRequest::Write(mark), Box::pin(async move { set.await.map(wrote) }))
        }
        22..30 if known.version.is_some() => {
            let (path, version) = known.version.as_ref().expect("checked above");
            let set = client.set_data(path, data, Version::Exactly(*version));
            request(ProgramRequest::Write(mark), Box::pin(async move { set.await.map(wrote) }))
        }
        30..40 => {
            let create = client.create(&format!("{SEQUENCE}/n-"), data, CreateMode::PersistentSequential);
            let created = async move {
                let created = create.await?;
                Ok(Answer::Znode { path: full(&created.path), data: None, stat: created.stat })
            };
            request(ProgramRequest::Write(mark), Box::pin(created))
        }
        40..46 => {
            let mode = random.pick(&[CreateMode::Persistent, CreateMode::Ephemeral]);
            let create = client.create(&name, data, mode);
            request(
                ProgramRequest::Write(mark),
                Box::pin(async move { create.await.map(|created| wrote(created.stat)) }),
            )
        }
        46..56 => {
            let own = known.numbered.pop_if(|_| random.chance(50));
            let delete = client.delete(own.as_ref().unwrap_or(&name), Version::Any);
            request(
                ProgramRequest::Delete { own: own.as_deref().map(full) },
                Box::pin(async move { delete.await.map(|()| Answer::Done) }),
            )
        }
        56..62 => {
            let multi = client.multi().set_data(REGISTERS[0], data, Version::Any);
            // Some multis fail halfway.
            let version = if random.chance(30) { Version::Exactly(1 << 30) } else { Version::Any };
            let commit = multi.set_data(REGISTERS[1], data, version).commit();
            let written = async move {
                match commit.await?.first() {
                    Some(WriteResult::Set(stat)) => Ok(Answer::Wrote(stat.mzxid.0)),
                    other => unreachable!("a setData gives {other:?}"),
                }
            };
            request(ProgramRequest::Write(mark), Box::pin(written))
        }
        GET..82 => {
            let get = client.get_data(register);
            let got = async move {
                let (data, stat) = get.await?;
                Ok(Answer::Znode { path: full(register), data: Some(data), stat })
            };
            request(ProgramRequest::Read(mark), Box::pin(got))
        }
        82..90 => {
            let exists = client.exists(&name);
            let found = async move {
                let stat = exists.await?;
                let found = |stat| Answer::Znode { path: full(&name), data: None, stat };
                Ok(stat.map_or(Answer::Done, found))
            };
            request(ProgramRequest::Read(mark), Box::pin(found))
        }
        90..95 => {
            let children = client.get_children(NAMES);
            request(ProgramRequest::Read(mark), Box::pin(async move { children.await.map(|_| Answer::Done) }))
        }
        _ if random.chance(2) => close(),
        _ => {
            let sync = client.sync("/");
            request(ProgramRequest::Read(mark), Box::pin(async move { sync.await.map(|()| Answer::Done) }))
        }
    }
}

//! Znodes that are created, written, swapped by version and read.
//!
//! Guarantees: all operations are linearizable (semantics, "Order"; reads after a sync or on a session with
//! linearizable reads); each write is applied once, even if its client got no reply; a plain read never returns an
//! older state than its client has seen, or a state that never existed.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ostler_testkit::linearizability::{self, Model, Operation, Verdict};
use ostler_types::{CreateMode, ErrorCode};
use serde::Serialize;

use super::CheckResult;
use crate::client::{Client, Error};
use crate::session::{Answer, Session};
use crate::trees::{Tree, children};

/// Lifetime of a key in nanoseconds. Rotating keys keeps unknown outcomes from accumulating.
const WINDOW: u64 = 4_000_000_000;
/// Number of keys in use at a time.
const KEYS: u64 = 2;
/// Maximum number of states to search for one key's history.
const MAX_STATES: usize = 3_000_000;

/// The request.
#[derive(Clone, Copy, Debug, Serialize)]
pub enum Input {
    Create(u64),
    Write(u64),
    /// Compare-and-set: expected version, new value.
    Swap(i32, u64),
    Read,
    /// A read without a sync.
    PlainRead,
}

/// The answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Output {
    /// The new version.
    Written(i32),
    /// Value and version.
    Value(u64, i32),
    NoNode,
    NodeExists,
    BadVersion,
}

#[derive(Clone, Debug, Serialize)]
pub struct Request {
    pub worker: u32,
    pub key: u64,
    pub input: Input,
    pub invoked: u64,
    pub returned: Option<(u64, Output)>,
}

pub type History = RefCell<Vec<Request>>;

/// Works until the round is over.
pub async fn work(mut session: Session<'_>, root: &str, worker: u32, history: &History) {
    let world = session.world;
    let started = world.now();
    let mut last = BTreeMap::new();
    for number in 0.. {
        if world.is_over() {
            break;
        }
        let window = (world.now() - started) / WINDOW;
        let key = window * KEYS + session.rng.u64(..KEYS);
        let path = format!("{root}/{key}");
        let value = u64::from(worker) << 32 | number;
        let version = last.get(&key).copied();
        let input = match (session.rng.u8(..10), version) {
            (_, None) => Input::Create(value),
            (0, _) => Input::Create(value),
            (1..=2, _) => Input::Write(value),
            (3..=4, Some(version)) => Input::Swap(version, value),
            (5..=7, _) => Input::Read,
            _ => Input::PlainRead,
        };
        let data = value.to_string().into_bytes();
        let call = match input {
            Input::Create(_) => {
                session
                    .call(async |client| {
                        client.create(&path, &data, CreateMode::Persistent).await?;
                        Ok(Output::Written(0))
                    })
                    .await
            }
            Input::Write(_) | Input::Swap(..) => {
                let version = if let Input::Swap(version, _) = input { version } else { -1 };
                session
                    .call(async |client| {
                        Ok(Output::Written(client.set_data(&path, &data, version).await?.version))
                    })
                    .await
            }
            Input::Read => session.read(async |client| read(client, &path).await).await,
            Input::PlainRead => session.call(async |client| read(client, &path).await).await,
        };
        let output = match call.answer {
            Answer::Done(output) => Some(output),
            Answer::Refused(ErrorCode::NoNode) => Some(Output::NoNode),
            Answer::Refused(ErrorCode::NodeExists) => Some(Output::NodeExists),
            Answer::Refused(ErrorCode::BadVersion) => Some(Output::BadVersion),
            Answer::Refused(code) => {
                super::expected(world, code);
                continue;
            }
            Answer::NotSent => continue,
            Answer::Unknown => None,
        };
        match output {
            Some(Output::Written(version) | Output::Value(_, version)) => _ = last.insert(key, version),
            Some(Output::NodeExists) => _ = last.entry(key).or_insert(0),
            _ => {}
        }
        let returned = output.map(|output| (call.returned, output));
        if returned.is_some() || !matches!(input, Input::Read | Input::PlainRead) {
            history.borrow_mut().push(Request { worker, key, input, invoked: call.invoked, returned });
        }
        session.rest(0..12).await;
    }
    session.close().await;
}

async fn read(client: &Client, path: &str) -> Result<Output, Error> {
    let (data, stat) = client.get_data(path).await?;
    let value = String::from_utf8(data).ok().and_then(|text| text.parse().ok());
    // Clients write only numbers, so other data maps to a value that none wrote.
    Ok(Output::Value(value.unwrap_or(u64::MAX), stat.version))
}

struct Register;

impl Model for Register {
    type State = Option<(u64, i32)>;
    type Input = Input;
    type Output = Output;

    fn initial(&self) -> Self::State {
        None
    }

    fn step(&self, state: &Self::State, input: &Input, output: Option<&Output>) -> Option<Self::State> {
        let write = |value, version| (Some((value, version)), Output::Written(version));
        let (after, answer) = match (*input, *state) {
            (Input::Create(value), None) => write(value, 0),
            (Input::Create(_), Some(_)) => (*state, Output::NodeExists),
            (_, None) => (None, Output::NoNode),
            (Input::Write(value), Some((_, version))) => write(value, version + 1),
            (Input::Swap(expected, value), Some((_, version))) if expected == version => {
                write(value, version + 1)
            }
            (Input::Swap(..), Some(_)) => (*state, Output::BadVersion),
            (Input::Read | Input::PlainRead, Some((value, version))) => {
                (*state, Output::Value(value, version))
            }
        };
        output.is_none_or(|output| *output == answer).then_some(after)
    }
}

/// The versions of a key with their values. Each version has one value, and each value at most one version.
#[derive(Default)]
struct Versions {
    /// The request that wrote each value.
    writers: BTreeMap<u64, Request>,
    values: BTreeMap<i32, u64>,
    versions: BTreeMap<u64, i32>,
}

impl Versions {
    /// Records any request except a plain read.
    fn learn(&mut self, request: &Request) {
        let output = request.returned.map(|(_, output)| output);
        match (request.input, output) {
            (Input::Create(value) | Input::Write(value) | Input::Swap(_, value), output) => {
                self.writers.insert(value, request.clone());
                if let Some(Output::Written(version)) = output {
                    self.pair(value, version);
                }
            }
            (Input::Read, Some(Output::Value(value, version))) => self.pair(value, version),
            (Input::Read | Input::PlainRead, _) => {}
        }
    }

    /// Records that `version` has `value`. Conflicting pairs imply a history that is not linearizable.
    fn pair(&mut self, value: u64, version: i32) {
        self.values.entry(version).or_insert(value);
        self.versions.entry(value).or_insert(version);
    }

    /// Returns the reason a plain read that returned at `returned` cannot have seen this state, if any.
    fn doubt(&mut self, value: u64, version: i32, returned: u64) -> Option<String> {
        let Some(writer) = self.writers.get(&value) else {
            return Some("no client wrote that value".into());
        };
        if writer.invoked > returned {
            return Some("it was written later".into());
        }
        let possible = match (writer.returned, writer.input) {
            (Some((_, Output::Written(written))), _) => written == version,
            (Some(_), _) => return Some("that write was refused".into()),
            (None, Input::Create(_)) => version == 0,
            (None, Input::Swap(expected, _)) => version == expected + 1,
            (None, _) => version > 0,
        };
        self.pair(value, version);
        (!possible || self.values[&version] != value || self.versions[&value] != version)
            .then(|| format!("version {version} has another value"))
    }
}

/// Checks the history of a round against the final tree.
pub fn check_history(history: &[Request], tree: &Tree, root: &str) -> CheckResult {
    let mut judged = CheckResult::default();
    let mut keys: BTreeMap<u64, Vec<Operation<Input, Output>>> = BTreeMap::new();
    let there: BTreeMap<&str, (u64, i32)> = children(tree, root)
        .map(|(name, data, stat)| (name, (data.parse().unwrap_or(u64::MAX), stat.version)))
        .collect();
    let mut known: BTreeMap<u64, Versions> = BTreeMap::new();
    for request in history {
        known.entry(request.key).or_default().learn(request);
    }
    for (key, versions) in &mut known {
        if let Some(&(value, version)) = there.get(key.to_string().as_str()) {
            versions.pair(value, version);
        }
    }
    // The newest state of a key that a client has seen. No key is ever deleted.
    let mut seen: BTreeMap<(u32, u64), i32> = BTreeMap::new();
    for request in history {
        let seen = seen.entry((request.worker, request.key)).or_insert(-1);
        let shown = match request.returned {
            Some((_, Output::Written(version) | Output::Value(_, version))) => Some(version),
            Some((_, Output::NoNode)) => Some(-1),
            // The key exists at an unknown version.
            Some((_, Output::NodeExists | Output::BadVersion)) => Some((*seen).max(0)),
            None => None,
        };
        if let Some(version) = shown {
            if version < *seen {
                judged.violation(format!(
                    "register {}: client {} saw version {version} after {seen}: {request:?}",
                    request.key, request.worker
                ));
            }
            *seen = version.max(*seen);
        }
        if !matches!(request.input, Input::PlainRead) {
            let Request { input, invoked, returned, .. } = *request;
            keys.entry(request.key).or_default().push(Operation { input, invoked, returned });
            continue;
        }
        judged.checked += 1;
        if let Some((returned, Output::Value(value, version))) = request.returned
            && let Some(why) = known.entry(request.key).or_default().doubt(value, version, returned)
        {
            judged.violation(format!("register {}: {why}: {request:?}", request.key));
        }
    }
    let end = history.iter().filter_map(|request| Some(request.returned?.0.max(request.invoked))).max();
    for (key, mut operations) in keys {
        let last = match there.get(key.to_string().as_str()) {
            Some(&(value, version)) => Output::Value(value, version),
            None => Output::NoNode,
        };
        let end =
            end.unwrap_or(0).max(operations.iter().map(|operation| operation.invoked).max().unwrap_or(0));
        let last = Operation { input: Input::Read, invoked: end + 1, returned: Some((end + 2, last)) };
        operations.push(last);
        judged.checked += operations.len() as u64;
        match linearizability::check(&Register, &operations, MAX_STATES) {
            Verdict::Possible => {}
            Verdict::Impossible { explained } => judged.violation(format!(
                "register {key} is not linearizable: no order explains more than {explained} of {} requests",
                operations.len()
            )),
            Verdict::Undecided => judged.undecided += 1,
        }
    }
    judged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(worker: u32, input: Input, invoked: u64, returned: Option<(u64, Output)>) -> Request {
        Request { worker, key: 7, input, invoked, returned }
    }

    fn tree(value: u64, version: i32) -> Tree {
        crate::workload::tests::tree(&[("/r/7", &value.to_string(), version)])
    }

    #[test]
    fn the_final_tree_holds_the_last_write() {
        let history = [
            request(0, Input::Create(1), 0, Some((5, Output::Written(0)))),
            request(1, Input::Write(2), 6, Some((9, Output::Written(1)))),
            request(0, Input::Swap(0, 3), 10, Some((12, Output::BadVersion))),
            request(0, Input::Write(4), 13, None),
        ];
        for (value, version, good) in
            [(2, 1, true), (4, 2, true), (1, 0, false), (2, 2, false), (9, 2, false)]
        {
            let judged = check_history(&history, &tree(value, version), "/r");
            assert_eq!(judged.violations.is_empty(), good, "{value} {version}: {judged:?}");
        }
        assert!(!check_history(&history, &Tree::new(), "/r").violations.is_empty(), "it is gone");
    }

    #[test]
    fn a_plain_read_may_lag_but_not_go_back() {
        let written = [
            request(0, Input::Create(1), 0, Some((5, Output::Written(0)))),
            request(0, Input::Write(2), 6, Some((9, Output::Written(1)))),
        ];
        let plain = |worker| request(worker, Input::PlainRead, 10, Some((11, Output::Value(1, 0))));
        for (worker, good) in [(1, true), (0, false)] {
            let history = [&written[..], &[plain(worker)]].concat();
            assert_eq!(check_history(&history, &tree(2, 1), "/r").violations.is_empty(), good);
        }
        // A read after a sync does not lag.
        let stale = request(1, Input::Read, 10, Some((11, Output::Value(1, 0))));
        assert!(!check_history(&[&written[..], &[stale]].concat(), &tree(2, 1), "/r").violations.is_empty());
    }

    #[test]
    fn a_plain_read_does_not_lose_what_its_client_saw() {
        let none = |worker| request(worker, Input::PlainRead, 10, Some((11, Output::NoNode)));
        let exists = Some((5, Output::Written(0)));
        for (created, reader, good) in [(exists, 1, true), (exists, 0, false), (None, 0, true)] {
            let history = [request(0, Input::Create(1), 0, created), none(reader)];
            assert_eq!(check_history(&history, &tree(1, 0), "/r").violations.is_empty(), good, "{history:?}");
        }
        // The error code proves that the key exists.
        for (input, output) in
            [(Input::Create(2), Output::NodeExists), (Input::Swap(3, 2), Output::BadVersion)]
        {
            let history =
                [request(0, Input::Create(1), 0, exists), request(1, input, 6, Some((9, output))), none(1)];
            assert_eq!(check_history(&history, &tree(1, 0), "/r").violations.len(), 1, "{history:?}");
        }
    }

    #[test]
    fn a_plain_read_shows_what_a_version_had() {
        let written = [
            request(0, Input::Create(1), 0, Some((5, Output::Written(0)))),
            request(0, Input::Swap(0, 2), 6, Some((9, Output::Written(1)))),
            request(0, Input::Swap(0, 3), 10, Some((12, Output::BadVersion))),
            // Both outcomes are unknown. The read shows that both writes were applied.
            request(1, Input::Swap(1, 4), 13, None),
            request(2, Input::Write(5), 13, None),
            request(0, Input::Read, 20, Some((25, Output::Value(5, 3)))),
            request(0, Input::Swap(3, 6), 30, Some((35, Output::Written(4)))),
        ];
        let plain =
            |value, version| request(3, Input::PlainRead, 26, Some((28, Output::Value(value, version))));
        for (value, version, good) in [
            (1, 0, true),
            (2, 1, true),
            (4, 2, true),
            (5, 3, true),
            // Never written.
            (9, 1, false),
            (9, 2, false),
            (u64::MAX, 7, false),
            // Refused.
            (3, 1, false),
            // At another version, or another value's.
            (1, 1, false),
            (2, 0, false),
            (2, 2, false),
            (4, 3, false),
            (5, 2, false),
            (5, 0, false),
            // Not written yet.
            (6, 4, false),
        ] {
            let history = [&written[..], &[plain(value, version)]].concat();
            let judged = check_history(&history, &tree(6, 4), "/r");
            assert_eq!(judged.violations.is_empty(), good, "{value} {version}: {judged:?}");
        }
    }

    #[test]
    fn plain_reads_agree_with_each_other() {
        let history = |first: (u64, i32), second: (u64, i32)| {
            [
                request(0, Input::Create(1), 0, Some((5, Output::Written(0)))),
                request(0, Input::Write(2), 6, None),
                request(1, Input::Write(3), 6, None),
                request(2, Input::PlainRead, 10, Some((12, Output::Value(first.0, first.1)))),
                request(3, Input::PlainRead, 10, Some((12, Output::Value(second.0, second.1)))),
                request(4, Input::Write(4), 20, Some((25, Output::Written(3)))),
            ]
        };
        for (first, second, good) in [
            ((2, 1), (3, 2), true),
            ((3, 1), (3, 1), true),
            // One version, two values; and one value, two versions.
            ((2, 1), (3, 1), false),
            ((2, 1), (2, 2), false),
        ] {
            let judged = check_history(&history(first, second), &tree(4, 3), "/r");
            assert_eq!(judged.violations.is_empty(), good, "{first:?} {second:?}: {judged:?}");
        }
    }
}

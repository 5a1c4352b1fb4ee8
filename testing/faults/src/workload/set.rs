//! Znodes of unique names that are created and deleted, and lists of all of them.
//!
//! Guarantees: every list contains the elements created before it and not deleted. It contains no deleted element, and
//! deleted elements never reappear.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use ostler_testkit::linearizability::{self, Model, Operation, Verdict};
use ostler_types::{CreateMode, ErrorCode};
use serde::Serialize;

use super::CheckResult;
use crate::session::{Answer, Session};
use crate::trees::{Tree, children};

/// Maximum number of states to search for one element.
const MAX_STATES: usize = 100_000;

/// The operation on an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Input {
    Add,
    Remove,
    IsThere,
}

#[derive(Clone, Debug, Serialize)]
pub enum Request {
    /// A create or delete. `returned` holds the reply time and whether the change was applied.
    Change { element: String, input: Input, invoked: u64, returned: Option<(u64, bool)> },
    /// A listing of all elements.
    List { invoked: u64, returned: u64, elements: BTreeSet<String> },
}

pub type History = RefCell<Vec<Request>>;

/// Works until the round is over.
pub async fn work(mut session: Session<'_>, root: &str, worker: u32, history: &History) {
    let world = session.world;
    let mut mine = Vec::new();
    for number in 0.. {
        if world.is_over() {
            break;
        }
        match session.rng.u8(..50) {
            0 => {
                let call = session.read(async |client| client.get_children(root, false).await).await;
                if let Answer::Done((elements, _)) = call.answer {
                    let elements = elements.into_iter().collect();
                    let list = Request::List { invoked: call.invoked, returned: call.returned, elements };
                    history.borrow_mut().push(list);
                } else if let Answer::Refused(code) = call.answer {
                    super::expected(world, code);
                }
            }
            1..=20 if !mine.is_empty() => {
                let element: String = mine.swap_remove(session.rng.usize(..mine.len()));
                let path = format!("{root}/{element}");
                let call = session.call(async |client| client.delete(&path).await).await;
                note(&session, history, element, Input::Remove, call);
            }
            _ => {
                let element = format!("{worker}-{number}");
                let path = format!("{root}/{element}");
                let call = session
                    .call(async |client| client.create(&path, b"", CreateMode::Persistent).await.map(|_| ()))
                    .await;
                mine.push(element.clone());
                note(&session, history, element, Input::Add, call);
            }
        }
        session.rest(0..12).await;
    }
    session.close().await;
}

fn note(
    session: &Session<'_>,
    history: &History,
    element: String,
    input: Input,
    call: crate::session::Call<()>,
) {
    let returned = match call.answer {
        Answer::Done(()) => Some((call.returned, true)),
        Answer::Refused(ErrorCode::NodeExists | ErrorCode::NoNode) => Some((call.returned, false)),
        Answer::Refused(code) => return super::expected(session.world, code),
        Answer::NotSent => return,
        Answer::Unknown => None,
    };
    history.borrow_mut().push(Request::Change { element, input, invoked: call.invoked, returned });
}

struct Element;

impl Model for Element {
    type State = bool;
    type Input = Input;
    type Output = bool;

    fn initial(&self) -> bool {
        false
    }

    fn step(&self, is_there: &bool, input: &Input, output: Option<&bool>) -> Option<bool> {
        let (after, answer) = match input {
            Input::Add => (true, !is_there),
            Input::Remove => (false, *is_there),
            Input::IsThere => (*is_there, *is_there),
        };
        output.is_none_or(|output| *output == answer).then_some(after)
    }
}

/// Checks the history of a round against the final tree.
pub fn check_history(history: &[Request], tree: &Tree, root: &str) -> CheckResult {
    let mut judged = CheckResult::default();
    let mut elements: BTreeMap<&str, Vec<Operation<Input, bool>>> = BTreeMap::new();
    let mut lists = Vec::new();
    let mut end = 0;
    for request in history {
        match request {
            Request::Change { element, input, invoked, returned } => {
                let operation = Operation { input: *input, invoked: *invoked, returned: *returned };
                elements.entry(element).or_default().push(operation);
                end = end.max(*invoked).max(returned.map_or(0, |(at, _)| at));
            }
            Request::List { invoked, returned, elements } => {
                lists.push((
                    *invoked,
                    *returned,
                    elements.iter().map(String::as_str).collect::<BTreeSet<_>>(),
                ));
                end = end.max(*returned);
            }
        }
    }
    lists.push((end + 1, end + 2, children(tree, root).map(|(name, ..)| name).collect()));
    for (_, _, list) in &lists {
        for stranger in list.iter().filter(|&element| !elements.contains_key(element)) {
            judged.violation(format!("set: {stranger} exists but was refused or never requested"));
        }
    }
    for (element, mut operations) in elements {
        let asked = operations.iter().map(|operation| operation.invoked).min().unwrap_or(0);
        for (invoked, returned, list) in &lists {
            if *returned < asked {
                if list.contains(element) {
                    judged.violation(format!("set: {element} exists before it was requested"));
                }
                continue;
            }
            let returned = Some((*returned, list.contains(element)));
            operations.push(Operation { input: Input::IsThere, invoked: *invoked, returned });
        }
        judged.checked += operations.len() as u64;
        match linearizability::check(&Element, &operations, MAX_STATES) {
            Verdict::Possible => {}
            Verdict::Impossible { .. } => {
                let changes: Vec<_> =
                    operations.iter().filter(|operation| operation.input != Input::IsThere).collect();
                judged.violation(format!("set: {element} is unexpectedly present or missing: {changes:?}"));
            }
            Verdict::Undecided => judged.undecided += 1,
        }
    }
    judged
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(input: Input, invoked: u64, returned: Option<(u64, bool)>) -> Request {
        Request::Change { element: "a".into(), input, invoked, returned }
    }

    fn list(invoked: u64, elements: &[&str]) -> Request {
        let elements = elements.iter().map(|&element| element.to_owned()).collect();
        Request::List { invoked, returned: invoked + 1, elements }
    }

    fn is_good(history: &[Request], end: &[&str]) -> bool {
        let znodes: Vec<_> = end.iter().map(|name| (format!("/s/{name}"), "", 0)).collect();
        let znodes: Vec<_> =
            znodes.iter().map(|(path, data, version)| (path.as_str(), *data, *version)).collect();
        check_history(history, &crate::workload::tests::tree(&znodes), "/s").violations.is_empty()
    }

    #[test]
    fn an_added_element_stays_until_it_is_removed() {
        let added = change(Input::Add, 0, Some((5, true)));
        let removed = change(Input::Remove, 20, Some((25, true)));
        assert!(is_good(&[added.clone(), list(6, &["a"])], &["a"]));
        assert!(!is_good(&[added.clone(), list(6, &[])], &["a"]), "a list without it");
        assert!(!is_good(std::slice::from_ref(&added), &[]), "it is gone in the end");
        assert!(is_good(&[added.clone(), removed.clone(), list(22, &["a"]), list(30, &[])], &[]));
        assert!(!is_good(&[added.clone(), removed.clone(), list(30, &["a"])], &[]), "it came back");
        assert!(!is_good(&[added, removed], &["a"]), "it came back in the end");
    }

    #[test]
    fn an_unknown_change_happens_once_or_never() {
        let added = change(Input::Add, 0, None);
        for (lists, good) in
            [([list(10, &[]), list(20, &["a"])], true), ([list(10, &["a"]), list(20, &[])], false)]
        {
            let history = [vec![added.clone()], lists.to_vec()].concat();
            assert_eq!(is_good(&history, &["a"]), good);
        }
        // NodeExists for a create that was sent once means that it was applied twice.
        assert!(!is_good(&[change(Input::Add, 0, Some((5, false)))], &["a"]));
        assert!(!is_good(&[list(1, &["b"])], &["b"]), "nobody asked for it");
        assert!(!is_good(&[list(1, &["a"]), change(Input::Add, 10, None)], &["a"]), "not yet");
    }
}

//! Every request through the Rust client completes once, in order, and with its true outcome: a write reported as
//! applied is applied, and a write reported as not applied never is (`docs/reference/client.md`, "When the connection
//! ends", "Errors").

use std::collections::BTreeSet;

use ostler_client::{Error, ErrorCode, Outcome, Stat};
use ostler_wire::Response;
use ostler_wire::multi::OpResult;

use super::model::{self, Model};
use super::{CheckResult, violation};
use crate::client::RequestTag;
use crate::program::{Answer, ProgramRequest};

#[derive(Debug, Default)]
pub(crate) struct ClientAnswers {
    answered: BTreeSet<RequestTag>,
    /// Writes reported as not carried out.
    void: BTreeSet<RequestTag>,
    /// Znodes whose deletion was reported as not applied, and that no other client deletes.
    kept: BTreeSet<String>,
    pub(crate) checks: u64,
}

impl ClientAnswers {
    /// Checks the result of a request. `overtakes` is set if an earlier request is still pending, and `applied` is the
    /// request's zxid in the log.
    pub(crate) fn answered(
        &mut self,
        client: usize,
        asked: &ProgramRequest,
        answer: &Result<Answer, Error>,
        overtakes: bool,
        applied: Option<i64>,
        model: &Model,
    ) -> CheckResult {
        self.checks += 1;
        let is_servers = answer.as_ref().map_or_else(|error| error.code().is_some(), |_| true);
        if overtakes && is_servers {
            return violation!(
                ClientAnswers,
                "client {client} is answered {answer:?} before an earlier request"
            );
        }
        if let ProgramRequest::Delete { own: Some(path) } = asked {
            return self.deleted(client, path, answer, model);
        }
        if let ProgramRequest::Close { session: Some(session) } = asked
            && let Some(known) = model.sessions.get(session)
        {
            let is_true = match answer {
                Ok(_) => known.end.is_some(),
                Err(error) => {
                    error.outcome() == Outcome::Unknown || !known.end.is_some_and(|end| end.by_client)
                }
            };
            if !is_true {
                let end = known.end;
                return violation!(
                    ClientAnswers,
                    "client {client} closes {session} and receives {answer:?}: {end:?}"
                );
            }
        }
        let mark = asked.mark();
        if mark.is_some_and(|mark| !self.answered.insert(mark)) {
            return violation!(ClientAnswers, "client {client}: {mark:?} is answered again, {answer:?}");
        }
        match (answer, mark) {
            (Ok(Answer::Wrote(zxid)), Some(mark)) => is_there(client, mark, *zxid, applied),
            (Ok(Answer::Znode { path, data, stat }), _) => {
                let there = model.znodes.at(path, stat.mzxid.0);
                let is_true = there.is_some_and(|there| {
                    there.stat.czxid == stat.czxid
                        && data.as_ref().is_none_or(|data| data[..] == *there.bytes())
                });
                if !is_true {
                    return violation!(
                        ClientAnswers,
                        "client {client} receives the result that {path} is {data:?} {stat:?}, where it is {there:?}"
                    );
                }
                mark.map_or(Ok(()), |mark| is_there(client, mark, stat.czxid.0, applied))
            }
            (Ok(_), _) | (Err(_), None) => Ok(()),
            (Err(error), Some(mark)) => self.failed(client, mark, error, applied, model),
        }
    }

    /// Checks that a read does not reflect any of the `later` writes of its client.
    pub(crate) fn is_in_order(
        read: RequestTag,
        stat: &Stat,
        mut later: impl Iterator<Item = (RequestTag, i64)>,
    ) -> CheckResult {
        let shown = stat.mzxid.max(stat.pzxid).0;
        match later.find(|&(_, zxid)| zxid <= shown) {
            Some((write, zxid)) => violation!(
                ClientAnswers,
                "the read {read:?} shows {shown:#x}, and the later write {write:?} is {zxid:#x}"
            ),
            None => Ok(()),
        }
    }

    /// Checks the reported outcome of deleting an existing znode that no other client deletes.
    fn deleted(
        &mut self,
        client: usize,
        path: &str,
        answer: &Result<Answer, Error>,
        model: &Model,
    ) -> CheckResult {
        let is_there = model.znodes.at(path, model.zxid).is_some();
        let is_true = match answer {
            Ok(_) => !is_there,
            Err(Error::Server { code: ErrorCode::NoNode, .. }) => false,
            Err(error) => match error.outcome() {
                Outcome::NotCarriedOut => {
                    self.kept.insert(path.to_owned());
                    is_there
                }
                Outcome::Unknown => true,
                Outcome::CarriedOut => false,
            },
        };
        if is_true {
            return Ok(());
        }
        let state = if is_there { "there" } else { "gone" };
        violation!(ClientAnswers, "client {client} deletes {path} and receives {answer:?}: it is {state}")
    }

    /// Checks at the end that the znodes reported as not deleted exist.
    pub(crate) fn finish(&self, model: &Model) -> CheckResult {
        match self.kept.iter().find(|path| model.znodes.at(path, model.zxid).is_none()) {
            Some(path) => {
                violation!(ClientAnswers, "{path} is missing although its delete was reported as not applied")
            }
            None => Ok(()),
        }
    }

    fn failed(
        &mut self,
        client: usize,
        mark: RequestTag,
        error: &Error,
        applied: Option<i64>,
        model: &Model,
    ) -> CheckResult {
        match error.outcome() {
            // The log may contain a failed transaction.
            Outcome::NotCarriedOut if error.code().is_some() => {
                let done = applied.and_then(|zxid| model.transactions.get(&zxid));
                match done.filter(|done| !has_failed(&done.answer)) {
                    Some(done) => violation!(
                        ClientAnswers,
                        "client {client} receives the result that {mark:?} failed, {error}, where it gave {:?}",
                        done.answer
                    ),
                    None => Ok(()),
                }
            }
            Outcome::NotCarriedOut => {
                self.void.insert(mark);
                match applied {
                    Some(zxid) => self.applied(mark, zxid),
                    None => Ok(()),
                }
            }
            // The outcome of this operation is unknown, so any result is valid.
            Outcome::Unknown => Ok(()),
            Outcome::CarriedOut => {
                violation!(ClientAnswers, "client {client} cannot read an answer: {error}")
            }
        }
    }

    /// Checks a request that appears in the history.
    pub(crate) fn applied(&self, mark: RequestTag, zxid: i64) -> CheckResult {
        if self.void.contains(&mark) {
            return violation!(
                ClientAnswers,
                "{mark:?} was reported as not applied, but is applied with {zxid:#x}"
            );
        }
        Ok(())
    }
}

fn is_there(client: usize, mark: RequestTag, zxid: i64, applied: Option<i64>) -> CheckResult {
    if applied == Some(zxid) {
        return Ok(());
    }
    violation!(
        ClientAnswers,
        "client {client} receives the result that {mark:?} is {zxid:#x}, where it is {applied:x?}"
    )
}

fn has_failed(answer: &model::Answer) -> bool {
    match answer {
        Ok(Response::Multi { results }) => {
            results.iter().any(|result| matches!(result, OpResult::Error(code) if *code != 0))
        }
        Ok(_) => false,
        Err(_) => true,
    }
}

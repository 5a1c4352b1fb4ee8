//! The response to a write matches its own transaction: it has that transaction's zxid, and the result that the model
//! computes (invariants 6 and 10a).

use ostler_types::AuthId;
use ostler_wire::{OpCode, Response};

use super::access::Access;
use super::model::{Answer, Model, NO_AUTH};
use super::{CheckResult, violation};
use crate::server::SESSION_TIMEOUT_MS;

/// A request and its response.
#[derive(Debug)]
pub(crate) struct Answered<'a> {
    pub(crate) client: usize,
    pub(crate) session: ostler_types::SessionId,
    pub(crate) who: &'a [AuthId],
    /// The operation whose response has the same layout.
    pub(crate) op: OpCode,
    /// The opcode on the wire.
    pub(crate) code: i32,
    pub(crate) body: &'a [u8],
    pub(crate) zxid: i64,
    pub(crate) answer: Answer,
}

#[derive(Debug, Default)]
pub(crate) struct Answers {
    pub(crate) checks: u64,
}

impl Answers {
    /// Checks the session timeout that a handshake has negotiated.
    pub(crate) fn negotiated(&mut self, client: usize, asked_ms: u32, granted_ms: i32) -> CheckResult {
        self.checks += 1;
        let due = asked_ms.clamp(*SESSION_TIMEOUT_MS.start(), *SESSION_TIMEOUT_MS.end());
        if u32::try_from(granted_ms) == Ok(due) {
            return Ok(());
        }
        violation!(
            Answers,
            "client {client} asks for a timeout of {asked_ms} ms and is given {granted_ms}, not {due}"
        )
    }

    pub(crate) fn check(
        &mut self,
        answered: &Answered<'_>,
        model: &Model,
        access: &mut Access,
    ) -> CheckResult {
        let Answered { client, session, who, op, code, body, zxid, answer } = answered;
        self.checks += 1;
        let Some(transaction) = model.transactions.get(zxid) else {
            return violation!(
                Answers,
                "client {client}'s {op:?} is answered with zxid {zxid:#x}, which belongs to no write"
            );
        };
        if (transaction.session, transaction.op, &transaction.body[..]) != (*session, *code, *body) {
            return violation!(
                Answers,
                "client {client}'s {op:?} is answered with zxid {zxid:#x}, which is another request's"
            );
        }
        access.asked_by(*client, *zxid, &transaction.who, who)?;
        let text = || {
            format!(
                "client {client}'s {op:?} of zxid {zxid:#x} is answered {answer:?}, but the model has {:?}",
                transaction.answer
            )
        };
        if transaction.answer == Err(NO_AUTH) || *op == OpCode::SetAcl {
            access.answered(answer, &transaction.answer, text)?;
        }
        match (answer, &transaction.answer) {
            (answer, due) if answer == due => Ok(()),
            (Ok(Response::Path { .. }), Ok(Response::Path { .. })) => violation!(Sequential, "{}", text()),
            (Ok(Response::Multi { .. }), _) => violation!(Multi, "{}", text()),
            _ => violation!(Answers, "{}", text()),
        }
    }
}

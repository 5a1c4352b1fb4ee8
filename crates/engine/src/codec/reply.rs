//! Encodes the replies to writes.

use ostler_tree::{KeeperResult, MultiResult, OpResult, WriteOutcome};
use ostler_types::{ErrorCode, Stat, Xid, Zxid};
use ostler_wire::keeper::KeeperOp;
use ostler_wire::{ReplyHeader, ReplyWriter, frame};

/// Appends the reply for a write. `code` maps errors to their wire codes.
pub(crate) fn encode_result(
    out: &mut Vec<u8>,
    xid: Xid,
    zxid: Zxid,
    result: &Result<OpResult, ErrorCode>,
    code: impl Fn(ErrorCode) -> i32,
) {
    let result = match result {
        Ok(result) => result,
        Err(error) => {
            ReplyWriter::begin_with_code(out, xid, zxid, code(*error));
            return;
        }
    };
    let mut reply = ReplyWriter::begin(out, xid, zxid, None);
    match result {
        OpResult::Created { path, stat: None } => reply.path(path),
        OpResult::Created { path, stat: Some(stat) } => reply.path_and_stat(path, stat),
        OpResult::Deleted | OpResult::Checked => {}
        OpResult::Keeper(result) => {
            if let (_, Some(path)) = of_keeper(result) {
                reply.path(path);
            }
        }
        OpResult::DataSet(stat) | OpResult::AclSet(stat) => reply.stat(stat),
        OpResult::Config { data, stat } => reply.data_and_stat(Some(data.as_bytes()), stat),
        OpResult::Multi(results) => reply.multi(|out| {
            for result in results {
                match result {
                    MultiResult::Done(OpResult::Created { path, stat: None }) => out.create(path),
                    MultiResult::Done(OpResult::Created { path, stat: Some(stat) }) => {
                        out.create2(path, stat);
                    }
                    MultiResult::Done(OpResult::Deleted) => out.delete(),
                    MultiResult::Done(OpResult::DataSet(stat)) => out.set_data(stat),
                    MultiResult::Done(OpResult::Checked) => out.check(),
                    MultiResult::Done(OpResult::Keeper(result)) => {
                        let (op, path) = of_keeper(result);
                        out.keeper(op, path);
                    }
                    MultiResult::Done(OpResult::AclSet(_) | OpResult::Config { .. } | OpResult::Multi(_)) => {
                        unreachable!("a multi holds neither setACL, reconfig nor multi")
                    }
                    MultiResult::RolledBack => out.error(None),
                    MultiResult::Failed(error) => out.error_code(code(*error)),
                }
            }
        }),
    }
}

/// Converts the result of a subtree restore into the result of the setData that requested it: the error, or a Stat that
/// contains only the zxid.
pub(crate) fn to_restore_result(
    result: Result<OpResult, ErrorCode>,
    zxid: Zxid,
) -> Result<OpResult, ErrorCode> {
    let results = match result? {
        OpResult::Multi(results) => results,
        other => return Ok(other),
    };
    let failed = results.iter().find_map(|result| match result {
        MultiResult::Failed(error) => Some(*error),
        MultiResult::Done(_) | MultiResult::RolledBack => None,
    });
    failed.map_or(Ok(OpResult::DataSet(Stat { mzxid: zxid, ..Stat::default() })), Err)
}

/// Returns the opcode and the path for a Keeper result.
fn of_keeper(result: &KeeperResult) -> (KeeperOp, Option<&str>) {
    match result {
        KeeperResult::CheckedNotExists => (KeeperOp::CheckNotExists, None),
        KeeperResult::Exists(path) => (KeeperOp::CreateIfNotExists, Some(&**path)),
        KeeperResult::RemovedRecursive => (KeeperOp::RemoveRecursive, None),
        KeeperResult::CheckedStat => (KeeperOp::CheckStat, None),
        KeeperResult::TriedRemove => (KeeperOp::TryRemove, None),
    }
}

/// Builds the outcome of a write that is retained for its client (5d). This is replicated state, so every server must
/// produce the same bytes.
pub(crate) fn outcome(xid: Xid, zxid: Zxid, result: &Result<OpResult, ErrorCode>) -> WriteOutcome {
    let error = match result {
        Ok(OpResult::Multi(results)) => results.iter().find_map(|result| match result {
            MultiResult::Failed(error) => Some(*error),
            MultiResult::Done(_) | MultiResult::RolledBack => None,
        }),
        Ok(_) => None,
        Err(error) => Some(*error),
    };
    let mut reply = Vec::new();
    encode_result(&mut reply, xid, zxid, result, ErrorCode::code);
    let body = &reply[frame::LENGTH_BYTES + ReplyHeader::BYTES..];
    WriteOutcome { xid, zxid, error: error.map_or(0, ErrorCode::code), reply: Some(body.into()) }
}

/// Replaces `error` by `code` in the body of the reply to a failed multi.
pub(crate) fn translate_failure(body: &mut [u8], error: i32, code: i32) {
    // Each result has the opcode, the `done` flag, and its error code twice.
    for result in body.as_chunks_mut::<13>().0 {
        for field in result[5..].as_chunks_mut().0.iter_mut().filter(|field| **field == error.to_be_bytes()) {
            *field = code.to_be_bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_translated_failure_equals_the_reply_in_keepers_codes() {
        let (error, code) = (ErrorCode::QuotaExceeded, ostler_wire::keeper::error_code);
        let later = MultiResult::Failed(ErrorCode::RuntimeInconsistency);
        let result = Ok(OpResult::Multi(vec![MultiResult::RolledBack, MultiResult::Failed(error), later]));
        let mut body = outcome(Xid(1), Zxid(2), &result).reply.unwrap();
        translate_failure(&mut body, error.code(), code(error));
        let mut expected = Vec::new();
        encode_result(&mut expected, Xid(1), Zxid(2), &result, code);
        assert!(expected.ends_with(&body) && code(error) != error.code());
    }

    #[test]
    fn a_create2_in_a_multi_is_answered_as_one_by_itself() {
        let body = |result| outcome(Xid(1), Zxid(2), &Ok(result)).reply.unwrap();
        let stat = Some(Stat { czxid: Zxid(2), ..Stat::default() });
        let created = OpResult::Created { path: "/a".into(), stat };
        // Each header has the opcode, the `done` flag and the error code.
        let (header, end) = ([0, 0, 0, 15, 0, 0, 0, 0, 0], [255, 255, 255, 255, 1, 255, 255, 255, 255]);
        let expected = [&header[..], &body(created.clone())[..], &end[..]].concat();
        assert_eq!(body(OpResult::Multi(vec![MultiResult::Done(created)]))[..], expected[..]);
    }
}

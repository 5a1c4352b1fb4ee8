//! Uses the API that 0.6.0 added to the stable crates. Exit status 0: it compiles and works as it did.

use ostler_client::sasl::Login;
use ostler_diagnosis::{Circumstances, Denied, FailedHandshakes, Finding, FindingsBuilder, Listed};
use ostler_types::quorum::Quorum;
use ostler_types::time::{Millis, MonoTime};
use ostler_types::token_bucket::TokenBucket;
use ostler_types::{SessionId, Xid};
use ostler_wire::keeper::{ReadsWriter, Transport};
use ostler_wire::proxy::StatusDetails;
use ostler_wire::put_back::HIGH_COUNTERS;
use ostler_wire::xid_report::{self, HIGH_XID, XidReport};

fn main() {
    let mut bytes = Vec::new();
    XidReport::new(SessionId(1), Xid(2)).encode(&mut bytes);
    assert_eq!(bytes, b"\0\0\0\x10OSX\x01\0\0\0\0\0\0\0\x01\0\0\0\x02");
    assert!(bytes.starts_with(xid_report::PREFIX) && bytes.len() == xid_report::BYTES);
    let XidReport { session, xid, .. } = XidReport::decode(&bytes).unwrap();
    assert_eq!((session, xid), (SessionId(1), Xid(2)));
    assert!(xid_report::is_counted(Xid(HIGH_XID)) && !xid_report::is_counted(Xid::PING));
    assert_eq!((HIGH_XID, HIGH_COUNTERS), (2_000_000_000, 1));

    const OF_FOUR: Quorum = Quorum::of(4);
    assert_eq!((OF_FOUR.size(), OF_FOUR.is_met_by(2), OF_FOUR.is_met_without(1)), (3, false, true));
    assert!(Quorum::holds([1, 2, 3], |voter| voter > 1));
    assert_eq!(Quorum::reached(&mut [9, 1, 5]), Some(5));

    let start = MonoTime::default();
    let mut bucket = TokenBucket::full_at(start);
    bucket.take(10);
    bucket.refill(2, Millis(1), start + Millis(3));
    assert_eq!((bucket.missing(), bucket.filled_at()), (4, start + Millis(3)));
    assert_eq!(bucket.refilled_to(0, 2), start + Millis(5));

    Login::password("ann", "made-up").check("localhost").unwrap();
    assert!(findings(&[]).is_empty());
}

fn findings(sessions: &[Listed]) -> Vec<Finding> {
    let mut builder = FindingsBuilder::default();
    sessions.iter().for_each(|listed| builder.add(listed));
    builder.finish(0)
}

fn wire<'a>(writer: &'a ReadsWriter<'_>, transport: &Transport, details: StatusDetails) -> (&'a [u8], bool, bool) {
    (writer.since(0), transport.has_long_xids(), details.takes_xid_reports)
}

fn diagnosis(circumstances: Circumstances) -> Option<()> {
    let Denied { requests, operation, path, until_ms, .. } = circumstances.denied?;
    let _: (u64, String, String, i64) = (requests, operation, path, until_ms);
    let FailedHandshakes { server, cause, first_ms, until_ms, .. } = circumstances.failed_handshakes?;
    let _: (i64, String, i64, i64) = (server, cause, first_ms, until_ms);
    Some(())
}

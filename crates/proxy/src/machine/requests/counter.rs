//! Follows the client's request counter, and decides when its server is told.

use ostler_types::Xid;
use ostler_types::time::{Millis, MonoTime};
use ostler_wire::xid_report::{HIGH_XID, XidReport, is_counted};
use ostler_wire::{OpCode, RequestHeader};

use crate::machine::Relay;

const REPORT_INTERVAL: Millis = Millis(1_000);
/// A change above these bits is reported at once, so that a fast client's last xids are not missed.
const STEP_BITS: u32 = 16;

#[derive(Default)]
pub(super) struct Counter {
    newest: i32,
    reported: i32,
    due: MonoTime,
}

impl Counter {
    /// ClickHouse gives the close of its session the largest xid.
    #[inline]
    pub(super) fn count(&mut self, header: RequestHeader) {
        if is_counted(header.xid) && header.op != OpCode::CloseSession.code() {
            self.newest = header.xid.0;
        }
    }
}

impl Relay {
    /// Returns a report while the counter is high, and one more after it has wrapped. Ostler's client wraps by design.
    #[inline]
    pub fn take_xid_report(&mut self, now: MonoTime) -> Option<XidReport> {
        let Counter { newest, reported, due } = self.requests.counter;
        if newest.max(reported) < HIGH_XID
            || self.traits.queries_outcomes
            || now < due && (newest ^ reported) >> STEP_BITS == 0
        {
            return None;
        }
        self.requests.counter = Counter { newest, reported: newest, due: now + REPORT_INTERVAL };
        Some(XidReport::new(self.session()?, Xid(newest)))
    }
}

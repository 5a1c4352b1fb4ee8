//! Uses the API that 0.5.0 added to `ostler-wire` and `ostler-diagnosis`. Exit status 0: it compiles and works as it did.

use ostler_diagnosis::events::Observer;
use ostler_diagnosis::{Circumstances, LimitReached};
use ostler_types::{Generation, SessionId, Zxid};
use ostler_wire::connect::{self, OSTLER_CLIENT};
use ostler_wire::fence::{Fence, Fenced, UNSOLICITED_ZXID};
use ostler_wire::host_report::{self, HostReport};
use ostler_wire::proxy::StatusDetails;

fn main() {
    let mut bytes = Vec::new();
    HostReport::new(SessionId(1), Generation(2), Some(false)).encode(&mut bytes);
    assert_eq!(bytes, b"\0\0\0\x15OSH\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x02\x02");
    assert!(bytes.starts_with(host_report::PREFIX) && bytes.len() == host_report::BYTES);
    let HostReport { session, generation, host_answers, .. } = HostReport::decode(&bytes).unwrap();
    assert_eq!((session, generation, host_answers), (SessionId(1), Generation(2), Some(false)));
    assert_eq!((host_report::host_code(Some(true)), host_report::host_answers(0)), (1, None));
    assert_eq!(Fence { since: Generation(3), takes_early_response: true }.generation(), Some(Generation(3)));
    assert_eq!((UNSOLICITED_ZXID, connect::OSTLER_SECRET_PREFIX), (Zxid(-1), b"ostl"));
    assert!(connect::is_ostler_client(SessionId(0), Some(&OSTLER_CLIENT)));
    assert!(!connect::is_ostler_secret(&[0; 16]));
}

fn fences(frame: &mut Vec<u8>, details: StatusDetails) -> (Option<Fence>, Option<Fenced>, bool) {
    Fence::default().append_to(frame);
    Fenced { is_attaching: true }.append_to(frame, 0);
    (Fence::find(frame), Fenced::find(frame), details.takes_host_reports)
}

fn diagnosis(observer: &mut Observer, circumstances: Circumstances) -> Option<bool> {
    observer.drained(true, 0);
    let LimitReached { tenant, requests, first_ms, until_ms, .. } = circumstances.limit_reached?;
    let _: (Option<String>, u32, i64, i64) = (tenant, requests, first_ms, until_ms);
    circumstances.host_answers
}

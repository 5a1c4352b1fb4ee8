//! Uses the API that 0.4.0 added to the stable crates. Exit status 0: it compiles and works as it did.

use std::borrow::Cow;
use std::fmt::Debug;
use std::ops::Range;

use ostler_diagnosis::events::{Journal, Kind, LostSession, Observer, Slowdown};
use ostler_diagnosis::load::Limits;
use ostler_diagnosis::{Circumstances, Diagnosis, FullRecord, Life, Record, diagnose_with, health};
use ostler_types::text::is_hidden;
use ostler_types::{Acl, Generation, SessionId, Xid, Zxid};
use ostler_wire::inquiry::{self, Inquiry};
use ostler_wire::keeper::{Read, ReadsWriter};
use ostler_wire::proxy::{ReplyWindow, Status, StatusDetails, WatchModes};
use ostler_wire::{DecodeError, changes, connect, jute};

fn main() {
    let mut asked = Inquiry::default();
    (asked.session, asked.password, asked.timeout_ms) = (SessionId(1), b"made up", 30_000_u32);
    (asked.position, asked.written_in, asked.answered_through) = (Zxid(2), Generation(3), Zxid(4));
    (asked.writes, asked.watches) = (vec![Xid(5)], Some(vec![(WatchModes::DATA, Cow::Borrowed("/a"))]));
    let mut bytes = Vec::new();
    asked.encode(&mut bytes);
    assert!(Inquiry::decode(&bytes.strip_prefix(b"\0\0\0\x04OSQ\x01").unwrap()[4..]).unwrap() == asked);
    assert_eq!((inquiry::PREFIX, inquiry::MAX_BYTES), (b"\0\0\0\x04OSQ\x01", 32_768));
    assert_eq!((inquiry::CONFIRMED, inquiry::DECLINED), (b"\0\0\0\x01\x01", b"\0\0\0\x01\0"));
    assert_eq!(&connect::OSTLER_CLIENT, b"ostler client v1");
    assert_eq!(changes::DELETION_PREFIX, "/zookeeper/ostler/deletion/");
    assert_eq!(changes::RECENT_DELETION_PREFIX, "/zookeeper/ostler/recent-deletion/");
    assert_eq!(['a', '\n', '\u{202e}'].map(is_hidden), [false, true, true]);
    assert_eq!(health::listed(["1", "2", "3"].map(String::from).into()), "1, 2 and 3");
    let mut circumstances = Circumstances::default();
    assert!(circumstances.is_empty());
    (circumstances.proxy, circumstances.outage_ms) = (Some(String::from("failed")), Some(1_u32));
    assert!(!circumstances.is_empty());
}

fn value<T: Clone + Debug + Default + Eq + Send + Sync + 'static>() {}
fn plain<T: Copy + Debug + Eq + Send + Sync + 'static>() {}

fn traits() {
    value::<(Circumstances, Slowdown, StatusDetails)>();
    plain::<(ReplyWindow, StatusDetails)>();
}

fn sessions(record: Record, circumstances: Circumstances) -> Option<(Diagnosis, LostSession)> {
    let full = FullRecord::new(record, circumstances);
    let _: (&Record, &Circumstances) = (&full.record, &full.circumstances);
    let (life, circumstances) = Life::with_circumstances(String::new(), vec![full])?;
    Some((diagnose_with(&life, &circumstances), LostSession::with_circumstances(&life, &circumstances)?))
}

fn events(observer: &mut Observer, journal: &mut Journal, limits: Option<Limits>) -> Vec<Range<i64>> {
    let _: ([Kind; 3], &str) = ([Kind::SlowService, Kind::LeaderTransferred, Kind::TenantRefused], health::DRAINED);
    observer.transferred(1_i64, 2_u64, String::new(), false, 3_i64);
    observer.slowdowns(&[Slowdown::default()], 4_i64);
    observer.refused(journal, "tenant", 5_u64, limits);
    journal.outages()
}

fn slowdown(it: Slowdown) -> (String, [bool; 3], u64, [String; 3], Vec<i64>) {
    let flags = [it.is_same(&it), it.delays_requests, it.is_severe];
    (it.condition(), flags, it.duration_ms, [it.cause, it.figures, it.remedy], it.disks)
}

fn proxy(payload: &[u8], out: &mut Vec<u8>) -> Option<(u32, u8, [bool; 2], Option<u32>, u32)> {
    let ReplyWindow(window) = ReplyWindow::find(payload)?;
    ReplyWindow(window).append_to(out, 0);
    let it: StatusDetails = Status::decode_with_details(payload).ok()?.1?;
    it.append_to(out, 0);
    Some((window, it.voters, [it.is_voter, it.is_degraded], it.spare_connections, it.link_delay_ms))
}

fn keeper<'a>(reader: &mut jute::Reader<'a>, writer: &mut ReadsWriter<'_>, acl: &[Acl]) -> Result<Read<'a>, DecodeError> {
    writer.acl(acl);
    Read::decode(4, reader)
}

//! The part of a proxy, a host or an outage in an expiry.

use std::ops::Range;

use ostler_wire::host_report::HostReport;

use super::*;

const SESSION: SessionId = SessionId(1);
/// The time at which the session's connection is found to have failed.
const FAILED_MS: u64 = 10_000;

/// A status connection: its address, the period of its polls, their interval, and the time of its close.
type Polls = (&'static str, Range<u64>, u64, Option<u64>);

const HEALTHY: Polls = ("10.0.0.7:1", 0..u64::MAX, 200, None);
const IDLE: Polls = ("10.0.0.7:2", 0..u64::MAX, 2_000, None);
const KILLED: Polls = ("[::ffff:10.0.0.7]:3", 0..FAILED_MS, 200, Some(FAILED_MS));
const FROZEN: Polls = ("10.0.0.7:4", 0..9_000, 200, None);

/// Records the failure of a connection from 10.0.0.7. The server does not run during `stall`.
fn failed(client: ClientKind, finding: Finding, all: &[Polls], stall: Range<u64>) -> Recorder {
    let recorder = recorder(10);
    connect(&recorder, 1, 1, MonoTime(1_000));
    recorder.classified(SESSION, Generation(1), client);
    for now in (1_100..20_000).step_by(100).filter(|now| !stall.contains(now)) {
        recorder.observe(MonoTime(now), T0 + now as i64);
        for (peer, period, interval, closed) in all {
            if period.contains(&now) && now % interval == 0 {
                recorder.polled(peer.parse().unwrap(), MonoTime(now));
            }
            if *closed == Some(now) {
                recorder.polling_ended(peer.parse().unwrap(), MonoTime(now));
            }
        }
        // The close of the connection repeats its finding.
        if now == FAILED_MS || now == 17_000 {
            recorder.assessed(SESSION, Generation(1), finding, Millis::ZERO);
        }
    }
    recorder
}

fn judged(client: ClientKind, finding: Finding, all: &[Polls], stall: Range<u64>) -> ProxyVerdict {
    let recorder = failed(client, finding, all, stall);
    let (evidence, mut bytes) = (recorder.evidence(SESSION, Generation(1)).unwrap(), Vec::new());
    evidence.put(&mut bytes);
    assert_eq!(Evidence::read(&mut &bytes[..]).unwrap(), evidence);
    evidence.proxy
}

#[test]
fn a_proxy_is_at_fault_if_its_status_connection_fails_too() {
    use Finding::{Gone, NotReading, Silent, Stopped};
    use ProxyVerdict::{Failed, NotAtFault, Undecided};
    let stopped = ("10.0.0.7:5", 0..11_000, 200, Some(11_000));
    let killed_later = ("10.0.0.7:5", 0..13_000, 200, Some(13_000));
    let reloaded = ("10.0.0.7:5", 0..8_000, 200, Some(8_000));
    let resumed = ("10.0.0.7:4", 14_000..u64::MAX, 200, None);
    let successor = ("10.0.0.7:6", 10_200..u64::MAX, 200, None);
    let elsewhere = ("10.0.0.8:1", 0..FAILED_MS, 200, Some(FAILED_MS));
    for (finding, polls, expected) in [
        (Gone, vec![KILLED], Failed),
        (Gone, vec![stopped], Failed),
        (Gone, vec![KILLED, HEALTHY], Undecided),
        (Gone, vec![KILLED, FROZEN], Failed),
        (Gone, vec![KILLED, successor], Undecided),
        (Gone, vec![HEALTHY, elsewhere, reloaded.clone()], NotAtFault),
        (Gone, vec![killed_later.clone()], NotAtFault),
        (Gone, vec![], Undecided),
        (Silent, vec![FROZEN, IDLE], Failed),
        (Silent, vec![FROZEN, resumed], Failed),
        (NotReading, vec![FROZEN], Failed),
        (Silent, vec![HEALTHY, IDLE, reloaded], NotAtFault),
        (Silent, vec![killed_later], NotAtFault),
        (Silent, vec![FROZEN, HEALTHY], Undecided),
        (Silent, vec![IDLE], Undecided),
        (Stopped, vec![KILLED], NotAtFault),
    ] {
        assert_eq!(
            judged(ClientKind::Proxied(None), finding, &polls, 0..0),
            expected,
            "{finding:?} {polls:?}"
        );
    }
    assert_eq!(judged(ClientKind::Direct, Gone, &[KILLED], 0..0), NotAtFault);
}

#[test]
fn a_stall_of_the_server_is_not_a_silence_of_the_proxy() {
    let verdict = judged(ClientKind::Proxied(None), Finding::Silent, &[HEALTHY], 10_100..12_000);
    assert_eq!(verdict, ProxyVerdict::NotAtFault);
}

#[test]
fn an_outage_belongs_to_an_expiry_unless_the_client_was_heard_after_it() {
    let recorder = recorder(10);
    recorder.set_outages(vec![T0 - 90_000..T0 - 80_000, T0..T0 + 23_000]);
    for (session, heard_ms, expected) in [(1, 23_500, Some(23_000)), (2, 40_000, None), (3, -20_000, None)] {
        let evidence = Evidence { finding: Finding::Restarted, ..Evidence::default() };
        let (cause, last_heard_ms) = (Some(EndCause::Expired), T0 + heard_ms);
        let end = Ended { cause, last_heard_ms, ..Ended::unknown(last_heard_ms + 9_000) };
        recorder.ended(SessionId(session), end.with_details(Some(evidence), Vec::new()));
        let record = described(&recorder, session).unwrap();
        assert_eq!(record["circumstances"]["outage_ms"].as_u64(), expected, "{session}");
        assert!(record["end"]["evidence"]["stalled_ms"].is_null());
    }
}

#[test]
fn a_verdict_leaves_the_finding_as_earlier_releases_know_it() {
    let recorder = recorder(10);
    let evidence = Evidence { finding: Finding::Gone, proxy: ProxyVerdict::Failed, ..Evidence::default() };
    let end = Ended { cause: Some(EndCause::Expired), ..Ended::unknown(T0) };
    recorder.ended(SESSION, end.with_details(Some(evidence), Vec::new()));
    let record = described(&recorder, 1).unwrap();
    assert_eq!(record["end"]["evidence"]["finding"], "client_gone");
    assert_eq!(record["circumstances"]["proxy"], "failed");
}

#[test]
fn a_probe_counts_for_the_process_that_fell_silent_and_ends_with_the_silence() {
    let (proxied, all) = (ClientKind::Proxied(None), [None, Some(true), Some(false)]);
    let routes: [(ClientKind, &[Polls], &str); 5] = [
        (ClientKind::Direct, &[], "10.0.0.7"),
        (proxied, &[HEALTHY], "::ffff:10.0.0.7"),
        (proxied, &[HEALTHY], "10.0.0.8"),
        (proxied, &[FROZEN], "10.0.0.7"),
        (proxied, &[], "10.0.0.7"),
    ];
    for (peer, reported) in all.into_iter().flat_map(|peer| all.map(|reported| (peer, reported))) {
        let expected = [peer, reported.filter(|_| peer == Some(true)), None, peer, None];
        for ((client, polls, sender), expected) in routes.into_iter().zip(expected) {
            let recorder = failed(client, Finding::Silent, polls, 0..0);
            recorder.probed(SESSION, Generation(1), peer);
            recorder.proxy_probed(sender.parse().unwrap(), HostReport::new(SESSION, Generation(1), reported));
            recorder.probed(SESSION, Generation(2), Some(false));
            let (evidence, mut bytes) = (recorder.evidence(SESSION, Generation(1)).unwrap(), Vec::new());
            evidence.put(&mut bytes);
            assert_eq!(
                (evidence.host_answers, Evidence::read(&mut &bytes[..]).unwrap()),
                (expected, evidence)
            );

            for finding in [Finding::None, Finding::Silent] {
                recorder.assessed(SESSION, Generation(1), finding, Millis::ZERO);
            }
            assert_eq!(recorder.evidence(SESSION, Generation(1)).unwrap().host_answers, None);
        }
    }
}

#[test]
fn a_verdict_completes_the_evidence_of_an_expiry_once_in_any_order() {
    let evidence = Evidence { finding: Finding::Silent, ..Evidence::default() };
    let end = Ended { cause: Some(EndCause::Expired), attached: 1, ..Ended::unknown(T0) };
    let report = |recorder: &Recorder, answers| {
        recorder.proxy_probed("10.0.0.7".parse().unwrap(), HostReport::new(SESSION, Generation(1), answers));
    };
    for first in 0..3 {
        let own = failed(ClientKind::Proxied(None), Finding::Silent, &[HEALTHY], 0..0);
        for step in first..first + 3 {
            assert_eq!(own.decided_evidence(SESSION), None);
            own.take_assessed();
            match step % 3 {
                0 => _ = own.ended(SESSION, end.clone().with_details(Some(evidence), Vec::new())),
                1 => own.probed(SESSION, Generation(1), Some(true)),
                _ => report(&own, Some(false)),
            }
        }
        report(&own, Some(true));
        assert_eq!(own.take_assessed(), [(SESSION, Generation(1))]);
        let restarted = recorder(10);
        restarted.load(&own.save(MonoTime(20_000))).unwrap();
        assert_eq!(described(&restarted, 1).unwrap()["circumstances"]["host_answers"], false);
    }
}

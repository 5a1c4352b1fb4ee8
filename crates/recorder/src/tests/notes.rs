use ostler_tree::EphemeralParent;

use super::*;

const SESSION: SessionId = SessionId(1);

fn close(recorder: &Recorder, generation: u64, end: ConnectionEnd, silent_ms: u64, at: u64) {
    recorder.disconnected(SESSION, Generation(generation), end, Millis(silent_ms), MonoTime(at));
}

fn notes(recorder: &Recorder) -> Value {
    end(recorder, 1, T0);
    described(recorder, 1).unwrap()["notes"].take()
}

#[test]
fn a_large_reply_counts_only_if_the_client_disconnects_because_of_it() {
    // The reply is sent at 2,000. Then the client is heard, and disconnects.
    for (heard, closed, is_rejected) in [(2_000, 2_010, true), (2_500, 2_600, false), (2_000, 4_100, false)] {
        let recorder = recorder(10);
        connect(&recorder, 1, 1, MonoTime(1_000));
        recorder.large_reply(
            SESSION,
            Generation(1),
            LargePacket::new(8, b"/a\n", 1_270_000),
            MonoTime(2_000),
        );
        close(&recorder, 1, ConnectionEnd::SocketError, closed - heard, closed);
        let expected =
            json!({ "operation": "getChildren", "path": "/a?", "bytes": 1_270_000, "at_ms": T0 + 1_010 });
        assert_eq!(notes(&recorder)["rejected_reply"] == expected, is_rejected, "{heard} {closed}");
    }
}

#[test]
fn only_working_connections_count_as_displaced_and_a_long_gap_starts_a_new_series() {
    let recorder = recorder(10);
    for (generation, (silent_ms, at)) in (1..).zip([(0, 2_000), (0, 70_000), (6_000, 71_000), (100, 72_000)])
    {
        connect(&recorder, 1, generation, MonoTime(1_000));
        close(&recorder, generation, ConnectionEnd::Moved, silent_ms, at);
    }
    assert_eq!(
        notes(&recorder)["displaced"],
        json!({ "times": 2, "first_ms": T0 + 69_000, "until_ms": T0 + 71_000 })
    );
}

#[test]
fn notes_and_evidence_are_saved_and_are_dropped_with_their_session() {
    let old = recorder(1);
    connect(&old, 1, 1, MonoTime(1_000));
    old.timeout_reduced(SESSION, 120_000);
    old.xids_exhausted(SESSION);
    old.oversized(SESSION, LargePacket::new(5, b"/big", 2 << 20), MonoTime(1_000));
    old.large_reply(SESSION, Generation(1), LargePacket::new(4, b"/b", 2 << 20), MonoTime(2_000));
    old.assessed(SESSION, Generation(1), Finding::Stalled, Millis(7_000));
    close(&old, 1, ConnectionEnd::PeerClosed, 0, 2_000);
    let evidence = old.evidence(SESSION, Generation(1));
    let parents = vec![EphemeralParent { path: "/a".to_owned(), deleted: 2, children: 5 }];
    let end = Ended { cause: Some(EndCause::Expired), ..Ended::unknown(T0) }.with_details(evidence, parents);
    assert_eq!(old.ended(SESSION, end), "10.0.0.7:4711".parse().ok());
    let before = described(&old, 1).unwrap();
    assert_eq!(
        before["end"]["evidence"],
        json!({ "finding": "server_stalled", "end": "peer_closed", "requested_timeout_ms": 120_000, "stalled_ms": 7_000 })
    );
    assert_eq!(before["notes"].as_object().unwrap().len(), 5, "{before}");

    let (saved, new) = (old.save(MonoTime(3_000)), recorder(1));
    assert!((0..saved.len()).all(|length| new.load(&saved[..length]).is_err()));
    new.load(&saved).unwrap();
    assert_eq!((described(&new, 1).unwrap(), new.evidence(SESSION, Generation(1))), (before, evidence));
    super::end(&new, 2, T0 + 1);
    new.timeout_reduced(SessionId(3), 1);
    assert!(new.records.lock().notes.is_empty());
}

#[test]
fn a_file_of_version_1_is_loaded() {
    let connection = [&T0.to_be_bytes()[..], &T0.to_be_bytes(), &[1; 16], &[0; 20], &[0; 10], &[1]].concat();
    let ended =
        [&[2, 3][..], &T0.to_be_bytes(), &[0; 24], &[0; 12], &[0; 12], &[0], &[1], &connection].concat();
    let file =
        [&[1][..], &T0.to_be_bytes(), &[0; 8], &1_u32.to_be_bytes(), &1_i64.to_be_bytes(), &ended].concat();
    let recorder = recorder(10);
    recorder.load(&file).unwrap();
    let record = described(&recorder, 1).unwrap();
    assert_eq!([&record["end"]["cause"], &record["connections"][0]["end"]], ["expired", "peer_closed"]);
}

#[test]
fn an_ended_session_is_found_by_the_path_of_an_ephemeral() {
    let recorder = recorder(10);
    let parents = vec![EphemeralParent { path: "/ids".to_owned(), deleted: 20, children: 20 }];
    let end = Ended { ephemerals: 20, ..Ended::unknown(T0) }.with_paths(vec!["/ids/10".to_owned()]);
    recorder.ended(SESSION, end.with_details(None, parents));
    let found = |path| recorder.ended_with_path(path).first().map(|&(_, is_certain)| is_certain);
    assert_eq!(["/ids/10", "/ids", "/ids/", "/"].map(found), [Some(true); 4]);
    assert_eq!(
        ["/ids/2", "/ids/1", "/id", "/other/10", "x"].map(found),
        [Some(false), None, None, None, None]
    );
}

#[test]
fn the_latest_period_of_waiting_is_noted_without_causing_a_save() {
    let recorder = recorder(10);
    connect(&recorder, 1, 1, MonoTime(1_000));
    let changes = recorder.changes();
    for (by_limit, at) in [(true, 2_000), (false, 71_000), (true, 72_000), (true, 73_000)] {
        recorder.slowed(SESSION, Some("kafka"), by_limit, Millis(900), MonoTime(at));
    }
    recorder.slowed(SessionId(2), None, false, Millis(900), MonoTime(73_000));
    assert_eq!(recorder.changes(), changes);
    assert_eq!(recorder.records.lock().notes.len(), 1);
    assert_eq!(
        notes(&recorder)["slowed"],
        json!({ "first_ms": T0 + 69_100, "until_ms": T0 + 72_000, "tenant": "kafka", "share_wait_ms": 900, "limit_wait_ms": 1_800 })
    );
}

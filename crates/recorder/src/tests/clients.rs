use ostler_wire::proxy::MoveReason;

use super::*;

#[test]
fn every_finding_fits_next_to_every_kind_of_client() {
    let moves = MoveReason::ALL.map(|reason| ClientKind::Proxied(Some(reason)));
    for client in [ClientKind::Direct, ClientKind::Keeper, ClientKind::Proxied(None)].into_iter().chain(moves)
    {
        for finding in (0..=u8::MAX).map(Finding::from_code) {
            let marks = Marks::new(finding, client);
            assert_eq!((marks.finding(), marks.client()), (finding, client));
        }
    }
}

#[test]
fn files_of_versions_2_and_3_are_loaded_and_the_latter_is_written() {
    let file = |version: u8, client: &[u8]| {
        let (time, one) = (T0.to_be_bytes(), 1_u32.to_be_bytes());
        let connection = [&time[..], &time, &[1; 16], &one, &[0; 16], &[0; 10], &[24, 12], client].concat();
        [&[version][..], &time, &[0; 4], &one, &1_i64.to_be_bytes(), &[1], &connection, &[0; 8]].concat()
    };
    for (loaded, client, reason) in
        [(file(2, &[]), 0, Value::Null), (file(3, &[4]), 4, json!("server_stopped"))]
    {
        let recorder = recorder(10);
        recorder.load(&loaded).unwrap();
        assert_eq!(recorder.save(MonoTime(1_000)), file(3, &[client]));
        end(&recorder, 1, T0);
        let connection = described(&recorder, 1).unwrap()["connections"][0].take();
        assert_eq!([&connection["end"], &connection["finding"]], ["rebalanced"; 2]);
        assert_eq!((connection["is_proxied"] == true, &connection["move_reason"]), (client > 0, &reason));
    }
}

#[test]
fn only_handshakes_of_clients_contest_a_proxied_session() {
    for (moved, displaced) in [(Some(MoveReason::ServerSilent), Value::Null), (None, json!(5))] {
        let recorder = recorder(10);
        for generation in 2..7 {
            connect(&recorder, 1, generation, MonoTime(1_000));
            let (session, generation) = (SessionId(1), Generation(generation));
            recorder.classified(session, generation, ClientKind::Proxied(moved));
            recorder.disconnected(session, generation, ConnectionEnd::Moved, Millis::ZERO, MonoTime(2_000));
        }
        end(&recorder, 1, T0);
        assert_eq!(described(&recorder, 1).unwrap()["notes"]["displaced"]["times"], displaced);
    }
}

#[test]
fn the_list_of_connected_clients_fits_a_reply_and_starts_with_the_newest() {
    let (recorder, (state, sessions)) = (recorder(10), with_sessions(14_000));
    for (at, &session) in (1_000..).zip(&sessions) {
        connect(&recorder, session.0, 1, MonoTime(at));
        if at % 2 == 0 {
            recorder.classified(session, Generation(1), ClientKind::Keeper);
        }
    }
    recorder.disconnected(
        sessions[1],
        Generation(1),
        ConnectionEnd::PeerClosed,
        Millis::ZERO,
        MonoTime(20_000),
    );
    let bytes = recorder.open_connections().report(&state, true).to_json();
    assert!(bytes.len() < 1_000_000, "{} bytes", bytes.len());
    let report: Value = serde_json::from_slice(&bytes).unwrap();
    assert_eq!([&report["direct"]["count"], &report["keeper"]["count"]], [6_999, 7_000]);
    assert_eq!(report["direct"]["sessions"][0]["session"], sessions[13_999].to_string());
}

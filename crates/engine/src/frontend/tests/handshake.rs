//! The first bytes of a connection: four-letter words, and ConnectRequests.

use ostler_tree::SecretChange;
use ostler_types::{AuthId, ErrorCode};

use super::*;

/// Returns the four-letter word that was passed to the server.
fn word(frontend: &mut Frontend) -> Option<(ConnToken, Vec<u8>)> {
    frontend.take_effects().into_iter().find_map(|effect| match effect {
        Effect::Text(token, word, _) => Some((token, word)),
        _ => None,
    })
}

#[test]
fn a_word_is_answered_when_it_is_whole_and_nothing_behind_it() {
    for whole in [&b"ruok"[..], b"stmk\0\0\0\0\0\0\0\x07"] {
        let (mut frontend, _) = frontend();
        let id = open(&mut frontend);
        for byte in whole {
            assert!(!frontend.has_effects());
            frontend.receive(id, &[*byte], START);
        }
        assert!(frontend.has_effects());
        let (token, text) = word(&mut frontend).unwrap();
        assert_eq!(text, whole);
        frontend.receive(id, b"\nstat", START);
        assert_eq!(word(&mut frontend), None);
        assert_eq!(frontend.connection_info(START)[0].received, 1);
        frontend.answer_text(token, b"imok");
        assert_eq!(frontend.output(id).unwrap().unsent(), b"imok");
        assert_eq!(end(&mut frontend, id, START), Some(ConnectionEnd::TextAnswered));
        let requests = frontend.take_requests(START, START).unwrap();
        assert_eq!(requests.touches, [], "no heartbeat is reported");
    }
}

#[test]
fn a_half_closed_connection_is_answered_only_after_a_four_letter_word() {
    for (sent, is_answered) in
        [(&b"ruok"[..], true), (b"stmk\n", true), (b"ruo", false), (b"\0\0\0\x2d", false)]
    {
        let (mut frontend, _) = frontend();
        let id = open(&mut frontend);
        frontend.receive(id, sent, START);
        assert_eq!(frontend.input_ended(id), is_answered, "{sent:?}");
        assert_eq!(word(&mut frontend).map(|(_, text)| text), is_answered.then(|| sent.to_vec()));
    }
}

#[test]
fn a_four_letter_response_is_not_sent_to_a_reused_connection_id() {
    let (mut frontend, _) = frontend();
    let id = open(&mut frontend);
    frontend.receive(id, b"dump", START);
    let (token, _) = word(&mut frontend).unwrap();
    end(&mut frontend, id, START);
    assert_eq!(open(&mut frontend), id);
    frontend.answer_text(token, b"sessions");
    assert_eq!((take_output(&mut frontend, id), frontend.end_of(id)), (0, None));
}

#[test]
fn a_client_is_rejected_only_after_a_barrier() {
    let unknown = SessionId(S.0 + 1);
    let (ahead, refused) = (Some(ConnectionEnd::ClientAhead), Some(ConnectionEnd::SessionRefused));
    // The number of transactions by which the client is ahead.
    let cases =
        [(SessionId::NONE, 0, None), (S, -1, None), (S, 0, None), (S, 1, ahead), (unknown, 0, refused)];
    for is_alone in [false, true] {
        for (session, lead, end) in cases {
            let (mut frontend, inbox) = frontend();
            frontend.settings.lease.set_alone(is_alone, START);
            let seen = Zxid(frontend.state.read().last_zxid().0 + lead);
            let id = ask_session(&mut frontend, session, seen);
            let requests = frontend.take_requests(START, START).unwrap();
            assert_eq!(requests.handshakes.len(), usize::from(end.is_none()), "{session} {lead}");
            assert_eq!(requests.barrier.is_some(), end.is_some() && !is_alone, "{session} {lead}");
            if let Some(ticket) = requests.barrier {
                assert_eq!(frontend.end_of(id), None);
                publish(&mut frontend, &inbox, 5, Published::BarrierPassed(ticket), START);
            }
            assert_eq!(frontend.end_of(id), end, "{session} {lead}");
            assert_eq!(frontend.stats.sent.get(), u64::from(end == refused));
            let recorded = frontend.settings.recorder.last_end(S).flatten();
            assert_eq!(recorded, (end == ahead).then_some("client_ahead"));
        }
    }
}

#[test]
fn a_restarted_standalone_server_does_not_expire_the_sessions_of_another_cluster() {
    let (own, other_boot, other_server) = (S.0 + 1, S.0 + (9 << 32), S.0 + (1 << 56));
    let seen = Zxid(1 << 32 | 500);
    for (session, seen, is_restored, end) in [
        (other_boot, seen, false, ConnectionEnd::ClientAhead),
        (other_server, seen, false, ConnectionEnd::ClientAhead),
        (other_server, Zxid::ZERO, false, ConnectionEnd::SessionRefused),
        (other_server, seen, true, ConnectionEnd::SessionRefused),
        (own, seen, false, ConnectionEnd::SessionRefused),
    ] {
        let (mut frontend, _) = frontend();
        frontend.settings.lease.set_alone(true, START);
        let mut state = frontend.state.write();
        state.begin_entry(Term(2), LogIndex(2), 0);
        state.apply(&Command::RegisterBoot { server: Slot(3), boot: 2, nonce: 2 }, None);
        if is_restored {
            state.reset_membership(Default::default());
        }
        drop(state);
        let id = ask_session(&mut frontend, SessionId(session), seen);
        assert_eq!(frontend.end_of(id), Some(end), "{session:#x} {seen} {is_restored}");
    }
}

#[test]
fn the_first_secret_that_a_client_was_offered_is_taken_as_the_new_one() {
    let (mut frontend, _) = frontend();
    let hash = hash_secret(&[9; 16]);
    let (seen, server, secret) = (Generation(1), Slot(3), SecretChange::Offer(hash));
    frontend
        .state
        .write()
        .apply(&Command::Attach { session: S, seen, timeout_ms: TIMEOUT_MS, server, secret }, None);
    ask_session(&mut frontend, S, Zxid::ZERO);
    let handshakes = frontend.take_requests(START, START).unwrap().handshakes;
    assert!(
        matches!(handshakes[..], [Handshake::Attach { secret: SecretChange::Confirm(shown), .. }] if shown == hash)
    );
}

#[test]
fn a_connection_without_a_session_is_closed_at_the_deadline_that_was_named() {
    let (mut frontend, _) = frontend();
    let id = open(&mut frontend);
    frontend.take_requests(START, START + Millis(9_950));
    let deadline = frontend.next_deadline();
    assert_eq!(deadline, START + Millis(10_000));
    assert_eq!(frontend.leak_check(deadline), []);
    assert_eq!(frontend.leak_check(deadline + Millis(1)), [("overdue handshake deadlines", 1)]);
    frontend.tick(deadline);
    let closed = frontend.remove(id, ConnectionEnd::PeerClosed, deadline).unwrap();
    assert_eq!((closed.end, closed.session), (ConnectionEnd::NoSession, None));
    assert_eq!(frontend.stats.sessionless_closed.get(), 1);
}

#[test]
fn certificate_identities_are_added_up_to_the_size_limit() {
    let (mut frontend, _, id) = with_session();
    let (root, long) = (AuthId::new("super", ""), AuthId::new("x509", "n".repeat(16 << 10)));
    let denied = ErrorCode::NoAuth.code();
    for (identities, fit, err) in
        [(vec![], true, denied), (vec![root.clone(), long], false, denied), (vec![root], true, 0)]
    {
        assert_eq!(frontend.identify(id, identities), fit);
        send(&mut frontend, id, &get("/zookeeper/ostler", false), START);
        assert_eq!(answers(&mut frontend, id)[0].0, err);
    }
}

#[test]
fn a_handshake_is_counted_and_silence_begins_with_its_answer() {
    for (session, counts) in [(SessionId::NONE, [1, 1, 1, 0]), (S, [1, 1, 0, 1])] {
        let (mut frontend, inbox) = frontend();
        let id = ask_session(&mut frontend, session, Zxid::ZERO);
        grant(&mut frontend, &inbox, START + Millis(300));
        let stats = &frontend.stats;
        let gauges =
            [&stats.received, &stats.connect_requests, &stats.sessions_created, &stats.sessions_attached];
        assert_eq!(gauges.map(crate::Gauge::get), counts);
        assert_eq!(
            frontend.remove(id, ConnectionEnd::PeerClosed, START + Millis(350)).unwrap().silent_ms,
            Millis(50)
        );
    }
}

#[test]
fn a_first_frame_of_an_impossible_length_ends_the_connection() {
    for length in [-1_i32, 1 << 20] {
        let (mut frontend, _) = frontend();
        let id = open(&mut frontend);
        frontend.receive(id, &length.to_be_bytes(), START);
        assert_eq!(frontend.end_of(id), Some(ConnectionEnd::BadHandshake), "{length}");
    }
}

#[test]
fn only_the_http_probe_of_a_command_is_no_bad_handshake() {
    for (target, end) in [("/api/v1/whoami", ConnectionEnd::TextAnswered), ("/", ConnectionEnd::BadHandshake)]
    {
        let (mut frontend, _) = frontend();
        let id = open(&mut frontend);
        frontend.receive(id, format!("GET {target} HTTP/1.1\r\n\r\n").as_bytes(), START);
        assert_eq!(frontend.end_of(id), Some(end));
    }
}

#[test]
fn a_server_that_takes_only_returning_clients_opens_no_session() {
    struct Returning;
    impl Admission for Returning {
        fn writes_allowed(&self) -> bool {
            true
        }

        fn connect_allowed(&self, renew: bool, _now: MonoTime) -> bool {
            renew
        }
    }
    let (mut frontend, _) = frontend();
    frontend.settings.admission = Arc::new(Returning);
    let ids = [SessionId::NONE, S].map(|session| ask_session(&mut frontend, session, Zxid::ZERO));
    assert_eq!(ids.map(|id| frontend.end_of(id)), [Some(ConnectionEnd::Throttled), None]);
    let handshakes = frontend.take_requests(START, START).unwrap().handshakes;
    assert!(matches!(handshakes[..], [Handshake::Attach { .. }]));
}

#[test]
fn a_lower_limit_on_this_server_does_not_shorten_the_timeout_of_a_session() {
    let (mut frontend, _inbox) = frontend();
    frontend.settings.session_timeout_ms = 100..=TIMEOUT_MS / 2;
    ask_session(&mut frontend, S, Zxid::ZERO);
    let handshakes = frontend.take_requests(START, START).unwrap().handshakes;
    assert!(matches!(handshakes[..], [Handshake::Attach { timeout_ms: TIMEOUT_MS, .. }]));
}

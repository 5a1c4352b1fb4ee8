//! Sessions: opened, moved, silent, ended.

use ostler_engine::{ConnectionEnd, HistogramSnapshot};
use ostler_tree::{Command, EndCause, SecretChange};
use ostler_types::time::Millis;
use ostler_types::{ErrorCode, Generation, Slot};
use ostler_wire::{OpCode, Request, Response};

use crate::keeper::greeting;
use crate::world::{EPHEMERAL, World, code, create, delete, get, set};

/// Sends a ping every `every_ms` for `ms`.
fn keep_alive(world: &mut World, peers: &[crate::world::Peer], every_ms: Millis, ms: Millis) {
    let until = world.now + ms;
    while world.now < until {
        for &peer in peers {
            world.ask(peer, -2, &Request::Ping);
        }
        world.advance(every_ms.min(until - world.now));
    }
}

#[test]
fn the_timeout_is_clamped_and_renegotiated_when_the_session_is_attached_again() {
    let mut world = World::new();
    for (asked, granted) in [(i32::MIN, 1_000), (0, 1_000), (5_000, 5_000), (i32::MAX, 40_000)] {
        assert_eq!(world.connect(0, asked).timeout_ms, granted);
    }
    let mut s = world.connect(0, 5_000);
    s.timeout_ms = 20_000;
    assert_eq!(world.resume(1, &s).unwrap().timeout_ms, 20_000);
    world.advance(Millis(19_000));
    assert!(world.has_session(&s));
}

#[test]
fn a_silent_session_expires_after_its_timeout_and_not_before() {
    let mut world = World::new();
    let (silent, alive) = (world.connect(0, 4_000), world.connect(1, 4_000));
    world.advance(Millis(100));
    world.must(silent.peer, &create("/e", EPHEMERAL));
    let heard = world.now;
    while world.has_session(&silent) {
        assert!(world.now - heard < Millis(8_000), "it never expires");
        keep_alive(&mut world, &[alive.peer], Millis(50), Millis(50));
    }
    let lived = world.now - heard;
    assert!((4_000..4_300).contains(&lived.get()), "{lived} ms");
    assert!(!world.exists("/e"));
    assert_eq!(world.closed(silent.peer), Some(ConnectionEnd::SessionEnded(EndCause::Expired)));
    assert!(world.has_session(&alive));
    let end = &world.ended[0];
    assert_eq!((end.session, end.cause, end.ephemerals), (silent.id, EndCause::Expired, 1));
    assert!(end.silent_ms >= Millis(4_000));
    assert!(world.resume(0, &silent).is_none());
}

#[test]
fn the_last_word_before_a_connection_breaks_counts() {
    let mut world = World::new();
    world.advance(Millis(100));
    let s = world.connect(0, 4_000);
    world.advance(Millis(3_000));
    // The client sends and disconnects between two reports of the frontend.
    world.ask(s.peer, -2, &Request::Ping);
    world.settle();
    assert_eq!(world.frames(s.peer).len(), 1);
    world.cut(s.peer);
    let heard = world.now;
    world.advance(Millis(3_900));
    assert!(world.has_session(&s), "the last heartbeat was {} ms ago", world.now - heard);
    world.advance(Millis(500));
    assert!(!world.has_session(&s));
}

#[test]
fn no_session_expires_before_every_frontend_has_reported() {
    let mut world = World::new();
    let (a, b) = (world.connect(0, 2_000), world.connect(1, 2_000));
    world.asleep[1] = true;
    for _ in 0..100 {
        world.ask(b.peer, -2, &Request::Ping);
        world.advance(Millis(100));
    }
    assert!(world.has_session(&a) && world.has_session(&b));
    world.asleep[1] = false;
    world.settle();
    assert!(world.has_session(&b), "its pings had arrived");
    keep_alive(&mut world, &[b.peer], Millis(500), Millis(3_000));
    assert!(!world.has_session(&a) && world.has_session(&b));
}

#[test]
fn the_servers_own_stalls_cost_no_session() {
    let mut world = World::new();
    let s = world.connect(0, 2_000);
    for _ in 0..10 {
        world.advance(Millis(100));
        // The server stalls for longer than the timeout. Then the client, which had given up, reconnects.
        world.stall(Millis(30_000));
        world.settle();
        assert!(world.has_session(&s));
    }
    // One second of silence has accumulated, of a timeout and a third.
    world.advance(Millis(1_600));
    let back = world.resume(1, &s).expect("there is time to reconnect");
    assert!(world.core.status().stalled_ms >= Millis(300_000));
    world.advance(Millis(2_300));
    assert!(!world.has_session(&back), "silence without a stall does expire it");
}

#[test]
fn a_hung_disk_expires_no_session_of_a_connected_or_reconnecting_client() {
    let mut world = World::new();
    let (steady, broken) = (world.connect(0, 4_000), world.connect(1, 4_000));
    world.must(broken.peer, &create("/e", EPHEMERAL));
    // The disk has the maximum of two rounds in flight, and hangs for a minute.
    world.hold_disk = true;
    for xid in 0..2 {
        world.ask(steady.peer, xid, &create(&format!("/{xid}"), 0));
        world.settle();
    }
    world.cut(broken.peer);
    for _ in 0..30 {
        let attempt = world.open(0);
        world.ask_session(attempt, 4_000, Some(&broken));
        keep_alive(&mut world, &[steady.peer], Millis(500), Millis(2_000));
        world.cut(attempt);
    }
    world.hold_disk = false;
    world.settle();
    assert!(world.has_session(&steady) && world.has_session(&broken));
    let back = world.resume(1, &broken).expect("the session resumes");
    world.must(back.peer, &get("/e", false));
    assert_eq!(world.closed(steady.peer), None);
}

#[test]
fn a_newer_connection_takes_the_session_and_the_older_ones_requests_are_void() {
    for frontend in [0, 1] {
        let mut world = World::new();
        let s = world.connect(0, 10_000);
        world.must(s.peer, &create("/e", EPHEMERAL));
        world.hold_disk = true;
        // The attach and then a write of the old connection are in the log, the write after the attach.
        let peer = world.open(frontend);
        world.ask_session(peer, 10_000, Some(&s));
        world.settle();
        world.ask(s.peer, 1, &create("/never", 0));
        world.settle();
        world.hold_disk = false;
        world.settle();
        assert_eq!(world.closed(s.peer), Some(ConnectionEnd::Moved));
        assert_eq!(world.frames(s.peer), []);
        assert!(!world.exists("/never"));
        let (id, timeout_ms, password) = world.handshake_answer(peer).unwrap();
        assert_eq!((id, timeout_ms), (s.id, 10_000));
        assert_eq!(password.unwrap(), s.password);
        world.must(peer, &set("/e", b"mine"));
        assert!(world.exists("/e"));
    }
}

#[test]
fn writes_before_the_attach_apply_although_their_connection_is_gone() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    world.hold_disk = true;
    world.ask(s.peer, 1, &create("/written", 0));
    world.settle();
    world.cut(s.peer);
    let peer = world.open(1);
    world.ask_session(peer, 10_000, Some(&s));
    world.settle();
    world.hold_disk = false;
    world.settle();
    assert!(world.exists("/written"));
    assert_eq!(world.handshake_answer(peer).unwrap().0, s.id);
    assert_eq!(world.frames(peer), [], "no reply of the old connection's request");
}

#[test]
fn of_two_attaches_at_once_one_wins() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    world.cut(s.peer);
    let peers = [world.open(0), world.open(1)];
    for peer in peers {
        world.ask_session(peer, 10_000, Some(&s));
    }
    world.settle();
    let answers = peers.map(|peer| world.handshake_answer(peer).is_some());
    assert_eq!(answers.iter().filter(|&&won| won).count(), 1);
    let loser = peers[answers.iter().position(|&won| !won).unwrap()];
    assert_eq!(world.closed(loser), Some(ConnectionEnd::AttachLost));
    assert!(world.resume(0, &s).is_some(), "the client may reconnect");
}

#[test]
fn a_wrong_password_gets_expired_and_does_not_affect_the_session() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    for wrong in [[0; 16], [0xff; 16]] {
        let mut thief = s;
        thief.password = wrong;
        assert!(world.resume(1, &thief).is_none());
    }
    assert_eq!(world.closed(s.peer), None);
    world.must(s.peer, &create("/a", 0));
}

#[test]
fn a_keeper_client_gets_expired_in_its_own_protocol_version() {
    let mut world = World::new();
    let (peer, mut bytes) = (world.open(0), greeting(12, &[1, 0]));
    // The last byte of the session's id.
    bytes[29] = 7;
    world.send(peer, &bytes);
    world.settle();
    assert_eq!(world.received(peer)[4..12], [0, 0, 0, 12, 0, 0, 0, 0]);
    assert_eq!(world.closed(peer), Some(ConnectionEnd::SessionRefused));
}

#[test]
fn a_secret_that_others_can_compute_counts_until_the_client_shows_its_successor() {
    let mut world = World::new();
    let session = world.connect(0, 10_000);
    // The response with the first new secret is lost.
    let secret = SecretChange::Offer([7; 32]);
    let attach = Command::Attach {
        session: session.id,
        seen: Generation(1),
        timeout_ms: 10_000,
        server: Slot(1),
        secret,
    };
    world.state.write().apply(&attach, None);
    let second = world.resume(1, &session).unwrap();
    let third = world.resume(0, &session).unwrap();
    assert!(session.password != third.password && second.password != third.password);

    // A delayed request with the old secret arrives. Its response is never read.
    world.resume(1, &session).unwrap();
    let fourth = world.resume(1, &third).unwrap();
    assert_eq!(fourth.password, third.password);
    for over in [&session, &second] {
        assert!(world.resume(0, over).is_none());
    }
    assert_eq!(world.resume(0, &third).unwrap().password, third.password);
}

fn set_trial(world: &World, is_trial: bool) {
    world.migration.set(is_trial, "");
}

#[test]
fn a_migration_trial_issues_the_passwords_of_zookeeper_until_it_ends() {
    let mut world = World::new();
    let older = world.connect(0, 10_000);
    set_trial(&world, true);
    let sessions = [world.connect(0, 10_000), world.resume(1, &older).unwrap()];
    for session in &sessions {
        let derived = ostler_types::session_password(session.id);
        assert_eq!(session.password[..], derived);
        assert_eq!(world.resume(0, session).unwrap().password[..], derived);
    }
    assert!(world.resume(0, &older).is_none());

    set_trial(&world, false);
    for session in &sessions {
        let renewed = world.resume(1, session).unwrap();
        assert_ne!(renewed.password, session.password);
        assert_eq!(world.resume(0, &renewed).unwrap().password, renewed.password);
        assert!(world.resume(0, session).is_none());
    }
}

/// Each of four reconnects reaches a server with or without the setting, and its response is received or lost.
#[test]
fn no_mix_of_trial_settings_and_lost_responses_locks_a_client_out() {
    for choices in 0..1 << 9 {
        let mut world = World::new();
        set_trial(&world, choices >> 8 == 1);
        let mut session = world.connect(0, 10_000);
        for step in 0..4 {
            set_trial(&world, choices >> (2 * step) & 1 == 1);
            let resumed = world.resume(step % 2, &session).unwrap_or_else(|| panic!("{choices:09b}"));
            if choices >> (2 * step) & 2 == 0 {
                session = resumed;
            }
        }
        assert!(world.resume(0, &session).is_some(), "{choices:09b}");
    }
}

#[test]
fn a_handshake_that_waited_too_long_is_not_carried_out() {
    let mut world = World::new();
    let s = world.connect(0, 9_000);
    let (stale, fresh) = (world.open(0), world.open(1));
    world.ask_session(stale, 9_000, Some(&s));
    // The frontend reads the request, and the core stalls for 3.5 s.
    let now = world.now;
    let requests = {
        let frontend = &mut world.frontends[0];
        let mut bytes = vec![];
        ostler_wire::ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: ostler_types::Zxid::ZERO,
            timeout_ms: 9_000,
            session: s.id,
            password: Some(&s.password),
            read_only: None,
        }
        .encode(&mut bytes);
        let id = frontend.open("127.0.0.1:1".parse().unwrap(), now);
        frontend.receive(id, &bytes, now);
        frontend.take_requests(now, now).unwrap()
    };
    world.stall(Millis(3_500));
    let now = world.now;
    world.core.receive(requests, now);
    world.ask_session(fresh, 9_000, Some(&s));
    world.settle();
    let generation = world.state.read().session(s.id).unwrap().generation;
    assert_eq!(world.handshake_answer(fresh).map(|a| a.0), None, "two attaches at once: the older was first");
    assert_eq!(world.handshake_answer(stale).map(|a| a.0), Some(s.id));
    assert_eq!(generation.0, 2, "the stale one has not counted");
}

#[test]
fn a_client_that_has_seen_a_later_state_is_turned_away_and_leaves_nothing() {
    let mut world = World::new();
    let session = world.connect(0, 4_000);
    world.cut(session.peer);
    let sessions = world.state.read().sessions().len();
    let attempt = |world: &mut World, session: Option<&crate::world::Session>| {
        let peer = world.open(0);
        let mut bytes = vec![];
        ostler_wire::ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: ostler_types::Zxid(i64::MAX),
            timeout_ms: 4_000,
            session: session.map_or(ostler_types::SessionId::NONE, |session| session.id),
            password: Some(session.map_or(&[0; 16], |session| &session.password)),
            read_only: None,
        }
        .encode(&mut bytes);
        world.send(peer, &bytes);
        world.settle();
        assert_eq!(world.handshake_answer(peer), None);
        world.closed(peer)
    };
    assert_eq!(attempt(&mut world, None), Some(ConnectionEnd::ClientAhead));
    assert_eq!(world.state.read().sessions().len(), sessions);
    // The constant retries of a client that can never attach do not keep the session alive either.
    for _ in 0..12 {
        world.advance(Millis(1_000));
        if !world.has_session(&session) {
            return;
        }
        assert_eq!(attempt(&mut world, Some(&session)), Some(ConnectionEnd::ClientAhead));
    }
    panic!("it does not expire");
}

#[test]
fn a_connection_without_a_session_is_closed_in_time() {
    let mut world = World::new();
    let (mute, slow) = (world.open(0), world.open(0));
    world.send(slow, &[0, 0, 0, 45, 0]);
    world.advance(Millis(9_900));
    assert_eq!((world.closed(mute), world.closed(slow)), (None, None));
    world.advance(Millis(200));
    let end = Some(ConnectionEnd::NoSession);
    assert_eq!((world.closed(mute), world.closed(slow)), (end, end));
}

#[test]
fn an_operators_kill_ends_a_session_that_is_alive() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    world.must(s.peer, &create("/e", EPHEMERAL));
    let now = world.now;
    assert!(world.core.kill(s.id, now, 0));
    world.settle();
    assert_eq!(world.closed(s.peer), Some(ConnectionEnd::SessionEnded(EndCause::Killed)));
    assert!(!world.exists("/e"));
}

#[test]
fn failed_authentication_is_answered_and_closes_only_that_connection() {
    let mut world = World::new();
    for scheme in [Some("no-such"), None] {
        let s = world.connect(0, 10_000);
        let request = Request::Auth { scheme: scheme.map(Into::into), auth: Some(b"x") };
        let frames = world.call(s.peer, -4, &request);
        assert_eq!((frames.len(), frames[0].err), (1, code(ErrorCode::AuthFailed)));
        assert_eq!(world.closed(s.peer), Some(ConnectionEnd::AuthFailed));
        let back = world.resume(1, &s).expect("the session survives");
        world.must(back.peer, &get("/", false));
    }
}

#[test]
fn unreported_heartbeats_prevent_expiry() {
    // Every frontend has a writer, so every iteration sends commands to the core. Heartbeats are sent only with
    // reports.
    for silence in (850..1_000).step_by(10) {
        let mut world = World::new();
        let writers = [world.connect(0, 30_000), world.connect(1, 30_000)];
        let quiet = world.connect(0, 1_000);
        for _ in 0..5 {
            for _ in 0..silence / 10 {
                world.advance(Millis(10));
                for writer in &writers {
                    world.must(writer.peer, &set("/", b"x"));
                }
            }
            world.call(quiet.peer, -2, &Request::Ping);
            assert!(world.has_session(&quiet), "expired after {silence} ms of silence");
        }
    }
}

#[test]
fn identities_are_bounded_because_every_write_carries_them() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    let long = "u".repeat(10_000) + ":p";
    let auth = |credentials: &str| Request::Auth {
        scheme: Some("digest".into()),
        auth: Some(Box::leak(credentials.to_owned().into_boxed_str()).as_bytes()),
    };
    assert_eq!(world.call(s.peer, -4, &auth(&long))[0].err, 0);
    let other = long.replace('u', "v");
    assert_eq!(world.call(s.peer, -4, &auth(&other))[0].err, code(ErrorCode::AuthFailed));
    assert_eq!(world.closed(s.peer), Some(ConnectionEnd::AuthFailed));
}

#[test]
fn the_latency_of_a_handshake_counts_from_its_request() {
    let mut world = World::new();
    let peer = world.open(0);
    world.advance(Millis(3_000));
    world.hold_disk = true;
    world.ask_session(peer, 10_000, None);
    world.advance(Millis(200));
    world.hold_disk = false;
    world.settle();
    assert!(world.handshake_answer(peer).is_some());
    let facts = &world.frontends[0].connection_info(world.now)[0];
    assert_eq!(facts.age_ms, Millis(3_200));
    // Read in the first iteration after it was sent.
    assert!((150..=200).contains(&facts.last_latency_ms), "{}", facts.last_latency_ms);
    let all = HistogramSnapshot::of([&world.stats[0].write_ms], world.now);
    assert_eq!((all.count, all.max), (1, u64::from(facts.last_latency_ms)));
}

#[test]
fn sasl_is_answered_as_not_configured_and_changes_nothing() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    let frames = world.call(s.peer, 1, &Request::Sasl { token: Some(b"token") });
    assert_eq!((frames.len(), frames[0].err), (1, 0));
    assert_eq!(frames[0].body, [0xff; 4], "a null token");
    world.must(s.peer, &get("/", false));
}

#[test]
fn shutdown_answers_accepted_requests_and_accepts_no_more() {
    let mut world = World::new();
    let (busy, idle) = (world.connect(0, 10_000), world.connect(0, 10_000));
    world.hold_disk = true;
    world.ask(busy.peer, 1, &create("/a", 0));
    world.ask(busy.peer, 2, &create("/b", 0));
    // These requests are deferred, and the replies to the reads also wait for the client.
    world.ask(busy.peer, 3, &set("/b", &vec![b'x'; 900_000]));
    for xid in 4..14 {
        world.ask(busy.peer, xid, &get("/b", false));
    }
    world.ask(busy.peer, 14, &create("/c", 0));
    world.ask_raw(busy.peer, 15, 99, b"");
    world.settle();
    world.takes(busy.peer, 50_000);
    world.frontends[0].begin_shutdown();
    world.ask(busy.peer, 16, &delete("/a"));
    world.settle();
    assert_eq!(world.closed(idle.peer), Some(ConnectionEnd::Shutdown));
    assert_eq!(world.closed(busy.peer), None);
    world.hold_disk = false;
    world.settle();
    assert!(world.unsent(busy.peer) > 1 << 20);
    world.takes(busy.peer, usize::MAX);
    world.settle();
    let answers: Vec<_> = world.frames(busy.peer).iter().map(|f| (f.xid, f.err)).collect();
    let unknown = (15, code(ErrorCode::Unimplemented));
    assert_eq!(answers, (1..15).map(|xid| (xid, 0)).chain([unknown]).collect::<Vec<_>>());
    assert_eq!(world.closed(busy.peer), Some(ConnectionEnd::Shutdown));
    assert!(world.has_session(&busy) && world.exists("/a"));
}

/// A prefix counts as empty if Java's `String.trim` leaves nothing of it (see compat/differential).
#[test]
fn ephemerals_are_listed_by_prefix_and_all_without_one() {
    let mut world = World::new();
    let s = world.connect(0, 10_000);
    world.must(s.peer, &create("/e", EPHEMERAL));
    for (prefix, expected) in [
        (None, 1),
        (Some(""), 1),
        (Some("/"), 1),
        (Some(" / "), 1),
        (Some("\x01\t"), 1),
        (Some("/e"), 1),
        (Some(" /e"), 0),
        (Some("/e "), 0),
        (Some("\u{a0}"), 0),
        (Some("\u{2003}"), 0),
    ] {
        let frame = world.must(s.peer, &Request::GetEphemerals { prefix: prefix.map(Into::into) });
        let Response::Strings { strings } = frame.response(OpCode::GetEphemerals) else {
            panic!("{frame:?}")
        };
        assert_eq!(strings.len(), expected, "{prefix:?}");
    }
}

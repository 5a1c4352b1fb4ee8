mod changes;
mod clients;
mod lists;
mod notes;
mod verdicts;

use std::collections::BTreeSet;

use ostler_tree::{Command, EndCause, Outcome};
use ostler_types::{Slot, Zxid};
use serde_json::{Value, json};

use super::*;

const T0: i64 = 1_700_000_000_000;
const HOUR_MS: i64 = 3_600_000;

/// A recorder whose wall clock is `T0` at monotonic time 1,000.
fn recorder(ended: usize) -> Recorder {
    let recorder = Recorder::new(RecorderSettings { server: 3.into(), ended, ended_ms: HOUR_MS });
    recorder.observe(MonoTime(1_000), T0);
    recorder
}

fn connect(recorder: &Recorder, session: i64, generation: u64, now: MonoTime) {
    let peer = "10.0.0.7:4711".parse().unwrap();
    let auth = [AuthId::new("ip", "10.0.0.7"), AuthId::new("digest", "alice:secret=")];
    recorder.connected(SessionId(session), Generation(generation), peer, 9_000, &auth, now);
}

fn end(recorder: &Recorder, session: i64, at_ms: i64) {
    end_by(recorder, session, EndCause::Expired, at_ms);
}

fn end_by(recorder: &Recorder, session: i64, cause: EndCause, at_ms: i64) {
    let end = Ended {
        cause: Some(cause),
        zxid: Zxid(0x1_0000_0005),
        last_heard_ms: at_ms - 9_100,
        owner: Slot(3),
        timeout_ms: 9_000,
        attached: 2,
        stalled_ms: Some(100),
        ephemerals: 7,
        ..Ended::unknown(at_ms)
    };
    recorder.ended(SessionId(session), end.with_paths(vec!["/a".to_owned(), "/é".repeat(500)]));
}

/// A state with so many sessions of the recorder's server, and their ids.
fn with_sessions(count: u64) -> (State, Vec<SessionId>) {
    let (mut state, server) = (State::new(), Slot(3));
    state.apply(&Command::RegisterBoot { server, boot: 1, nonce: 0 }, None);
    let create = |number| {
        let create =
            Command::CreateSession { server, boot: 1, number, timeout_ms: 9_000, secret_hash: [0; 32] };
        let Outcome::SessionCreated { session, .. } = state.apply(&create, None) else { panic!() };
        session
    };
    let sessions = (1..=count).map(create).collect();
    (state, sessions)
}

/// A connection whose address and identity are as long as they can be.
fn connect_at_length(recorder: &Recorder, session: SessionId) {
    let peer = SocketAddr::from(([0x2001; 8], 65_535));
    recorder.connected(
        session,
        Generation(1),
        peer,
        9_000,
        &[AuthId::new("x".repeat(300), "")],
        MonoTime(1_000),
    );
}

fn described(recorder: &Recorder, session: i64) -> Option<Value> {
    let bytes = recorder.describe(SessionId(session), &State::new(), MonoTime(2_000))?;
    Some(serde_json::from_slice(&bytes).unwrap())
}

#[test]
fn the_report_of_an_ended_session() {
    let recorder = recorder(10);
    connect(&recorder, 1, 1, MonoTime(1_000));
    recorder.heard(SessionId(1), Generation(1), Millis(6_000), MonoTime(8_000));
    recorder.heard(SessionId(1), Generation(1), Millis(3_000), MonoTime(8_500));
    recorder.refused(SessionId(1), Generation(1), 2, 0);
    recorder.disconnected(
        SessionId(1),
        Generation(1),
        ConnectionEnd::PeerClosed,
        Millis(10),
        MonoTime(9_000),
    );
    connect(&recorder, 1, 2, MonoTime(9_500));
    end(&recorder, 1, T0 + 20_000);
    recorder.disconnected(
        SessionId(1),
        Generation(2),
        ConnectionEnd::SessionEnded(EndCause::Expired),
        Millis(9_100),
        MonoTime(21_001),
    );
    recorder.late_reconnect(SessionId(1), MonoTime(22_000));
    recorder.late_reconnect(SessionId(1), MonoTime(23_000));
    let mut told = described(&recorder, 1).unwrap();
    let paths = told["end"]["ephemeral_paths"].take();
    assert_eq!(paths[0], "/a");
    assert!(paths[1].as_str().unwrap().len() <= 256);
    assert_eq!(
        told,
        json!({
            "version": 1, "session": "0x1", "state": "ended", "server": 3,
            "up_since_ms": T0, "now_ms": T0 + 1_000,
            "owner": 3, "timeout_ms": 9_000, "attached": 2,
            "end": {
                "cause": "expired", "at_ms": T0 + 20_000, "zxid": "0x100000005", "last_heard_ms": T0 + 10_900,
                "silent_ms": 9_100, "stalled_ms": 100, "ephemerals": 7, "ephemeral_paths": null,
                "came_back": { "first_ms": T0 + 21_000, "times": 2 },
            },
            "connections": [
                {
                    "attach": 1, "peer": "10.0.0.7:4711", "identities": "digest:alice", "timeout_ms": 9_000,
                    "opened_ms": T0, "closed_ms": T0 + 8_000, "end": "peer_closed", "silent_ms": 10,
                    "late_heartbeats": { "times": 1, "longest_ms": 6_000, "longest_until_ms": T0 + 7_000 },
                    "oversized": 2, "finding": "unknown",
                },
                {
                    "attach": 2, "peer": "10.0.0.7:4711", "identities": "digest:alice", "timeout_ms": 9_000,
                    "opened_ms": T0 + 8_500, "closed_ms": T0 + 20_001, "end": "session_expired",
                    "silent_ms": 9_100, "finding": "unknown",
                },
            ],
            "stalls": [],
        })
    );
    assert_eq!(described(&recorder, 2), None);
}

#[test]
fn only_of_an_expired_session_it_matters_how_long_it_was_silent() {
    let recorder = recorder(10);
    end_by(&recorder, 1, EndCause::Killed, T0);
    let told = described(&recorder, 1).unwrap();
    let names: Vec<_> = told["end"].as_object().unwrap().keys().collect();
    assert_eq!(names, ["at_ms", "cause", "ephemeral_paths", "ephemerals", "zxid"]);
}

#[test]
fn the_first_connection_and_the_newest_are_kept() {
    let recorder = recorder(10);
    for generation in 1..=9 {
        connect(&recorder, 1, generation, MonoTime(1_000 + generation));
    }
    end(&recorder, 1, T0 + 100);
    let told = described(&recorder, 1).unwrap();
    let attaches: Vec<_> =
        told["connections"].as_array().unwrap().iter().map(|c| c["attach"].clone()).collect();
    assert_eq!(attaches, [1, 8, 9]);
}

#[test]
fn ended_sessions_are_forgotten_when_they_are_too_many_or_too_old() {
    let recorder = recorder(3);
    for session in 1..=5 {
        end(&recorder, session, T0 + session);
        // A replayed log repeats every end.
        end(&recorder, session, T0 + session);
    }
    let known =
        |recorder: &Recorder| (1..=5).filter(|&s| described(recorder, s).is_some()).collect::<Vec<_>>();
    assert_eq!(known(&recorder), [3, 4, 5]);
    recorder.observe(MonoTime(HOUR_MS as u64), T0 + HOUR_MS + 4);
    assert_eq!(known(&recorder), [4, 5]);
    // The clock is wrong for a moment.
    for (now, ahead_ms) in [(HOUR_MS + 1_000, 100 * HOUR_MS), (HOUR_MS + 9_000, 0)] {
        recorder.observe(MonoTime(now as u64), T0 + now + ahead_ms);
    }
    assert_eq!(known(&recorder), [4, 5]);
}

#[test]
fn sessions_that_were_closed_do_not_push_out_those_that_expired() {
    let recorder = recorder(4);
    for session in 1..=9 {
        let cause = if session <= 3 { EndCause::Expired } else { EndCause::Closed };
        end_by(&recorder, session, cause, T0 + session);
    }
    let known: Vec<i64> = (1..=9).filter(|&session| described(&recorder, session).is_some()).collect();
    assert_eq!(known, [2, 3, 8, 9]);
}

#[test]
fn only_sessions_that_expired_count_as_such() {
    let recorder = recorder(10);
    let causes =
        [EndCause::Expired, EndCause::Closed, EndCause::Killed, EndCause::Replaced, EndCause::Expired];
    for (session, cause) in (1..).zip(causes) {
        end_by(&recorder, session, cause, T0 + session);
    }
    // It ended while this server was away.
    recorder.ended(SessionId(6), Ended::unknown(T0 + 6));
    assert_eq!([T0, T0 + 5, T0 + 6].map(|since| recorder.expired_since(since)), [2, 1, 0]);
}

#[test]
fn stalls_are_reported_for_the_sessions_that_they_overlap() {
    let recorder = recorder(10);
    connect(&recorder, 1, 1, MonoTime(1_000));
    end(&recorder, 1, T0 + 500);
    recorder.stalled(Millis(6_600), MonoTime(8_000));
    connect(&recorder, 2, 1, MonoTime(8_000 + 1));
    end(&recorder, 2, T0 + 9_000);
    let stalls = |session| described(&recorder, session).unwrap()["stalls"].clone();
    assert_eq!(stalls(1), json!([{ "until_ms": T0 + 7_000, "for_ms": 6_600 }]));
    assert_eq!(stalls(2), json!([]));
    recorder.stalled(Millis(2_100), MonoTime(10_100));
    recorder.stalled(Millis(9_900), MonoTime(20_000));
    assert_eq!(
        stalls(2),
        json!([{ "until_ms": T0 + 9_100, "for_ms": 2_100 }]),
        "the last began after its end"
    );
}

#[test]
fn a_lack_of_cpu_time_is_reported_for_the_expiries_that_follow_it() {
    let recorder = recorder(10);
    for second in 1..200 {
        let wait = if (50..=60).contains(&second) { 700 } else { 20 };
        recorder.waited_for_cpu(Millis(wait), MonoTime(1_000 + second * 1_000));
    }
    let starved = |cause, second| {
        end_by(&recorder, second, cause, T0 + second * 1_000);
        described(&recorder, second).unwrap()["circumstances"]["starved_servers"] == json!([3])
    };
    assert_eq!([40, 49, 70, 90].map(|second| starved(EndCause::Expired, second)), [false, true, true, false]);
    assert!(!starved(EndCause::Closed, 55));
}

#[test]
fn a_clock_that_is_set_during_a_stall_does_not_shift_it() {
    let (recorder, now) = (recorder(10), MonoTime(8_000));
    recorder.stalled(Millis(6_000), now);
    recorder.observe(now, T0 + 60_000);
    assert_eq!(recorder.last_stall(now), Some((MonoTime(2_000), now)));
}

#[test]
fn the_newest_64_stalls_are_kept() {
    let recorder = recorder(10);
    connect(&recorder, 1, 1, MonoTime(1_000));
    let mut passed_ms = 0;
    for gap_ms in 501..=570 {
        passed_ms += gap_ms;
        recorder.stalled(Millis(gap_ms as u64), MonoTime(1_000 + passed_ms as u64));
    }
    end(&recorder, 1, T0 + passed_ms);
    let told = described(&recorder, 1).unwrap();
    let lengths: Vec<_> =
        told["stalls"].as_array().unwrap().iter().map(|stall| stall["for_ms"].clone()).collect();
    assert_eq!(lengths, (507..=570).collect::<Vec<_>>());
}

#[test]
fn an_open_connection_reports_its_last_activity() {
    let recorder = recorder(10);
    connect(&recorder, 1, 1, MonoTime(1_000));
    recorder.disconnected(SessionId(1), Generation(1), ConnectionEnd::Moved, Millis::ZERO, MonoTime(2_000));
    connect(&recorder, 1, 2, MonoTime(2_000));
    for generation in [1, 2] {
        recorder.heard(SessionId(1), Generation(generation), Millis(10), MonoTime(3_000));
    }
    end(&recorder, 1, T0 + 9_000);
    let told = &described(&recorder, 1).unwrap()["connections"];
    assert_eq!(
        [&told[0]["closed_ms"], &told[1]["heard_ms"]],
        [T0 + 1_000, T0 + 2_000].map(Value::from).each_ref()
    );
}

#[test]
fn the_end_of_the_last_connection_is_known_also_when_the_session_is_over() {
    let (recorder, session) = (recorder(10), SessionId(1));
    assert_eq!(recorder.last_end(session), None);
    connect(&recorder, 1, 1, MonoTime(1_000));
    assert_eq!(recorder.last_end(session), Some(None));
    recorder.disconnected(session, Generation(1), ConnectionEnd::PeerClosed, Millis::ZERO, MonoTime(2_000));
    assert_eq!(recorder.last_end(session), Some(Some("peer_closed")));
    recorder.client_ahead(session, Generation(2), "10.0.0.7:4712".parse().unwrap(), 9_000, MonoTime(3_000));
    end(&recorder, 1, T0 + 9_000);
    assert_eq!(recorder.last_end(session), Some(Some("client_ahead")));
}

#[test]
fn a_replayed_end_does_not_overwrite_the_record() {
    let recorder = recorder(10);
    end(&recorder, 1, T0);
    recorder.late_reconnect(SessionId(1), MonoTime(2_000));
    let before = described(&recorder, 1);
    end(&recorder, 1, T0);
    assert_eq!(described(&recorder, 1), before);
}

#[test]
fn everything_but_a_punctual_heartbeat_is_a_reason_to_save() {
    let (recorder, session, generation) = (recorder(10), SessionId(1), Generation(1));
    let mut before = recorder.changes();
    let mut has_changed = || std::mem::replace(&mut before, recorder.changes()) < recorder.changes();
    connect(&recorder, 1, 1, MonoTime(1_000));
    assert!(has_changed());
    recorder.heard(session, generation, Millis(4_500), MonoTime(5_500));
    assert!(!has_changed());
    recorder.heard(session, generation, Millis(4_501), MonoTime(10_001));
    assert!(has_changed());
    recorder.disconnected(session, generation, ConnectionEnd::PeerClosed, Millis::ZERO, MonoTime(11_000));
    assert!(has_changed());
    end(&recorder, 1, T0 + 20_000);
    assert!(has_changed());
    recorder.late_reconnect(session, MonoTime(22_000));
    assert!(has_changed());
}

#[test]
fn a_list_fits_into_the_buffers_of_stock_clients() {
    let (recorder, (state, sessions)) = (recorder(5_000), with_sessions(5_000));
    for (number, session) in (1..).zip(sessions) {
        connect_at_length(&recorder, session);
        end(&recorder, -number, T0);
    }
    let (mut parts, mut listed) = (vec![Part::First], BTreeSet::new());
    while let Some(part) = parts.pop() {
        let list = recorder.list(part, &state, MonoTime(1_000));
        assert!(list.len() <= 1_000_000, "{} bytes", list.len());
        let list: Value = serde_json::from_slice(&list).unwrap();
        let sessions = list["sessions"].as_array().unwrap();
        assert_eq!(sessions.len() as u64 + list["left_out"].as_u64().unwrap(), 10_000);
        for session in sessions {
            assert!(listed.insert(session["session"].to_string()), "{session} is in two parts");
        }
        let next = list["next"].as_array().into_iter().flatten();
        parts.extend(next.map(|name| Part::parse(name.as_str().unwrap()).unwrap()));
    }
    assert_eq!(listed.len(), 10_000);
    let forgotten = recorder.list(Part::Ended(SessionId(77)), &state, MonoTime(1_000));
    assert_eq!(serde_json::from_slice::<Value>(&forgotten).unwrap()["sessions"], json!([]));
}

#[test]
fn a_live_session_takes_at_most_256_bytes() {
    // An entry of the map and its control byte, where the map has just grown: 7 of 16 places are taken.
    let entry = (size_of::<(SessionId, ConnectionHistory)>() + 1) * 16 / 7;
    let mut history = ConnectionHistory::default();
    for generation in 0..9 {
        let peer = "10.0.0.7:4711".parse().unwrap();
        history.add(Connection::new(Generation(generation), peer, 1, identities::IdentityId::default(), 0));
    }
    assert!(entry + size_of_val(&*history.0) <= 256, "{entry} + {}", size_of_val(&*history.0));
}

#[test]
fn an_address_is_not_reported_as_an_identity() {
    let recorder = recorder(10);
    connect(&recorder, 1, 1, MonoTime(1_000));
    recorder.identified(SessionId(1), Generation(1), &[AuthId::new("ip", "10.0.0.7")]);
    end(&recorder, 1, T0);
    assert_eq!(described(&recorder, 1).unwrap()["connections"][0].get("identities"), None);
}

#[test]
fn a_name_cannot_pass_for_something_else() {
    let recorder = recorder(10);
    connect(&recorder, 1, 1, MonoTime(1_000));
    let auth = [AuthId::new("digest", "x super\n\u{1b}[2J\u{9b}2J:secret=")];
    recorder.identified(SessionId(1), Generation(1), &auth);
    end(&recorder, 1, T0);
    assert_eq!(described(&recorder, 1).unwrap()["connections"][0]["identities"], "digest:x?super??[2J?2J");
}

#[test]
fn unused_identities_are_dropped_by_a_save() {
    let recorder = recorder(10);
    let name_of = |session, name: String| {
        recorder.identified(SessionId(session), Generation(1), &[AuthId::new("digest", name)]);
        let list = recorder.records.lock();
        let identity = list.histories[&SessionId(session)].0[0].identity;
        list.names.text(identity).unwrap().to_owned()
    };
    connect(&recorder, 1, 1, MonoTime(1_000));
    connect(&recorder, 2, 1, MonoTime(1_000));
    connect(&recorder, 3, 1, MonoTime(1_000));
    for number in 0..2_000 {
        name_of(1, format!("{number}"));
    }
    assert!(name_of(1, "late".to_owned()).contains("too many"));
    recorder.save(MonoTime(2_000));
    assert_eq!(name_of(2, "bob".to_owned()), "digest:bob");
    end(&recorder, 3, T0 + 1_500);
    assert_eq!(described(&recorder, 3).unwrap()["connections"][0]["identities"], "digest:alice");
}

#[test]
fn sessions_that_end_during_a_save_are_saved_once() {
    let (old, new, mut steps) = (recorder(10_000), recorder(10_000), 0);
    (1..=2_000).for_each(|session| connect(&old, session, 1, MonoTime(1_000)));
    let saved = old.save_in_steps(MonoTime(3_000), || {
        steps += 1;
        if steps == 2 {
            (1..=2_000).for_each(|session| end(&old, session, T0 + 500));
        }
    });
    new.load(&saved).unwrap();
    let records = new.records.lock();
    assert_eq!((records.histories.len(), records.ended.len()), (512, 1_488));
}

#[test]
fn identities_that_are_used_during_a_save_are_kept() {
    let (recorder, mut steps) = (recorder(10_000), 0);
    let identify =
        |session, name| recorder.identified(SessionId(session), Generation(1), &[AuthId::new("sasl", name)]);
    (1..=2_000).for_each(|session| connect(&recorder, session, 1, MonoTime(1_000)));
    identify(2_000, "unused so far");
    identify(2_000, "ending");
    recorder.save_in_steps(MonoTime(3_000), || {
        steps += 1;
        if steps == 2 {
            identify(1, "unused so far");
            end(&recorder, 2_000, T0 + 500);
        }
    });
    identify(2, "later");
    end(&recorder, 1, T0 + 600);
    let shown = [1, 2_000]
        .map(|session| described(&recorder, session).unwrap()["connections"][0]["identities"].clone());
    assert_eq!(shown, ["sasl:unused?so?far", "sasl:ending"]);
}

#[test]
fn saved_records_are_loaded_by_the_next_run() {
    let old = recorder(10);
    connect(&old, 1, 1, MonoTime(1_000));
    end(&old, 1, T0 + 500);
    old.late_reconnect(SessionId(1), MonoTime(2_000));
    connect(&old, 2, 1, MonoTime(1_500));
    end(&old, 3, T0 + 600);
    let saved = old.save(MonoTime(3_000));

    let new = recorder(10);
    new.load(&saved).unwrap();
    let mut before = described(&old, 1).unwrap();
    // The connection was open, and is now recorded as ended by the server's exit.
    before["connections"][0]["end"] = json!("server_ended");
    let heard_ms = before["connections"][0].as_object_mut().unwrap().remove("heard_ms");
    before["connections"][0]["closed_ms"] = heard_ms.unwrap();
    before["connections"][0]["silent_ms"] = json!(0);
    assert_eq!(described(&new, 1).unwrap(), before);
    assert_eq!(described(&new, 3), described(&old, 3), "its client has not come back");
    // Session 2 ended in a part of the log that this server skipped.
    new.caught_up(&State::new());
    let told = described(&new, 2).unwrap();
    assert_eq!(
        (&told["end"]["cause"], &told["connections"][0]["opened_ms"]),
        (&json!("unknown"), &json!(T0 + 500))
    );

    // The log then supplies the cause.
    end(&new, 2, T0 + 700);
    let told = described(&new, 2).unwrap();
    assert_eq!((&told["end"]["cause"], &told["connections"][0]["attach"]), (&json!("expired"), &json!(1)));

    for length in 0..saved.len() {
        assert!(new.load(&saved[..length]).is_err(), "{length} of {} bytes", saved.len());
    }
    assert!(new.load(&[&saved[..], &[0]].concat()).is_err());
    let newer = [&[4], &saved[1..]].concat();
    assert!(matches!(new.load(&newer), Err(LoadError::Version(4))));
}

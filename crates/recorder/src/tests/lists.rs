//! Session summaries and lists of session ids.

use super::*;

fn list(recorder: &Recorder, part: Part, state: &State) -> Value {
    serde_json::from_slice(&recorder.list(part, state, MonoTime(1_000))).unwrap()
}

#[test]
fn a_list_shows_only_locally_recorded_client_data() {
    let (recorder, (state, live)) = (recorder(10), with_sessions(2));
    connect(&recorder, live[0].0, 1, MonoTime(1_100));
    connect(&recorder, 1, 1, MonoTime(1_200));
    // It was opened on another server.
    connect(&recorder, 2, 2, MonoTime(1_300));
    end(&recorder, 1, T0 + 500);
    end(&recorder, 2, T0 + 600);
    let (peer, identity) = ("10.0.0.7:4711", "digest:alice");
    assert_eq!(
        list(&recorder, Part::First, &state)["sessions"],
        json!([
            {
                "session": "0x300000100000001", "state": "live", "owner": 3, "timeout_ms": 9_000, "ephemerals": 0,
                "peer": peer, "identities": identity, "opened_ms": T0 + 100,
            },
            { "session": "0x300000100000002", "state": "live", "owner": 3, "timeout_ms": 9_000, "ephemerals": 0 },
            {
                "session": "0x2", "state": "ended", "owner": 3, "timeout_ms": 9_000, "ephemerals": 7,
                "peer": peer, "identities": identity, "cause": "expired", "ended_ms": T0 + 600,
            },
            {
                "session": "0x1", "state": "ended", "owner": 3, "timeout_ms": 9_000, "ephemerals": 7,
                "peer": peer, "identities": identity, "opened_ms": T0 + 200, "cause": "expired", "ended_ms": T0 + 500,
            },
        ])
    );
}

#[test]
fn a_part_begins_with_the_session_that_names_it_and_counts_the_rest() {
    let (recorder, (state, live)) = (recorder(10), with_sessions(3));
    for session in 1..=4 {
        end(&recorder, session, T0 + session);
    }
    for (part, expected) in [
        (Part::Live(live[1]), vec![live[1], live[2]]),
        (Part::Ended(SessionId(3)), [3, 2, 1].map(SessionId).to_vec()),
        (Part::Ended(SessionId(77)), vec![]),
    ] {
        let list = list(&recorder, part, &state);
        let sessions = list["sessions"].as_array().unwrap().iter();
        let listed: Vec<_> = sessions.filter_map(|row| parse_session(row["session"].as_str()?)).collect();
        assert_eq!((&listed, &list["left_out"]), (&expected, &json!(7 - expected.len())), "{part:?}");
    }
}

#[test]
fn a_part_that_would_be_too_long_has_fewer_sessions_of_both_kinds() {
    let (recorder, (state, live)) = (recorder(5_000), with_sessions(2_700));
    live.iter().for_each(|&session| connect_at_length(&recorder, session));
    for session in 1..=1_000 {
        recorder.ended(SessionId(session), Ended::unknown(T0));
    }
    let list = String::from_utf8(recorder.list(Part::First, &state, MonoTime(1_000))).unwrap();
    assert!((500_000..=1_000_000).contains(&list.len()), "{} bytes", list.len());
    let (_, next) = list.rsplit_once('[').unwrap();
    assert!(next.contains("live/") && next.contains("ended/"), "the rest is in further parts");
}

#[test]
fn sessions_can_be_visited_a_few_at_a_time() {
    use ostler_diagnosis::State::{Ended, Live};
    let (recorder, (state, live)) = (recorder(10), with_sessions(4));
    end(&recorder, 1, T0);
    end(&recorder, 2, T0);
    let mut seen = Vec::new();
    let mut visit =
        |listed: ostler_diagnosis::Listed| seen.push((parse_session(&listed.session).unwrap(), listed.state));
    assert_eq!(recorder.live(&state, live[1], 2, &mut visit), Some(live[3]));
    assert_eq!(recorder.live(&state, live[3], 2, &mut visit), None);
    recorder.ended_among(&state, &[live[0], SessionId(2), SessionId(77)], &mut visit);
    assert_eq!(seen, [(live[1], Live), (live[2], Live), (live[3], Live), (SessionId(2), Ended)]);
}

#[test]
fn the_id_list_reserves_space_for_ended_sessions() {
    let (recorder, (state, live)) = (recorder(10), with_sessions(19_001));
    end(&recorder, 1, T0 + 1);
    end(&recorder, 2, T0 + 2);
    assert_eq!(recorder.names(&state)[18_999..], [&live[18_999].to_string(), "0x2", "0x1"]);
}

#[test]
fn the_newest_end_comes_first_whatever_its_cause_also_in_a_next_run_that_keeps_fewer() {
    let (old, new) = (recorder(10), recorder(2));
    for (session, cause) in (1..).zip([EndCause::Expired, EndCause::Expired, EndCause::Closed]) {
        end_by(&old, session, cause, T0 + session);
    }
    assert_eq!(old.names(&State::new()), ["0x3", "0x2", "0x1"]);
    new.load(&old.save(MonoTime(2_000))).unwrap();
    assert_eq!(new.names(&State::new()), ["0x3", "0x2"]);
}

#[test]
fn of_too_many_sessions_that_ended_unseen_the_youngest_are_kept() {
    let recorder = recorder(3);
    (1..=9).for_each(|session| connect(&recorder, session, 1, MonoTime(1_000)));
    recorder.caught_up(&State::new());
    assert_eq!(recorder.names(&State::new()), ["0x9", "0x8", "0x7"]);
}

use serde_json::{Value, json};

use super::*;
use crate::circumstances::FullRecord;
use crate::record::Record;

/// Returns one server's record of a session with a timeout of 9 s, last contact at 20 s and expiry at 30 s.
fn record(server: i64, changes: Value) -> Record {
    let mut record = json!({
        "version": 1, "session": "0x1", "state": "ended", "server": server, "up_since_ms": 0, "now_ms": 60_000,
        "owner": 1, "timeout_ms": 9_000, "attached": 1,
        "end": {
            "cause": "expired", "at_ms": 30_000, "zxid": "0x5", "last_heard_ms": 20_000, "silent_ms": 10_000,
            "ephemerals": 0,
        },
        "connections": [], "stalls": [],
    });
    merge(&mut record, changes);
    serde_json::from_value(record).unwrap()
}

fn merge(into: &mut Value, changes: Value) {
    match (into, changes) {
        (Value::Object(into), Value::Object(changes)) => {
            for (key, change) in changes {
                merge(into.entry(key).or_insert(Value::Null), change);
            }
        }
        (into, changes) => *into = changes,
    }
}

fn connection(end: Option<(&str, i64)>) -> Value {
    let mut connection =
        json!({ "attach": 1, "peer": "10.0.0.7:4711", "timeout_ms": 9_000, "opened_ms": 1_000 });
    if let Some((end, closed_ms)) = end {
        merge(&mut connection, json!({ "end": end, "closed_ms": closed_ms, "silent_ms": 10 }));
    }
    json!({ "connections": [connection] })
}

fn cause(records: Vec<Record>) -> Cause {
    diagnose(&Life::of("0x1".to_owned(), records).unwrap()).cause
}

#[test]
fn the_end_of_the_last_connection_determines_the_cause() {
    for (end, expected) in [
        (None, Cause::ClientSilent),
        (Some(("session_expired", 30_001)), Cause::ClientSilent),
        (Some(("peer_closed", 20_010)), Cause::ClientGone),
        (Some(("socket_error", 20_010)), Cause::ClientGone),
        (Some(("shutdown", 20_010)), Cause::ServerStopped),
        (Some(("server_ended", 20_010)), Cause::Unknown),
        (Some(("rebalanced", 20_010)), Cause::Rebalanced),
        (Some(("lease_over", 20_010)), Cause::ServerCutOff),
        (Some(("not_reading", 20_010)), Cause::ClientMisbehaved),
        (Some(("something_new", 20_010)), Cause::Unknown),
    ] {
        assert_eq!(cause(vec![record(1, connection(end))]), expected, "{end:?}");
    }
    for (end, expected) in [
        ("closed", Cause::ClosedByClient),
        ("killed", Cause::KilledByOperator),
        ("replaced", Cause::ReplacedByRestart),
    ] {
        assert_eq!(cause(vec![record(1, json!({ "end": { "cause": end } }))]), expected);
    }
}

#[test]
fn a_late_reconnect_changes_the_explanation_but_not_the_cause() {
    let connected = record(1, connection(Some(("peer_closed", 20_010))));
    let asked = record(2, json!({ "end": { "came_back": { "first_ms": 31_000, "times": 1 } } }));
    let diagnosis = diagnose(&Life::of("0x1".to_owned(), vec![connected, asked]).unwrap());
    assert_eq!(diagnosis.cause, Cause::ClientGone);
    assert!(
        diagnosis.explanation.contains("reconnected 1 s after") && !diagnosis.explanation.contains("crashed")
    );
}

#[test]
fn a_slow_handshake_is_explained_for_new_and_resumed_sessions() {
    for (attached, expected) in [(1, "never used the session"), (2, "still resuming the session")] {
        let logged = json!({ "attached": attached, "end": { "evidence": { "finding": "slow_handshake" } } });
        let Diagnosis { cause, explanation } =
            diagnose(&Life::of("0x1".to_owned(), vec![record(1, logged)]).unwrap());
        assert!(cause == Cause::SlowHandshake && explanation.contains(expected), "{explanation}");
    }
}

#[test]
fn the_logged_evidence_decides_whatever_has_happened_since() {
    let logged = json!({ "end": { "peer": "10.0.0.7:4711", "evidence": { "finding": "client_silent" } } });
    let mut restarted = connection(Some(("server_ended", 20_010)));
    merge(&mut restarted, json!({ "up_since_ms": 25_000, "end": { "cause": "unknown" } }));
    for records in [vec![record(2, logged.clone())], vec![record(1, restarted), record(2, logged)]] {
        let diagnosis = diagnose(&Life::of("0x1".to_owned(), records).unwrap());
        assert_eq!(diagnosis.cause, Cause::ClientSilent);
        assert!(
            diagnosis.explanation.starts_with("The client at 10.0.0.7:4711 stopped sending"),
            "{diagnosis:?}"
        );
    }
}

#[test]
fn a_reduced_timeout_names_the_setting_instead_of_advising_a_longer_one() {
    let logged =
        json!({ "end": { "evidence": { "finding": "client_silent", "requested_timeout_ms": 120_000 } } });
    let Diagnosis { explanation, .. } =
        diagnose(&Life::of("0x1".to_owned(), vec![record(2, logged)]).unwrap());
    assert!(
        explanation.contains("timeout of 120 s, but maxSessionTimeout limits it to 9 s"),
        "{explanation}"
    );
    assert!(!explanation.contains("increase the session timeout"));
}

#[test]
fn repeated_trouble_is_summed_over_the_servers_while_it_lasts() {
    let live = |server, name: &str, times: u32, until_ms: i64| {
        let mut live = connection(None);
        let reply =
            json!({ "operation": "getChildren", "path": "/q", "bytes": 1_270_000, "at_ms": until_ms });
        let series = json!({ "times": times, "first_ms": until_ms - 1_000, "until_ms": until_ms });
        merge(
            &mut live,
            json!({ "state": "live", "end": null, "notes": { name: series, "rejected_reply": reply } }),
        );
        record(server, live)
    };
    for (name, times, expected, words) in [
        (
            "rejections",
            1,
            Cause::ReplyTooLarge,
            "2 times right after a large reply, the last to a getChildren of /q (1.27 MB)",
        ),
        ("displaced", 2, Cause::Contested, "from 10.0.0.7 took the session from a working one 4 times"),
    ] {
        let diagnosed = |records| diagnose(&Life::of("0x1".to_owned(), records).unwrap());
        assert_eq!(cause(vec![live(1, name, times, 59_000)]), Cause::Alive);
        for (until_ms, cause) in [(59_000, expected), (20_000, Cause::Alive)] {
            let diagnosis =
                diagnosed(vec![live(1, name, times, until_ms), live(2, name, times, until_ms - 500)]);
            assert_eq!(
                (diagnosis.cause, diagnosis.explanation.matches(words).count()),
                (cause, 1),
                "{diagnosis:?}"
            );
        }
        assert_eq!(cause(vec![live(1, name, times, 59_000), live(2, name, times, -9_000)]), Cause::Alive);
    }
}

#[test]
fn a_server_stall_is_the_cause_if_the_client_disconnected_during_it() {
    let with_stall = |until_ms: i64, for_ms: u32| {
        let mut reconnected = connection(Some(("peer_closed", 24_000)));
        merge(&mut reconnected, json!({ "stalls": [{ "until_ms": until_ms, "for_ms": for_ms }] }));
        reconnected
    };
    assert_eq!(cause(vec![record(1, with_stall(26_000, 6_000))]), Cause::ServerStalled);
    for (until_ms, for_ms) in [(26_000, 600), (10_000, 6_000), (31_000, 6_000)] {
        let cause = cause(vec![record(1, with_stall(until_ms, for_ms))]);
        assert_eq!(cause, Cause::ClientGone, "{for_ms} ms until {until_ms}");
    }
    // A stall of another server is not the cause.
    let other = Record { connections: Vec::new(), ..record(2, with_stall(26_000, 6_000)) };
    assert_eq!(cause(vec![record(1, connection(Some(("peer_closed", 24_000)))), other]), Cause::ClientGone);
}

#[test]
fn a_stall_does_not_count_if_the_client_was_active_after_it() {
    let stalls = json!({ "stalls": [{ "until_ms": 19_000, "for_ms": 6_000 }] });
    // The client reconnected after the stall, and that connection was closed later.
    let mut came_later = connection(Some(("peer_closed", 20_010)));
    came_later["connections"][0]["opened_ms"] = json!(19_500);
    merge(&mut came_later, stalls.clone());
    assert_eq!(cause(vec![record(1, came_later)]), Cause::ClientGone);
    // The connection stayed open, and heartbeats resumed.
    let mut silent = connection(None);
    merge(&mut silent, stalls);
    assert_eq!(cause(vec![record(1, silent.clone())]), Cause::ClientSilent);
    silent["stalls"][0]["until_ms"] = json!(21_000);
    assert_eq!(cause(vec![record(1, silent)]), Cause::ServerStalled);
}

#[test]
fn heartbeats_delayed_by_a_server_stall_are_not_late() {
    let remarks = |stalled_until_ms: i64| {
        let mut reconnected = connection(Some(("peer_closed", 20_010)));
        reconnected["connections"][0]["late_heartbeats"] =
            json!({ "times": 1, "longest_ms": 7_000, "longest_until_ms": 10_000 });
        merge(&mut reconnected, json!({ "stalls": [{ "until_ms": stalled_until_ms, "for_ms": 6_000 }] }));
        diagnose(&Life::of("0x1".to_owned(), vec![record(1, reconnected)]).unwrap()).explanation
    };
    assert!(!remarks(9_900).contains("late"));
    assert!(remarks(2_000).contains("late"));
}

#[test]
fn without_evidence_only_the_record_of_the_sessions_server_counts() {
    assert_eq!(cause(vec![record(2, json!({}))]), Cause::Unknown);
    assert_eq!(cause(vec![record(1, json!({ "up_since_ms": 56_000 }))]), Cause::Unknown);
    let mut paused_then_killed = connection(Some(("peer_closed", 29_000)));
    paused_then_killed["connections"][0]["finding"] = json!("client_silent");
    assert_eq!(cause(vec![record(1, paused_then_killed)]), Cause::ClientSilent);
    let stalled = json!({ "stalls": [{ "until_ms": 26_000, "for_ms": 6_000 }] });
    assert_eq!(cause(vec![record(1, stalled)]), Cause::ServerStalled);
}

#[test]
fn live_sessions_are_classified_by_their_connection() {
    let live_session = |end| {
        let mut reconnected = connection(end);
        merge(&mut reconnected, json!({ "state": "live", "end": null }));
        reconnected
    };
    assert_eq!(cause(vec![record(1, live_session(None))]), Cause::Alive);
    assert_eq!(cause(vec![record(1, live_session(Some(("peer_closed", 50_000))))]), Cause::Disconnected);
    let ahead = diagnose(
        &Life::of("0x1".into(), vec![record(1, live_session(Some(("client_ahead", 50_000))))]).unwrap(),
    );
    assert!(ahead.cause == Cause::Disconnected && ahead.explanation.contains("newer data"), "{ahead:?}");
    // The owner responded but has no connection for the session.
    let unknown = json!({ "state": "live", "end": null });
    assert_eq!(cause(vec![record(1, unknown.clone())]), Cause::Disconnected);
    assert_eq!(cause(vec![record(2, unknown)]), Cause::Alive);
    let mut silent = live_session(None);
    merge(&mut silent, json!({ "now_ms": 40_000 }));
    silent["connections"][0]["heard_ms"] = json!(33_900);
    assert_eq!(cause(vec![record(1, silent.clone())]), Cause::Silent);
    // A healthy client reaches 7/12 of its timeout.
    silent["connections"][0]["heard_ms"] = json!(34_750);
    assert_eq!(cause(vec![record(1, silent)]), Cause::Alive);
    // A server that has not applied the end yet is ignored.
    assert_eq!(cause(vec![record(1, live_session(None)), record(2, json!({}))]), Cause::ClientSilent);
}

#[test]
fn a_deliberate_move_by_a_proxy_is_not_a_lost_connection() {
    for (reason, is_lost) in [("rebalanced", false), ("server_stopped", false), ("connection_lost", true)] {
        let live = |server, connection: Value| {
            let mut whole = json!({ "peer": "10.0.0.7:1", "timeout_ms": 9_000, "is_proxied": true });
            merge(&mut whole, connection);
            record(
                server,
                json!({ "state": "live", "end": null, "owner": 2, "attached": 2, "connections": [whole] }),
            )
        };
        let left = json!({ "attach": 1, "opened_ms": 1_000, "closed_ms": 5_000, "end": "peer_closed", "finding": "client_gone" });
        let next = json!({ "attach": 2, "opened_ms": 5_002, "move_reason": reason });
        let life = Life::of("0x1".to_owned(), vec![live(1, left), live(2, next)]).unwrap();
        assert_eq!(life.connections[0].finding.as_deref() == Some("client_gone"), is_lost);
        let events = crate::timeline(&life);
        assert_eq!(events.iter().any(|event| event.kind == crate::EventKind::Disconnected), is_lost);
        let last = &events.last().unwrap().text;
        assert!(last.starts_with("moved to server 2 by the proxy at 10.0.0.7:1: the previous "), "{last}");
        let Diagnosis { cause, explanation } = diagnose(&life);
        assert!(cause == Cause::Alive && explanation.contains("through a proxy"), "{explanation}");
    }
}

#[test]
fn the_latest_waiting_of_a_session_is_explained() {
    let slowed = |server, until_ms: i64, tenant: Option<&str>, share_wait_ms: u32, limit_wait_ms: u32| {
        let slowed = json!({
            "first_ms": until_ms - 9_000, "until_ms": until_ms, "tenant": tenant,
            "share_wait_ms": share_wait_ms, "limit_wait_ms": limit_wait_ms,
        });
        record(server, json!({ "state": "live", "end": null, "notes": { "slowed": slowed } }))
    };
    let (past, current) = (slowed(2, 20_000, None, 8_000, 0), slowed(1, 59_500, Some("kafka"), 0, 7_000));
    for (records, expected) in [
        (
            vec![past.clone()],
            "was slowed until 40 s ago: within 9 s, it waited 8 s for the fair share of its client. Clients",
        ),
        (
            vec![current, past],
            "is being slowed: within 9 s, it waited 7 s for the write rate limit of tenant kafka. Write",
        ),
    ] {
        let life = Life::of("0x1".to_owned(), records).unwrap();
        let explanation = diagnose(&life).explanation;
        assert!(explanation.contains(expected), "{explanation}");
        assert_eq!(crate::timeline(&life)[0].kind, crate::EventKind::Slowed);
    }
}

/// Diagnoses an expiry with this evidence. The last connection is from 10.0.0.7:4711.
fn with_evidence(evidence: Value, circumstances: Value, is_proxied: bool) -> Diagnosis {
    let mut changes = connection(Some(("peer_closed", 20_010)));
    changes["connections"][0]["is_proxied"] = is_proxied.into();
    merge(&mut changes, json!({ "end": { "evidence": evidence } }));
    with_circumstances(changes, circumstances)
}

/// A second server lags, and blames a proxy for an earlier connection.
fn with_circumstances(changes: Value, circumstances: Value) -> Diagnosis {
    let full =
        |record, circumstances| FullRecord::new(record, serde_json::from_value(circumstances).unwrap());
    let lagging = full(
        record(2, json!({ "state": "live", "attached": 0, "end": null, "up_since_ms": 50_000 })),
        json!({ "proxy": "failed" }),
    );
    let records = vec![lagging, full(record(1, changes), circumstances)];
    let (life, circumstances) = Life::with_circumstances("0x1".to_owned(), records).unwrap();
    diagnose_with(&life, &circumstances)
}

#[test]
fn a_proxy_is_named_if_it_has_failed_or_may_have() {
    for (finding, proxy, start) in [
        ("client_gone", Some("failed"), "The proxy at 10.0.0.7 exited"),
        ("client_silent", Some("failed"), "The proxy at 10.0.0.7 stopped responding"),
        ("client_not_reading", Some("failed"), "The proxy at 10.0.0.7 stopped responding"),
        ("client_gone", Some("undecided"), "The connection of the proxy at 10.0.0.7 to"),
        ("client_silent", Some("undecided"), "Heartbeats stopped on the connection of the proxy"),
        ("client_gone", None, "The client behind the proxy at 10.0.0.7:4711 disconnected"),
        ("client_silent", None, "The client behind the proxy at 10.0.0.7:4711 stopped"),
    ] {
        let Diagnosis { cause, explanation } =
            with_evidence(json!({ "finding": finding }), json!({ "proxy": proxy }), true);
        let has = |text| explanation.contains(text);
        assert!(
            cause == Cause::of_finding(finding) && explanation.starts_with(start),
            "{cause:?}: {explanation}"
        );
        assert_eq!(has("crashed") || has("increase the session timeout"), proxy.is_none(), "{explanation}");
        assert_eq!(has("do not show which"), proxy == Some("undecided"), "{explanation}");
    }
}

#[test]
fn starved_servers_are_blamed_instead_of_the_network() {
    for finding in ["server_cut_off", "server_unreachable", "slow_handshake", "client_gone", "unknown"] {
        let starved = json!({ "starved_servers": [1], "outage_ms": 3_000 });
        let Diagnosis { cause, explanation } = with_evidence(json!({ "finding": finding }), starved, false);
        assert_eq!(cause, Cause::of_finding(finding));
        assert!(explanation.starts_with("CPU time was short on server 1 "), "{explanation}");
        assert!(explanation.contains("this outage"), "{explanation}");
        assert!(!(finding.starts_with("server") && explanation.contains("network")), "{explanation}");
    }
    for finding in ["client_silent", "client_misbehaved", "server_stopped", "rebalanced"] {
        let explain = |circumstances| with_evidence(json!({ "finding": finding }), circumstances, false);
        assert_eq!(explain(json!({ "starved_servers": [1] })), explain(json!({})));
    }
}

#[test]
fn starvation_counts_on_the_server_of_the_session_or_on_a_majority() {
    let blames_cpu = |starved: &[i64]| {
        let report = |server| {
            let mut circumstances = Circumstances::default();
            circumstances.starved_servers.extend(starved.iter().filter(|&&id| id == server));
            let logged = json!({ "end": { "evidence": { "finding": "server_cut_off" } } });
            FullRecord::new(record(server, logged), circumstances)
        };
        let (life, merged) =
            Life::with_circumstances("0x1".to_owned(), [1, 2, 3].map(report).into()).unwrap();
        diagnose_with(&life, &merged).explanation.contains("CPU time")
    };
    assert_eq!([&[][..], &[2], &[1], &[2, 3]].map(blames_cpu), [false, false, true, true]);
}

#[test]
fn an_outage_replaces_the_advice_about_the_connection_string() {
    for (finding, part) in [
        ("server_stopped", "The servers were down or had no quorum for 23 s"),
        ("server_cut_off", "Many clients give up a session"),
        ("unknown", "The servers were down or had no quorum for 23 s"),
        ("client_gone", "The servers were also down or had no quorum for 23 s"),
        ("server_stalled", "No server could resume the session for 23 s"),
    ] {
        let Diagnosis { cause, explanation } =
            with_evidence(json!({ "finding": finding }), json!({ "outage_ms": 23_000 }), false);
        assert_eq!(cause, Cause::of_finding(finding));
        assert!(explanation.contains(part) && !explanation.contains("connection string"), "{explanation}");
    }
    let stall = with_evidence(json!({ "finding": "server_stalled", "stalled_ms": 23_000 }), json!({}), false);
    assert!(!stall.explanation.contains("outage"), "{}", stall.explanation);

    let mut live = connection(Some(("peer_closed", 20_010)));
    merge(&mut live, json!({ "state": "live" }));
    let Diagnosis { explanation, .. } = with_circumstances(live, json!({ "outage_ms": 23_000 }));
    assert!(explanation.contains("for 23 s") && !explanation.contains("connection string"), "{explanation}");
}

#[test]
fn a_live_session_without_a_connection_points_to_its_proxy_or_to_a_restart() {
    for (finding, proxy, up_since_ms, part) in [
        ("client_gone", Some("failed"), 0, "The proxy at 10.0.0.7 exited"),
        ("client_gone", None, 0, "its connection string lists all servers"),
        ("server_stopped", None, 50_000, "All responding servers have restarted since"),
    ] {
        let mut changes = connection(Some(("peer_closed", 20_010)));
        changes["connections"][0]["finding"] = finding.into();
        merge(&mut changes, json!({ "state": "live", "up_since_ms": up_since_ms }));
        let Diagnosis { cause, explanation } = with_circumstances(changes, json!({ "proxy": proxy }));
        assert!(cause == Cause::Disconnected && explanation.contains(part), "{explanation}");
    }
}

#[test]
fn the_answer_of_the_host_tells_a_pause_from_a_network_fault() {
    let verdicts = [
        (Some(true), "process was paused or blocked"),
        (Some(false), "the network path was unreachable"),
        (None, "The evidence does not decide"),
    ];
    for ((host_answers, expected), proxy) in
        verdicts.into_iter().flat_map(|it| [(it, None), (it, Some("failed"))])
    {
        let circumstances = json!({ "host_answers": host_answers, "proxy": proxy });
        let mut live = connection(None);
        merge(&mut live["connections"][0], json!({ "finding": "client_silent", "heard_ms": 55_000 }));
        merge(&mut live, json!({ "state": "live" }));
        let ended =
            with_evidence(json!({ "finding": "client_silent" }), circumstances.clone(), proxy.is_some());
        for Diagnosis { explanation, .. } in [ended, with_circumstances(live, circumstances)] {
            assert!(
                verdicts.iter().all(|&(_, text)| explanation.contains(text) == (text == expected)),
                "{explanation}"
            );
            assert_eq!(explanation.contains("the proxy's"), proxy.is_some(), "{explanation}");
        }
    }
}

#[test]
fn requests_at_a_limit_are_mentioned() {
    let period = json!({ "tenant": "kafka", "requests": 2, "first_ms": 14_000, "until_ms": 20_000 });
    let Diagnosis { explanation, .. } =
        with_circumstances(connection(None), json!({ "limit_reached": period }));
    assert!(
        explanation
            .contains("2 requests at a quota or a limit of tenant kafka for 6 s, most recently 40 s ago"),
        "{explanation}"
    );
}

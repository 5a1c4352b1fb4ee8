//! Many sessions that expire, close or reconnect at once, checked by `ostler bench storm`.

use serde_json::Value;

use crate::ensemble::Ensemble;
use crate::server::{Server, run, text};

#[track_caller]
fn storm(servers: &str, event: &str) -> Value {
    let fixed =
        "bench storm --json --sessions 300 --victims 200 --probes 20 --calm 0 --session-timeout-ms 4000";
    let arguments: Vec<&str> = fixed.split(' ').chain(["--server", servers, "--event", event]).collect();
    let output = run(&arguments);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    // Status 4 means that the machine was too busy to measure latencies, which this test does not check.
    assert!(matches!(output.status.code(), Some(0 | 4)), "{}{report:#}", text(&output.stderr));
    for figure in ["innocents_lost", "refused", "not_over", "gone_early"] {
        assert_eq!(report[figure], 0, "{figure}: {report:#}");
    }
    assert!(report["storm_seconds"].is_number(), "{report:#}");
    for probed in
        ["reads_idle", "reads_storm", "writes_idle", "writes_storm", "heartbeats_idle", "heartbeats_storm"]
    {
        assert!(report[probed]["p50"].as_f64().unwrap() > 0.0, "{probed}: {report:#}");
    }
    report
}

#[test]
fn a_storm_does_not_affect_other_sessions() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "");
    let servers = server.address.to_string();
    for (event, watch_events) in [("drop", 200), ("close", 200), ("reconnect", 0)] {
        assert_eq!(storm(&servers, event)["watch_events"], watch_events, "{event}");
    }
    let watch = ["bench", "watch", "--json", "--sessions", "200", "--rounds", "3", "--server", &servers];
    let output = run(&watch);
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    assert!(matches!(output.status.code(), Some(0 | 4)), "{}", text(&output.stderr));
    assert_eq!(report["events"], 600, "{}", text(&output.stderr));
    server.stop();
}

#[test]
fn a_storm_does_not_affect_other_sessions_on_three_servers() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    let servers = [1, 2, 3].map(|id| ensemble.address(id).to_string()).join(",");
    for (event, watch_events) in [("drop", 200), ("close", 200), ("move", 0)] {
        assert_eq!(storm(&servers, event)["watch_events"], watch_events, "{event}");
    }
}

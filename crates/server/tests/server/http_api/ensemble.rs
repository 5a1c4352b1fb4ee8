//! Tests the information that servers report about each other.

use std::time::Duration;

use ostler_client::connection::{Client, ConnectOptions};
use ostler_testkit::ports::Ports;
use ostler_testkit::settings::STEADY;
use ostler_testkit::wait::wait_for;
use serde_json::{Value, json};

use super::support::{SUPER, World, block_on};

/// Three servers that have formed an ensemble.
fn form(ports: &Ports) -> Vec<World> {
    let ports = ports.as_chunks::<3>().0;
    let line = |(id, [client, quorum, election]): (usize, &[u16; 3])| {
        format!("server.{}=127.0.0.1:{quorum}:{election};127.0.0.1:{client}\n", id + 1)
    };
    let lines: String = ports.iter().enumerate().map(line).collect();
    // Start them concurrently, because each start blocks until the cluster has formed.
    std::thread::scope(|scope| {
        let start = |id| {
            let settings = format!("reconfigEnabled=true\nstandaloneEnabled=false\n{STEADY}{lines}");
            scope.spawn(move || World::numbered(id, &settings))
        };
        let starting = [1, 2, 3].map(start);
        starting.into_iter().map(|server| server.join().unwrap()).collect()
    })
}

#[test]
fn every_server_reports_the_whole_ensemble() {
    let ports = Ports::reserve(9).unwrap();
    let mut worlds = form(&ports);
    for world in &worlds {
        let mut overview = Value::Null;
        wait_for("three servers that serve", || {
            overview = world.get("overview", &[]);
            overview["health"]["summary"] == json!("Healthy: 3 of 3 servers are up.")
        });
        assert_eq!(overview["links"].as_array().unwrap().len(), 3, "{overview:#}");
        let modes =
            overview["members"].as_array().unwrap().iter().map(|member| member["mode"].as_str().unwrap());
        assert_eq!(modes.filter(|&mode| mode == "leader").count(), 1, "{overview:#}");
        assert_eq!(world.get("history", &[])["servers"].as_array().unwrap().len(), 3);
    }

    // Every server reports the session, including details from the server that it is connected to.
    block_on(async {
        let options = ConnectOptions { session_timeout: Duration::from_secs(4), ..ConnectOptions::default() };
        let (client, _events) = Client::connect(worlds[1].server.address(), &options).await.unwrap();
        let session = client.session().id.to_string();
        let mut list = Value::Null;
        wait_for("the session in the list of another server", || {
            list = worlds[0].get(&format!("sessions?text={session}"), &[SUPER]);
            list["total"] == json!(1)
        });
        assert_eq!((&list["sessions"][0]["owner"], &list["no_answer"]), (&json!(2), &json!([])), "{list:#}");
        assert!(list["sessions"][0]["peer"].as_str().unwrap().starts_with("127.0.0.1:"), "{list:#}");
        let mut told = Value::Null;
        // The third server need not be part of the quorum that has opened the session.
        wait_for("three witnesses of the session", || {
            told = worlds[2].get(&format!("sessions/{session}"), &[SUPER]);
            told["life"]["witnesses"].as_array().unwrap().len() == 3
        });
        assert!(
            told["diagnosis"]["explanation"].as_str().unwrap().contains("is connected to server 2"),
            "{told:#}"
        );
    });

    // A member leaves, and then another one is lost.
    let change = json!({ "leaving": [3], "version": "1" });
    assert_eq!(worlds[0].refusal("POST", "members", &[], &change).0, 401);
    assert_eq!(worlds[0].refusal("POST", "members", &[SUPER], &change), (409, "bad_version".to_owned()));
    let reply = worlds[0].ask("POST", "members", &[SUPER], &json!({ "leaving": [3] }));
    assert!([200, 202].contains(&reply.status), "{reply:?}");
    wait_for("the end of the change", || {
        let members = worlds[0].get("members", &[SUPER]);
        members["members"].as_array().unwrap().len() == 2 && members["last_change"]["error"] == Value::Null
    });
    for World { server, .. } in worlds.split_off(1).into_iter().rev() {
        server.stop();
    }
    wait_for("the loss of the majority", || {
        let health = worlds[0].get("overview", &[])["health"].clone();
        health["level"] == json!("critical") && health["summary"].as_str().unwrap().contains("Quorum lost")
    });
}

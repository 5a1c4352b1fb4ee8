//! Health probes and admin HTTP commands on an ensemble.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::Value;

use crate::member_servers::{Ensemble, STEADY};
use crate::server::{WAIT_TIMEOUT, wait_for};

/// Enables the admin server on any free port.
const ADMIN: &str = "admin.enableServer=true\nadmin.serverPort=0";

/// Sends a GET request and returns the status and body.
fn get(ensemble: &Ensemble, id: u8, path: &str) -> (u16, String) {
    let mut address = None;
    wait_for("the HTTP port", || {
        let log = ensemble.log(id);
        let line = log.lines().rfind(|line| line.contains("admin HTTP server listening"));
        address = line.and_then(|line| Some(line.split_once("address=")?.1.trim().to_owned()));
        address.is_some()
    });
    let mut stream = TcpStream::connect(address.unwrap()).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let (head, body) = answer.split_once("\r\n\r\n").unwrap();
    (head.split(' ').nth(1).unwrap().parse().unwrap(), body.to_owned())
}

#[test]
fn a_server_without_a_majority_is_alive_and_not_ready() {
    let mut ensemble = Ensemble::new(3);
    let members = [1, 2, 3].map(|id| (id, if id == 3 { "observer" } else { "participant" }));
    for id in [1, 2, 3] {
        ensemble.configure(id, &members, &format!("{ADMIN}\n{STEADY}"));
    }
    // A server without a quorum does not finish starting.
    ensemble.start(1);
    assert_eq!(get(&ensemble, 1, "/livez").0, 200);
    assert_eq!(get(&ensemble, 1, "/readyz").0, 503);
    let reason = "the server is starting: waiting for its ensemble";
    wait_for("the reason for waiting", || get(&ensemble, 1, "/health").1.contains(reason));
    ensemble.start(2);
    ensemble.start(3);
    for id in [1, 2, 3] {
        wait_for("a ready server", || get(&ensemble, id, "/readyz").0 == 200);
    }

    let command = |id, name: &str| -> Value {
        let (status, body) = get(&ensemble, id, &format!("/commands/{name}"));
        assert_eq!(status, 200);
        serde_json::from_str(&body).unwrap()
    };
    let leader = ensemble.leader(&[1, 2]);
    for id in [1, 2, 3] {
        let told = command(id, "leader");
        assert_eq!((&told["leader_id"], &told["is_leader"]), (&leader.into(), &(id == leader).into()));
        let view = command(id, "voting_view")["current_config"].as_object().unwrap().clone();
        assert_eq!(view.keys().collect::<Vec<_>>(), ["1", "2"]);
        assert_eq!(view["1"]["client_address"], ensemble.address(1).to_string());
        let state = command(id, "zabstate");
        assert_eq!((&state["voting"], &state["zabstate"]), (&(id != 3).into(), &"broadcast".into()));
    }
    wait_for("the observer", || command(leader, "observers")["observers"][0]["sid"] == 3);
    for id in [1, 2, 3] {
        wait_for("a server that counts", || {
            get(&ensemble, id, "/readyz?include=voter").1.contains(r#""voter":"ok""#)
        });
    }

    let left = 3 - leader;
    ensemble.kill(leader);
    wait_for("the loss of the majority", || get(&ensemble, left, "/readyz").0 == 503);
    assert_eq!(get(&ensemble, left, "/livez").0, 200);
    assert_eq!(get(&ensemble, left, "/health?exclude=majority").0, 200);
    // Helm charts match this text in their liveness probes.
    let (status, ruok) = get(&ensemble, left, "/commands/ruok");
    assert!(status == 200 && ruok.contains("ruok") && ruok.contains("not currently serving"), "{ruok}");
}

//! Health probes and admin HTTP commands on an ensemble.

use serde_json::Value;

use crate::ensemble::{Ensemble, HTTP};
use crate::http::{self, Response};
use crate::server::wait_for;

fn get(ensemble: &Ensemble, id: u8, path: &str) -> Response {
    http::get(ensemble.http_address(id), path, "").unwrap()
}

#[test]
fn a_server_without_a_majority_is_alive_and_not_ready() {
    let mut ensemble = Ensemble::new(3);
    let members = [1, 2, 3].map(|id| (id, if id == 3 { "observer" } else { "participant" }));
    for id in [1, 2, 3] {
        ensemble.configure(id, &members, HTTP);
    }
    // A server without a quorum does not finish starting.
    ensemble.start(1);
    assert_eq!(get(&ensemble, 1, "/livez").status, 200);
    assert_eq!(get(&ensemble, 1, "/readyz").status, 503);
    let reason = "the server is starting: waiting for its ensemble";
    wait_for("the reason for waiting", || get(&ensemble, 1, "/health").body.contains(reason));
    ensemble.start(2);
    ensemble.start(3);
    for id in [1, 2, 3] {
        wait_for("a ready server", || get(&ensemble, id, "/readyz").status == 200);
    }

    let command = |id, name: &str| -> Value {
        let Response { status, body } = get(&ensemble, id, &format!("/commands/{name}"));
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
            get(&ensemble, id, "/readyz?include=voter").body.contains(r#""voter":"ok""#)
        });
    }

    let left = 3 - leader;
    ensemble.kill(leader);
    wait_for("the loss of the majority", || get(&ensemble, left, "/readyz").status == 503);
    assert_eq!(get(&ensemble, left, "/livez").status, 200);
    assert_eq!(get(&ensemble, left, "/health?exclude=majority").status, 200);
    // Helm charts match this text in their liveness probes.
    let Response { status, body: ruok } = get(&ensemble, left, "/commands/ruok");
    assert!(status == 200 && ruok.contains("ruok") && ruok.contains("not currently serving"), "{ruok}");
}

//! `ostler leader`, `ostler drain` and the settings that place the leader.

use std::process::Output;

use ostler_client::connection::{Client, ConnectOptions};
use serde_json::Value;

use crate::ensemble::Ensemble;
use crate::ensemble_disks::write;
use crate::history::{form, get, wait_for_event};
use crate::local_socket::{failed, succeeded};
use crate::server::{block_on, run, text, wait_for};

fn ostler(line: &str) -> Output {
    run(&line.split(' ').collect::<Vec<_>>())
}

/// Runs a command on the local socket of a server.
fn on(ensemble: &Ensemble, id: u8, line: &str) -> Output {
    ostler(&format!("{line} --server {}", ensemble.address(id)))
}

fn wait_for_state(ensemble: &Ensemble, observer: u8, id: u8, state: &str) {
    wait_for(&format!("server {id} to be {state}"), || {
        let shown = serde_json::from_slice::<Value>(&on(ensemble, observer, "leader --json").stdout);
        shown.is_ok_and(|shown| shown["members"][usize::from(id) - 1]["state"] == state)
    });
}

#[test]
fn an_administrator_moves_the_leader_and_clients_stay_connected() {
    let (mut ensemble, http) = form(3, &[1], "4lw.commands.whitelist=*, rqld");
    let old = ensemble.leader(&[1, 2, 3]);
    let (new, other) = (old % 3 + 1, (old + 1) % 3 + 1);
    block_on(async {
        let (client, _events) =
            Client::connect(ensemble.address(old), &ConnectOptions::default()).await.unwrap();
        wait_for("the move", || on(&ensemble, other, &format!("leader move {new}")).status.success());
        write(&client, "after", 1).await;
    });
    let reason = format!(
        "Server {old} transferred leadership to server {new}, because an administrator requested it."
    );
    wait_for_event(&http, 1, "kind=leader_transferred", &reason);

    for line in ["leader move 1", "drain 1"] {
        let error = failed(ostler(&format!("{line} --server 127.0.0.1:{}", http[0])));
        assert!(error.contains("ostler.admins"), "{error}");
    }
    assert!(ensemble.word(new, "ydld").starts_with("ydld is not executed"));
    wait_for("the request", || ensemble.word(other, "rqld") == "Sent leadership request to leader.");
    ensemble.wait_for_mode(other, &["leader"]);

    ensemble.kill(old);
    wait_for_state(&ensemble, other, old, "unreachable");
    assert!(failed(on(&ensemble, other, &format!("leader move {old}"))).contains("is down or unreachable"));
    assert!(failed(on(&ensemble, other, "leader move 7")).contains("Server 7 is not a member"));
}

#[test]
fn a_server_stays_drained_across_a_restart_and_the_last_one_cannot_be_drained() {
    let (mut ensemble, http) = form(3, &[1], "");
    for id in [1, 2] {
        wait_for("the drain", || on(&ensemble, 3, &format!("drain {id}")).status.success());
        wait_for_state(&ensemble, 3, id, "drained");
    }
    assert!(failed(on(&ensemble, 1, "drain 3")).contains("last healthy server"));
    ensemble.wait_for_mode(3, &["leader"]);
    let check = format!("upgrade-check {}", ensemble.address(3));
    wait_for("the verdict", || text(&ostler(&check).stdout).contains("All other voters are drained."));

    ensemble.stop(1);
    ensemble.start(1);
    wait_for("the warning", || {
        ensemble.word(1, "srvr").contains("Warning: it is drained and accepts no clients")
    });
    wait_for("the overview", || {
        get(&http, 1, "overview", "")["health"].to_string().contains("ostler undrain 2")
    });
    let connects = |id| block_on(Client::connect(ensemble.address(id), &ConnectOptions::default())).is_ok();
    wait_for("a refusal", || !connects(1));
    succeeded(on(&ensemble, 1, "undrain 1"));
    wait_for("a session", || connects(1));

    let warns = |ensemble: &Ensemble| {
        let output = on(ensemble, 2, "drain 2");
        output.status.success().then(|| text(&output.stderr).contains("do not stop server 2 now"))
    };
    wait_for("a drain without a warning", || warns(&ensemble) == Some(false));
    ensemble.kill(1);
    wait_for("a drain with a warning", || warns(&ensemble) == Some(true));
}

#[test]
fn priorities_and_zones_come_from_each_servers_file() {
    let mut ensemble = Ensemble::new(3);
    let members = [1, 2, 3].map(|id| (id, "participant"));
    for (id, priority, zone) in [(1, 0, "a"), (2, 1, "a"), (3, 7, "b")] {
        let settings = format!("ostler.leaderPriority={priority}\nostler.availabilityZone={zone}");
        ensemble.configure(id, &members, &settings);
        ensemble.start(id);
    }
    ensemble.wait_for_mode(3, &["leader"]);
    wait_for("the refusal", || text(&on(&ensemble, 3, "leader move 1").stderr).contains("leaderPriority=0"));
    wait_for("the warning", || {
        text(&ostler(&format!("status {}", ensemble.address(3))).stdout)
            .contains("the loss of zone a would end the quorum")
    });
    ensemble.kill(3);
    ensemble.wait_for_mode(2, &["leader"]);
}

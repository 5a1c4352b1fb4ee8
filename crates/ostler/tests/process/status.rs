//! `ostler status`, `members`, `top` and `watches`: their output and exit status for people and probes.

use ostler_client::{AddWatchMode, Client, CreateMode};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::ensemble::{Ensemble, FAST_ELECTIONS};
use crate::server::{Server, block_on, run, text, wait_for};

/// Timeout in milliseconds for commands that must succeed.
const LONG_TIMEOUT_MS: &str = "60000";

/// Runs a command and returns its exit status and JSON lines.
fn ask(arguments: &[&str]) -> (i32, Vec<Value>) {
    let output = run(arguments);
    let lines = text(&output.stdout).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    (output.status.code().unwrap(), lines)
}

#[test]
fn an_ensemble_is_healthy_until_it_loses_its_quorum() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    let [first, second, third] = [1, 2, 3].map(|id| ensemble.address(id).to_string());

    let (status, members) = ask(&["members", "--timeout", LONG_TIMEOUT_MS, "--json", &second]);
    assert_eq!((status, members.len()), (0, 3));
    let modes: Vec<_> = members.iter().map(|member| member["mode"].as_str().unwrap()).collect();
    assert_eq!(modes.iter().filter(|mode| **mode == "leader").count(), 1, "{modes:?}");
    assert_eq!((&members[0]["id"], &members[0]["address"]), (&1.into(), &first.as_str().into()));

    let (status, listings) =
        ask(&["top", "--timeout", LONG_TIMEOUT_MS, "--json", "--interval", "1", "-n", "2", &first]);
    assert_eq!((status, listings.len()), (0, 6));
    assert!(
        listings[0].get("received_per_s").is_none() && listings[3]["received_per_s"].is_number(),
        "{listings:?}"
    );

    let all = format!("{first},{second},{third}");
    assert_eq!(run(&["status", "--timeout", LONG_TIMEOUT_MS, &all]).status.code(), Some(0));
    ensemble.kill(3);
    let (status, servers) = ask(&["status", "--timeout", LONG_TIMEOUT_MS, "--json", &all]);
    assert_eq!((status, servers[2]["state"].as_str()), (1, Some("unreachable")));
    // Two of three servers suffice once they have a leader.
    wait_for("a leader of two", || run(&["members", &first]).status.code() == Some(0));
    ensemble.kill(2);
    assert_eq!(run(&["members", "--timeout", "500", &first]).status.code(), Some(1));
    wait_for("the survivor to name the missing servers", || {
        text(&run(&["status", "--server", &first]).stdout)
            .contains("no quorum and cannot reach servers 2 and 3;")
    });
}

#[test]
fn servers_of_different_clusters_fail_the_status() {
    let (mut one, mut other) = (Ensemble::new(1), Ensemble::new(1));
    one.form(&[1], "standaloneEnabled=false");
    other.form(&[1], "standaloneEnabled=false");
    let status = |servers: [&Ensemble; 2]| {
        let servers = servers.map(|ensemble| ensemble.address(1).to_string()).join(",");
        run(&["status", "--timeout", LONG_TIMEOUT_MS, &servers])
    };
    let split = status([&one, &other]);
    assert_eq!(split.status.code(), Some(1));
    assert!(text(&split.stderr).contains("not one ensemble: cluster 0x"), "{}", text(&split.stderr));
    assert_eq!(status([&one, &one]).status.code(), Some(0));
}

#[test]
fn a_server_whose_peers_are_silent_behind_open_links_always_gives_a_reason() {
    let mut ensemble = Ensemble::new(3);
    // The lease must end before the links do.
    ensemble.form(&[1, 2, 3], FAST_ELECTIONS);
    [2, 3].into_iter().for_each(|id| ensemble.signal(id, Signal::STOP));
    wait_for("the silent servers to be named", || {
        let answer = ensemble.word(1, "srvr");
        assert!(answer.contains("\nMode: ") || answer.contains("\nReason: "), "{answer}");
        answer.contains("Reason: it has no quorum and cannot reach servers 2 and 3;")
    });
}

#[test]
fn watches_and_busy_paths_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "4lw.commands.whitelist=*\n");
    let address = server.address.to_string();
    block_on(async {
        let client = Client::connect(&address).await.unwrap();
        client.create("/busy", b"", CreateMode::Persistent).await.unwrap();
        let (_, _, _changed) = client.get_data_and_watch("/busy").await.unwrap();
        let _all = client.add_watch("/", AddWatchMode::PersistentRecursive).await.unwrap();
        let session = client.status().borrow().session.unwrap().id.to_string();

        let (status, reports) = ask(&["watches", "--timeout", LONG_TIMEOUT_MS, "--json", &address]);
        let watched =
            |path, kind| json!({ "path": path, "watchers": [{ "session": session, "kinds": [kind] }] });
        assert_eq!(
            (status, &reports[0]["watched"]),
            (0, &json!([watched("/", "recursive"), watched("/busy", "data")]))
        );
        let (status, reports) =
            ask(&["watches", "--timeout", LONG_TIMEOUT_MS, "--json", "--path", "/none", &address]);
        assert_eq!((status, &reports[0]["watched"]), (0, &json!([watched("/", "recursive")])));

        wait_for("the busy path", || {
            let (status, listings) =
                ask(&["top", "--timeout", LONG_TIMEOUT_MS, "--json", "-n", "1", &address]);
            assert_eq!(status, 0);
            listings[0]["paths"].as_array().unwrap().iter().any(|path| path["path"] == "/busy")
        });
        client.close().await.unwrap();
    });
}

#[test]
fn completions_and_manual_pages_list_the_commands() {
    for (arguments, expected) in [
        (&["completions", "bash"][..], "reconfig"),
        (&["man"], "ostler\\-shell(1)"),
        (&["man", "shell"], "ostler\\-shell"),
    ] {
        let output = run(arguments);
        assert_eq!(output.status.code(), Some(0));
        assert!(text(&output.stdout).contains(expected), "{arguments:?}: {}", text(&output.stdout));
    }
    assert_eq!(run(&["man", "nonsense"]).status.code(), Some(2));
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(run(&["man", "--dir", dir.path().to_str().unwrap()]).status.code(), Some(0));
    assert!(dir.path().join("ostler-shell.1").exists());
}

//! `ostler dev`: supervises server processes and never leaves them running.

use ostler_client::connection::{Client, ConnectOptions};
use ostler_types::{CreateMode, open_acl};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::dev_process::Dev;
use crate::server::{WAIT_TIMEOUT, block_on, run, text, wait_for};

async fn client(address: &str) -> Client {
    let options = ConnectOptions { connect_timeout: WAIT_TIMEOUT, ..ConnectOptions::default() };
    Client::connect(address, &options).await.unwrap().0
}

fn pid(server: &Value) -> Pid {
    Pid::from_raw(server["pid"].as_i64().unwrap().try_into().unwrap()).unwrap()
}

#[test]
fn a_killed_server_is_restarted_and_all_stop_on_a_signal() {
    let mut dev = Dev::start(&["--servers", "1", "--set", "tickTime=500"]);
    let all = dev.news();
    let server = &all["servers"][0];
    let address = all["connection_string"].as_str().unwrap();
    assert_eq!((&server["id"], &server["client_address"]), (&1.into(), &address.into()));
    block_on(async {
        let client = client(address).await;
        client.create("/kept", b"", &open_acl(), CreateMode::Persistent).await.unwrap();
    });

    kill_process(pid(server), Signal::KILL).unwrap();
    let ended = dev.news();
    assert_eq!((&ended["event"], &ended["pid"]), (&"ended".into(), &server["pid"]));
    assert_eq!(ended["restarts"], true);
    let (started, serving) = (dev.news(), dev.news());
    assert_eq!((&started["event"], &serving["event"]), (&"started".into(), &"serving".into()));
    assert!(started["pid"] == serving["pid"] && started["pid"] != server["pid"]);
    block_on(async {
        assert!(client(address).await.exists("/kept", false).await.unwrap().is_some());
    });

    dev.signal(Signal::TERM);
    assert_eq!(dev.wait_for_exit(), Some(0));
    let log = std::fs::read_to_string(server["log_file"].as_str().unwrap()).unwrap();
    assert!(log.trim_end().ends_with("stopped"), "{log}");
}

#[test]
fn with_tls_it_prints_how_to_connect() {
    let mut dev = Dev::start(&["--servers", "3", "--tls"]);
    let all = dev.news();
    let (address, file) =
        (all["connection_string"].as_str().unwrap(), all["client_configuration"].as_str().unwrap());
    let shell = ["shell", "--wait", "60", "--client-configuration", file, address, "create", "/app"];
    let output = run(&shell);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
    for server in all["servers"].as_array().unwrap() {
        let log = std::fs::read_to_string(server["log_file"].as_str().unwrap()).unwrap();
        assert!(log.contains("quorum TLS enabled"), "{log}");
    }
    let plain = run(&["shell", "--wait", "1", address, "get", "/app"]);
    assert_eq!(plain.status.code(), Some(3), "{}", text(&plain.stdout));
}

#[test]
fn members_without_a_port_in_plain_text_leave_and_join() {
    let mut dev = Dev::start(&["--servers", "3", "--tls"]);
    let all = dev.news();
    let first = all["servers"][0]["client_address"].as_str().unwrap();
    let access = ["--server", first, "--client-configuration", all["client_configuration"].as_str().unwrap()];
    let auth = dev.path("super.txt");
    let ask = |words: &[&str]| {
        let output = run(&[words, &access].concat());
        assert_eq!(output.status.code(), Some(0), "{words:?}: {}", text(&output.stderr));
        text(&output.stdout)
    };
    let reconfig = |option: &str, member: &str| {
        ask(&["reconfig", "--auth-file", auth.to_str().unwrap(), option, member])
    };
    let members = ask(&["config"]);
    let third = members.lines().find_map(|line| line.strip_prefix("server.3=")).unwrap();
    assert!(!third.contains(';'), "{third}");
    assert!(!reconfig("--remove", "3").contains("server.3="));
    assert!(reconfig("--add", &format!("3={third}")).contains(&format!("server.3={third}\n")));
}

#[test]
fn a_server_is_left_down_when_that_is_asked_for() {
    let mut dev = Dev::start(&["--servers", "1", "--no-restart"]);
    kill_process(pid(&dev.news()["servers"][0]), Signal::KILL).unwrap();
    assert_eq!(dev.news()["restarts"], false);
    assert_eq!(dev.wait_for_exit(), Some(1), "no server is left");
}

#[test]
fn no_server_outlives_it() {
    let mut dev = Dev::start(&["--servers", "1"]);
    let log = dev.news()["servers"][0]["log_file"].as_str().unwrap().to_owned();
    dev.signal(Signal::KILL);
    dev.wait_for_exit();
    let ended = || std::fs::read_to_string(&log).unwrap().trim_end().ends_with("stopped");
    wait_for("the server to stop", ended);
    assert!(std::fs::read_to_string(&log).unwrap().contains("standard input was closed"));
}

#[test]
fn a_server_that_cannot_start_is_named() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().to_str().unwrap();
    let output = run(&["dev", "--servers", "1", "--set", "tickTime=never", "--dir", dir]);
    let message = text(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{message}");
    assert!(
        message.contains("[1] ") && message.contains("tickTime=never: expected a whole number"),
        "{message}"
    );
    assert!(message.contains("server 1 failed to start (exit status: 2)"), "{message}");
}

/// `ostler dev` writes a configuration for each server, which a server must be able to read.
#[test]
fn every_server_gets_a_configuration_of_the_same_ensemble() {
    let arguments = ["--servers", "3", "--observers", "1", "--set", "snapCount=77"];
    let dev = Dev::start(&arguments);
    wait_for("the plan", || dev.path("ensemble.json").exists());
    let configuration = |id: u8| {
        let file = dev.file(id, "zoo.cfg");
        let output = run(&["serve", file.to_str().unwrap(), "--print-config"]);
        assert_eq!(output.status.code(), Some(0), "{}", text(&output.stderr));
        serde_json::from_slice::<Value>(&output.stdout).unwrap()["settings"].clone()
    };
    let first = configuration(1);
    for id in 1..=4 {
        let settings = configuration(id);
        assert_eq!((&settings["myid"], &settings["snapCount"]), (&id.into(), &77.into()));
        let role = if id == 4 { "observer" } else { "participant" };
        assert_eq!(settings["peerType"], role);
        for other in 1..=4 {
            let line = format!("server.{other}");
            assert!(settings[&line].is_string() && settings[&line] == first[&line], "{line}");
        }
        let port = settings["clientPort"].to_string();
        assert!(first[format!("server.{id}")].as_str().unwrap().ends_with(&format!(";127.0.0.1:{port}")));
    }
}

#[test]
fn a_client_of_the_proxy_survives_the_loss_of_every_server_in_turn() {
    let mut dev = Dev::start(&["--servers", "3", "--proxy", "0"]);
    let all = dev.news();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let options = ConnectOptions { session_timeout: WAIT_TIMEOUT, ..ConnectOptions::default() };
    let (client, _events) =
        runtime.block_on(Client::connect(all["proxy"]["address"].as_str().unwrap(), &options)).unwrap();
    for server in all["servers"].as_array().unwrap() {
        kill_process(pid(server), Signal::KILL).unwrap();
        let path = format!("/{}", server["id"]);
        runtime.block_on(client.create(&path, b"", &open_acl(), CreateMode::Ephemeral)).unwrap();
        while dev.news()["event"] != "serving" {}
    }

    dev.signal(Signal::TERM);
    assert_eq!(dev.wait_for_exit(), Some(0));
    let log = std::fs::read_to_string(all["proxy"]["log_file"].as_str().unwrap()).unwrap();
    assert!(log.contains("moved"), "{log}");
}

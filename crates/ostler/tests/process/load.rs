//! Finding a slowed client with `ostler top`, the event history and `session explain`.

use std::sync::mpsc::{TryRecvError, channel};

use ostler_client::{Client, CreateMode};
use serde_json::{Value, json};

use crate::history::{form, get, wait_for_event};
use crate::server::{block_on, run, text, wait_for};

fn output(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

fn top(arguments: &[&str]) -> String {
    output(&[&["top", "--timeout", "60000"], arguments].concat())
}

fn load(arguments: &[&str]) -> Value {
    serde_json::from_str(&top(&[&["--load", "--json"], arguments].concat())).unwrap()
}

#[test]
fn a_tenant_at_its_write_limit_is_seen_from_another_server() {
    let (ensemble, http) = form(3, &[1], "");
    let [first, second] = [1, 2].map(|id| ensemble.address(id).to_string());
    output(&["shell", "--wait", "60", &first, "create", "/app"]);
    let add = ["tenant", "add", "shop", "/app", "--max-writes-per-second", "2", "--server", &first];
    wait_for("the feature level of tenants", || run(&add).status.success());
    let ((running, stopped), (opened, session)) = (channel::<()>(), channel());
    let writer = std::thread::spawn(move || {
        block_on(async {
            let client = Client::connect(&second).await.unwrap();
            opened.send(client.status().borrow().session.unwrap().id.to_string()).unwrap();
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                client.create("/app/n", b"", CreateMode::PersistentSequential).await.unwrap();
            }
        });
    });
    let session = session.recv().unwrap();

    wait_for("the slowed client", || {
        let client = &load(&[&first])["clients"][0];
        json!([client["tenant"], client["namespace"], client["address"], client["slowed"]])
            == json!(["shop", "/app", "127.0.0.1", 1])
    });
    wait_for("the cause in the table", || top(&["-n", "1", &first]).contains("1 by limit"));
    let explanation = output(&["session", "explain", &session, "--server", &first]);
    assert!(explanation.contains("for the write rate limit"), "{explanation}");
    let event =
        wait_for_event(&http, 1, "kind=client_slowed", "Tenant shop (busiest client: 127.0.0.1 under /app)");
    assert_eq!(event["servers"], json!([2]));

    let (port, auth_file) = (format!("127.0.0.1:{}", http[0]), ensemble.auth_file());
    let as_admin = ["--http", &port, "--auth-file", auth_file.to_str().unwrap()];
    wait_for("the address over HTTP", || load(&as_admin)["addresses"][0]["address"] == "127.0.0.1");
    let public = load(&["--http", &port]);
    assert_eq!(public["tenants"][0]["limits"]["writes_per_s"]["limit"], 2);
    for public in [public, get(&http, 1, "events?kind=client_slowed", "")].map(|json| json.to_string()) {
        assert!(public.contains("shop") && !public.contains("127.0.0.1"), "{public}");
    }
    drop(running);
    writer.join().unwrap();
}

#[test]
fn an_unavailable_load_is_an_error_only_if_nothing_else_is_shown() {
    let (ensemble, closed) = form(1, &[], "");
    let (address, port) = (ensemble.address(1).to_string(), format!("127.0.0.1:{}", closed[0]));
    let line: Value = serde_json::from_str(&top(&["--json", "-n", "1", "--http", &port, &address])).unwrap();
    assert!(
        line["state"] == "serving" && line["load_error"].as_str().unwrap().contains("HTTP port"),
        "{line}"
    );
    assert_eq!(run(&["top", "--load", "--http", &port]).status.code(), Some(1));
}

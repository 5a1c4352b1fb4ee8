//! `ostler rebalance` on real servers.

use std::net::SocketAddr;
use std::process::{Output, Stdio};
use std::time::Duration;

use ostler_client::connection::{Client, ConnectOptions};
use serde_json::Value;

use crate::ensemble::Ensemble;
use crate::server::{block_on, command, text, until};

const IDS: [u8; 3] = [1, 2, 3];

/// Runs the command while the test's clients keep running.
async fn rebalance(arguments: &[&str]) -> Output {
    let mut command = command();
    command.args(["rebalance", "--rate", "50"]).args(arguments).stdin(Stdio::null());
    tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
}

async fn report(arguments: &[&str]) -> (bool, Value) {
    let output = rebalance(&[arguments, &["--json"]].concat()).await;
    let report =
        serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{}", text(&output.stderr)));
    (output.status.success(), report)
}

async fn assert_refused(arguments: &[&str], expected: &str) {
    let output = rebalance(arguments).await;
    assert!(!output.status.success() && text(&output.stderr).contains(expected), "{output:?}");
}

fn column(report: &Value, name: &str) -> Vec<u64> {
    report["servers"].as_array().unwrap().iter().map(|server| server[name].as_u64().unwrap()).collect()
}

fn options() -> ConnectOptions {
    ConnectOptions { session_timeout: Duration::from_secs(30), ..ConnectOptions::default() }
}

/// Resumes the client's session on `next` whenever its connection ends.
fn reconnect_to(next: SocketAddr, mut client: Client) {
    tokio::spawn(async move {
        loop {
            client.ended().await;
            let options = ConnectOptions { resume: Some(client.session().clone()), ..options() };
            let Ok((resumed, _)) = Client::connect(next, &options).await else { return };
            client = resumed;
        }
    });
}

#[test]
fn clients_are_spread_over_the_client_ports_and_through_the_local_socket() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&IDS, "ostler.admins=ip:127.0.0.1");
    let (address, auth_file) = (ensemble.address(2).to_string(), ensemble.auth_file());
    let remote = [&address, "--auth-file", auth_file.to_str().unwrap()];
    let admin_file = ensemble.server_dir(1).join("admin");
    std::fs::write(&admin_file, "admin:secret").unwrap();
    block_on(async {
        let keeper = ensemble.connect(1, options()).await;
        keeper.get_data("/keeper/feature_flags", false).await.unwrap();
        let add_clients = async |next: &[u8]| {
            for &next in next {
                reconnect_to(ensemble.address(next), ensemble.connect(1, options()).await);
            }
        };
        add_clients(&[2, 2, 3, 3, 1]).await;
        let dry_run = [&remote[..], &["--dry-run"]].concat();
        // The server records the kind of a client with its next report of heartbeats.
        let plan = until("the kind of the first client", async || {
            Some(report(&dry_run).await.1).filter(|plan| column(plan, "clickhouse") == [1, 0, 0])
        })
        .await;
        assert_eq!([column(&plan, "clickhouse"), column(&plan, "excess")], [[1, 0, 0], [4, 0, 0]], "{plan}");
        assert_refused(&remote, "pass --yes").await;
        assert_refused(
            &[&address, "--auth-file", admin_file.to_str().unwrap(), "--yes"],
            "only the super user",
        )
        .await;

        let (is_success, done) = report(&[&remote[..], &["--yes"]].concat()).await;
        assert!(is_success && done["result"] == "balanced" && done["closed"] == 4, "{done}");
        assert_eq!(column(&done, "connections"), [2, 2, 2]);

        // Without credentials, server 2 is reached on its socket and passes the requests on to server 1.
        add_clients(&[2, 3, 2, 3, 2, 3]).await;
        let (is_success, done) = report(&[&address, "--yes"]).await;
        assert!(is_success && done["returned"] == 1 && done["moved"] == 4, "{done}");
        assert_eq!(column(&done, "connections"), [4, 4, 4]);
        keeper.get_data("/", false).await.unwrap();

        ensemble.stop(3);
        assert_refused(&dry_run, "not healthy").await;
        assert_refused(&[&address, "--dry-run"], "not healthy").await;
    });
}

#[test]
fn clients_that_know_one_server_end_the_command_with_a_failure() {
    let mut ensemble = Ensemble::new(2);
    ensemble.form(&IDS[..2], "");
    block_on(async {
        for _ in 0..2 {
            reconnect_to(ensemble.address(1), ensemble.connect(1, options()).await);
        }
        let output = rebalance(&[&ensemble.address(1).to_string(), "--yes"]).await;
        let shown = text(&output.stdout);
        assert!(
            !output.status.success() && shown.contains("connection strings list all servers"),
            "{output:?}"
        );
        assert!(shown.contains("returned to the same: 6; not reconnected: 0"), "{shown}");
    });
}

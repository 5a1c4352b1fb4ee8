//! `ostler session` starts from a znode, an address or a time, and names leaks: on the local socket and on the client
//! ports alike.

use std::time::Duration;

use ostler_client::connection::ConnectOptions;
use ostler_types::{CreateMode, open_acl};
use ostler_wire::multi::WriteOp;
use ostler_wire::{AclEntry, Create, CreateForm};
use serde_json::Value;

use crate::ensemble::Ensemble;
use crate::local_socket::{failed, succeeded};
use crate::server::{block_on, run, until};

/// Returns the arguments that select a server's local socket, and its client port.
fn ways(ensemble: &Ensemble, id: u8) -> [Vec<String>; 2] {
    let server = vec!["--server".to_owned(), ensemble.address(id).to_string()];
    let login = vec!["--auth-file".to_owned(), ensemble.auth_file().to_str().unwrap().to_owned()];
    [server.clone(), [server, login].concat()]
}

fn session(way: &[String], arguments: &[&str]) -> std::process::Output {
    run(&[&["session"], arguments, &way.iter().map(String::as_str).collect::<Vec<_>>()].concat())
}

fn json(way: &[String], arguments: &[&str]) -> Value {
    serde_json::from_str(&succeeded(session(way, &[arguments, &["--json"]].concat()))).unwrap()
}

#[test]
fn sessions_are_found_by_znode_address_and_time() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    block_on(async {
        let (lost, live) = (ensemble.client(1).await, ensemble.client(2).await);
        for path in ["/brokers", "/brokers/ids", "/many"] {
            live.create(path, b"", &open_acl(), CreateMode::Persistent).await.unwrap();
        }
        let many = (10..30).map(|number| format!("/many/{number}"));
        for path in many.chain(["/brokers/ids/1".to_owned()]) {
            lost.create(&path, b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        }
        live.create("/brokers/ids/10", b"", &open_acl(), CreateMode::Ephemeral).await.unwrap();
        let (lost_id, live_id) = (lost.session().id.to_string(), live.session().id.to_string());
        let ways = ways(&ensemble, 3);
        succeeded(session(&ways[0], &["kill", &lost_id]));

        for way in &ways {
            let found = |arguments: &[&str]| {
                let list = json(way, &[&["list"], arguments].concat());
                let row =
                    |row: &Value| format!("{} {}", row["session"], row["matched_path"]).replace('"', "");
                list["sessions"].as_array().unwrap().iter().map(row).collect::<Vec<_>>()
            };
            let (vanished, present) =
                (format!("{lost_id} /brokers/ids/1"), format!("{live_id} /brokers/ids/10"));
            assert_eq!(found(&["--path", "/brokers/ids/1"]), [&*vanished], "{way:?}");
            assert_eq!(found(&["--path", "/brokers/ids/10"]), [&*present]);
            assert_eq!(found(&["--path", "/brokers/"]), [&*present, &*vanished]);
            assert_eq!(found(&["--since", "1h", "--client", "127.0.0.0/8"]), [format!("{lost_id} null")]);
            assert_eq!(found(&["--until", "1h"]), [""; 0]);

            let told = json(way, &["explain", "/brokers"]);
            assert_eq!(
                (&told["life"]["session"], &told["matches"][1]["session"]),
                (&lost_id.clone().into(), &live_id.clone().into())
            );
            let (peer, at) =
                (told["matches"][0]["peer"].as_str().unwrap(), told["life"]["end"]["at_ms"].to_string());
            for subject in [&[peer][..], &["127.0.0.1"], &["--at", &at], &["/many/29"]] {
                let text = succeeded(session(way, &[&["explain"], subject].concat()));
                assert!(text.contains(&format!("Session {lost_id} has ended")), "{text}");
                assert_eq!(text.contains("possibly /many/29"), subject == ["/many/29"], "{text}");
            }
            assert!(
                failed(session(way, &["explain", "/brokers/ids/2"]))
                    .contains("found no session with an ephemeral")
            );
        }
        let last = succeeded(run(&[
            "session",
            "explain",
            "--path",
            "/brokers/ids/1",
            &ensemble.address(3).to_string(),
        ]));
        assert!(last.starts_with("Found 1 session with"), "{last}");
    });
}

#[test]
fn a_leak_of_watches_is_named_and_a_cache_is_not() {
    let ensemble = Ensemble::single("");
    block_on(async {
        // Watches are counted once per quarter of the timeout.
        let options =
            || ConnectOptions { session_timeout: Duration::from_secs(8), ..ConnectOptions::default() };
        let (leaker, cache) = (ensemble.connect(1, options()).await, ensemble.connect(1, options()).await);
        let (paths, acl) = ((0..1_200).map(|number| format!("/{number}")).collect::<Vec<_>>(), open_acl());
        let create = |path: &String| {
            let acl = Some(acl.iter().map(AclEntry::from).collect());
            WriteOp::Create(Create {
                form: CreateForm::Create,
                path: path.clone().into(),
                data: None,
                acl,
                flags: 0,
            })
        };
        cache.multi(paths.iter().map(create).collect()).await.unwrap();
        for path in &paths {
            assert!(cache.exists(path, true).await.unwrap().is_some());
            assert!(leaker.exists(&format!("{path}/reply"), true).await.unwrap().is_none());
        }
        let ways = ways(&ensemble, 1);
        let counted = |list: Value| {
            list["sessions"].as_array().unwrap().iter().filter(|row| row["watches"] == 1_200).count()
        };
        until("the count of watches", async || counted(json(&ways[0], &["list"])) >= 2).await;
        let id = leaker.session().id.to_string();
        for way in &ways {
            for (arguments, expected) in [
                (&["list"][..], 1),
                (&["explain", &id], 1),
                (&["explain", &cache.session().id.to_string()], 0),
            ] {
                let text = succeeded(session(way, arguments));
                assert_eq!(
                    text.matches("may be leaking watches: it watches 1200 paths").count(),
                    expected,
                    "{text}"
                );
                assert_eq!(
                    text.matches(&format!("Warning: Session {id} of 127.0.0.1:")).count(),
                    expected,
                    "{text}"
                );
                leaker.ping().await.unwrap();
                cache.ping().await.unwrap();
            }
        }
    });
}

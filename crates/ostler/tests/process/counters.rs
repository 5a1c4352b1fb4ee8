//! Sequence numbers and session ids through imports, copies, restores and recoveries.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::json;

use crate::ensemble::Ensemble;
use crate::server::{Server, block_on, run, text, wait_for};

/// Returns the output of a command, or its error message.
fn ostler(line: &str) -> Result<String, String> {
    let output = run(&Vec::from_iter(line.split(' ')));
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

fn shell(server: &Server, line: &str) -> Result<String, String> {
    ostler(&format!("shell {} {line}", server.address))
}

/// Starts a server on which `/p` has this next sequence number.
fn with_counter(dir: &Path, next: i32) -> Server {
    let znode = |path: &str, cversion: i32| {
        let stat = json!({"czxid": "0x1", "mzxid": "0x1", "pzxid": "0x1", "ctime_ms": 1, "mtime_ms": 1, "cversion": cversion,
            "version": 0, "aversion": 0, "ephemeral_owner": null, "data_length": 0, "num_children": 0});
        json!({"path": path, "data": "", "stat": stat})
    };
    let lines = [
        json!({"ostler_export": 1, "top": "/"}),
        znode("/", 2),
        znode("/p", next.wrapping_mul(2)),
        json!({"znodes": 2}),
    ];
    std::fs::write(dir.join("export"), lines.map(|line| format!("{line}\n")).concat()).unwrap();
    ostler(&format!("import-zookeeper {0}/export --into {0}/data", dir.display())).unwrap();
    Server::start(dir, "")
}

#[test]
fn an_exhausted_parent_is_reported_until_it_is_recreated() {
    const REPORT: &str = "the sequence numbers of /p are used up";
    let dir = tempfile::tempdir().unwrap();
    let server = with_counter(dir.path(), i32::MAX);
    let status = || text(&run(&["status", &server.address.to_string()]).stdout);
    assert_eq!(shell(&server, "create -s /p/a").unwrap(), "Created /p/a2147483647\n");
    assert!(shell(&server, "create -s /p/b --json").unwrap_err().contains("\"code\":-8"));
    server.wait_for_log(REPORT);
    assert!(status().contains(REPORT), "{}", status());

    shell(&server, "deleteall /p").unwrap();
    shell(&server, "create /p").unwrap();
    assert_eq!(shell(&server, "create -s /p/a").unwrap(), "Created /p/a0000000000\n");
    wait_for("the end of the report", || !status().contains(REPORT));
}

#[test]
fn a_sequence_ends_although_a_member_has_been_down_since_the_leader_started() {
    let (dir, mut ensemble) = (tempfile::tempdir().unwrap(), Ensemble::new(3));
    let source = with_counter(dir.path(), i32::MAX - 1);
    let [data, saved] = ["data", "saved"].map(|name| dir.path().join(name).display().to_string());
    ostler(&format!("snapshot save {saved} --data-dir {data}")).unwrap();
    source.stop();
    ensemble.form(&[1, 2, 3], "");
    ensemble.wait_until_all_vote();
    [3, 2, 1].into_iter().for_each(|id| ensemble.stop(id));
    [1, 2].into_iter().for_each(|id| ensemble.start(id));
    ensemble.wait_until_all_serve();
    let access = format!("--server {} --auth-file {}", ensemble.address(1), ensemble.auth_file().display());
    ostler(&format!("snapshot restore-subtree /p --from {saved} {access}")).unwrap();

    let mut results = std::thread::scope(|scope| {
        let contend = |id| format!("shell {} create -s /p/n --json", ensemble.address(id));
        let contenders = [1, 2, 1, 2, 1].map(contend).map(|line| scope.spawn(move || ostler(&line)));
        contenders.map(|contender| contender.join().unwrap())
    });
    results.sort();
    let [Ok(first), Ok(last), refused @ ..] = &results else { panic!("{results:?}") };
    assert!(first.contains("/p/n2147483646") && last.contains("/p/n2147483647"), "{results:?}");
    assert!(refused.iter().all(|it| it.as_ref().is_err_and(|it| it.contains("\"code\":-8"))), "{results:?}");

    ensemble.start(3);
    ensemble.wait_for_report(3, "sequence_numbers", true);
}

#[test]
fn a_copy_continues_after_its_sequential_names_or_is_refused() {
    for (next, is_refused) in [(700, false), (5_000_000, true)] {
        let dir = tempfile::tempdir().unwrap();
        let (server, file) = (with_counter(dir.path(), next), dir.path().join("p").display().to_string());
        for line in ["create -s /p/n", "create /p/at-1700000000", &format!("export /p {file}")] {
            shell(&server, line).unwrap();
        }
        for (copy, to) in [("cp -r /p", "/a"), (&format!("import {file}"), "/b"), ("mv /p", "/c")] {
            let copied = shell(&server, &format!("{copy} {to}"));
            assert_eq!(copied.is_err(), is_refused, "{copy}: {copied:?}");
            if is_refused {
                shell(&server, &format!("{copy} {to} --reset-counters")).unwrap();
            }
            // The export has no Stats, so it shows only the names.
            let number = if is_refused { 2 } else { next + 2 - i32::from(to == "/b") };
            assert_eq!(
                shell(&server, &format!("create -s {to}/n")),
                Ok(format!("Created {to}/n{number:010}\n"))
            );
        }
    }
}

#[test]
fn a_copy_of_an_emptied_parent_keeps_its_counter_or_warns() {
    for (next, expected) in [(700, 700), (5_000_000, 0)] {
        let dir = tempfile::tempdir().unwrap();
        let server = with_counter(dir.path(), next);
        let copied = run(&["shell", "--server", &server.address.to_string(), "cp", "-r", "/p", "/a"]);
        assert_eq!(
            (copied.status.success(), text(&copied.stderr).contains("may repeat")),
            (true, next != expected)
        );
        assert_eq!(shell(&server, "create -s /a/n"), Ok(format!("Created /a/n{expected:010}\n")));
    }
}

#[test]
fn session_ids_do_not_repeat_after_a_restore_or_a_recovery() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().unwrap());
    let [original, recovered, restored @ ..] =
        dirs.each_ref().map(|dir| dir.path().join("data").display().to_string());
    let file = dirs[0].path().join("saved").display().to_string();
    let server = Server::start(dirs[0].path(), "");
    ostler(&format!("snapshot save {file} --data-dir {original}")).unwrap();
    server.stop();
    for into in restored {
        ostler(&format!("snapshot restore {file} --into {into}")).unwrap();
    }
    assert!(std::process::Command::new("cp").args(["-a", &original, &recovered]).status().unwrap().success());
    ostler(&format!("recover {recovered} --new-cluster --accept-loss")).unwrap();

    let ids = BTreeSet::from_iter(dirs.iter().map(|dir| {
        let server = Server::start(dir.path(), "");
        block_on(async { server.client().await.session().id })
    }));
    assert_eq!(ids.len(), dirs.len(), "{ids:?}");
}

//! "Who deleted this?" beyond the history in memory, and the command that the answer names.

use std::path::{Path, PathBuf};

use ostler_client::{Client, CreateMode, Options, Version};
use serde_json::Value;
use tempfile::TempDir;

use crate::ensemble::SUPER_DIGEST;
use crate::server::{Server, WAIT_TIMEOUT, block_on, run, text, wait_for};

/// A server whose history holds a few dozen changes.
struct Fixture {
    server: Server,
    dir: TempDir,
}

impl Fixture {
    fn start(settings: impl FnOnce(&Path) -> String) -> Fixture {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("super.txt"), "super:secret").unwrap();
        let settings = format!(
            "DigestAuthenticationProvider.superDigest={SUPER_DIGEST}\nostler.changeHistorySize=4K\n{}",
            settings(dir.path())
        );
        Fixture { server: Server::start(dir.path(), &settings), dir }
    }

    async fn client(&self, credentials: &str) -> Client {
        let options = Options::new().session_timeout(WAIT_TIMEOUT).identity("digest", credentials.as_bytes());
        options.connect(&self.server.address.to_string()).await.unwrap()
    }

    /// Runs a command as the super user, and returns its output and its remarks.
    fn run(&self, before: &str, after: &str) -> (String, String) {
        let file = self.dir.path().join("super.txt");
        let line = format!("{before} --auth-file {} {after}", file.display());
        let output = run(&line.split_whitespace().collect::<Vec<_>>());
        assert!(output.status.success(), "{line}: {output:?}");
        (text(&output.stdout), text(&output.stderr))
    }

    fn shell(&self, line: &str) -> (String, String) {
        self.run("shell --wait 60", &format!("{} {line}", self.server.address))
    }

    fn search(&self, path: &str) -> Value {
        serde_json::from_str(&self.shell(&format!("changes --deleted {path} --json")).0).unwrap()
    }

    /// Runs the command of an answer, and checks that all of /app is back.
    fn restore(&self, answer: &Value) {
        let command = answer["restore_command"].as_str().unwrap();
        self.run(command.strip_prefix("ostler ").unwrap().strip_suffix(" --dry-run").unwrap(), "");
        assert_eq!(self.shell("getAllChildrenNumber /app").0.trim(), "150", "{answer:#}");
    }

    fn snapshots(&self) -> Vec<PathBuf> {
        let files = self.dir.path().join("data/ostler").read_dir().unwrap().map(|file| file.unwrap().path());
        files.filter(|file| file.extension().is_some_and(|it| it == "snap")).collect()
    }

    /// Alice deletes /app znode by znode. Bob's later attempt fails, and `writes` of this size follow.
    fn delete_and_bury(&self, writes: usize, bytes: usize) {
        block_on(async {
            let (alice, bob) = (self.client("alice:secret").await, self.client("bob:secret").await);
            let children: Vec<_> = (0..150).map(|number| format!("/app/{number}")).collect();
            for path in ["/other", "/app"].into_iter().chain(children.iter().map(|path| &**path)) {
                bob.create(path, b"data", CreateMode::Persistent).await.unwrap();
            }
            for path in children.iter().map(|path| &**path).chain(["/app"]) {
                alice.delete(path, Version::Any).await.unwrap();
            }
            bob.delete("/app", Version::Any).await.unwrap_err();
            for _ in 0..writes {
                bob.set_data("/other", &vec![0; bytes], Version::Any).await.unwrap();
            }
        });
    }
}

fn is_alice(author: &Value) -> bool {
    author["identities"].as_array().unwrap().iter().any(|identity| identity["id"] == "alice")
}

#[test]
fn the_log_on_disk_names_the_author_and_the_state_before_a_recursive_delete() {
    // The deletion spans snapshots.
    let fixture = Fixture::start(|dir| format!("snapCount=50\ndataLogDir={}", dir.join("log").display()));
    fixture.delete_and_bury(300, 1);
    let (rows, remarks) = fixture.shell("changes /app");
    assert!(rows.is_empty() && remarks.contains("--deleted"), "a script does not search: {rows}{remarks}");
    let (rows, remarks) = fixture.shell("changes --deleted /app");
    assert!(rows.contains(" deleted      /app by session ") && rows.contains("digest:alice"), "{rows}");
    assert!(
        remarks.contains("log on the disk") && remarks.contains("restore-subtree /app --from"),
        "{remarks}"
    );

    let recent = wait_for("the search of the history", || {
        Some(fixture.shell("get /zookeeper/ostler/recent-deletion/app").0)
            .filter(|recent| recent.contains("floor"))
    });
    assert!(recent.contains("not_found"), "the log is not read: {recent}");

    let never = fixture.search("/never");
    assert!(
        never["state"] == "not_found" && never["notes"][0].as_str().unwrap().contains("beginning"),
        "{never:#}"
    );
    let anonymous =
        run(&["shell", "--wait", "60", &fixture.server.address.to_string(), "changes", "--deleted", "/app"]);
    assert!(
        !anonymous.status.success() && text(&anonymous.stderr).contains("ostler.admins"),
        "{anonymous:?}"
    );

    let child = fixture.search("/app/77");
    assert!(is_alice(&child["deletion"]["author"]), "{child:#}");
    assert!(!child["notes"].to_string().contains("not deleted together"), "{child:#}");
    fixture.restore(&child);
}

#[test]
fn an_ancestor_that_was_deleted_later_is_not_said_to_be_restored_exactly() {
    let fixture = Fixture::start(|_| String::new());
    // Each command has a session of its own.
    for line in ["create /app", "create /app/x", "delete /app/x", "set /app later", "delete /app"] {
        fixture.shell(line);
    }
    let notes = fixture.search("/app/x")["notes"].to_string();
    assert!(
        notes.contains("`changes --deleted /app`") && notes.contains("without its later changes"),
        "{notes}"
    );
    assert!(fixture.search("/app")["notes"].to_string().contains("before the deletion began"));
}

#[test]
fn backups_answer_after_the_log_is_purged() {
    let fixture = Fixture::start(|dir| {
        format!("snapCount=50\nostler.backup.to={}\nostler.backup.logSeconds=1", dir.join("store").display())
    });
    let store = fixture.dir.path().join("store").display().to_string();
    let is_backed_up = |path| run(&["snapshot", "show", &store, path]).status.success();
    wait_for("the first backup", || is_backed_up("/"));
    fixture.delete_and_bury(100, 1);
    fixture.shell("create /marker");
    wait_for("the archived log", || is_backed_up("/marker"));
    block_on(async {
        let client = fixture.client("bob:secret").await;
        for _ in 0..300 {
            client.set_data("/other", &[0; 20_000], Version::Any).await.unwrap();
        }
    });
    let answer = wait_for("the purge", || {
        Some(fixture.search("/app")).filter(|answer| answer["deletion"]["source"] == "backup")
    });
    assert!(is_alice(&answer["deletion"]["author"]), "{answer:#}");
    fixture.restore(&answer);
}

#[test]
fn a_log_without_a_snapshot_shows_only_requests() {
    let fixture = Fixture::start(|_| "snapCount=50".to_owned());
    block_on(async {
        // Fills the first segment, without which the log cannot be replayed from its beginning.
        let client = fixture.client("bob:secret").await;
        for _ in 0..3 {
            client.create("/large", &vec![0; 400_000], CreateMode::Persistent).await.unwrap();
            client.delete("/large", ostler_client::Version::Any).await.unwrap();
        }
    });
    fixture.delete_and_bury(500, 1);
    let mut snapshots = fixture.snapshots();
    snapshots.sort();
    snapshots.pop();
    snapshots.iter().for_each(|file| std::fs::remove_file(file).unwrap());

    let answer = fixture.search("/app");
    assert_eq!(
        (&answer["state"], &answer["restore_command"]),
        (&"uncertain".into(), &Value::Null),
        "{answer:#}"
    );
    let authors: Vec<_> =
        answer["requests"].as_array().unwrap().iter().map(|it| is_alice(&it["author"])).collect();
    assert_eq!(authors, [true, false]);
    assert!(fixture.shell("changes --deleted /app").0.contains("(outcome unknown) delete sent"));
}

#[test]
fn a_snapshot_restores_a_znode_whose_deletion_has_left_the_log() {
    let fixture = Fixture::start(|_| "snapCount=50".to_owned());
    fixture.delete_and_bury(300, 20_000);
    let answer = wait_for("the purge", || {
        Some(fixture.search("/app")).filter(|answer| answer["state"] == "not_found")
    });
    let command = answer["restore_command"].as_str().unwrap();
    fixture.run(command.strip_prefix("ostler ").unwrap().strip_suffix(" --dry-run").unwrap(), "");
    assert_eq!(fixture.shell("get /app").0.trim(), "data");
}

#[test]
fn explain_tells_a_delete_request_from_an_earlier_end_of_a_session() {
    let fixture = Fixture::start(|_| String::new());
    let explain = || fixture.run("session explain /lock", &format!("--server {}", fixture.server.address)).0;
    fixture.shell("create -e /lock");
    assert!(explain().contains("has ended"));
    block_on(async {
        let (owner, alice) = (fixture.client("bob:secret").await, fixture.client("alice:secret").await);
        owner.create("/lock", b"", CreateMode::Ephemeral).await.unwrap();
        alice.delete("/lock", Version::Any).await.unwrap();
    });
    let explained = explain();
    assert!(explained.contains("digest:alice") && !explained.contains("has ended"), "{explained}");
    assert!(fixture.shell("changes --deleted /lock").1.contains("ephemeral, so it cannot be restored"));
}

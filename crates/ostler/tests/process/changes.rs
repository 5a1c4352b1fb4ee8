//! The change history in the Rust client and the shell.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use ostler_client::{
    Acl, AuthId, Author, ChangeKind, ChangeScope, ChangeStream, Client, CreateMode, HistoryError, Options,
    Perms, Transaction, Version, Zxid,
};
use serde_json::{Value, json};

use crate::ensemble::Ensemble;
use crate::relay::{Direction, Relay, cut_after};
use crate::server::{Server, WAIT_TIMEOUT, block_on, command, run, text};

async fn connect(servers: impl ToString) -> Client {
    Options::new().session_timeout(WAIT_TIMEOUT).connect(&servers.to_string()).await.unwrap()
}

async fn next(stream: &mut ChangeStream) -> Option<Result<Transaction, HistoryError>> {
    tokio::time::timeout(WAIT_TIMEOUT, stream.next()).await.expect("the stream continues")
}

async fn now(client: &Client) -> Zxid {
    client.recent_changes("/", ChangeScope::Znode, 0).await.unwrap().last_zxid
}

#[test]
fn changes_have_their_authors_and_are_guarded_by_their_acls() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "ostler.changeHistoryPublicAuthors=true");
    block_on(async {
        let (anna, stranger) = (connect(server.address).await, connect(server.address).await);
        anna.add_auth("digest", b"anna:secret").await.unwrap();
        let session = anna.status().borrow().session.unwrap().id;
        let mut identities = anna.who_am_i().await.unwrap();
        assert!(identities.contains(&AuthId::new("digest", "anna")));
        anna.create("/lock", b"", CreateMode::Ephemeral).await.unwrap();
        anna.set_data("/lock", b"1", Version::Any).await.unwrap();
        anna.set_acl("/lock", &[Acl::new(Perms::ALL, "auth", "")], Version::Any).await.unwrap();
        anna.close().await.unwrap();

        let listed = async || {
            let recent = stranger.recent_changes("/lock", ChangeScope::Znode, 9).await.unwrap();
            recent.transactions.into_iter().map(|it| (it.changes[0].kind, it.author)).collect::<Vec<_>>()
        };
        let Author::Client { identities: shown, .. } = &listed().await[0].1 else { panic!() };
        identities.extend(
            shown.last().filter(|id| id.scheme == "unverified" && id.id.starts_with("anna#")).cloned(),
        );
        let request = Author::Client { session, identities };
        let expected = [
            (ChangeKind::Deleted, Author::SessionEnd { session, cause: "closed".into() }),
            (ChangeKind::AclChanged, request.clone()),
            (ChangeKind::DataChanged, request.clone()),
            (ChangeKind::Created, request),
        ];
        assert_eq!(listed().await, expected[2..]);
        stranger.add_auth("digest", b"anna:secret").await.unwrap();
        assert_eq!(listed().await, expected);
    });
}

#[test]
fn a_stream_continues_on_other_servers_within_a_huge_transaction() {
    let mut ensemble = Ensemble::new(2);
    ensemble.form(&[1, 2], "ostler.changeHistorySize=16M");
    block_on(async {
        let writer = connect(ensemble.address(1)).await;
        writer.ensure_path("/app/big").await.unwrap();
        let start = now(&writer).await;
        let mut expected: Vec<_> = (0..1_000).map(|number| format!("/big/{number:0400}")).collect();
        let multi = expected.iter().fold(writer.multi(), |multi, path| {
            multi.create(&format!("/app{path}"), b"", CreateMode::Persistent)
        });
        multi.commit().await.unwrap();
        writer.create("/application", b"", CreateMode::Persistent).await.unwrap();
        writer.delete_recursive("/app/big").await.unwrap();

        // The first three connections are cut in their second page.
        let relay = Relay::filtered(vec![ensemble.address(1), ensemble.address(2)], |number| {
            cut_after(180_000, move |direction| number < 3 && direction == Direction::ToClient)
        });
        let reader = connect(format!("{}/app", relay.address)).await;
        let mut stream = reader.follow_changes("/", ChangeScope::Subtree, start);
        let mut next_paths = async || {
            let changes = next(&mut stream).await.unwrap().unwrap().changes;
            changes.into_iter().map(|change| change.path).collect::<Vec<_>>()
        };
        assert_eq!(next_paths().await, expected);
        assert!(relay.connections() > 3);
        let mut deleted = next_paths().await;
        deleted.sort();
        expected.insert(0, "/big".into());
        assert_eq!(deleted, expected);
        writer.set_data("/app", b"", Version::Any).await.unwrap();
        assert_eq!(next_paths().await, ["/"]);

        let recent = reader.recent_changes("/", ChangeScope::Subtree, 1_700).await.unwrap();
        let counts: Vec<_> = recent.transactions.iter().map(|it| it.changes.len()).collect();
        assert_eq!((counts, recent.has_more), (vec![1, 1_001, 698], true));
    });
}

#[test]
fn a_stream_that_falls_behind_the_history_ends_with_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "ostler.changeHistorySize=4K");
    block_on(async {
        let client = connect(server.address).await;
        let mut stream = client.follow_changes("/", ChangeScope::Subtree, now(&client).await);
        client.ensure_path("/a").await.unwrap();
        let delivered = next(&mut stream).await.unwrap().unwrap().zxid;
        for name in ["x", "y", "z"] {
            client.ensure_path(&format!("/{}", name.repeat(2_000))).await.unwrap();
        }
        let gap = next(&mut stream).await.unwrap().unwrap_err();
        assert!(
            matches!(gap, HistoryError::Gap { position, floor } if position == delivered && floor > position),
            "{gap}"
        );
        assert!(next(&mut stream).await.is_none());

        let ahead = next(&mut client.changes_since("/", ChangeScope::Znode, Zxid(i64::MAX))).await;
        assert!(matches!(ahead, Some(Err(HistoryError::Ahead { .. }))), "{ahead:?}");
        let mut stream = client.follow_changes("/", ChangeScope::Subtree, now(&client).await);
        client.close().await.unwrap();
        assert!(matches!(next(&mut stream).await, Some(Err(HistoryError::Request(_)))));
    });
    let output = run(&["shell", "--wait", "60", &server.address.to_string(), "changes", "--since", "0x1"]);
    assert_eq!((output.status.code(), &*text(&output.stdout)), (Some(1), ""));
    assert!(text(&output.stderr).starts_with("changes after zxid 0x1 may be missing"), "{output:?}");
}

#[test]
fn the_shell_lists_and_follows_changes() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "ostler.changeHistoryPublicAuthors=true");
    let address = server.address.to_string();
    let shell = |line: &str| {
        let mut command = command();
        command.args(["shell", "--wait", "60", &address]).args(line.split(' ')).stdin(Stdio::null());
        command
    };
    let output = |line| {
        let output = shell(line).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
        (text(&output.stdout), text(&output.stderr))
    };
    output("create -e /a");
    let (listed, remark) = output("changes /a");
    let lines: Vec<_> = listed.lines().collect();
    assert_eq!(lines.len(), 2, "{listed}");
    assert!(
        lines[0].contains(" created      /a by session 0x") && lines[0].ends_with(" (ip:127.0.0.1)"),
        "{listed}"
    );
    assert!(
        lines[1].contains(" deleted      /a by the end of session 0x") && lines[1].ends_with(" (closed)"),
        "{listed}"
    );
    assert!(remark.contains("This server's history starts after zxid"), "{remark}");

    let first: Value = serde_json::from_str(output("changes /a --json").0.lines().next().unwrap()).unwrap();
    let line = format!("changes -R /a --follow -n 3 --json --since {}", first["zxid"].as_str().unwrap());
    let mut follower = shell(&line).stdout(Stdio::piped()).spawn().unwrap();
    let mut rows = BufReader::new(follower.stdout.take().unwrap()).lines().map(|line| {
        let row: Value = serde_json::from_str(&line.unwrap()).unwrap();
        json!([row["kind"], row["path"], row["author"]["kind"]])
    });
    assert_eq!(rows.next(), Some(json!(["deleted", "/a", "session_end"])));
    output("create /a");
    output("create /a/b");
    assert_eq!(
        rows.collect::<Vec<_>>(),
        [json!(["created", "/a", "client"]), json!(["created", "/a/b", "client"])]
    );
    assert!(follower.wait().unwrap().success());
}

#[test]
fn the_shell_reports_a_disabled_history() {
    let dir = tempfile::tempdir().unwrap();
    let server = Server::start(dir.path(), "ostler.changeHistorySize=0");
    let output = run(&["shell", "--wait", "60", &server.address.to_string(), "changes"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output.stderr).starts_with("the change history is disabled"), "{output:?}");
}

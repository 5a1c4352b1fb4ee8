//! The examples in the documentation of 0.3.0 for the items that 0.2.0 did not have. Each must still compile and pass.
//!
//! Extracted from the documentation of that release. Do not edit them, and do not extract them again from a later release.

#![allow(unused)]

use crate::ostler_doctest;

// client, changes.rs: recent_changes
fn client_changes_recent_changes() {
    ostler_doctest::run(async |client| {
        use ostler_client::{ChangeKind, ChangeScope, CreateMode, Version};

        client.create("/config", b"", CreateMode::Persistent).await?;
        client.delete("/config", Version::Any).await?;

        let recent = client.recent_changes("/config", ChangeScope::Znode, 1).await?;
        let last = &recent.transactions[0];
        assert_eq!(last.changes[0].kind, ChangeKind::Deleted);
        println!("deleted at {} by {:?}", last.time_ms, last.author);
        Ok(())
    });
}

// client, changes.rs: changes_since
fn client_changes_changes_since() {
    ostler_doctest::run(async |client| {
        use ostler_client::{ChangeScope, CreateMode};

        client.create("/jobs", b"", CreateMode::Persistent).await?;
        let (_, stat) = client.get_data("/jobs").await?;
        client.create("/jobs/1", b"", CreateMode::Persistent).await?;

        let mut changes = client.changes_since("/jobs", ChangeScope::Subtree, stat.czxid);
        assert_eq!(changes.next().await.transpose()?.unwrap().changes[0].path, "/jobs/1");
        assert!(changes.next().await.is_none());
        Ok(())
    });
}

// client, changes.rs: follow_changes
fn client_changes_follow_changes() {
    ostler_doctest::run(async |client| {
        use ostler_client::{ChangeScope, CreateMode};

        let now = client.recent_changes("/", ChangeScope::Subtree, 0).await?.last_zxid;
        let mut changes = client.follow_changes("/", ChangeScope::Subtree, now);
        client.create("/job", b"", CreateMode::Persistent).await?;
        while let Some(transaction) = changes.next().await {
            for change in transaction?.changes {
                println!("{} {}", change.kind.name(), change.path);
            }
            break;
        }
        Ok(())
    });
}

// client, operations.rs: add_resumable_watch
fn client_operations_add_resumable_watch() {
    ostler_doctest::trouble(async |client, trouble| {
        use ostler_client::{AddWatchMode, Watched};

        let mut changes = client.add_resumable_watch("/app", AddWatchMode::Persistent).await?;
        trouble.lose_next_answer();
        // The connection is lost before the event arrives.
        client.create("/app", b"", ostler_client::CreateMode::Persistent).await?;
        assert!(matches!(changes.next().await, Some(Watched::Event(event)) if event.path == "/app"));
        Ok(())
    });
}

// types, acl.rs: split_acl_entries
fn types_acl_split_acl_entries() {
    let entries = ostler_types::split_acl_entries("x509:CN=app,O=Example:cdrwa,world:anyone:r");
    assert_eq!(entries, ["x509:CN=app,O=Example:cdrwa", "world:anyone:r"]);
}

// types, text.rs: OneLine
fn types_text_oneline() {
    use ostler_types::text::OneLine;

    assert_eq!(OneLine("a\n\u{1b}[2J").to_string(), r"a\n\u{1b}[2J");
}

// types, time.rs: module
fn types_time_module() {
    use ostler_types::time::{Millis, MonoTime};

    let start = MonoTime(1_000);
    let deadline = start + Millis(250) * 2;
    assert_eq!(deadline - start, Millis(500));
    assert_eq!(start.since(deadline), Millis::ZERO);
}

pub const ALL: &[(&str, fn())] = &[
    ("client_changes_recent_changes", client_changes_recent_changes),
    ("client_changes_changes_since", client_changes_changes_since),
    ("client_changes_follow_changes", client_changes_follow_changes),
    ("client_operations_add_resumable_watch", client_operations_add_resumable_watch),
    ("types_acl_split_acl_entries", types_acl_split_acl_entries),
    ("types_text_oneline", types_text_oneline),
    ("types_time_module", types_time_module),
];

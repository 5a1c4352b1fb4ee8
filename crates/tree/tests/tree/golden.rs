//! Snapshots of every version remain readable and restore to the same state.
//!
//! `tests/golden/snapshot-vN.bin` is a record stream, and `snapshot-vN.txt` the state in it. Streams are added but
//! never rewritten. (New parts of the state have their defaults in the older texts.) After a format change,
//! `OSTLER_REWRITE=1 cargo test --workspace --test tree golden::` writes the newest stream if it is missing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ostler_tree::{
    Command, Member, MembershipChange, Moment, Operation, Outcome, ReconfigRequest, SecretChange, Settings,
    State, Verdict,
};
use ostler_types::member::ServerSpec;
use ostler_types::{NodeId, NodeKind, Slot, WriteId};

use crate::support::commands::{Auth, List, Op, Step, dump, session_id, take, world};
use crate::support::stream::{restore, snapshot};

/// Version of the newest golden file: the one that today's code writes.
const NEWEST: u32 = 8;

fn golden(version: u32, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/golden/snapshot-v{version}.{extension}"))
}

fn golden_dump(version: u32) -> String {
    std::fs::read_to_string(golden(version, "txt")).unwrap().replace("\r\n", "\n")
}

/// Added in version 6: a server whose id differs from its slot.
const JOINING: &str = "server.3=c:1:2;3,server.1001=d:1:2;3";

/// Added in version 7: sessions of a ClickHouse server that has registered its name.
const PROGRAM: &str = "/sessions/zookeeper/0d4e8ab2-19a3-4c0d-8f6b-0123456789ab";

/// A state that uses every kind of snapshot record, with these servers joining.
fn state_with_everything(joining: &str, program: Option<&str>) -> State {
    let write = |session, auth, op| Step::Write { session, behind: 0, ahead: 0, auth, op };
    let create = |path, data, acl, flags, kind| Op::Create { path, data, acl, flags, kind, stat: false };
    let mut state = world();
    let mut steps = vec![
        write(1, Auth::User, create("/a", Some("x"), List::Auth, 0, NodeKind::Plain)),
        write(1, Auth::User, create("/a/c", None, List::Open, 0, NodeKind::Plain)),
        write(1, Auth::User, create("/a/q-", Some(""), List::User, 3, NodeKind::Plain)),
        write(2, Auth::User, create("/b", Some("0123456789"), List::ReadOnly, 4, NodeKind::Container)),
        write(2, Auth::User, create("/a/b", Some("x"), List::Open, 5, NodeKind::Ttl(25))),
        Step::Entry { new_term: true, elapsed_ms: 30 },
        write(2, Auth::User, create("/zookeeper/quota/a", None, List::Open, 0, NodeKind::Plain)),
        write(
            2,
            Auth::User,
            create(
                "/zookeeper/quota/a/zookeeper_limits",
                Some("count=3,bytes=4"),
                List::Open,
                0,
                NodeKind::Plain,
            ),
        ),
        write(
            2,
            Auth::User,
            create("/zookeeper/quota/a/zookeeper_stats", None, List::Open, 0, NodeKind::Plain),
        ),
        write(2, Auth::User, Op::Delete { path: "/a/c", version: 0 }),
        write(2, Auth::User, Op::SetData { path: "/a", data: None, version: 0 }),
        write(2, Auth::Nobody, Op::SetAcl { path: "/a", acl: List::Open, version: 0 }),
        Step::Attach { session: 1, behind: 0, timeout_ms: 7 },
        Step::Kill { session: 3 },
        Step::Remember { session: 1, unanswered: 0, reply: Some(3) },
        Step::Remember { session: 1, unanswered: 1, reply: None },
        Step::Configure(Settings { container_max_never_used_ms: 9, ..*state.settings() }),
    ];
    let seen = state.session(session_id(2)).unwrap().generation;
    let renewal = write(2, Auth::User, Op::SetData { path: "/a/b", data: Some("x"), version: -1 });
    steps.extend(std::iter::repeat_n(renewal, 300));
    for step in &steps {
        take(&mut state, step);
    }
    let member = |node, line| Member { node, spec: ServerSpec::parse(line).unwrap() };
    let members = BTreeMap::from([
        (1.into(), member(Some(NodeId(0x0102_0304_0506_0708)), "10.0.0.1:2888:3888;2181")),
        (2.into(), member(None, "[fe80::2]:2888:3888:observer|b:2889:3889:observer;[::1]:2181")),
    ]);
    state.apply(&Command::AdoptMembers { members }, None);
    state.apply_membership(MembershipChange::AddLearner { node: NodeId(9) }, Some(Slot(2)));
    let settings = *state.settings();
    let settings = Settings { reconfig_enabled: true, standalone_enabled: false, ..settings };
    state.apply(&Command::Configure(settings), None);
    let request = ReconfigRequest {
        joining: Some(joining),
        config_version: -1,
        any_id: true,
        ..ReconfigRequest::default()
    };
    let secret = SecretChange::Offer([3; 32]);
    let attach = Command::Attach { session: session_id(2), seen, timeout_ms: 5_000, server: Slot(1), secret };
    assert!(matches!(state.apply(&attach, None), Outcome::Attached { .. }));
    let row = state.session(session_id(2)).unwrap();
    let reconfig = Command::Write {
        id: WriteId { session: session_id(2), generation: row.generation, sequence: row.sequence.next() },
        auth: &Auth::Super.ids(),
        operation: Operation::Reconfig(request),
    };
    assert_eq!(state.apply(&reconfig, None), Outcome::Write(Verdict::Pending));
    for (time_ms, witnessed_ms) in [(5_000, 70), (9_000_000, 80)] {
        let index = state.applied_index().next();
        state.begin_witnessed_entry(state.last_term(), index, Moment { time_ms, witnessed_ms });
        take(&mut state, &write(3, Auth::Super, Op::Delete { path: "/nothing", version: -1 }));
        take(&mut state, &write(1, Auth::Super, Op::Delete { path: "/nothing", version: -1 }));
    }
    for (session, program) in [1, 2].into_iter().zip(program.into_iter().cycle()) {
        state.set_program(session_id(session), program);
    }
    state
}

#[test]
fn every_version_can_be_read() {
    for version in 1..=NEWEST {
        let stream = std::fs::read(golden(version, "bin")).unwrap();
        let state = restore(&stream, stream.len()).unwrap();
        assert_eq!(dump(&state), golden_dump(version), "version {version}");
    }
}

#[test]
fn the_newest_version_is_what_is_written() {
    let mut state = state_with_everything(JOINING, Some(PROGRAM));
    // Added in version 8.
    let (version, lines) = (state.membership().version, state.membership().lines());
    state.apply(&Command::Relocate { version, deployment: 0x1112_1314_1516_1718, lines }, None);
    let stream = snapshot(&mut state);
    if std::env::var_os("OSTLER_REWRITE").is_some() && !golden(NEWEST, "bin").exists() {
        std::fs::write(golden(NEWEST, "bin"), &stream).unwrap();
        std::fs::write(golden(NEWEST, "txt"), dump(&state)).unwrap();
    }
    assert!(stream == std::fs::read(golden(NEWEST, "bin")).unwrap(), "the format has changed: see the top");
    assert_eq!(dump(&state), golden_dump(NEWEST));
}

/// Older releases can read the snapshots of an ensemble that uses no newer features.
#[test]
fn states_without_new_features_use_the_older_format() {
    for (version, joining, program) in
        [(5, "server.3=c:1:2;3", None), (6, JOINING, None), (7, JOINING, Some(PROGRAM))]
    {
        let stream = snapshot(&mut state_with_everything(joining, program));
        assert!(stream == std::fs::read(golden(version, "bin")).unwrap(), "version {version}");
    }
}

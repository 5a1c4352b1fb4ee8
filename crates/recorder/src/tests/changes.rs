//! Queries of the change history.

use ostler_tree::test_writer::{WritingSession, create};
use ostler_tree::{AclEntry, HistoryLimits, Operation};
use ostler_types::{LogIndex, NodeKind, Sequence, Term, WriteId};
use ostler_wire::changes::{ChangePage, ChangeQuery, ChangeScope, Cursor, Order};

use super::*;

/// A state after one multi for each list of paths, which creates them.
fn created(multis: &[Vec<String>], bytes: usize) -> State {
    let (mut state, sessions) = with_sessions(1);
    state.set_history_limits(HistoryLimits { bytes, ..HistoryLimits::default() });
    state.begin_entry(Term(1), LogIndex(1), T0);
    for (sequence, paths) in (1..).zip(multis) {
        let creates = paths.iter().map(|path| {
            let (acl, kind) = (Some(AclEntry::open()), NodeKind::Plain);
            Operation::Create { path, data: None, acl, flags: 0, kind, want_stat: false }
        });
        let id = WriteId { session: sessions[0], generation: Generation(1), sequence: Sequence(sequence) };
        state.apply(&Command::Write { id, auth: &[], operation: Operation::Multi(creates.collect()) }, None);
    }
    state
}

fn query(path: &str, order: Order, limit: usize) -> ChangeQuery {
    ChangeQuery { path: path.into(), scope: ChangeScope::Subtree, order, cursor: None, limit }
}

fn pages(state: &State, mut query: ChangeQuery) -> Vec<ChangePage> {
    let (recorder, mut pages) = (recorder(1), Vec::<ChangePage>::new());
    while pages.last().is_none_or(|last| last.has_more) {
        let page = recorder.change_page(state, state.last_zxid(), &query, Viewer::default()).unwrap();
        assert!(page.count() <= query.limit && page.encode().len() < CHANGE_PAGE_BYTES + 1_000);
        assert!(!page.has_more || Some(page.next) != query.cursor, "no progress");
        query.cursor = Some(page.next);
        pages.push(page);
    }
    pages
}

fn paths(pages: &[ChangePage]) -> Vec<String> {
    let changes =
        pages.iter().flat_map(|page| &page.transactions).flat_map(|transaction| &transaction.changes);
    changes.map(|change| change.path.clone()).collect()
}

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

#[test]
fn pages_of_any_size_have_each_change_once_and_split_only_large_transactions() {
    let multis = [names("/", 3), names("/1/a", 2), names("/1", 2), names("/1/b", 7), names("/1/a0/", 1)];
    let state = created(&multis, 1 << 20);
    let mut expected = [&["/1".to_owned()], &multis[1][..], &multis[3], &multis[4]].concat();
    for order in [Order::OldestFirst, Order::NewestFirst] {
        for limit in 1..13 {
            let pages = pages(&state, query("/1", order, limit));
            assert_eq!(paths(&pages), expected, "{order:?} {limit}");
            assert_eq!(pages.iter().any(|page| page.next.incomplete().is_some()), limit < 7);
        }
        expected.reverse();
    }
    let znode = ChangeQuery { scope: ChangeScope::Znode, ..query("/1", Order::OldestFirst, 9) };
    assert_eq!(paths(&pages(&state, znode)), ["/1"]);
}

#[test]
fn a_huge_transaction_takes_many_pages_and_its_cursors_are_valid_on_one_server() {
    let multis = [names("/", 20_000)];
    let state = created(&multis, 16 << 20);
    assert_eq!(paths(&pages(&state, query("/", Order::OldestFirst, usize::MAX))), multis[0]);
    let sparse = pages(&state, query("/19999", Order::OldestFirst, 9));
    assert_eq!(sparse.iter().map(ChangePage::count).collect::<Vec<_>>(), [0, 0, 1]);

    let query = ChangeQuery { cursor: Some(sparse[0].next), ..query("/", Order::OldestFirst, 9) };
    let (other, restarted) = (Recorder::default(), Recorder::new(recorder(1).settings));
    other.observe(MonoTime(1_000), T0);
    restarted.observe(MonoTime(1_000), T0 + 1);
    for recorder in [other, restarted] {
        assert_eq!(
            recorder.change_page(&state, state.last_zxid(), &query, Viewer::default()),
            Err(ChangeQueryError::ForeignCursor)
        );
    }
}

#[test]
fn a_page_starts_exactly_at_the_floor_and_ends_at_the_given_state() {
    let multis: Vec<_> = names("/", 200).into_iter().map(|path| vec![path]).collect();
    let state = created(&multis, 4_000);
    let (floor, last) = (state.history_floor(), state.last_zxid());
    let page = |after: i64, through: i64| {
        let query =
            ChangeQuery { cursor: Some(Cursor::Past(Zxid(after))), ..query("/", Order::OldestFirst, 999) };
        let page = recorder(1).change_page(&state, Zxid(through), &query, Viewer::default()).unwrap();
        (page.has_gap, page.count() as i64, page.next)
    };
    assert_eq!(page(floor.0, last.0), (false, last.0 - floor.0, Cursor::Past(last)));
    assert_eq!(page(floor.0, floor.0 + 2), (false, 2, Cursor::Past(Zxid(floor.0 + 2))));
    assert_eq!(page(floor.0 - 1, last.0), (true, 0, Cursor::Past(Zxid(floor.0 - 1))));
    assert_eq!(page(i64::MAX, last.0), (false, 0, Cursor::Past(Zxid(i64::MAX))));
}

#[test]
fn names_below_a_znode_that_the_client_may_not_list_are_hidden() {
    let mut state = State::new();
    state.begin_entry(Term(1), LogIndex(1), T0);
    let mut session = WritingSession::open(&mut state, ostler_types::Slot(1));
    let owner = AuthId::new("digest", "anna:hash");
    let all_but_read = ostler_types::Perms(30);
    let acl = vec![
        AclEntry::new(all_but_read, "world", "anyone"),
        AclEntry::new(ostler_types::Perms::ALL, "digest", &owner.id),
    ];
    let (path, kind) = ("/app/closed", NodeKind::Plain);
    let closed = Operation::Create { path, data: None, acl: Some(acl), flags: 0, kind, want_stat: false };
    let delete = |path| Operation::Delete { path, version: -1 };
    let (name, below) = ("/app/closed/name", "/app/closed/name/below");
    let creates = [create("/app", None), closed, create(name, None), create(below, None)];
    // An open znode that replaces the closed one reveals nothing.
    for operation in
        creates.into_iter().chain([delete(below), delete(name), delete(path), create(path, None)])
    {
        state.apply(&session.command(operation), None);
    }
    let seen = |path, identities: &[AuthId]| {
        let (query, viewer) = (query(path, Order::OldestFirst, 99), Viewer { identities, is_admin: false });
        paths(&[recorder(1).change_page(&state, state.last_zxid(), &query, viewer).unwrap()])
    };
    assert_eq!(seen("/", &[]), ["/app", path]);
    assert_eq!(seen(path, &[]), [path]);
    assert_eq!(seen(name, &[]), [name, below, below, name], "the client knows this name");
    assert_eq!(seen("/", std::slice::from_ref(&owner)).len(), 8);
}

#[test]
fn closing_a_subtree_hides_its_earlier_changes() {
    let mut state = State::new();
    state.begin_entry(Term(1), LogIndex(1), T0);
    let mut session = WritingSession::open(&mut state, ostler_types::Slot(1));
    let owner = AuthId::new("digest", "anna:hash");
    let acl = Some(vec![AclEntry::new(ostler_types::Perms::ALL, "digest", &owner.id)]);
    let creates = ["/open", "/app", "/app/kept", "/app/gone"].map(|path| create(path, None));
    let (delete, close) = (
        Operation::Delete { path: "/app/gone", version: -1 },
        Operation::SetAcl { path: "/app", acl, version: -1 },
    );
    for operation in creates.into_iter().chain([delete, close]) {
        state.apply(&session.command(operation), None);
    }
    let seen = |identities: &[AuthId]| {
        let (query, viewer) = (query("/", Order::OldestFirst, 99), Viewer { identities, is_admin: false });
        paths(&[recorder(1).change_page(&state, state.last_zxid(), &query, viewer).unwrap()])
    };
    assert_eq!(seen(&[]), ["/open"]);
    assert_eq!(seen(std::slice::from_ref(&owner)).len(), 6);
}

#[test]
fn only_administrators_see_through_ancestors_that_were_not_recorded() {
    let nested: Vec<_> = (1..=130).map(|depth| "/n".repeat(depth)).collect();
    let state = created(std::slice::from_ref(&nested), 1 << 20);
    let sees_deepest = |path, is_admin| {
        let (query, viewer) = (query(path, Order::NewestFirst, 1), Viewer { identities: &[], is_admin });
        paths(&[recorder(1).change_page(&state, state.last_zxid(), &query, viewer).unwrap()]) == nested[129..]
    };
    assert_eq!(
        [sees_deepest("/", false), sees_deepest("/", true), sees_deepest("/n/n", false)],
        [false, true, true]
    );
}

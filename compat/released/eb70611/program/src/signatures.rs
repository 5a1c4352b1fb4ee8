//! The names, fields, variants and trait implementations that 0.3.0 added and no example uses. The test is that this compiles.

#![allow(unused)]

use std::fmt::Debug;

use futures_core::Stream;
use ostler_client::{
    Author, ChangeKind, ChangeScope, ChangeStream, Error, HistoryError, RecentChanges, Transaction,
    ZnodeChange, Zxid,
};
use ostler_types::{AuthId, SessionId};

fn value<T: Clone + Debug + Eq + Send + Sync + 'static>() {}
fn plain<T: Copy + Debug + Eq + Send + Sync + 'static>() {}
fn error<T: std::error::Error + Clone + From<Error> + Send + Sync + 'static>() {}
fn stream<T: Stream<Item = Result<Transaction, HistoryError>> + Debug + Send + Unpin + 'static>() {}

fn traits() {
    value::<(Author, RecentChanges, Transaction, ZnodeChange)>();
    plain::<(ChangeKind, ChangeScope)>();
    error::<HistoryError>();
    stream::<ChangeStream>();
}

fn errors(position: Zxid, floor: Zxid, last_zxid: Zxid, error: Error) -> [HistoryError; 5] {
    use HistoryError::*;
    [Gap { position, floor }, Ahead { position, last_zxid }, Unsupported, Disabled, Request(error)]
}

fn authors(session: SessionId, identities: Vec<AuthId>, cause: String) -> [Author; 4] {
    use Author::*;
    [Client { session, identities }, SessionEnd { session, cause }, Ensemble, Unknown]
}

fn kinds() -> [&'static str; 5] {
    use ChangeKind::*;
    [Created, Deleted, DataChanged, AclChanged, Unknown].map(ChangeKind::name)
}

fn scopes(scope: ChangeScope) {
    let (ChangeScope::Znode | ChangeScope::Subtree) = scope;
}

fn recent(recent: RecentChanges) -> (Vec<Transaction>, bool, Zxid, Option<i64>, Zxid) {
    (recent.transactions, recent.has_more, recent.floor, recent.oldest_ms, recent.last_zxid)
}

fn transaction(zxid: Zxid, time_ms: i64, author: Author) -> (Zxid, i64, Author, Vec<ZnodeChange>) {
    let transaction = Transaction::new(zxid, time_ms, author, Vec::new());
    (transaction.zxid, transaction.time_ms, transaction.author, transaction.changes)
}

fn change(kind: ChangeKind) -> (ChangeKind, String) {
    let change = ZnodeChange::new(kind, "/a");
    (change.kind, change.path)
}

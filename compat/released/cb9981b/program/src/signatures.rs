//! The names, fields, variants and trait implementations that 0.2.0 added and no example uses. The test is that this compiles.

#![allow(unused, unreachable_patterns)]

use std::error::Error as StdError;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;

use ostler_client::machine::{Action, Caller, Effect, Ephemeral, WatchKind, WatcherId};
use ostler_client::sasl::{JaasFileError, Login};
use ostler_client::tls::{Password, Secret, StoreFile, Tls, TlsError, TlsSettings};
use ostler_client::{AttemptError, Child, Feature, SessionEnd, Transport};
use ostler_connection::exchange::{Exchange, Incoming, ProtocolError};
use ostler_connection::frames::{BODY_AT, FrameBuffer, XID_AT};
use ostler_connection::raw::{ConnectRequest, ConnectResponse, RawConnection, ReadError, ReplyHeader};
use ostler_connection::subtree::{Subtree, differences, read, remove};
use ostler_connection::{
    Client, ConnectError, ConnectOptions, Error, Event, LossCause, OpResult, Pending, ReadOp, Reply, Session,
    SetWatches, Stream, WriteOp, ask,
};

fn shared<T: Clone + Debug + Send + Sync + 'static>() {}
fn error<T: StdError + Send + Sync + 'static>() {}
fn transport<T: Transport>() {}

fn traits() {
    shared::<Child>();
    shared::<Feature>();
    shared::<Login>();
    shared::<Tls>();
    shared::<TlsSettings>();
    error::<JaasFileError>();
    error::<TlsError>();
    transport::<Tls>();
}

/// The crate `ostler-connection` and the module `connection` have the same types.
fn reexported(
    client: Client,
    cause: LossCause,
) -> (ostler_client::connection::Client, ostler_client::LossCause) {
    (client, cause)
}

async fn sasl(client: Client) -> Result<Option<Vec<u8>>, Error> {
    client.sasl(b"").await
}

fn frames() -> Result<Option<std::ops::Range<usize>>, ProtocolError> {
    let mut buffer = FrameBuffer::new(XID_AT.end + BODY_AT);
    buffer.bytes.push(u8::from(buffer.is_empty()));
    buffer.compact();
    buffer.next_frame()
}

fn refusal(end: SessionEnd) -> Option<Arc<AttemptError>> {
    end.refusal
}

fn features() -> Vec<Feature> {
    use Feature::*;
    vec![
        FilteredList,
        MultiRead,
        CheckNotExists,
        CreateIfNotExists,
        RemoveRecursive,
        MultiWatches,
        CheckStat,
        PersistentWatches,
        CreateWithStats,
        TryRemove,
        ListWithStatAndData,
        GetChildrenRecursive,
        CreateTtl,
        MaxRequestSize,
        CreateContainer,
    ]
}

fn tls_settings(settings: TlsSettings) -> (Option<PathBuf>, Vec<String>, Vec<String>, bool) {
    let TlsSettings {
        key_store,
        trust_store,
        revoked,
        protocols,
        cipher_suites,
        client_auth,
        verify_server_name,
        ..
    } = settings;
    for StoreFile { path, password, .. } in key_store.into_iter().chain(trust_store) {
        match password {
            Password::Empty => {}
            Password::Text(secret) => drop(Secret::new(secret.reveal())),
            Password::File(file) => drop(path.join(file)),
            _ => {}
        }
    }
    (revoked, protocols, cipher_suites, verify_server_name)
}

fn tls_error(error: TlsError) -> String {
    match error {
        TlsError::File { path, problem } => format!("{} {problem}", path.display()),
        TlsError::Setting(text) => text,
        TlsError::Library(error) => error.to_string(),
        _ => String::new(),
    }
}

fn action<T: Caller>(action: Action<T>) -> String {
    match action {
        Action::ListServers | Action::Disconnect => String::new(),
        Action::Connect { attempt, server } => format!("{attempt} {server}"),
        Action::Probe { server } => server.to_string(),
        Action::Reply { caller, op, took, result } => {
            format!("{} {op:?} {took:?} {result:?}", caller.is_gone())
        }
        Action::Event { watcher, zxid, kind, path, is_last } => {
            format!("{watcher:?} {zxid} {kind:?} {path} {is_last}")
        }
        Action::Missed { watcher } => format!("{watcher:?}"),
        Action::WatchEnded { watcher, end } => format!("{watcher:?} {end:?}"),
        Action::Status(status) => format!("{status:?}"),
        Action::Failed(error) => error.to_string(),
        Action::Succeeded(succession) => format!("{succession:?}"),
        _ => String::new(),
    }
}

fn effects(kind: ostler_client::WatcherKind) -> Vec<Effect> {
    use WatchKind::*;
    let kinds =
        [Data, Exist, Child, Persistent, PersistentRecursive].into_iter().filter(|kind| kind.is_one_shot());
    let watches = kinds.map(|kind| Effect::Watch { watcher: WatcherId(1), kind, path: String::new() });
    let others = [
        Effect::None,
        Effect::Unwatch { kind, path: String::new() },
        Effect::Ephemeral,
        Effect::Register(Ephemeral { id: 1, path: String::new(), data: Vec::new(), acl: Vec::new() }),
        Effect::Multi { ephemerals: vec![0], deleted: Vec::new() },
        Effect::Deleted { path: String::new() },
    ];
    watches.chain(others).collect()
}

fn submit_with_needs<T: Caller>(
    machine: &mut ostler_client::machine::Machine<T>,
    submission: ostler_client::machine::Submission<T>,
) {
    machine.submit_with_needs(std::time::Duration::ZERO, submission, vec![Feature::GetChildrenRecursive]);
}

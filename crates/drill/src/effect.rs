//! Decodes a client's traffic into the effects that matter to a drill. Frames that cannot be decoded have no effect.

use std::hash::{DefaultHasher, Hash, Hasher};

use ostler_types::{AddWatchMode, CreateMode, ErrorCode, EventType, WatcherKind};
use ostler_wire::multi::{OpResult, ReadOp, WriteOp};
use ostler_wire::{Create, CreateForm, Limits, OpCode, Request, Response, SetWatches, WatchEvent};

use crate::number;

/// The server enforces its own limits.
const UNLIMITED: Limits = Limits { max_field_bytes: usize::MAX };

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WatchKind {
    Data,
    Children,
    Persistent,
    Recursive,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Watch {
    pub(crate) path: String,
    pub(crate) kind: WatchKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Creation {
    /// The path in the request, which lacks the sequence number.
    pub(crate) requested: String,
    pub(crate) path: String,
    pub(crate) mode: CreateMode,
    pub(crate) data_hash: u64,
}

/// A request that has failed with an error code.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rejection {
    pub(crate) code: i32,
    pub(crate) request: &'static str,
    pub(crate) path: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Created(Creation),
    Deleted(String),
    Updated(String),
    /// Follows an update whose data is a number, in millionths.
    NumberSet(String, i128),
    /// The create of an ephemeral znode with this requested path has failed.
    EphemeralRefused(String),
    /// The client tried to delete a znode that no longer exists.
    AlreadyDeleted(String),
    /// A read that cannot set a watch on a missing znode did not find it.
    NotFound(String),
    /// The client read the names of the children.
    Listed(String),
    /// The client read the data.
    Read(String),
    Rejected(Rejection),
    WatchSet(Watch),
    /// The watch has fired, or the client has removed it.
    WatchEnded(Watch),
    SessionClosed,
}

impl Effect {
    pub(crate) fn path(&self) -> Option<&str> {
        match self {
            Effect::Created(Creation { path, .. })
            | Effect::Deleted(path)
            | Effect::Updated(path)
            | Effect::NumberSet(path, _)
            | Effect::EphemeralRefused(path)
            | Effect::AlreadyDeleted(path)
            | Effect::NotFound(path)
            | Effect::Listed(path)
            | Effect::Read(path)
            | Effect::WatchSet(Watch { path, .. })
            | Effect::WatchEnded(Watch { path, .. }) => Some(path),
            Effect::Rejected(rejection) => rejection.path.as_deref(),
            Effect::SessionClosed => None,
        }
    }
}

/// The effects of setWatches. They precede its reply, because the server first sends the events that the client has missed.
pub(crate) fn of_set_watches(op: OpCode, body: &[u8]) -> Vec<Effect> {
    let (SetWatches { data, exist, child, .. }, persistent, recursive) =
        match Request::decode(op, body, UNLIMITED) {
            Ok(Request::SetWatches(one_shot)) => (one_shot, Vec::new(), Vec::new()),
            Ok(Request::SetWatches2 { one_shot, persistent, persistent_recursive }) => {
                (one_shot, persistent, persistent_recursive)
            }
            _ => return Vec::new(),
        };
    let lists = [
        (data, WatchKind::Data),
        (exist, WatchKind::Data),
        (child, WatchKind::Children),
        (persistent, WatchKind::Persistent),
        (recursive, WatchKind::Recursive),
    ];
    lists.iter().flat_map(|(paths, kind)| paths.iter().map(|path| watch_set(path, *kind))).collect()
}

pub(crate) fn of_event(body: &[u8]) -> Vec<Effect> {
    let Ok(WatchEvent { kind, path }) = WatchEvent::decode(body) else { return Vec::new() };
    match kind {
        EventType::NodeCreated | EventType::NodeDataChanged => watches_ended(&path, &[WatchKind::Data]),
        EventType::NodeChildrenChanged => watches_ended(&path, &[WatchKind::Children]),
        EventType::NodeDeleted => watches_ended(&path, &[WatchKind::Data, WatchKind::Children]),
    }
}

/// The effects of a request, given its body and the error code and body of its reply.
pub(crate) fn of_reply(op: OpCode, request: &[u8], error: i32, reply: &[u8]) -> Vec<Effect> {
    let Ok(request) = Request::decode(op, request, UNLIMITED) else { return Vec::new() };
    if error == 0 {
        return of_success(request, || Response::decode(op, reply).ok());
    }
    let is_missing = error == ErrorCode::NoNode.code();
    match request {
        Request::Exists { path, watch: true } if is_missing => vec![watch_set(&path, WatchKind::Data)],
        Request::Create(Create { path, flags, .. })
            if CreateMode::from_flags(flags).is_some_and(CreateMode::is_ephemeral) =>
        {
            vec![Effect::EphemeralRefused(path.into())]
        }
        Request::Delete { path, .. } if is_missing => vec![Effect::AlreadyDeleted(path.into())],
        Request::GetData { path, .. }
        | Request::GetChildren { path, .. }
        | Request::GetChildren2 { path, .. }
            if is_missing =>
        {
            vec![Effect::NotFound(path.into())]
        }
        _ => Vec::new(),
    }
}

/// The error in a reply, if it has one. A multi reports its error among its results.
pub(crate) fn of_error(op: OpCode, request: &[u8], error: i32, reply: &[u8]) -> Option<Effect> {
    let rejected = |code, op: OpCode, path| Effect::Rejected(Rejection { code, request: op.name(), path });
    if error != 0 {
        // For exists, a missing znode is an answer.
        let is_answer = op == OpCode::Exists && error == ErrorCode::NoNode.code();
        return (!is_answer).then(|| rejected(error, op, Request::path_of(op, request).map(String::from)));
    }
    if op != OpCode::Multi {
        return None;
    }
    let (Ok(Request::Multi(operations)), Ok(Response::Multi { results })) =
        (Request::decode(op, request, UNLIMITED), Response::decode(op, reply))
    else {
        return None;
    };
    operations.iter().zip(results).find_map(|(operation, result)| match result {
        OpResult::Error(code) if code != 0 => {
            Some(rejected(code, operation.op(), Some(operation.path().to_owned())))
        }
        _ => None,
    })
}

fn of_success(request: Request<'_>, response: impl FnOnce() -> Option<Response>) -> Vec<Effect> {
    match request {
        Request::Create(create) => match response() {
            Some(Response::Path { path } | Response::PathAndStat { path, .. }) => {
                vec![created(&create, path)]
            }
            _ => Vec::new(),
        },
        Request::Delete { path, .. } => vec![Effect::Deleted(path.into())],
        Request::SetData { path, data, .. } => updated(&path, data),
        Request::SetAcl { path, .. } => vec![Effect::Updated(path.into())],
        Request::Multi(operations) => match response() {
            Some(Response::Multi { results }) => {
                operations.iter().zip(results).flat_map(of_operation).collect()
            }
            _ => Vec::new(),
        },
        Request::MultiRead(operations) => match response() {
            Some(Response::Multi { results }) => operations.iter().zip(results).filter_map(of_read).collect(),
            _ => Vec::new(),
        },
        Request::Exists { path, watch: true } => vec![watch_set(&path, WatchKind::Data)],
        Request::GetData { path, watch } => {
            let watch = watch.then(|| watch_set(&path, WatchKind::Data));
            watch.into_iter().chain([Effect::Read(path.into())]).collect()
        }
        Request::GetChildren { path, watch } | Request::GetChildren2 { path, watch } => {
            let watch = watch.then(|| watch_set(&path, WatchKind::Children));
            watch.into_iter().chain([Effect::Listed(path.into())]).collect()
        }
        Request::AddWatch { path, mode: AddWatchMode::Persistent } => {
            vec![watch_set(&path, WatchKind::Persistent)]
        }
        Request::AddWatch { path, mode: AddWatchMode::PersistentRecursive } => {
            vec![watch_set(&path, WatchKind::Recursive)]
        }
        // To remove a single watcher, the Java and C clients send checkWatches and forget the watcher locally.
        Request::RemoveWatches { path, kind } | Request::CheckWatches { path, kind } => {
            let kinds: &[WatchKind] = match kind {
                WatcherKind::Data => &[WatchKind::Data],
                WatcherKind::Children => &[WatchKind::Children],
                WatcherKind::Persistent => &[WatchKind::Persistent],
                WatcherKind::PersistentRecursive => &[WatchKind::Recursive],
                WatcherKind::Any => {
                    &[WatchKind::Data, WatchKind::Children, WatchKind::Persistent, WatchKind::Recursive]
                }
            };
            watches_ended(&path, kinds)
        }
        Request::CloseSession => vec![Effect::SessionClosed],
        _ => Vec::new(),
    }
}

fn of_operation((operation, result): (&WriteOp<'_>, OpResult)) -> Vec<Effect> {
    let path = || operation.path().to_owned();
    match (operation, result) {
        (WriteOp::Create(create), OpResult::Create { path } | OpResult::Create2 { path, .. }) => {
            vec![created(create, path)]
        }
        (WriteOp::Delete { .. }, OpResult::Delete) => vec![Effect::Deleted(path())],
        (WriteOp::Delete { .. }, OpResult::Error(error)) if error == ErrorCode::NoNode.code() => {
            vec![Effect::AlreadyDeleted(path())]
        }
        (WriteOp::SetData { path, data, .. }, OpResult::SetData { .. }) => updated(path, *data),
        _ => Vec::new(),
    }
}

fn of_read((operation, result): (&ReadOp<'_>, OpResult)) -> Option<Effect> {
    match (operation, result) {
        (ReadOp::GetData { path }, OpResult::GetData { .. }) => Some(Effect::Read(path.to_string())),
        _ => None,
    }
}

fn created(create: &Create<'_>, path: String) -> Effect {
    let mut hasher = DefaultHasher::new();
    create.data.hash(&mut hasher);
    // The operation, not the flags, makes a znode a container.
    let mode = match (create.form, CreateMode::from_flags(create.flags)) {
        (CreateForm::Container, _) => CreateMode::Container,
        (_, Some(CreateMode::Container) | None) => CreateMode::Persistent,
        (_, Some(mode)) => mode,
    };
    Effect::Created(Creation { requested: create.path.to_string(), path, mode, data_hash: hasher.finish() })
}

fn updated(path: &str, data: Option<&[u8]>) -> Vec<Effect> {
    let number = data.and_then(number::millionths).map(|number| Effect::NumberSet(path.to_owned(), number));
    std::iter::once(Effect::Updated(path.to_owned())).chain(number).collect()
}

fn watch_set(path: &str, kind: WatchKind) -> Effect {
    Effect::WatchSet(Watch { path: path.to_owned(), kind })
}

fn watches_ended(path: &str, kinds: &[WatchKind]) -> Vec<Effect> {
    kinds.iter().map(|&kind| Effect::WatchEnded(Watch { path: path.to_owned(), kind })).collect()
}

#[cfg(test)]
mod tests {
    use ostler_connection::frames::BODY_AT;
    use ostler_types::{Xid, Zxid};
    use ostler_wire::{ReplyHeader, ReplyWriter};

    use super::*;

    fn effects(
        request: &Request<'_>,
        error: Option<ErrorCode>,
        reply: impl FnOnce(&mut ReplyWriter<'_>),
    ) -> Vec<Effect> {
        let (mut sent, mut received) = (Vec::new(), Vec::new());
        request.encode(Xid(1), &mut sent);
        reply(&mut ReplyWriter::begin(&mut received, Xid(1), Zxid(1), error));
        let (header, body) = ReplyHeader::decode(&received[4..]).unwrap();
        of_reply(request.op(), &sent[BODY_AT..], header.err, body)
    }

    #[test]
    fn only_exists_watches_a_missing_znode() {
        let missing = |request| effects(&request, Some(ErrorCode::NoNode), |_| {});
        assert_eq!(
            missing(Request::Exists { path: "/a".into(), watch: true }),
            [watch_set("/a", WatchKind::Data)]
        );
        assert_eq!(missing(Request::Exists { path: "/a".into(), watch: false }), []);
        assert_eq!(
            missing(Request::GetData { path: "/a".into(), watch: true }),
            [Effect::NotFound("/a".into())]
        );
    }

    #[test]
    fn check_watches_ends_a_watch() {
        let request = Request::CheckWatches { path: "/a".into(), kind: WatcherKind::Data };
        assert_eq!(effects(&request, None, |_| {}), watches_ended("/a", &[WatchKind::Data]));
    }

    #[test]
    fn a_multi_has_the_effects_of_its_operations_unless_it_fails() {
        let create = Create {
            form: CreateForm::Create,
            path: "/q/n-".into(),
            data: None,
            acl: Some(Vec::new()),
            flags: 3,
        };
        let delete = WriteOp::Delete { path: "/old".into(), version: -1 };
        let request = Request::Multi(vec![WriteOp::Create(create.clone()), delete]);
        let applied = effects(&request, None, |reply| {
            reply.multi(|results| {
                results.create("/q/n-0000000001");
                results.delete();
            });
        });
        assert_eq!(applied, [created(&create, "/q/n-0000000001".into()), Effect::Deleted("/old".into())]);
        let failed = effects(&request, None, |reply| {
            reply.multi(|results| {
                [None, Some(ErrorCode::NoNode)].into_iter().for_each(|error| results.error(error))
            });
        });
        assert_eq!(failed, [Effect::AlreadyDeleted("/old".into())]);
    }
}

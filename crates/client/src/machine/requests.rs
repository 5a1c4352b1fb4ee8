//! The program's requests: their effects, and whether they are sent again after a lost connection.

use std::time::Duration;

use ostler_types::{ErrorCode, WatcherKind, Zxid};
use ostler_wire::keeper::{AnyWrite, Feature, KeeperOp, Writes};
use ostler_wire::multi::OpResult;
use ostler_wire::{DecodeError, Limits, OpCode, Request as Frame, Response};

use super::carry_over::Ephemeral;
use super::in_doubt::DeliveryState;
use super::read_ordering::Overtaken;
use super::watches::{WatchKind, WatcherId};
use crate::error::{Error, RequestName, error_code};
use ostler_connection::frames::{BODY_AT, XID_AT};

/// The receiver of a reply.
///
/// ```
/// # use std::time::Duration;
/// # use ostler_client::machine::{Caller, Machine};
/// use std::sync::mpsc::Sender;
///
/// use ostler_client::{Error, Reply};
///
/// /// A channel to the waiting task.
/// struct Waiter(Sender<Result<Reply, Error>>);
///
/// impl Caller for Waiter {}
///
/// let machine: Machine<Waiter> = Machine::new(ostler_doctest::config(), Duration::ZERO);
/// ```
pub trait Caller {
    /// Whether the caller has stopped waiting for the reply. An unsent request is then dropped.
    fn is_gone(&self) -> bool {
        false
    }

    /// Whether the persistent watch that this request sets is [resumable](crate::Client::add_resumable_watch).
    fn wants_resumable_watch(&self) -> bool {
        false
    }
}

/// A request to send.
///
/// ```
/// # use std::time::Duration;
/// # use ostler_client::machine::{Action, Machine};
/// # let (mut machine, now) = (ostler_doctest::machine(), Duration::ZERO);
/// use ostler_client::machine::{Effect, Submission};
/// use ostler_client::{OpCode, Request, Xid};
///
/// let mut frame = Vec::new();
/// Request::Delete { path: "/app".into(), version: 7 }.encode(Xid(0), &mut frame);
/// let (op, effect) = (OpCode::Delete, Effect::Deleted { path: "/app".to_owned() });
/// let caller = ostler_doctest::StubCaller;
/// machine.submit(now, Submission { caller, op, frame, versioned: true, effect, session: None });
/// ```
#[derive(Debug)]
pub struct Submission<T> {
    /// Returned with the reply.
    pub caller: T,
    /// The operation.
    pub op: OpCode,
    /// The encoded request. Its xid is filled in later.
    pub frame: Vec<u8>,
    /// Whether the request names the version of the znode it changes. It then cannot be applied twice, unless that
    /// znode is deleted and created again.
    pub versioned: bool,
    /// The effect of a successful reply on the client's own state.
    pub effect: Effect,
    /// If set, the request is only for the session of this number.
    pub session: Option<u64>,
}

/// The effect of a successful reply on the client's own state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// No effect.
    None,
    /// A watch is set. For `exists`, `kind` is the one for a znode that exists.
    Watch {
        /// The watcher.
        watcher: WatcherId,
        /// The events it waits for.
        kind: WatchKind,
        /// The znode's path at the server.
        path: String,
    },
    /// Watches are removed.
    Unwatch {
        /// The kind of watches.
        kind: WatcherKind,
        /// The znode's path at the server.
        path: String,
    },
    /// An ephemeral was created. The reply has its path.
    Ephemeral,
    /// An ephemeral was created, or found to be this session's. Successor sessions create it again.
    Register(Ephemeral),
    /// A multi was applied.
    Multi {
        /// Indexes of the operations that create ephemerals.
        ephemerals: Vec<usize>,
        /// Paths of the deleted znodes at the server.
        deleted: Vec<String>,
    },
    /// A znode was deleted.
    Deleted {
        /// The znode's path on the server.
        path: String,
    },
}

/// A successful reply.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_client::{Request, Response};
///
/// let reply = client.call(&Request::Exists { path: "/".into(), watch: false }).await?;
/// assert!(matches!(reply.response, Response::Stat { stat } if stat.czxid <= reply.zxid));
/// # Ok(()) });
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The newest transaction the server had applied: for a write, its own or a later one.
    pub zxid: Zxid,
    /// The reply's body.
    pub response: Response,
}

/// Selects the requests that are retried when the connection is lost before their reply. Applies to writes only if
/// [`Options::exactly_once`](crate::Options::exactly_once) is off, or the server is not Ostler.
///
/// Retried requests keep their order and precede all requests submitted later.
///
/// ```
/// # ostler_doctest::serve(async |servers| {
/// use ostler_client::{CreateMode, Error, Options, Retry, Version};
///
/// # let trouble = ostler_doctest::Trouble::default();
/// let options = Options::new().exactly_once(false).retry(Retry::Versioned);
/// # let options = trouble.for_client(options);
/// let client = options.connect(servers).await?;
/// client.create("/config", b"v1", CreateMode::Persistent).await?;
/// # trouble.lose_next_answer();
/// // The connection is lost before the reply arrives, and the request is sent again.
/// let written = client.set_data("/config", b"v2", Version::Exactly(0)).await;
/// // If the first attempt was executed, the second one finds a new version and cannot know whose it is.
/// assert!(matches!(written, Ok(_) | Err(Error::OutcomeUnknown { .. })));
/// assert_eq!(client.get_data("/config").await?.1.version, 1);
/// # Ok(()) });
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Retry {
    /// No request is retried. All requests in flight fail.
    Never,
    /// Requests that change no znode: reads, `sync`, adding and removing watches. A read that was followed by a write
    /// fails with [`Error::OutcomeUnknown`](crate::Error::OutcomeUnknown) if its second reply could show a state after that write.
    #[default]
    Reads,
    /// Also `setData`, `setACL` and `delete` with an exact version. If the retry finds a different version or no znode,
    /// the first attempt may have been applied, and the error is still
    /// [`Error::OutcomeUnknown`](crate::Error::OutcomeUnknown). Not safe if other clients may delete and recreate the
    /// znode concurrently, because that resets its version.
    Versioned,
}

/// Capacity in bytes that a frame keeps after it is truncated to the request's name.
const MAX_NAME_CAPACITY: usize = 1 << 10;

/// Maximum number of connections on which a request is sent, so that a request that breaks every connection is not
/// retried forever.
pub(super) const MAX_SENDS: u32 = 8;

/// Whether an operation changes no znode.
pub(super) fn is_read(op: OpCode) -> bool {
    match op {
        OpCode::Exists
        | OpCode::GetData
        | OpCode::GetAcl
        | OpCode::GetChildren
        | OpCode::GetChildren2
        | OpCode::GetEphemerals
        | OpCode::GetAllChildrenNumber
        | OpCode::MultiRead
        | OpCode::Sync
        | OpCode::WhoAmI
        | OpCode::CheckWatches
        | OpCode::RemoveWatches
        | OpCode::AddWatch
        | OpCode::Ping => true,
        OpCode::Create
        | OpCode::Create2
        | OpCode::CreateContainer
        | OpCode::CreateTtl
        | OpCode::Delete
        | OpCode::DeleteContainer
        | OpCode::SetData
        | OpCode::SetAcl
        | OpCode::Check
        | OpCode::Multi
        | OpCode::Reconfig
        | OpCode::Auth
        | OpCode::Sasl
        | OpCode::SetWatches
        | OpCode::SetWatches2
        | OpCode::CreateSession
        | OpCode::CloseSession => false,
    }
}

/// A request of the program that waits to be sent or answered.
#[derive(Debug)]
pub(super) struct Request<T> {
    pub(super) caller: T,
    pub(super) op: OpCode,
    /// Complete until it is sent. After that it stays complete only if the request may be sent again; otherwise only
    /// its [name](Self::name) is left.
    pub(super) frame: Vec<u8>,
    pub(super) versioned: bool,
    pub(super) effect: Effect,
    /// Features that a server must have to understand it.
    pub(super) needs: Vec<Feature>,
    /// Whether it is only for the session it was submitted in.
    pub(super) is_pinned: bool,
    pub(super) submitted_at: Duration,
    /// Number of connections it was sent on.
    pub(super) sends: u32,
    /// Whether it may have been executed before it was sent again.
    pub(super) is_repeated: bool,
    pub(super) delivery: DeliveryState,
    pub(super) overtaken: Option<Box<Overtaken>>,
}

impl<T> Request<T> {
    pub(super) fn new(submission: Submission<T>, needs: Vec<Feature>, now: Duration) -> Self {
        let Submission { caller, op, frame, versioned, effect, session } = submission;
        let is_pinned = session.is_some();
        Request {
            caller,
            op,
            frame,
            versioned,
            effect,
            needs,
            is_pinned,
            submitted_at: now,
            sends: 0,
            is_repeated: false,
            delivery: DeliveryState::ToSend,
            overtaken: None,
        }
    }

    /// Whether its reply may set a watch.
    pub(super) fn sets_watch(&self) -> bool {
        matches!(self.effect, Effect::Watch { .. })
    }

    /// The request's name for error messages.
    pub(super) fn name(&self) -> RequestName {
        RequestName::in_frame(self.op, &self.frame)
    }

    /// Decodes the body of its reply.
    pub(super) fn decode_reply(&self, body: &[u8]) -> Result<Response, DecodeError> {
        // No ZooKeeper response type can hold a list with Stats and data, so the caller decodes it.
        let list = KeeperOp::FilteredListWithStatsAndData.code().to_be_bytes();
        if self.frame[XID_AT.end..BODY_AT] == list {
            return Ok(Response::Token { token: Some(body.to_vec()) });
        }
        Response::decode(self.op, body)
    }

    /// Returns the error of the failed operation of a multi, if any. The codes of the other operations only indicate
    /// that the multi failed.
    pub(super) fn failed_operation(&self, reply: &Reply) -> Option<Error> {
        let (Effect::Multi { .. }, Response::Multi { results }) = (&self.effect, &reply.response) else {
            return None;
        };
        let failed = results.iter().enumerate().filter_map(|(index, result)| match result {
            OpResult::Error(code) if *code != 0 => Some((index, *code)),
            _ => None,
        });
        let skipped = ErrorCode::RuntimeInconsistency.code();
        let (index, code) = failed.min_by_key(|&(index, code)| (code == skipped, index))?;
        let Some(code) = error_code(code) else { return Some(Error::refused(code)) };
        let request = match Writes::decode(KeeperOp::Multi, &self.frame[BODY_AT..], Limits::default()) {
            Ok(Writes::Multi(writes)) => writes.get(index).map(|write| {
                let op = match write {
                    AnyWrite::ZooKeeper(write) => write.op(),
                    AnyWrite::Keeper(write) => write.op().nearest(),
                };
                RequestName::new(op, Some(write.path().into()))
            }),
            Ok(_) | Err(_) => None,
        };
        Some(Error::Multi { index, code, request: request.unwrap_or_default() })
    }

    /// Drops the content of a request that will not be sent again. A multi stays complete, because any of its
    /// operations may have to be named.
    pub(super) fn forget_content(&mut self) {
        if self.op != OpCode::Multi {
            let path = Frame::path_of(self.op, &self.frame[BODY_AT..]).map_or(0, |path| path.len());
            self.frame.truncate(BODY_AT + size_of::<i32>() + path);
            self.frame.shrink_to(MAX_NAME_CAPACITY);
        }
    }

    /// Whether this waiting request is a write that may have been executed on an earlier connection.
    pub(super) fn may_be_applied(&self) -> bool {
        self.is_repeated && !is_read(self.op)
    }

    /// Whether it may be sent once more.
    pub(super) fn is_repeatable(&self, retry: Retry) -> bool {
        self.sends < MAX_SENDS
            && match retry {
                Retry::Never => false,
                Retry::Reads => is_read(self.op),
                Retry::Versioned => is_read(self.op) || self.versioned,
            }
    }
}

impl<T: Caller> Request<T> {
    /// Whether the caller is gone and the request need not be sent. A write that has been sent once cannot be
    /// cancelled, because later requests may depend on it.
    pub(super) fn is_cancelled(&self) -> bool {
        self.caller.is_gone() && (self.sends == 0 || is_read(self.op))
    }
}

//! The holders of a lock and its queue, with their clients.

use std::pin::pin;
use std::task::{self, Poll, Waker};
use std::time::{Duration, Instant};

use ostler_analysis::locks::{self, Children, Lock, Read, Tree, Znode};
use ostler_diagnosis::{FullRecord, Record};
use ostler_platform::clock;
use ostler_runtime::limits::memory::Permit;
use ostler_tree::{Owner, View, ZnodeKey};
use ostler_types::Perms;
use serde::Serialize;

use super::super::sessions;
use super::readable;
use crate::demand::{CLIENT_BYTES, TEXT_COPIES};
use crate::http::api::call::{ApiResponse, Call};
use crate::http::{ApiError, Caller, Context, Need, Result};
use crate::peer_query::{NoAnswer, PeerQuery, others, query_each};
use crate::state_reader::PinnedTree;

/// Time after which no further record is fetched from other servers. It exceeds the timeout of one query.
const PEER_TIME: Duration = Duration::from_secs(3);

#[derive(Serialize)]
struct Page {
    now_ms: i64,
    #[serde(flatten)]
    lock: Lock,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_redacted: bool,
    no_answer: Vec<NoAnswer>,
}

pub(in super::super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let (path, limit) = (query.path(None)?, query.limit()?);
    query.finish()?;
    let permit = context.server.permit();
    let mut lock =
        Reader { tree: context.server.state.pin()?, caller, permit: &permit }.inspect(&path, limit)?;
    let is_redacted = context.check(Need::Admin, caller).is_err() && !lock.sessions().is_empty();
    let no_answer = if is_redacted { Vec::new() } else { add_clients(&mut lock, context)? };
    ApiResponse::json(&Page { now_ms: clock::wall_ms(), lock, is_redacted, no_answer })
}

/// Asks the server of each session, which alone knows its connection.
fn add_clients(lock: &mut Lock, context: &Context) -> Result<Vec<NoAnswer>> {
    let (peers, began) = (others(&context.server), Instant::now());
    let mut no_answer: Vec<NoAnswer> = Vec::new();
    for session in lock.sessions() {
        let Some(FullRecord { record: own, .. }) = context.server.session_record(sessions::parse(&session)?)
        else {
            continue;
        };
        let has_failed = no_answer.iter().any(|it| it.server == own.owner);
        let owner = peers.iter().find(|id| id.get() == own.owner && !has_failed);
        let mut records = vec![own];
        match owner {
            Some(owner) if began.elapsed() > PEER_TIME => {
                let error = "there was no time to ask it for all clients; lower the limit".to_owned();
                no_answer.push(NoAnswer { server: owner.get(), error });
            }
            Some(&owner) => {
                let query = PeerQuery::Session(session.clone());
                for (server, reply) in query_each::<Option<Record>>(&context.server, &[owner], &query) {
                    match reply {
                        Ok(record) => records.extend(record),
                        Err(failure) => no_answer.push(NoAnswer { server, error: failure.to_string() }),
                    }
                }
            }
            None => {}
        }
        lock.add_client(&session, records);
    }
    Ok(no_answer)
}

/// One state of the tree, as the caller may read it.
struct Reader<'r> {
    tree: PinnedTree<'r>,
    caller: &'r Caller,
    permit: &'r Permit<'r>,
}

impl Reader<'_> {
    /// Consumes the reader, so that the pin is gone before other servers are asked.
    fn inspect(self, path: &str, limit: usize) -> Result<Lock> {
        let parent = self.tree.read(|view| readable(view, path, self.caller))??;
        let work = pin!(locks::inspect(&self, path, self.children(parent)?, limit));
        match work.poll(&mut task::Context::from_waker(Waker::noop())) {
            Poll::Ready(lock) => lock,
            Poll::Pending => unreachable!("the reader blocks and never suspends"),
        }
    }

    fn children(&self, parent: ZnodeKey) -> Result<Children<ZnodeKey>> {
        let mut count = 0;
        self.tree.for_each_child(parent, |view, child| {
            count += usize::from(locks::is_contender(view.name(child)))
        })?;
        self.permit.take((count * Children::<ZnodeKey>::CONTENDER_BYTES) as u64)?;
        let mut children = Children::with_capacity(count);
        self.tree.for_each_child(parent, |view, child| children.add(view.name(child), child))?;
        Ok(children)
    }

    fn may_read(&self, view: &View<'_>, znode: ZnodeKey) -> bool {
        view.allows(znode, Perms::READ, &self.caller.identities)
    }

    fn znode(&self, view: &View<'_>, znode: ZnodeKey) -> Read<Znode> {
        if !self.may_read(view, znode) {
            return Read::Denied;
        }
        let session = match view.owner(znode) {
            Owner::Ephemeral(session) => Some(session.to_string()),
            _ => None,
        };
        let stat = view.stat(znode);
        Read::Found(Znode::new(session, stat.czxid.0, stat.ctime, view.data(znode).unwrap_or_default()))
    }
}

impl Tree for Reader<'_> {
    type Key = ZnodeKey;
    type Error = ApiError;

    async fn list(&self, path: &str) -> Result<Read<Children<ZnodeKey>>> {
        Ok(
            match self.tree.read(|view| view.lookup(path).map(|znode| (znode, self.may_read(view, znode))))? {
                Some((parent, true)) => Read::Found(self.children(parent)?),
                Some((_, false)) => Read::Denied,
                None => Read::Missing,
            },
        )
    }

    async fn read(&self, parent: &str, keys: Vec<ZnodeKey>) -> Result<Vec<(String, Read<Znode>)>> {
        self.permit.take(keys.len() as u64 * TEXT_COPIES * (CLIENT_BYTES + parent.len() as u64))?;
        Ok(self.tree.read(|view| {
            keys.into_iter().map(|key| (view.name(key).to_owned(), self.znode(view, key))).collect()
        })?)
    }
}

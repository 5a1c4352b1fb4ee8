//! Answers the queries of the other servers.

use std::sync::Arc;

use hyper::body::Bytes;
use ostler_peers::Peers;
use serde::Serialize;

use super::{connections, load, relay, sessions, tree};
use crate::demand::RECORD_BYTES;
use crate::health::member_status::MemberStatus;
use crate::history::exchange;
use crate::history::lost_sessions::opened_sessions;
use crate::http::Context;
use crate::peer_query::{NO_MEMORY, PeerQuery, STOPPING};
use crate::views::losses;
use crate::views::sessions::ServerSessions;

/// Handles a query from another server and returns the encoded reply.
pub(super) fn answer(query: &[u8], context: &Context) -> Vec<u8> {
    // The sender of a query from a newer release treats a reply that it cannot parse as "unsupported".
    let Ok(query) = serde_json::from_slice::<PeerQuery>(query) else { return b"null".to_vec() };
    let Ok(permit) = context.server.admit(query.demand()) else { return NO_MEMORY.to_vec() };
    let answer = match query {
        PeerQuery::Account => serde_json::to_vec(&MemberStatus::own(&context.server)),
        PeerQuery::SessionsFrom { first, limit } => {
            let limit = permit.take_up_to(RECORD_BYTES.saturating_mul(limit as u64)) / RECORD_BYTES;
            unless_stopping(ServerSessions::gather(first, limit as usize, &context.server).ok())
        }
        PeerQuery::Session(id) => Ok(sessions::record_of(&id, context)),
        PeerQuery::Losses => serde_json::to_vec(&losses::own(&context.server)),
        PeerQuery::Hot => serde_json::to_vec(&context.caches.own_load(&context.server)),
        PeerQuery::Load => serde_json::to_vec(&load::own(context)),
        PeerQuery::Watchers(path) => serde_json::to_vec(&tree::watchers::local(&path, context)),
        PeerQuery::Journal(cursors) => serde_json::to_vec(&exchange::answer(&cursors, &context.history)),
        PeerQuery::Announce(update) => {
            context.history.journal.lock().merge(update);
            Ok(b"null".to_vec())
        }
        PeerQuery::Opened { from_ms, until_ms } => {
            unless_stopping(opened_sessions(from_ms, until_ms, &context.server))
        }
        PeerQuery::Details => serde_json::to_vec(&context.caches.own_details(&context.server)),
        PeerQuery::Connections => unless_stopping(connections::own(context).ok()),
        PeerQuery::Disconnect(disconnect) => serde_json::to_vec(&disconnect.execute(context)),
        PeerQuery::Placement(request) => serde_json::to_vec(&context.server.execute(request)),
        PeerQuery::Compare(question) => serde_json::to_vec(&context.next_start.compare(*question)),
        PeerQuery::Ports => serde_json::to_vec(&relay::Ports::own(context)),
        PeerQuery::Word(word) => serde_json::to_vec(&relay::answer(&word, context)),
    };
    answer.expect("replies always serialize")
}

fn unless_stopping(reply: Option<impl Serialize>) -> serde_json::Result<Vec<u8>> {
    reply.map_or_else(|| Ok(STOPPING.to_vec()), |reply| serde_json::to_vec(&reply))
}

/// Connects the API to the peer links, so that this server can query its peers and answer their queries.
pub fn join(peers: &Arc<Peers>, context: &Arc<Context>) {
    // This function is called only once.
    let _ = context.server.peers.set(Arc::downgrade(peers));
    let context = Arc::downgrade(context);
    peers.answer_with(Arc::new(move |question: Bytes| {
        context.upgrade().map(|context| answer(&question, &context)).unwrap_or_default()
    }));
}

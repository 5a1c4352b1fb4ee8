//! Finds the sessions that own or owned an ephemeral znode at or below a path, over the client ports.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ostler_client::connection::{Client, Error};
use ostler_diagnosis::{PathMatch, Record};
use ostler_types::{ErrorCode, SessionId};
use ostler_wire::{Request, Response};

use super::record_path;

/// Number of requests in flight.
const WINDOW: usize = 256;
/// Maximum number of znodes that are read to find live owners.
const MAX_ZNODES: usize = 100_000;

/// Returns the matches by session id. `ended` are the sessions that deleted any ephemeral.
pub(super) async fn find(
    clients: &[(String, Arc<Client>)],
    path: &str,
    mut ended: Vec<&str>,
    gaps: &mut BTreeMap<String, String>,
) -> BTreeMap<String, PathMatch> {
    let mut found = BTreeMap::new();
    if let Some((server, client)) = clients.first()
        && let Err(gap) = add_owners(client, path, &mut found).await
    {
        gaps.insert(server.clone(), gap);
    }
    // Every server that applied an end has the same paths, so the next server is asked only for the rest.
    for (server, client) in clients {
        let mut unknown = Vec::new();
        for part in ended.chunks(WINDOW) {
            let get = |session| Request::GetData { path: record_path(session).into(), watch: false };
            for (session, response) in part.iter().zip(call_all(client, part.iter().map(get)).await) {
                let record = match response {
                    Ok(Response::DataAndStat { data: Some(data), .. }) => {
                        serde_json::from_slice::<Record>(&data).ok()
                    }
                    Err(error) if error.code() != Some(ErrorCode::NoNode) => {
                        gaps.insert(server.clone(), error.to_string());
                        None
                    }
                    _ => None,
                };
                match record.and_then(|record| record.end).filter(|end| end.ephemerals > 0) {
                    Some(end) => {
                        found.extend(PathMatch::deleted_by(&end, path).map(|it| ((*session).to_owned(), it)))
                    }
                    None => unknown.push(*session),
                }
            }
        }
        ended = unknown;
    }
    found
}

/// Walks the subtree, breadth first. The error describes the part that was not searched.
async fn add_owners(
    client: &Client,
    top: &str,
    found: &mut BTreeMap<String, PathMatch>,
) -> Result<(), String> {
    let (mut waiting, mut room, mut result) = (VecDeque::from([top.to_owned()]), MAX_ZNODES, Ok(()));
    while !waiting.is_empty() {
        let part: Vec<String> = waiting.drain(..waiting.len().min(WINDOW)).collect();
        let lists = part.iter().map(|path| Request::GetChildren2 { path: path.into(), watch: false });
        for (path, response) in part.iter().zip(call_all(client, lists).await) {
            match response {
                Ok(Response::ChildrenAndStat { stat, .. }) if stat.ephemeral_owner != SessionId::NONE => {
                    let matched = PathMatch { matched_path: path.clone(), is_possible_match: false };
                    found.entry(stat.ephemeral_owner.to_string()).or_insert(matched);
                }
                Ok(Response::ChildrenAndStat { children, .. }) => {
                    if children.len() > room {
                        result = Err(format!(
                            "live owners were searched in only {MAX_ZNODES} znodes: give a longer path"
                        ));
                    }
                    let parent = path.trim_end_matches('/');
                    waiting.extend(children.iter().take(room).map(|name| format!("{parent}/{name}")));
                    room = room.saturating_sub(children.len());
                }
                Err(error) if error.code() != Some(ErrorCode::NoNode) => {
                    result = Err(format!("cannot search {path} for live owners: {error}"));
                }
                _ => {}
            }
        }
    }
    result
}

/// Sends all requests before it waits for the first response.
async fn call_all(
    client: &Client,
    requests: impl Iterator<Item = Request<'_>>,
) -> Vec<Result<Response, Error>> {
    let mut pending = Vec::new();
    for request in requests {
        pending.push(client.start(&request).await);
    }
    let mut responses = Vec::new();
    for reply in pending {
        responses.push(reply.await.map(|reply| reply.response));
    }
    responses
}

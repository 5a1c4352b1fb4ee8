//! Finds the sessions that own or owned an ephemeral znode at or below a path.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use ostler_diagnosis::{PathMatch, Record};
use ostler_types::SessionId;

use crate::handle::ServerHandle;
use crate::peer_query::{NoAnswer, PeerQuery, query_all};
use crate::state_reader::QueryError;

/// Time after which no further record is fetched from other servers.
const PEER_SEARCH: Duration = Duration::from_secs(2);

/// Returns the matches by session id. The records of `ended_elsewhere` are fetched from the other servers; if that
/// takes too long, `no_answer` says so.
pub(crate) fn find(
    path: &str,
    ended_elsewhere: &[String],
    no_answer: &mut Vec<NoAnswer>,
    server: &ServerHandle,
) -> Result<HashMap<String, PathMatch>, QueryError> {
    let deleted = |record: Record| PathMatch::deleted_by(&record.end?, path);
    let ended = server.recorder.ended_with_path(path).into_iter();
    let ended =
        ended.filter_map(|(session, _)| Some((session, deleted(server.session_record(session)?.record)?)));
    let all = owners(path, server)?.into_iter().chain(ended);
    let mut found: HashMap<_, _> = all.map(|(session, found)| (session.to_string(), found)).collect();
    let began = Instant::now();
    for (searched, session) in ended_elsewhere.iter().enumerate() {
        if began.elapsed() > PEER_SEARCH {
            let left = ended_elsewhere.len() - searched;
            let error =
                format!("{left} sessions that ended while it was down were not searched; ask another server");
            no_answer.push(NoAnswer { server: server.server_id(), error });
            break;
        }
        let records = query_all::<Option<Record>>(server, &PeerQuery::Session(session.clone()), None).answers;
        found.extend(records.into_iter().flatten().find_map(deleted).map(|it| (session.clone(), it)));
    }
    Ok(found)
}

/// Returns the live sessions with an ephemeral at or below `path`.
fn owners(path: &str, server: &ServerHandle) -> Result<Vec<(SessionId, PathMatch)>, QueryError> {
    let state = &server.state;
    if state.read()?.lookup(path).is_none() {
        return Ok(Vec::new());
    }
    let mut matched = Vec::new();
    for session in server.ephemeral_owners()? {
        let mut first: Option<PathMatch> = None;
        for part in server.ephemerals_of(session) {
            let mut paths = part?;
            paths.extend(first.map(|found| found.matched_path));
            paths.sort_unstable();
            first = PathMatch::among(&paths, path);
        }
        matched.extend(first.map(|found| (session, found)));
    }
    Ok(matched)
}

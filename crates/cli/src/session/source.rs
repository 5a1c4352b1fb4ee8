//! The two ways to read the session records of an ensemble.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::StatusCode;
use ostler_client::connection::net::timeout;
use ostler_diagnosis::{
    Cause, Circumstances, FullRecord, Life, List, Listed, PathMatch, State, diagnose, merge,
};
use ostler_types::SessionId;
use ostler_wire::changes::RECENT_DELETION_PREFIX;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::servers::Servers;
use super::{Result, SessionError, by_path, record_path};
use crate::access::local::LocalServer;
use crate::deletion::{self, Answer, Author, Deletion};
use crate::http::{self, NoAnswer};

/// Time for which an explanation waits for the search of the change history, which queues behind any other search.
const DELETION_SEARCH: Duration = Duration::from_secs(5);
/// The verdict about a silent client follows its expiry within this time.
const VERDICT_MS: u64 = 1_500;
const VERDICT_POLL_MS: u64 = 100;

enum Way {
    /// The API of a server on this machine, which asks the other members and needs no quorum.
    Local(LocalServer),
    /// The client port of every member.
    Servers(Servers),
}

/// The session records of an ensemble.
pub(super) struct Source {
    way: Way,
    /// The reasons why results may be incomplete, by server.
    gaps: BTreeMap<String, String>,
}

/// A response of the API.
#[derive(Deserialize)]
struct Response<T> {
    #[serde(alias = "sessions", alias = "life")]
    content: T,
    /// Accompanies `life`.
    #[serde(default)]
    circumstances: Circumstances,
    no_answer: Vec<NoAnswer>,
}

impl Source {
    pub(super) fn local(server: LocalServer) -> Source {
        Source { way: Way::Local(server), gaps: BTreeMap::new() }
    }

    pub(super) fn of(servers: Servers) -> Source {
        Source { way: Way::Servers(servers), gaps: BTreeMap::new() }
    }

    /// Returns all recorded sessions: the live ones, then the ended ones, newest first.
    pub(super) async fn sessions(&mut self) -> Result<Vec<Listed>> {
        let all: Vec<Listed> = match &mut self.way {
            Way::Local(server) => get(server, &whole_list(None), &mut self.gaps).await?.content,
            Way::Servers(servers) => {
                let lists = servers.read::<List>(&format!("{}/sessions", super::RECORDS)).await?;
                lists.into_iter().flat_map(|list| list.sessions).collect()
            }
        };
        Ok(merge(all.into_iter()))
    }

    /// Returns those of `sessions` that own or owned an ephemeral at or below `path`, by id.
    pub(super) async fn with_path(
        &mut self,
        path: &str,
        sessions: &[Listed],
    ) -> Result<BTreeMap<String, PathMatch>> {
        #[derive(Deserialize)]
        struct Row {
            session: String,
            #[serde(flatten)]
            found: PathMatch,
        }
        match &self.way {
            Way::Local(server) => {
                let rows: Vec<Row> = get(server, &whole_list(Some(path)), &mut self.gaps).await?.content;
                Ok(rows.into_iter().map(|row| (row.session, row.found)).collect())
            }
            Way::Servers(servers) => {
                let ended = sessions.iter().filter(|it| it.state == State::Ended && it.ephemerals != Some(0));
                Ok(by_path::find(
                    servers.clients(),
                    path,
                    ended.map(|it| &*it.session).collect(),
                    &mut self.gaps,
                )
                .await)
            }
        }
    }

    /// Returns the last deletion of `path` in the change history, if a client's request has deleted an ephemeral. Session records do
    /// not have these.
    pub(super) async fn ephemeral_deleted_by_request(&self, path: &str) -> Option<Answer> {
        // Errors are ignored: servers before 0.4.0 have no search, and the records report other failures.
        let search = async {
            match &self.way {
                Way::Local(server) => {
                    let target = http::target(
                        "znode/deletion",
                        &[("path", path.to_owned()), ("depth", "memory".to_owned())],
                    );
                    deletion::wait(async || server.get(&target).await).await.ok()
                }
                Way::Servers(servers) => {
                    deletion::search(&servers.clients().first()?.1, RECENT_DELETION_PREFIX, path).await.ok()
                }
            }
        };
        let Ok(answer) = timeout(DELETION_SEARCH, search).await else {
            eprintln!(
                "The server is busy with another search, so a deletion by a client's request is not shown."
            );
            return None;
        };
        let is_request = |it: &Deletion| it.is_ephemeral && matches!(it.author, Author::Client { .. });
        answer.filter(|answer| answer.deletion.as_ref().is_some_and(is_request))
    }

    /// Returns the records of a session. If it has just expired in silence, this waits for the verdict.
    pub(super) async fn life(&mut self, session: SessionId) -> Result<Option<(Life, Circumstances)>> {
        let awaits_verdict = |(life, circumstances): &(Life, Circumstances)| {
            circumstances.host_answers.is_none()
                && life.end.as_ref().is_some_and(|end| life.now_ms.abs_diff(end.at_ms) < VERDICT_MS)
                && diagnose(life).cause == Cause::ClientSilent
        };
        for _ in 0..VERDICT_MS / VERDICT_POLL_MS {
            match self.current_life(session).await? {
                Some(found) if awaits_verdict(&found) => {
                    tokio::time::sleep(Duration::from_millis(VERDICT_POLL_MS)).await
                }
                found => return Ok(found),
            }
        }
        self.current_life(session).await
    }

    async fn current_life(&mut self, session: SessionId) -> Result<Option<(Life, Circumstances)>> {
        match &mut self.way {
            Way::Local(server) => {
                match get(server, &http::target(&format!("sessions/{session}"), &[]), &mut self.gaps).await {
                    Err(SessionError::Api(error)) if error.status() == Some(StatusCode::NOT_FOUND) => {
                        Ok(None)
                    }
                    response => response.map(|it| Some((it.content, it.circumstances))),
                }
            }
            Way::Servers(servers) => Ok(Life::with_circumstances(
                session.to_string(),
                servers.read::<FullRecord>(&record_path(session)).await?,
            )),
        }
    }

    /// Returns the reasons why results may be incomplete, by server.
    pub(super) fn gaps(&self) -> Vec<(String, String)> {
        let mut gaps = self.gaps.clone();
        if let Way::Servers(servers) = &self.way {
            gaps.extend(servers.failed().iter().map(|(server, why)| (server.clone(), why.to_string())));
        }
        gaps.into_iter().collect()
    }

    pub(super) async fn close(self) {
        if let Way::Servers(servers) = self.way {
            servers.close().await;
        }
    }
}

fn whole_list(path: Option<&str>) -> String {
    let mut parameters = vec![("state", "all".to_owned()), ("paged", "false".to_owned())];
    parameters.extend(path.map(|path| ("path", path.to_owned())));
    http::target("sessions", &parameters)
}

async fn get<T: DeserializeOwned>(
    server: &LocalServer,
    target: &str,
    gaps: &mut BTreeMap<String, String>,
) -> Result<Response<T>> {
    let response: Response<T> = server.get(target).await?;
    gaps.extend(response.no_answer.iter().map(NoAnswer::gap));
    Ok(response)
}

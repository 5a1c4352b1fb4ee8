//! `connections`: the connected clients of every server, and closing the connection of one.

use std::net::SocketAddr;

use hyper::StatusCode;
use ostler_engine::ConnectedClients;
use ostler_types::{AuthId, SessionId};
use ostler_wire::Request;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::call::{ApiResponse, Call};
use super::local_session::Session;
use super::sessions;
use crate::http::{ApiError, Caller, Context, Result};
use crate::peer_query::{Disconnect, PeerQuery, Replies, query_all, query_each};

const CONNECTIONS: &str = "/zookeeper/ostler/connections";

#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Closed,
    NotConnected,
    Failed(String),
}

pub(super) fn own(context: &Context) -> Result<ConnectedClients> {
    let metrics = &context.server.metrics;
    let is_serving = metrics.mode().is_some_and(|mode| mode.to_string() != "read-only");
    let is_healthy = is_serving && metrics.trouble().is_none() && !metrics.is_drained();
    Ok(context.server.recorder.open_connections().report(&*context.server.state.read()?, is_healthy))
}

pub(super) fn list(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    let Replies { answers, no_answer } = query_all(&context.server, &PeerQuery::Connections, own(context)?);
    ApiResponse::json(&json!({ "servers": answers, "no_answer": no_answer }))
}

pub(super) fn close(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let (session, mut query) = (sessions::parse(call.id())?, call.query());
    let is_keeper = query.word("kind", &[("direct", false), ("keeper", true)])?;
    query.finish()?;
    let identity = |id: &AuthId| match id.id.split_once(':') {
        Some((user, _)) if id.scheme == "digest" => (id.scheme.to_string(), format!("{user}:x")),
        _ => (id.scheme.to_string(), id.id.to_string()),
    };
    let identities = caller.identities.iter().map(identity).collect();
    let disconnect = Disconnect { session: session.0, is_keeper, caller: caller.address().ip(), identities };
    let owner = {
        let state = context.server.state.read()?;
        state.session(session).map(|row| state.membership().id_of(row.server))
    };
    let outcome = match owner {
        None => Outcome::NotConnected,
        Some(owner) if owner == context.server.recorder.server() => disconnect.execute(context),
        Some(owner) => {
            let (_, reply) =
                query_each(&context.server, &[owner], &PeerQuery::Disconnect(disconnect)).remove(0);
            reply.unwrap_or_else(|failure| Outcome::Failed(failure.to_string()))
        }
    };
    match outcome {
        Outcome::Closed => ApiResponse::json(&json!({ "disconnected": session.to_string() })),
        Outcome::NotConnected => Err(ApiError::new(
            StatusCode::NOT_FOUND,
            "no_session",
            format!("Session {session} has no connection of this kind."),
            "List the connections again. Proxied connections cannot be closed.",
        )),
        Outcome::Failed(why) => Err(ApiError::not_serving(format!(
            "The server of session {session} did not confirm the close: {why}"
        ))),
    }
}

impl Disconnect {
    pub(super) fn execute(&self, context: &Context) -> Outcome {
        let kind = if self.is_keeper { "keeper" } else { "direct" };
        let path = format!("{CONNECTIONS}/{kind}/{}", SessionId(self.session));
        let identities = self.identities.iter().map(|(scheme, id)| AuthId::new(&**scheme, &**id)).collect();
        // With port 0, this session is not among the connected clients.
        let session = Session::open_as(SocketAddr::new(self.caller, 0), identities, &context.server);
        let request = Request::Delete { path: (&*path).into(), version: -1 };
        match session.and_then(|mut session| session.change(&request, &path)) {
            Ok(_) => Outcome::Closed,
            Err(error) if error.code == "no_node" => Outcome::NotConnected,
            Err(error) => Outcome::Failed(error.text()),
        }
    }
}

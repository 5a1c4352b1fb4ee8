//! Lets the commands on the local socket send four-letter words to every member, whatever its client ports require.
//! Administrators get the same for one server from `/api/v1/words`.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper::{Method, StatusCode};
use ostler_config::{Effect, Word};
use ostler_runtime::limits::memory::Permit;
use ostler_types::ServerId;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::call::{ApiResponse, Call};
use crate::demand::{TEXT_COPIES, refusal};
use crate::four_letter::Reporter;
use crate::http::response::{JSON, plain};
use crate::http::{ApiError, Caller, Context, Request, Response, Routes, reply};
use crate::peer_query::{PeerQuery, query_all, query_within};

/// Longest response to a word. As JSON it must fit into the reply to a peer's query.
const MAX_BYTES: usize = ostler_peers::MAX_ANSWER_BYTES / 2;
const WORD_TIMEOUT: Duration = Duration::from_secs(5);

/// A server's client ports.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Ports {
    server: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    secure_client_port: Option<u16>,
}

impl Ports {
    pub(super) fn own(context: &Context) -> Ports {
        let server = &context.server;
        Ports {
            server: server.server_id(),
            client_port: server.client_port,
            secure_client_port: server.secure_port,
        }
    }
}

/// Registers routes that only the local socket may have.
pub(crate) fn add(routes: &mut Routes) {
    routes.add_with_context(Method::GET, "/local/members", async |context: Arc<Context>, _| {
        context.run_blocking(members).await
    });
    routes.add_with_context(Method::GET, "/local/word", async |context: Arc<Context>, request| {
        context.run_blocking(move |context| word(&request, context)).await
    });
}

/// Lists the members that respond.
fn members(context: &Context) -> Response {
    let membership = context.server.state.membership();
    let members = membership.by_id(&membership.members);
    let describe = |ports: Ports| {
        let mut member = json!(ports);
        if let Some(spec) = ServerId::new(ports.server).and_then(|id| Some(&members.get(&id)?.spec)) {
            let host = spec.client_endpoint().map(|(host, _)| host);
            member["host"] = json!(host.or(spec.addresses.first().map(|address| &*address.host)));
        }
        member
    };
    let all =
        query_all(&context.server, &PeerQuery::Ports, Ports::own(context)).answers.into_iter().map(describe);
    reply(StatusCode::OK, JSON, json!({ "members": Vec::from_iter(all) }).to_string())
}

fn word(request: &Request, context: &Context) -> Response {
    let server = request.parameter("server").and_then(|id| id.parse::<ServerId>().ok());
    let (Some(server), Some(word)) = (server, request.parameter("word")) else {
        return plain(StatusCode::BAD_REQUEST, "expected the parameters server and word\n");
    };
    let response = match server == context.server.recorder.server() {
        true => answer(&word, context),
        false => {
            query_within(&context.server, &[server], &PeerQuery::Word(word), WORD_TIMEOUT).pop().map_or_else(
                || Err("no such member".to_owned()),
                |(_, reply)| reply.map_err(|it| it.to_string())?,
            )
        }
    };
    match response {
        Ok(text) => reply(StatusCode::OK, JSON, json!(text).to_string()),
        Err(message) => reply(
            StatusCode::SERVICE_UNAVAILABLE,
            JSON,
            json!({ "error": { "message": message } }).to_string(),
        ),
    }
}

pub(super) fn get(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse, ApiError> {
    call.query().finish()?;
    ApiResponse::json(&answer(call.id(), context).map_err(ApiError::bad_request)?)
}

/// Returns this server's response to a word that has no effect. The whitelist does not apply.
pub(super) fn answer(word: &str, context: &Context) -> Result<String, String> {
    if word.as_bytes() == ostler_analysis::next_start::WORD {
        return Ok(context.next_start.answer());
    }
    let known = word.as_bytes().try_into().ok().and_then(Word::from_bytes);
    let word = known.filter(|word| word.effect() == Effect::None).ok_or("this word cannot be relayed")?;
    let mut out = Collected { word, bytes: Vec::new(), permit: context.server.permit(), failure: None };
    let end = Reporter { server: context.server.clone() }.text(word, true, &mut out);
    // The failure is kept in `out`.
    let _ = io::Write::write(&mut out, end.as_bytes());
    out.failure.map_or_else(|| Ok(String::from_utf8_lossy(&out.bytes).into_owned()), Err)
}

struct Collected<'a> {
    word: Word,
    bytes: Vec<u8>,
    permit: Permit<'a>,
    failure: Option<String>,
}

impl io::Write for Collected<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let room = match self.bytes.len() + bytes.len() {
            ..=MAX_BYTES => self.permit.take(bytes.len() as u64 * TEXT_COPIES).map_err(refusal),
            _ => Err(format!(
                "the response exceeds the {} MiB that are relayed: add {} to 4lw.commands.whitelist, and use \
                 --client-configuration if the client port needs TLS",
                MAX_BYTES >> 20,
                self.word
            )),
        };
        if let Err(failure) = room {
            self.failure.get_or_insert(failure);
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        self.bytes.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

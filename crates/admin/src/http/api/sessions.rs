//! `/api/v1/sessions`: the ensemble's sessions, filtered, sorted and paginated on this server, and the details of one
//! session.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use hyper::StatusCode;
use ostler_diagnosis::{
    Circumstances, ClientAddress, Diagnosis, Event, Finding, FullRecord, Life, Listed, PathMatch, State,
    diagnose_with, timeline,
};
use ostler_engine::{parse_session, record_json};
use ostler_types::SessionId;
use ostler_wire::Request;
use serde::Serialize;
use serde_json::json;

use super::call::{ApiResponse, Call};
use super::local_session::Session;
use super::query::{Query, valid};
use crate::demand::RECORD_BYTES;
use crate::http::{ApiError, Caller, Context, Result};
use crate::peer_query::{NoAnswer, PeerQuery, Replies, query_all};
use crate::views::sessions::EnsembleSessions;
use crate::views::sessions_by_path;

/// Maximum number of ephemeral paths listed for a live session.
const MAX_EPHEMERAL_PATHS: usize = 10;
const RECORDS: &str = "/zookeeper/ostler/sessions";

/// Filter criteria for the session list.
#[derive(Debug)]
struct Filter {
    state: Option<State>,
    causes: Vec<String>,
    text: Option<String>,
    /// Applied by [`sessions_by_path::find`].
    path: Option<String>,
    server: Option<i64>,
    addresses: Vec<ClientAddress>,
    from_ms: i64,
    until_ms: i64,
}

impl Filter {
    fn read(query: &mut Query) -> Result<Filter> {
        let states = [("live", Some(State::Live)), ("ended", Some(State::Ended)), ("all", None)];
        let mut addresses = Vec::new();
        for name in ["network", "address"] {
            let Some(text) = query.text(name) else { continue };
            addresses
                .push(text.parse().map_err(|why| ApiError::bad_request(format!("{name}={text}: {why}")))?);
        }
        let mut path = query.text("path");
        path.as_deref().map(valid).transpose()?;
        let mut text = query.text("text").filter(|text| !text.is_empty());
        // This text is searched as it is typed, so an incomplete path is no error.
        if let Some(typed) = text.take_if(|text| text.starts_with('/') && path.is_none()) {
            match typed.parse() {
                Ok(address) => addresses.push(address),
                Err(_) => path = Some(format!("/{}", typed.trim_matches('/'))),
            }
        }
        let causes = query.text("cause").unwrap_or_default();
        let causes: Vec<String> =
            causes.split(',').filter(|cause| !cause.is_empty()).map(str::to_owned).collect();
        if let Some(cause) = causes.iter().find(|cause| !CAUSES.contains(&&***cause)) {
            let known = CAUSES.join(", ");
            return Err(ApiError::bad_request(format!("cause={cause}: expected one or more of {known}")));
        }
        Ok(Filter {
            state: query.word("state", &states)?,
            causes,
            text: text.map(|text| text.to_lowercase()),
            path,
            server: query.number("server")?,
            addresses,
            from_ms: query.number("from_ms")?.unwrap_or(i64::MIN),
            until_ms: query.number("until_ms")?.unwrap_or(i64::MAX),
        })
    }

    fn matches(&self, listed: &Listed) -> bool {
        let is_text = |text: &String| {
            let texts = [Some(&listed.session), listed.peer.as_ref(), listed.identities.as_ref()];
            texts.into_iter().flatten().any(|given| given.to_lowercase().contains(&**text))
        };
        let has_time = self.from_ms != i64::MIN || self.until_ms != i64::MAX;
        let is_time = |at_ms: i64| (self.from_ms..=self.until_ms).contains(&at_ms);
        self.state.is_none_or(|state| state == listed.state)
            && (self.causes.is_empty()
                || listed.cause.as_ref().is_some_and(|cause| self.causes.contains(cause)))
            && self.server.is_none_or(|server| server == listed.owner)
            && (!has_time || listed.ended_ms.is_some_and(is_time))
            && self.addresses.iter().all(|address| address.matches(listed))
            && self.text.as_ref().is_none_or(is_text)
    }
}

const CAUSES: [&str; 5] = ["expired", "closed", "killed", "replaced", "unknown"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Column {
    Since,
    Session,
    Peer,
    Server,
    Timeout,
    Cause,
    Ephemerals,
}

/// A sort key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Number(i64),
    Text(String),
    Address(SocketAddr),
}

impl Column {
    fn key(self, listed: &Listed) -> Option<Key> {
        match self {
            Column::Since => listed.ended_ms.or(listed.opened_ms).map(Key::Number),
            Column::Session => Some(Key::Text(format!("{:>20}", listed.session))),
            Column::Peer => listed.peer.as_ref()?.parse().ok().map(Key::Address),
            Column::Server => Some(Key::Number(listed.owner)),
            Column::Timeout => Some(Key::Number(listed.timeout_ms.into())),
            Column::Cause => listed.cause.clone().map(Key::Text),
            Column::Ephemerals => listed.ephemerals.map(|count| Key::Number(count.into())),
        }
    }
}

/// Parses the `sort` parameter into a column and a descending flag. The default is newest first.
fn order(query: &mut Query) -> Result<(Column, bool)> {
    let columns = [
        ("since", Column::Since),
        ("session", Column::Session),
        ("peer", Column::Peer),
        ("server", Column::Server),
        ("timeout", Column::Timeout),
        ("cause", Column::Cause),
        ("ephemerals", Column::Ephemerals),
    ];
    let text = query.text("sort").unwrap_or_else(|| "-since".to_owned());
    let (name, is_descending) = text.strip_prefix('-').map_or((&*text, false), |name| (name, true));
    let column = columns.iter().find(|(known, _)| *known == name).map(|&(_, column)| column);
    let known = columns.map(|(known, _)| known).join(", ");
    let wrong = || ApiError::bad_request(format!("sort={text}: expected {known}, with an optional - prefix"));
    Ok((column.ok_or_else(wrong)?, is_descending))
}

/// The position of a row. Rows without a key sort last in both directions.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Ascending(Key),
    Descending(Reverse<Key>),
    Last,
}

/// The first rows in a sort order. Ties are ordered by session id.
struct FirstRows {
    order: (Column, bool),
    limit: usize,
    rows: BTreeMap<(Rank, String), Box<Listed>>,
}

impl FirstRows {
    fn is_full(&self) -> bool {
        self.rows.len() == self.limit
    }

    fn add(&mut self, listed: &Listed) {
        let (column, is_descending) = self.order;
        let rank = match column.key(listed) {
            Some(key) if is_descending => Rank::Descending(Reverse(key)),
            Some(key) => Rank::Ascending(key),
            None => Rank::Last,
        };
        let position = (rank, listed.session.clone());
        if self.is_full() {
            let Some(last) = self.rows.last_entry().filter(|last| position < *last.key()) else { return };
            last.remove();
        }
        self.rows.insert(position, Box::new(listed.clone()));
    }
}

#[derive(Serialize)]
struct Page<'a> {
    now_ms: i64,
    total: usize,
    offset: usize,
    sessions: Vec<Row<'a>>,
    findings: &'a [Finding],
    no_answer: Vec<NoAnswer>,
}

#[derive(Serialize)]
struct Row<'a> {
    #[serde(flatten)]
    listed: &'a Listed,
    #[serde(flatten)]
    found: Option<&'a PathMatch>,
}

pub(super) fn list(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let filter = Filter::read(&mut query)?;
    let order = order(&mut query)?;
    // Commands take the whole list at once, because pages of a changing list overlap and have gaps.
    let is_whole = query.boolean("paged")? == Some(false);
    let (limit, offset) = (query.limit()?, query.number("offset")?.unwrap_or(0));
    query.finish()?;
    if is_whole {
        context.caches.sessions.invalidate();
    }
    let all = context.caches.sessions.try_get(|| EnsembleSessions::gather(&context.server))?;
    let mut unsearched = Vec::new();
    let found = filter
        .path
        .as_ref()
        .map(|path| sessions_by_path::find(path, &all.ended_elsewhere, &mut unsearched, &context.server))
        .transpose()?;
    let (offset, limit) = if is_whole { (0, usize::MAX) } else { (offset, limit) };
    let mut first = FirstRows { order, limit: limit.saturating_add(offset), rows: BTreeMap::new() };
    let (permit, mut total) = (context.server.permit(), 0);
    let mut no_answer = all.for_each(&context.server, |listed| {
        if found.as_ref().is_none_or(|found| found.contains_key(&listed.session)) && filter.matches(listed) {
            if !first.is_full() {
                permit.take(RECORD_BYTES)?;
            }
            first.add(listed);
            total += 1;
        }
        Ok(())
    })?;
    no_answer.append(&mut unsearched);
    let sessions = first
        .rows
        .values()
        .skip(offset)
        .map(|listed| Row { listed, found: found.as_ref().and_then(|found| found.get(&listed.session)) });
    // The response takes about half as much as its rows.
    permit.take(sessions.len() as u64 * RECORD_BYTES / 2)?;
    ApiResponse::json(&Page {
        now_ms: all.now_ms,
        total,
        offset,
        sessions: sessions.collect(),
        findings: &all.findings[..all.findings.len().min(Finding::SHOWN)],
        no_answer,
    })
}

/// The response for a single session.
#[derive(Serialize)]
struct SessionDetail {
    life: Life,
    #[serde(skip_serializing_if = "Circumstances::is_empty")]
    circumstances: Circumstances,
    diagnosis: Diagnosis,
    events: Vec<Event>,
    /// Number of ephemerals of a live session. For an ended session the count is in `life`.
    #[serde(skip_serializing_if = "Option::is_none")]
    ephemerals: Option<usize>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ephemeral_paths: Vec<String>,
    may_end: bool,
    findings: Vec<Finding>,
    no_answer: Vec<NoAnswer>,
}

pub(super) fn parse(id: &str) -> Result<SessionId> {
    let wrong = || {
        ApiError::bad_request(format!(
            "{id:?} is not a valid session id: expected an id such as 0x10000003a0b0001"
        ))
    };
    parse_session(id).ok_or_else(wrong)
}

/// Returns this server's record of a session as JSON, in reply to a peer's query.
pub(super) fn record_of(id: &str, context: &Context) -> Vec<u8> {
    let json = parse_session(id)
        .and_then(|session| Some(record_json(session, &context.server.session_record(session)?)));
    json.unwrap_or_else(|| b"null".to_vec())
}

pub(super) fn explain(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    call.query().finish()?;
    let session = parse(call.id())?;
    let Replies { answers, mut no_answer } = query_all(
        &context.server,
        &PeerQuery::Session(session.to_string()),
        context.server.session_record(session),
    );
    let records: Vec<FullRecord> = answers.into_iter().flatten().collect();
    let (life, circumstances) =
        Life::with_circumstances(session.to_string(), records).ok_or_else(|| no_session(session))?;
    let (ephemerals, ephemeral_paths) = match life.state {
        State::Live => {
            let (mut count, mut first) = (0, Vec::new());
            for part in context.server.ephemerals_of(session) {
                let part = part?;
                count += part.len();
                first.extend(part);
                first.sort_unstable();
                first.truncate(MAX_EPHEMERAL_PATHS);
            }
            (Some(count), first)
        }
        State::Ended => (None, Vec::new()),
    };
    let diagnosis = diagnose_with(&life, &circumstances);
    let may_end = caller.is_super() && life.state == State::Live;
    let events = timeline(&life);
    // Without memory for the findings, the rest of the answer is still useful.
    let findings = findings_about(&life.session, context).unwrap_or_else(|error| {
        let error = format!("findings are omitted. {}", error.message);
        no_answer.push(NoAnswer { server: context.server.server_id(), error });
        Vec::new()
    });
    ApiResponse::json(&SessionDetail {
        life,
        circumstances,
        diagnosis,
        events,
        ephemerals,
        ephemeral_paths,
        may_end,
        findings,
        no_answer,
    })
}

fn findings_about(session: &str, context: &Context) -> Result<Vec<Finding>> {
    let all = context.caches.sessions.try_get(|| EnsembleSessions::gather(&context.server))?;
    let mut findings = Vec::new();
    if !all.findings.is_empty() {
        all.for_each(&context.server, |listed| {
            if listed.session == session {
                findings.extend(all.findings.iter().filter(|finding| finding.concerns(listed)).cloned());
            }
            Ok(())
        })?;
    }
    Ok(findings)
}

fn no_session(session: SessionId) -> ApiError {
    let message = format!("Session {session} not found on any reachable server.");
    let remedy = "It never existed, or its record has been discarded (ostler.endedSessionsKept, \
                  ostler.endedSessionsKeptHours).";
    ApiError::new(StatusCode::NOT_FOUND, "no_session", message, remedy)
}

/// Kills a session, like `ostler session kill`.
pub(super) fn end(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let session = parse(call.id())?;
    let path = format!("{RECORDS}/{session}");
    let request = Request::Delete { path: (&*path).into(), version: -1 };
    match Session::open(caller, &context.server)?.change(&request, &path) {
        Err(error) if error.code == "no_node" => {
            let remedy = "Check its record: it may have ended already.";
            let message = format!("Live session {session} not found.");
            Err(ApiError::new(StatusCode::NOT_FOUND, "no_session", message, remedy))
        }
        ended => {
            ended?;
            context.caches.sessions.invalidate();
            ApiResponse::json(&json!({ "ended": session.to_string() }))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(number: i64) -> Listed {
        serde_json::from_value(json!({
            "session": format!("{number:#x}"), "state": if number % 2 == 0 { "live" } else { "ended" },
            "owner": 1 + number % 3, "timeout_ms": 1_000 * number, "peer": format!("10.0.{number}.1:99"),
            "identities": if number == 7 { "digest:Alice" } else { "" }, "opened_ms": 100 - number,
            "cause": if number % 2 == 0 { None } else { Some("expired") },
            "ended_ms": if number % 2 == 0 { None } else { Some(1_000 + number) },
        }))
        .unwrap()
    }

    fn filtered(text: &str) -> Result<Vec<String>> {
        let all: Vec<Listed> = (1..=16).map(listed).collect();
        let mut query = Query::parse(text);
        let (filter, order) = (Filter::read(&mut query)?, order(&mut query)?);
        query.finish()?;
        let [page, whole] = [2, usize::MAX].map(|limit| {
            let mut first = FirstRows { order, limit, rows: BTreeMap::new() };
            all.iter().filter(|listed| filter.matches(listed)).for_each(|listed| first.add(listed));
            Vec::from_iter(first.rows.into_values().map(|row| row.session))
        });
        assert_eq!(page, whole[..whole.len().min(2)]);
        Ok(whole)
    }

    #[test]
    fn sessions_are_filtered_and_sorted() {
        for (query, expected) in [
            ("", &["0x2", "0x4", "0x6", "0x8", "0xa", "0xc", "0xe", "0x10"][..]),
            ("state=ended&until_ms=1003", &["0x3", "0x1"]),
            ("state=all&from_ms=1002&until_ms=1003", &["0x3"]),
            ("state=all&text=aLiCe", &["0x7"]),
            ("state=all&text=0.16.1", &["0x10"]),
            ("state=all&network=10.0.4.0/23&sort=session", &["0x4", "0x5"]),
            ("network=10.0.8.1", &["0x8"]),
            ("address=10.0.8.1:99", &["0x8"]),
            ("address=10.0.8.1:9", &[]),
            ("text=/10.0.8.1:99", &["0x8"]),
            ("server=2&sort=-timeout", &["0x10", "0xa", "0x4"]),
            ("state=all&cause=expired,killed&server=1&sort=peer", &["0x3", "0x9", "0xf"]),
            ("cause=closed", &[]),
        ] {
            assert_eq!(filtered(query).unwrap(), expected, "{query}");
        }
        // A row without the sort key comes last in both directions.
        for query in ["state=all&server=2&sort=cause", "state=all&server=2&sort=-cause"] {
            assert_eq!(filtered(query).unwrap().last().unwrap(), "0xa", "{query}");
        }
        for wrong in [
            "state=dead",
            "cause=x",
            "network=10.0.0.0/33",
            "network=x",
            "sort=x",
            "address=x",
            "path=a",
            "path=/a/",
            "server=x",
            "x=1",
        ] {
            assert_eq!(filtered(wrong).unwrap_err().code, "bad_request", "{wrong}");
        }
    }

    #[test]
    fn ids_are_hexadecimal() {
        assert_eq!(parse("0x1ff"), Ok(SessionId(0x1ff)));
        assert_eq!(parse("ffffffffffffffff"), Ok(SessionId(-1)));
        for wrong in ["", "0x", "+1", "0x12345678901234567", "x"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}

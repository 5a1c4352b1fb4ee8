//! `/api/v1/events`: the history of the ensemble, on one timeline.

use ostler_diagnosis::events::{Event, Kind};
use ostler_platform::clock;
use serde::de::value::{Error as NameError, StrDeserializer};
use serde::{Deserialize, Serialize};

use super::call::{ApiResponse, Call};
use super::losses::DAY_MS;
use super::query::Query;
use crate::history::exchange::synchronize;
use crate::history::timeline::Timeline;
use crate::http::{ApiError, Caller, Context, Need, Result};
use crate::peer_query::NoAnswer;

#[derive(Debug)]
struct Filter {
    from_ms: i64,
    until_ms: i64,
    kinds: Vec<Kind>,
    server: Option<i64>,
    /// The time and the id of the previous page's last event.
    after: Option<(i64, String)>,
}

impl Filter {
    fn read(query: &mut Query, now_ms: i64) -> Result<Filter> {
        let until_ms: Option<i64> = query.number("until_ms")?;
        let from_ms = query.number("from_ms")?.unwrap_or(until_ms.unwrap_or(now_ms).saturating_sub(DAY_MS));
        // Without a limit, because the clocks of other servers may be ahead.
        let until_ms = until_ms.unwrap_or(i64::MAX);
        if from_ms > until_ms {
            return Err(ApiError::bad_request("from_ms must be before until_ms"));
        }
        let kind = |name| {
            let kind = Kind::deserialize(StrDeserializer::<NameError>::new(name));
            let known = |error: NameError| {
                error.to_string().rsplit("expected").next().map(|list| list.replace('`', ""))
            };
            kind.map_err(|error| {
                ApiError::bad_request(format!("kind={name}: expected{}", known(error).unwrap_or_default()))
            })
        };
        let names = query.text("kind").unwrap_or_default();
        let kinds = names.split(',').filter(|name| !name.is_empty()).map(kind).collect::<Result<_>>()?;
        let cursor = |text: String| {
            let parsed =
                text.split_once('.').and_then(|(at_ms, id)| Some((at_ms.parse().ok()?, id.to_owned())));
            parsed.ok_or_else(|| {
                ApiError::bad_request(format!("after={text}: expected the field next of a response"))
            })
        };
        let server = query.number("server")?;
        Ok(Filter { from_ms, until_ms, kinds, server, after: query.text("after").map(cursor).transpose()? })
    }

    fn matches(&self, event: &Event) -> bool {
        event.overlaps(self.from_ms, self.until_ms)
            && (self.kinds.is_empty() || self.kinds.contains(&event.kind))
            && self.server.is_none_or(|server| event.servers.contains(&server))
            && self.after.as_ref().is_none_or(|(at_ms, id)| (event.at_ms, &event.id) < (*at_ms, id))
    }
}

#[derive(Serialize)]
struct Page<'a> {
    now_ms: i64,
    known_since_ms: i64,
    events: Vec<Event>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next: Option<String>,
    no_answer: &'a [NoAnswer],
}

pub(super) fn get(call: &Call, caller: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let (filter, limit) = (Filter::read(&mut query, clock::wall_ms())?, query.limit()?);
    query.finish()?;
    let no_answer = context.caches.synchronized.get(|| {
        let no_answer = synchronize(&context.history);
        context.caches.timeline.invalidate();
        no_answer
    });
    let all = context.caches.timeline.get(|| Timeline::of(&context.history));
    let sees_clients = context.check(Need::Admin, caller).is_ok();
    let shown = |event: &Event| if sees_clients { event.clone() } else { event.clone().without_clients() };
    let mut matching = all.events.iter().filter(|event| filter.matches(event));
    let events: Vec<Event> = matching.by_ref().take(limit).map(shown).collect();
    let next = matching.next().and(events.last()).map(|last| format!("{}.{}", last.at_ms, last.id));
    let (now_ms, known_since_ms) = (clock::wall_ms(), all.known_since_ms);
    ApiResponse::json(&Page { now_ms, known_since_ms, events, next, no_answer: &no_answer })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_parameter_is_named_with_its_valid_values() {
        for (text, expected) in [
            ("kind=stall,x", "kind=x: expected one of server_started, server_down"),
            ("after=x", "after=x: expected the field next"),
            ("from_ms=2&until_ms=1", "from_ms must be before until_ms"),
        ] {
            let error = format!("{:?}", Filter::read(&mut Query::parse(text), 0).unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }
}

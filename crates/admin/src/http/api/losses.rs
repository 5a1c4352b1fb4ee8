//! `/api/v1/losses`: sessions that ended without being closed, with their times, causes and mass-loss events.

use ostler_diagnosis::events::LossEvent;
use ostler_platform::clock;
use serde::Serialize;

use super::call::{ApiResponse, Call};
use crate::http::{ApiError, Caller, Context, Result};
use crate::peer_query::NoAnswer;
use crate::views::losses::{EnsembleLosses, Point, points};

/// Default length of the time range.
pub(super) const DAY_MS: i64 = 24 * 3_600_000;
/// Maximum number of points in the timeline.
const MAX_POINTS: i64 = 288;
/// Available bucket widths: 1, 5, 10 and 30 minutes, 1 and 6 hours, and a day.
const STEPS_MS: [i64; 7] = [60_000, 300_000, 600_000, 1_800_000, 3_600_000, 21_600_000, 86_400_000];
/// Maximum number of mass-loss events in a response.
const MAX_EVENTS: usize = 50;

#[derive(Serialize)]
struct Timeline<'a> {
    from_ms: i64,
    until_ms: i64,
    every_ms: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    known_since_ms: Option<i64>,
    total: usize,
    points: Vec<Point>,
    events: Vec<LossEvent>,
    no_answer: &'a [NoAnswer],
}

pub(super) fn get(call: &Call, _: &Caller, context: &Context) -> Result<ApiResponse> {
    let mut query = call.query();
    let now_ms = clock::wall_ms();
    let until_ms = query.number("until_ms")?.unwrap_or(now_ms);
    let from_ms = query.number("from_ms")?.unwrap_or(until_ms.saturating_sub(DAY_MS));
    query.finish()?;
    if from_ms >= until_ms {
        return Err(ApiError::bad_request("from_ms must be before until_ms"));
    }
    let all = context.caches.losses.get(|| EnsembleLosses::gather(&context.server, &context.history));
    let losses = all.between(from_ms, until_ms);
    let length = until_ms.saturating_sub(from_ms) / MAX_POINTS;
    let every_ms = STEPS_MS.into_iter().find(|&step| step >= length).unwrap_or(STEPS_MS[6]);
    let is_shown = |event: &LossEvent| {
        event.is_mass_loss() && event.group.from_ms <= until_ms && event.group.until_ms >= from_ms
    };
    let mut events: Vec<LossEvent> = context.history.journal.lock().losses().filter(is_shown).collect();
    events.sort_by_key(|event| std::cmp::Reverse(event.group.sessions));
    events.truncate(MAX_EVENTS);
    events.sort_by_key(|event| std::cmp::Reverse(event.group.until_ms));
    let kept_ms = context.server.config.sessions.records.ended_for.as_millis() as i64;
    let is_full = all.losses.len() >= context.server.config.sessions.records.ended / 2;
    let oldest_ms = all.losses.first().filter(|_| is_full).map(|loss| loss.at_ms);
    ApiResponse::json(&Timeline {
        from_ms,
        until_ms,
        every_ms,
        known_since_ms: Some(oldest_ms.unwrap_or(now_ms - kept_ms).max(now_ms - kept_ms)),
        total: losses.len(),
        points: points(losses, every_ms),
        events,
        no_answer: &all.no_answer,
    })
}

//! Text output of `ostler session`.

use std::fmt;

use ostler_diagnosis::{Diagnosis, Event, Life, Listed, State, seconds, timeline};
use time::OffsetDateTime;

use crate::page::{Page, columns};

/// A timestamp, displayed in UTC with milliseconds.
struct Timestamp(i64);

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ok(time) = OffsetDateTime::from_unix_timestamp_nanos(i128::from(self.0) * 1_000_000) else {
            return write!(f, "{} ms", self.0);
        };
        let (hour, minute, second, ms) = time.to_hms_milli();
        write!(f, "{} {hour:02}:{minute:02}:{second:02}.{ms:03}", time.date())
    }
}

/// Formats the output of `explain`.
pub(super) fn explain(life: &Life, diagnosis: &Diagnosis) -> String {
    let state = match life.state {
        State::Live => "is live",
        State::Ended => "has ended",
    };
    let mut out = format!("Session {} {state}. Times are UTC.\n\n", life.session);
    for Event { at_ms, text, .. } in timeline(life) {
        out.push_str(&format!("  {}  {text}\n", Timestamp(at_ms)));
    }
    let known = life.connections.len() as u64;
    if life.attached > known {
        out.push_str(&format!(
            "  (connections no longer recorded, or recorded only on unreachable servers: {})\n",
            life.attached - known
        ));
    }
    out.push_str(&format!("\n{}\n", diagnosis.explanation));
    out
}

/// One line for each session; two if its client does not fit into the width of the page.
pub(super) fn list(sessions: &[Listed], page: Page) -> String {
    let mut rows = vec![(
        format!("{:<20} {:<8} {:>6} {:>9}  {:<24}", "SESSION", "STATE", "SERVER", "TIMEOUT", "SINCE (UTC)"),
        "CLIENT".to_owned(),
    )];
    for Listed { session, state, owner, timeout_ms, peer, identities, opened_ms, cause, ended_ms, .. } in
        sessions
    {
        let state = match state {
            State::Live => "live",
            State::Ended => cause.as_deref().unwrap_or("ended"),
        };
        let since =
            ended_ms.or(*opened_ms).map_or_else(|| "-".to_owned(), |at_ms| Timestamp(at_ms).to_string());
        let client =
            [peer.as_deref(), identities.as_deref()].into_iter().flatten().collect::<Vec<_>>().join(" ");
        let timeout = seconds((*timeout_ms).into());
        rows.push((format!("{session:<20} {state:<8} {owner:>6} {timeout:>9}  {since:<24}"), client));
    }
    let fits = |(row, client): &(String, String)| {
        page.width.is_none_or(|width| columns(row) + 1 + columns(client) <= width)
    };
    let all_fit = rows.iter().all(fits);
    let line = |(row, client): (String, String)| match all_fit || client.is_empty() {
        true => format!("{row} {client}").trim_end().to_owned() + "\n",
        false => format!("{}\n    {client}\n", row.trim_end()),
    };
    rows.into_iter().map(line).collect()
}

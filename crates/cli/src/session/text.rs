//! Text output of `ostler session`.

use ostler_diagnosis::{
    Diagnosis, Event, Finding, FindingKind, Life, Listed, PathMatch, State, seconds, timeline,
};
use ostler_types::text::OneLine;

use super::search::{Row, Search};
use crate::deletion::{Answer, Deletion, word};
use crate::page::{Page, columns};
use crate::times::Timestamp;

/// Maximum number of matches that precede an explanation.
const MATCHES_SHOWN: usize = 10;

/// Formats the matches of a search, the first of which is explained next. Empty if there are none.
pub(super) fn matches(search: &Search, rows: &[Row<'_>], page: Page) -> String {
    let heading = match rows.len() {
        0 => return String::new(),
        1 => format!("Found 1 session{search}.\n\n"),
        count => format!("Found {count} sessions{search}. The first is explained below.\n\n"),
    };
    let more = match rows.len().saturating_sub(MATCHES_SHOWN) {
        0 => String::new(),
        more => format!("... and {more} more: repeat the search with `ostler session list --closed`.\n"),
    };
    format!("{}{}{more}\n", page.prose(&heading), table(&rows[..rows.len().min(MATCHES_SHOWN)], page))
}

/// Formats the deletion of an ephemeral by a request. `others` is the number of sessions that match the path.
pub(super) fn deleted_by_request(path: &str, answer: &Answer, others: usize, page: Page) -> String {
    let Some(Deletion { time_ms, author, .. }) = &answer.deletion else { return String::new() };
    let mut out = format!(
        "The ephemeral znode {} was last deleted at {} UTC{author}. That was a delete request, not the end of a session.\n",
        OneLine(word(path)),
        Timestamp(*time_ms)
    );
    if others > 0 {
        out += "Other sessions have had this path: `ostler session list --path PATH` lists them.\n";
    }
    page.prose(&out)
}

/// Formats the history and the diagnosis of a session.
pub(super) fn explain(life: &Life, diagnosis: &Diagnosis, findings: &[Finding], page: Page) -> String {
    let state = match life.state {
        State::Live => "is live",
        State::Ended => "has ended",
    };
    let mut out = format!("Session {} {state}. Times are UTC.\n\n", life.session);
    for Event { at_ms, text, .. } in timeline(life) {
        out.push_str(&format!("  {}  {}\n", Timestamp(at_ms), OneLine(text)));
    }
    let known = life.connections.len() as u64;
    if life.attached > known {
        out.push_str(&format!(
            "  (connections no longer recorded, or recorded only on unreachable servers: {})\n",
            life.attached - known
        ));
    }
    out.push_str(&format!("\n{}\n", diagnosis.explanation));
    // The diagnosis covers the other kinds.
    let is_leak =
        |finding: &&Finding| matches!(finding.kind, FindingKind::SessionLeak | FindingKind::WatchLeak);
    out.extend(findings.iter().filter(is_leak).map(warning));
    page.prose(&out)
}

/// Formats the output of `list`. The findings come last, where they are still on the screen after a long list.
pub(super) fn list(search: &Search, rows: &[Row<'_>], findings: &[Finding], page: Page) -> String {
    let sessions = match rows.is_empty() && !search.is_empty() {
        true => page.prose(&format!("Found no session{search}.\n")),
        false => table(rows, page),
    };
    sessions + &page.prose(&findings.iter().map(warning).collect::<String>())
}

fn warning(finding: &Finding) -> String {
    format!("\nWarning: {}\nRemedy: {}\n", OneLine(&finding.text), finding.remedy)
}

/// One line for each session; two if its client does not fit into the width of the page.
fn table(sessions: &[Row<'_>], page: Page) -> String {
    let mut rows = vec![(
        format!("{:<20} {:<8} {:>6} {:>9}  {:<24}", "SESSION", "STATE", "SERVER", "TIMEOUT", "SINCE (UTC)"),
        "CLIENT".to_owned(),
    )];
    for Row { listed, found } in sessions {
        let Listed {
            session, state, owner, timeout_ms, peer, identities, opened_ms, cause, ended_ms, ..
        } = listed;
        let state = match state {
            State::Live => "live",
            State::Ended => cause.as_deref().unwrap_or("ended"),
        };
        let since =
            ended_ms.or(*opened_ms).map_or_else(|| "-".to_owned(), |at_ms| Timestamp(at_ms).to_string());
        let path = found.as_ref().map(|PathMatch { matched_path, is_possible_match }| {
            format!("{}{matched_path}", if *is_possible_match { "possibly " } else { "" })
        });
        let trouble = listed.trouble.as_ref().map(|trouble| format!("({trouble})"));
        let proxied = listed.is_proxied.then(|| "(proxied)".to_owned());
        let client = [peer, identities, &proxied, &path, &trouble].into_iter().flatten().map(String::as_str);
        let client = OneLine(client.collect::<Vec<_>>().join(" ")).to_string();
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

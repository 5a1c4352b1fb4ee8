//! The verdict and the problems below the table of servers: one line for each problem, or all details.

use ostler_analysis::limits::{Limit, merge};
use ostler_diagnosis::counted;
use ostler_diagnosis::health::note::Note;
use ostler_diagnosis::health::ranking::{self, Ranked};
use ostler_diagnosis::health::{Health, Level, Problem, Scope, Server, Service, sentence};
use ostler_types::text::OneLine;

use super::ServerStatus;
use super::health::{ranked_notes, to_diagnosis};
use super::limits::entries;
use super::stats::Mode;
use crate::page::{PROSE_COLUMNS, Page, clip, columns, shorten, wrap};

/// Who has queried the servers.
const ME: &str = "this machine";
/// Columns for the name of a server before its problem, and the least for a path or an identity.
const NAME_COLUMNS: usize = 24;
const MIN_NAME_COLUMNS: usize = 12;
const HOW_TO_SEE_NAMES: &str = "For paths and clients, run this with sudo on a server's machine, or with an administrator's credentials.\n";

#[derive(Clone, Copy)]
pub(super) enum Detail {
    /// One line for each problem, and then this one about how to see more.
    Brief(&'static str),
    Verbose,
}

/// The entries of one kind, each with its servers.
type Limits<'a> = [&'a (Limit, Vec<String>)];

pub(super) fn text(answers: &[ServerStatus], scope: Scope, detail: Detail, page: Page) -> String {
    let is_standalone =
        |answer: &ServerStatus| answer.state.stats().is_some_and(|stats| stats.mode == Mode::Standalone);
    // A standalone server is the whole ensemble.
    let scope = if answers.len() == 1 && answers.iter().all(is_standalone) { Scope::Ensemble } else { scope };
    let servers: Vec<Server> = answers.iter().map(to_diagnosis).collect();
    let notes = Vec::from_iter(answers.iter().map(ranked_notes));
    let problems = ranking::problems(&servers, &notes, scope, ME);
    if problems.is_empty() {
        return page.prose(&(Health::with_notes(&servers, &notes, scope, ME).summary + "\n"));
    }
    let limits = merge(entries(answers).map(|(limit, server)| (limit.clone(), server)));
    let mut text = page.prose(&verdict(&servers, &problems));
    for ranked in &problems {
        let is_about = |limit: &Limit| ranked.note.is_some_and(|note| limit.kind.is_noted_by(note));
        let own = Vec::from_iter(limits.iter().filter(|(limit, _)| is_about(limit)));
        text += &match detail {
            Detail::Brief(_) => brief(ranked, &own, servers.len(), page),
            Detail::Verbose => verbose(&ranked.problem, &own, servers.len(), page),
        };
    }
    text + &page.prose(&match detail {
        Detail::Brief(more) => format!("{more}\n"),
        Detail::Verbose if limits.iter().any(|(limit, _)| limit.is_redacted()) => {
            format!("\n{HOW_TO_SEE_NAMES}")
        }
        Detail::Verbose => String::new(),
    })
}

fn verdict(servers: &[Server], problems: &[Ranked<'_>]) -> String {
    let serving = servers.iter().filter(|server| matches!(server.service, Service::Full { .. })).count();
    let level = if problems[0].problem.level == Level::Critical { "Critical" } else { "Warning" };
    let (all, problems) = (counted(servers.len(), "server"), counted(problems.len(), "problem"));
    format!("{level}: {problems}, with {serving} of {all} serving.\n")
}

fn marker(problem: &Problem) -> &'static str {
    if problem.level == Level::Critical { "! " } else { "- " }
}

fn brief(ranked: &Ranked<'_>, limits: &Limits<'_>, servers: usize, page: Page) -> String {
    let marker = marker(&ranked.problem);
    let width = page.width.unwrap_or(usize::MAX).saturating_sub(marker.len());
    let line = match (limits, ranked.note) {
        ([(first, _), others @ ..], _) => of_limit(first, others.len(), width),
        (_, Some(note)) if !ranked.servers.is_empty() => of_note(note, &ranked.servers, servers, width),
        _ => OneLine(&ranked.problem.text).to_string(),
    };
    format!("{marker}{}\n", clip(&line, width))
}

/// The name gives way to the figures.
fn of_limit(limit: &Limit, others: usize, width: usize) -> String {
    let more = if others > 0 { format!(" (+{others} more)") } else { String::new() };
    let (title, state) = (limit.kind.title(), limit.margin() + &more);
    let Some(name) = limit.name() else { return format!("{title}: {state}.") };
    let space = width.saturating_sub(columns(&format!("{title} : {state}."))).max(MIN_NAME_COLUMNS);
    format!("{title} {}: {state}.", shorten(&OneLine(name).to_string(), space))
}

/// The cause is added only if all of it fits.
fn of_note(note: &Note, alike: &[&Server], servers: usize, width: usize) -> String {
    let place = match alike {
        [only] => shorten(&only.name.to_string(), NAME_COLUMNS),
        _ if alike.len() == servers => "All servers".to_owned(),
        _ => counted(alike.len(), "server"),
    };
    let [whole, subject] =
        [&note.finding(), &note.subject].map(|text| format!("{place}: {}.", OneLine(text)));
    if columns(&whole) <= width { whole } else { subject }
}

fn verbose(problem: &Problem, limits: &Limits<'_>, servers: usize, page: Page) -> String {
    let entries = limits.iter().map(|(limit, seen_by)| {
        let is_local = !limit.kind.is_of_znode() && seen_by.len() < servers;
        let place = if is_local { format!(" (on {})", seen_by.join(", ")) } else { String::new() };
        sentence(&(limit.clause() + &place))
    });
    let remedy = (!problem.remedy.is_empty()).then(|| format!("Remedy: {}", problem.remedy));
    let details = String::from_iter(entries.chain(remedy).map(|line| format!("  {}\n", OneLine(&line))));
    let marker = marker(problem);
    let width = page.width.map_or(usize::MAX, |width| width.min(PROSE_COLUMNS).saturating_sub(marker.len()));
    let heading = wrap(&OneLine(&problem.text).to_string(), width).join("\n  ");
    format!("\n{marker}{heading}\n{}", page.prose(&details))
}

#[cfg(test)]
mod tests;

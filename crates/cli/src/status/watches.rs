//! `ostler watches`: lists watches by server, path and session.

use std::collections::{BTreeMap, HashMap};
use std::io;

use serde::Serialize;

use super::members::{self, Member};
use super::table::Table;
use super::watch_list::WatchList;
use super::{Result, ServerStatus, State, WatchesArgs, ask};
use crate::access::Access;
use crate::four_letter::{self, FourLetterError};
use crate::page::Page;

/// The watches of one server.
#[derive(Serialize)]
struct ServerWatches<'a> {
    #[serde(flatten)]
    member: &'a Member,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    watched: WatchList,
}

/// Returns whether every server has answered.
pub(super) async fn run(args: &WatchesArgs) -> Result<bool> {
    let time_limit = args.status.time_limit();
    let (connect, access) = args.status.target.resolve()?.words(time_limit).await?;
    let (members, are_all) = members::of(&access, &connect, time_limit).await;
    let answers = ask(&access, &members, time_limit).await;
    let mut reports = Vec::with_capacity(answers.len());
    for answer in &answers {
        let (problem, watched) = match watches(&access, answer, args).await {
            Ok(watched) => (None, watched),
            Err(problem) => (Some(problem), WatchList::default()),
        };
        reports.push(ServerWatches { member: &answer.member, problem, watched });
    }
    if args.status.json {
        for report in &reports {
            let mut line = serde_json::to_string(report).map_err(io::Error::from)?;
            line.push('\n');
            crate::terminal::print(&line)?;
        }
    } else {
        crate::terminal::print_styled(&tables(&reports, args, Page::of_stdout()))?;
    }
    Ok(are_all && reports.iter().all(|report| report.problem.is_none()))
}

async fn watches(access: &Access, answer: &ServerStatus, args: &WatchesArgs) -> Result<WatchList, String> {
    let State::Serving(stats) = &answer.state else {
        return Err(answer.state.problem().unwrap_or_default());
    };
    let word = if stats.is_ostler() { "wcha" } else { "wchp" };
    let bytes = word.as_bytes().first_chunk().expect("four letters");
    let (mut list, mut is_allowed, mut is_complete) = (WatchList::default(), true, false);
    let take = |line: &str| {
        is_allowed &= line.starts_with('/') || !line.contains(four_letter::NOT_ALLOWED);
        // An empty line ends the list.
        is_complete = line.is_empty();
        list.add(line, args.path.as_deref());
    };
    let address = answer.member.address.to_string();
    match four_letter::ask_lines(access, &address, bytes, args.status.time_limit(), take).await {
        Ok(()) if !is_allowed => {
            let refusal =
                format!("command not allowed: add {word} to 4lw.commands.whitelist in its configuration");
            let as_admin = access.ask_as_admin(&answer.member.address, bytes, args.status.time_limit());
            let answer = if stats.is_ostler() { as_admin.await } else { None };
            let text =
                answer.ok_or(&refusal)?.map_err(|error| format!("{refusal}. The API failed too: {error}"))?;
            let mut list = WatchList::default();
            text.lines().for_each(|line| list.add(line, args.path.as_deref()));
            (text.lines().last() == Some(""))
                .then_some(list)
                .ok_or_else(|| "the list is incomplete: try again".to_owned())
        }
        Ok(()) if is_complete => Ok(list),
        Ok(()) => Err("the server closed the connection before the end of the list: try again".to_owned()),
        Err(FourLetterError::TimedOut) => Err("timed out: increase --timeout".to_owned()),
        Err(FourLetterError::Io(error)) => Err(error.to_string()),
    }
}

/// Formats the per-server totals, then the top paths and sessions or, with `--path`, all watchers of that path.
fn tables(reports: &[ServerWatches<'_>], args: &WatchesArgs, page: Page) -> String {
    let mut servers = Table::new(&["SERVER", "SESSIONS", "PATHS", "WATCHES"], 1);
    let mut by_path: BTreeMap<&str, usize> = BTreeMap::new();
    let mut by_session: BTreeMap<&str, usize> = BTreeMap::new();
    let mut watchers = Table::new(&["SESSION", "SERVER", "WATCHES", "PATH"], 4);
    for ServerWatches { member, problem, watched } in reports {
        let server = member.address.to_string();
        if let Some(problem) = problem {
            servers.problem(vec![server], problem.clone());
            continue;
        }
        let mut here: HashMap<&str, usize> = HashMap::new();
        for path in watched.paths() {
            *by_path.entry(path.path).or_default() += path.watchers.len();
            for watcher in path.watchers {
                *here.entry(watcher.session).or_default() += 1;
                if args.path.is_some() {
                    watchers.row(vec![
                        watcher.session.to_owned(),
                        server.clone(),
                        watcher.kinds.join(","),
                        path.path.to_owned(),
                    ]);
                }
            }
        }
        let count: usize = here.values().sum();
        servers.row(vec![
            server,
            here.len().to_string(),
            watched.paths().count().to_string(),
            count.to_string(),
        ]);
        here.into_iter().for_each(|(session, count)| *by_session.entry(session).or_default() += count);
    }
    let mut parts = vec![servers];
    if args.path.is_some() {
        parts.push(watchers);
    } else {
        parts.push(most("PATH", "WATCHERS", by_path, args.limit));
        parts.push(most("SESSION", "WATCHES", by_session, args.limit));
    }
    let text = |table: &Table| table.lines(page).join("\n") + "\n";
    parts.iter().filter(|table| !table.is_empty()).map(text).collect::<Vec<_>>().join("\n")
}

fn most(what: &str, of: &str, counts: BTreeMap<&str, usize>, limit: usize) -> Table {
    let mut counts: Vec<_> = counts.into_iter().collect();
    // The sort is stable, so ties stay ordered by name.
    counts.sort_by_key(|&(_, count)| std::cmp::Reverse(count));
    let mut table = Table::new(&[of, what], 0).last_left();
    for (name, count) in counts.into_iter().take(limit) {
        table.row(vec![count.to_string(), name.to_owned()]);
    }
    table
}

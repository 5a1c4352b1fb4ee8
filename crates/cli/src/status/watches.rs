//! `ostler watches`: lists watches by server, path and session.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::time::Duration;

use serde::Serialize;

use super::members::{self, Member};
use super::table::Table;
use super::{Result, ServerStatus, State, WatchesArgs, ask};
use crate::access::Access;
use crate::four_letter::{self, FourLetterError};
use crate::page::Page;

/// The sessions that watch one path.
#[derive(Debug, Default, PartialEq, Serialize)]
struct Watched {
    path: String,
    watchers: Vec<Watcher>,
}

#[derive(Clone, Debug, PartialEq, Serialize)]
struct Watcher {
    session: String,
    /// `data`, `children`, `persistent` or `recursive`. Empty for Apache ZooKeeper, which reports no kinds and omits
    /// child-only watchers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kinds: Vec<String>,
}

impl Watched {
    /// Keeps the watchers of `path`; returns whether there are any.
    fn reduce_to(&mut self, path: &str) -> bool {
        if self.path == path {
            return true;
        }
        let is_below =
            path.strip_prefix(self.path.trim_end_matches('/')).is_some_and(|rest| rest.starts_with('/'));
        self.watchers.retain_mut(|watcher| {
            watcher.kinds.retain(|kind| is_below && kind == "recursive");
            !watcher.kinds.is_empty()
        });
        !self.watchers.is_empty()
    }
}

/// The watches of one server.
#[derive(Serialize)]
struct ServerWatches<'a> {
    #[serde(flatten)]
    member: &'a Member,
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<String>,
    watched: Vec<Watched>,
}

/// Returns whether every server has answered.
pub(super) async fn run(args: &WatchesArgs) -> Result<bool> {
    let time_limit = args.status.time_limit();
    let access = args.status.access.get();
    let (members, are_all) = members::of(&access, &args.status.connect, time_limit).await;
    let answers = ask(&access, &members, time_limit).await;
    let mut reports = Vec::with_capacity(answers.len());
    for answer in &answers {
        let result = watches(&access, answer, time_limit).await;
        let (problem, mut watched) = match result {
            Ok(watched) => (None, watched),
            Err(problem) => (Some(problem), Vec::new()),
        };
        if let Some(path) = &args.path {
            watched.retain_mut(|watched| watched.reduce_to(path));
        }
        reports.push(ServerWatches { member: &answer.member, problem, watched });
    }
    let mut text = String::new();
    if args.status.json {
        for report in &reports {
            text += &serde_json::to_string(report).map_err(io::Error::from)?;
            text.push('\n');
        }
    } else {
        text = tables(&reports, args, Page::of_stdout());
    }
    crate::terminal::print_styled(&text)?;
    Ok(are_all && reports.iter().all(|report| report.problem.is_none()))
}

async fn watches(
    access: &Access,
    answer: &ServerStatus,
    time_limit: Duration,
) -> Result<Vec<Watched>, String> {
    let State::Serving(stats) = &answer.state else {
        return Err(answer.state.problem().unwrap_or_default());
    };
    let word = if stats.is_ostler() { "wcha" } else { "wchp" };
    let bytes = word.as_bytes().first_chunk().expect("four letters");
    let text = four_letter::ask(access, &answer.member.address.to_string(), bytes, time_limit).await;
    match text {
        Ok(text) if text.contains(four_letter::NOT_ALLOWED) => {
            Err(format!("command not allowed: add {word} to 4lw.commands.whitelist in its configuration"))
        }
        // An empty line ends the list.
        Ok(text) if text.ends_with("\n\n") || text == "\n" => Ok(read(&text)),
        Ok(_) => Err("too many watches: the response exceeds the size limit".to_owned()),
        Err(FourLetterError::TimedOut) => Err("timed out: increase --timeout".to_owned()),
        Err(FourLetterError::Io(error)) => Err(error.to_string()),
    }
}

/// Parses the response: each path is followed by one tab-indented line per session.
fn read(text: &str) -> Vec<Watched> {
    let mut all: Vec<Watched> = Vec::new();
    for line in text.lines().filter(|line| !line.is_empty()) {
        match (line.strip_prefix('\t'), all.last_mut()) {
            (Some(watcher), Some(watched)) => {
                let (session, kinds) = watcher.split_once('\t').unwrap_or((watcher, ""));
                let kinds = kinds.split(',').filter(|kind| !kind.is_empty()).map(str::to_owned).collect();
                watched.watchers.push(Watcher { session: session.to_owned(), kinds });
            }
            _ => all.push(Watched { path: line.to_owned(), watchers: Vec::new() }),
        }
    }
    all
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
        for Watched { path, watchers: all } in watched {
            *by_path.entry(path).or_default() += all.len();
            for Watcher { session, kinds } in all {
                *here.entry(session).or_default() += 1;
                if args.path.is_some() {
                    watchers.row(vec![session.clone(), server.clone(), kinds.join(","), path.clone()]);
                }
            }
        }
        let count: usize = here.values().sum();
        servers.row(vec![server, here.len().to_string(), watched.len().to_string(), count.to_string()]);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_of_both_kinds_are_read() {
        let watcher = |session: &str, kinds: &[&str]| Watcher {
            session: session.to_owned(),
            kinds: kinds.iter().map(|&kind| kind.to_owned()).collect(),
        };
        let all = read("/a b\n\t0x1\tdata,children\n\t0x2\n/c\n\t0x1\trecursive\n\n");
        assert_eq!(
            all,
            [
                Watched {
                    path: "/a b".to_owned(),
                    watchers: vec![watcher("0x1", &["data", "children"]), watcher("0x2", &[])]
                },
                Watched { path: "/c".to_owned(), watchers: vec![watcher("0x1", &["recursive"])] },
            ]
        );
        assert_eq!(read("\n"), []);
    }

    #[test]
    fn recursive_watches_on_ancestors_match() {
        let of = |path: &str| {
            let mut all =
                read("/\n\t0x1\trecursive\n/a\n\t0x2\tdata,recursive\n\t0x3\tdata\n/ab\n\t0x4\tdata\n\n");
            all.retain_mut(|watched| watched.reduce_to(path));
            let line = |watched: &Watched| {
                let watchers = watched.watchers.iter().map(|watcher| format!(" {}", watcher.session));
                watched.path.clone() + &watchers.collect::<String>()
            };
            all.iter().map(line).collect::<Vec<_>>()
        };
        assert_eq!(of("/a"), ["/ 0x1", "/a 0x2 0x3"]);
        assert_eq!(of("/a/b"), ["/ 0x1", "/a 0x2"]);
        assert_eq!(of("/ab"), ["/ 0x1", "/ab 0x4"]);
        assert_eq!(of("/"), ["/ 0x1"]);
    }
}

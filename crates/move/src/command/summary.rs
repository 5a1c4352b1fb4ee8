//! The output of `ostler move`.

use std::fmt;
use std::path::Path;

use serde::Serialize;

use crate::check::{HostReport, Severity, Tree, compare};
use crate::error::Error;
use crate::machine::{Goal, HostId, State};

#[derive(Default, Serialize)]
pub struct Summary {
    pub ok: bool,
    /// The state on this host; `None` if the command failed before it had a result.
    state: Option<&'static str>,
    /// The cause of the last abort.
    reason: Option<String>,
    servers: Vec<ServerRow>,
    tree: Option<Tree>,
    pub problems: Vec<String>,
    pub risks: Vec<String>,
    notes: Vec<String>,
    pub conclusion: &'static str,
    pub next: Option<String>,
}

#[derive(Serialize)]
struct ServerRow {
    id: HostId,
    state: &'static str,
    serving: Option<&'static str>,
    progress: Option<String>,
}

impl Summary {
    /// Summarizes the reports, of which the first is the local one.
    pub fn new(reports: &[HostReport], goal: Option<Goal>, file: &Path) -> Summary {
        let record = reports.first().and_then(|local| local.record.clone()).unwrap_or_default();
        let (conclusion, next) = describe(record.state());
        let mut summary = Summary {
            ok: true,
            state: Some(record.state().name()),
            reason: record.reason.or(record.resumes),
            servers: reports.iter().map(ServerRow::of).collect(),
            tree: reports.iter().find_map(|report| report.tree.clone()),
            conclusion,
            next: next.map(|verb| command_line(verb, file)),
            ..Summary::default()
        };
        summary.servers.sort_by_key(|server| server.id);
        for (severity, text) in compare(reports, goal) {
            match severity {
                Severity::Problem | Severity::Transient => summary.problems.push(text),
                Severity::Risk => summary.risks.push(text),
                Severity::Note => summary.notes.push(text),
            }
        }
        summary
    }

    pub fn of_error(error: Error) -> Summary {
        Summary { problems: vec![error.0], conclusion: "The command failed.", ..Summary::default() }
    }

    pub fn conclude(self, ok: bool, conclusion: &'static str, next: Option<String>) -> Summary {
        Summary { ok, conclusion, next, ..self }
    }

    pub fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a summary is plain data") + "\n"
    }
}

pub fn command_line(verb: &str, file: &Path) -> String {
    format!("ostler move {verb} {}", file.display())
}

/// Returns a sentence about the state, and the usual next command.
fn describe(state: State) -> (&'static str, Option<&'static str>) {
    match state {
        State::None => ("No move has begun.", Some("check")),
        State::Following => ("Ostler is following ZooKeeper.", Some("cut")),
        State::Cutting => ("A cut is in progress.", Some("status")),
        State::Void => ("The move was aborted. The data stays with ZooKeeper.", Some("check")),
        State::Trial => {
            ("Ostler has the data, on trial. `ostler move back` returns it to ZooKeeper.", Some("finish"))
        }
        State::Leaving => ("A rollback is in progress.", Some("status")),
        State::Left => ("The move was rolled back. ZooKeeper has the data.", Some("check")),
        State::Finishing => ("The trial is ending.", Some("status")),
        State::Done => (
            "The move is done. Remove ZooKeeper and its guard, and restart the servers one at a time without \
             --beside-zookeeper.",
            None,
        ),
    }
}

impl ServerRow {
    fn of(report: &HostReport) -> ServerRow {
        let is_zookeeper =
            matches!(report.state(), Some(State::None | State::Following | State::Void | State::Left));
        ServerRow {
            id: report.id,
            state: report.state().map_or("unreachable", State::name),
            serving: report.is_serving.then_some(if is_zookeeper { "ZooKeeper" } else { "Ostler" }),
            progress: report.progress.clone(),
        }
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ServerRow { id, state, serving, progress } in &self.servers {
            let detail = progress.clone().or_else(|| serving.map(|system| format!("{system} is serving")));
            writeln!(
                f,
                "server {id}: {state}{}",
                detail.map(|text| format!(", {text}")).unwrap_or_default()
            )?;
        }
        let sections = [
            ("Notes", &self.notes[..]),
            ("Risks", &self.risks),
            ("Problems", &self.problems),
            ("Last abort", self.reason.as_slice()),
        ];
        for (heading, lines) in sections.into_iter().filter(|(_, lines)| !lines.is_empty()) {
            writeln!(f, "\n{heading}:")?;
            lines.iter().try_for_each(|line| writeln!(f, "  {}", line.replace('\n', "\n    ")))?;
        }
        writeln!(f, "\n{}", self.conclusion)?;
        self.next.iter().try_for_each(|next| writeln!(f, "Next: {next}"))
    }
}

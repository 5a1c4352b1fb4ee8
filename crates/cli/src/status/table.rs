//! Text tables that adapt to the terminal width.

use clap::builder::styling::{AnsiColor, Style};
use ostler_types::text::OneLine;
use serde::Serialize;

use super::stats::{Mode, Zxid};
use super::{ServerStatus, State};
use crate::page::{MIN_TEXT, Page, clip, columns, shorten, wrap};

const HEADING: Style = Style::new().bold();
const PROBLEM: Style = AnsiColor::Red.on_default();

/// Spaces between columns.
const GAP: usize = 2;
/// Indentation of continuation lines.
const INDENT: usize = 4;

/// A table whose first `left` columns are left-aligned and the rest right-aligned. The first column identifies the row.
pub(crate) struct Table {
    heading: Vec<String>,
    rows: Vec<Row>,
    left: usize,
    is_last_left: bool,
    /// Whether messages are shortened to the line of their row.
    is_fitted: bool,
}

/// Cells, optionally followed by a message in place of the remaining cells.
struct Row {
    cells: Vec<String>,
    text: Option<String>,
}

impl Row {
    /// Escapes the texts before their widths are measured.
    fn new(cells: &[String], text: Option<&String>) -> Row {
        let escaped = |text: &String| OneLine(text).to_string();
        Row { cells: cells.iter().map(escaped).collect(), text: text.map(escaped) }
    }
}

impl Table {
    pub(crate) fn new(heading: &[&str], left: usize) -> Table {
        let heading = heading.iter().map(|&cell| cell.to_owned()).collect();
        Table { heading, rows: Vec::new(), left, is_last_left: false, is_fitted: false }
    }

    /// Left-aligns the last column too.
    pub(crate) fn last_left(self) -> Table {
        Table { is_last_left: true, ..self }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn row(&mut self, cells: Vec<String>) {
        self.rows.push(Row::new(&cells, None));
    }

    /// Adds a row with only its leading cells and an error message.
    pub(crate) fn problem(&mut self, cells: Vec<String>, text: String) {
        self.rows.push(Row::new(&cells, Some(&text)));
    }

    /// Renders the table. Columns that exceed the page width continue below, in tables that repeat the first column.
    pub(crate) fn lines(&self, page: Page) -> Vec<String> {
        let widths: Vec<usize> = (0..self.heading.len()).map(|column| self.width(column)).collect();
        let mut lines = Vec::new();
        let mut next = 1;
        loop {
            let first = next;
            let mut part = Part { columns: vec![0], widths: widths.clone(), page };
            if first > 1 {
                // The first table already shows this column in full.
                part.widths[0] = widths[0].min(page.width.unwrap_or(usize::MAX) / 3);
            }
            while next < widths.len() && (next == first || part.has_space_for(next)) {
                part.columns.push(next);
                next += 1;
            }
            let part = self.part(&part);
            // Skip a continuation table that has only a heading.
            if first == 1 {
                lines = part;
            } else if part.len() > 1 {
                lines.push(String::new());
                lines.extend(part);
            }
            if next >= widths.len() {
                return lines;
            }
        }
    }

    fn width(&self, column: usize) -> usize {
        let cells = self.rows.iter().filter_map(|row| row.cells.get(column));
        cells.chain([&self.heading[column]]).map(|cell| columns(cell)).max().unwrap_or(0)
    }

    fn is_left(&self, column: usize) -> bool {
        column < self.left || (self.is_last_left && column + 1 == self.heading.len())
    }

    fn part(&self, part: &Part) -> Vec<String> {
        let colours = part.page.colours;
        let style = |style: Style, line: &str| {
            let style = if colours { style } else { Style::new() };
            format!("{style}{}{style:#}", line.trim_end())
        };
        let mut lines = vec![style(HEADING, &self.cells(part, &self.heading))];
        for Row { cells, text } in &self.rows {
            let line = self.cells(part, cells);
            match text {
                None => lines.push(style(Style::new(), &line)),
                Some(text) if part.columns.contains(&cells.len()) => {
                    let space = part
                        .page
                        .width
                        .filter(|_| self.is_fitted)
                        .map(|it| it.saturating_sub(columns(&line) + GAP));
                    let text = clip(text, space.unwrap_or(usize::MAX));
                    lines.extend(part.with_text(line, &text).iter().map(|line| style(PROBLEM, line)));
                }
                // The message is printed in another part.
                Some(_) if part.columns.iter().all(|&column| column < cells.len()) => {
                    lines.push(style(PROBLEM, &line));
                }
                Some(_) => {}
            }
        }
        lines
    }

    /// The cells of a row that belong to `part`.
    fn cells(&self, part: &Part, cells: &[String]) -> String {
        let there = part.columns.iter().filter_map(|&column| Some((column, cells.get(column)?)));
        let cell = |(column, cell): (usize, &String)| {
            let width = part.widths[column];
            let cell = shorten(cell, width);
            let space = " ".repeat(width.saturating_sub(columns(&cell)));
            if self.is_left(column) { cell + &space } else { space + &cell }
        };
        there.map(cell).collect::<Vec<_>>().join(&" ".repeat(GAP))
    }

    /// Fits each row into one line of `width` columns: drops the columns in `spare`, in order, then shortens text
    /// cells.
    pub(super) fn fit(mut self, width: Option<usize>, spare: &[&str]) -> Table {
        let Some(width) = width else { return self };
        self.is_fitted = true;
        let excess = |table: &Table| {
            let widths: usize = (0..table.heading.len()).map(|column| table.width(column) + GAP).sum();
            (widths - GAP).saturating_sub(width)
        };
        let mut spare = spare.iter();
        while excess(&self) > 0
            && let Some(name) = spare.next()
        {
            let Some(column) = self.heading.iter().position(|heading| heading == name) else { continue };
            self.heading.remove(column);
            self.left -= usize::from(column < self.left);
            let rows = self.rows.iter_mut().filter(|row| column < row.cells.len());
            rows.for_each(|row| drop(row.cells.remove(column)));
        }
        let texts = (0..self.heading.len()).filter(|&column| self.is_left(column));
        if let Some(longest) = texts.max_by_key(|&column| self.width(column)) {
            let space =
                self.width(longest).saturating_sub(excess(&self)).max(columns(&self.heading[longest]));
            let cells = self.rows.iter_mut().filter_map(|row| row.cells.get_mut(longest));
            cells.for_each(|cell| *cell = shorten(cell, space));
        }
        self
    }
}

/// A group of columns that is printed side by side.
struct Part {
    columns: Vec<usize>,
    widths: Vec<usize>,
    page: Page,
}

impl Part {
    fn width(&self) -> usize {
        self.columns.iter().map(|&column| self.widths[column] + GAP).sum()
    }

    fn has_space_for(&self, column: usize) -> bool {
        self.page.width.is_none_or(|width| self.width() + self.widths[column] <= width)
    }

    /// `line` and then `text`, beside it or below.
    fn with_text(&self, line: String, text: &str) -> Vec<String> {
        let beside = columns(&line) + GAP;
        let Some(width) = self.page.width else { return vec![format!("{line}  {text}")] };
        let (mut lines, indent) = match width.saturating_sub(beside) {
            space if space >= MIN_TEXT || space >= columns(text) => (Vec::new(), beside),
            _ => (vec![line.clone()], INDENT),
        };
        for part in wrap(text, width.saturating_sub(indent)) {
            let before = if lines.is_empty() { format!("{line}  ") } else { " ".repeat(indent) };
            lines.push(before + &part);
        }
        lines
    }
}

/// Packets per second, in and out.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(super) struct Rate {
    #[serde(rename = "received_per_s")]
    pub(super) received: f64,
    #[serde(rename = "sent_per_s")]
    pub(super) sent: f64,
}

/// Builds the server table. `rates` is either empty or has one entry per server, `None` until that server has two
/// samples.
pub(super) fn servers(answers: &[ServerStatus], rates: &[Option<Rate>]) -> Table {
    let has_ids = answers.iter().any(|answer| answer.member.id.is_some());
    let mut heading = if has_ids { vec!["ID"] } else { vec![] };
    heading.extend(["SERVER", "MODE", "ZXID", "LAG"]);
    if !rates.is_empty() {
        heading.extend(["IN/S", "OUT/S"]);
    }
    heading.extend(["CLIENTS", "WAITING", "AVG MS", "MAX MS", "ZNODES", "VERSION"]);
    let mut table = Table::new(&heading, if has_ids { 3 } else { 2 });
    let newest =
        answers.iter().filter_map(|answer| Some(answer.state.stats()?.zxid)).max().unwrap_or_default();
    for (at, ServerStatus { member, state }) in answers.iter().enumerate() {
        let id = member.id.map_or_else(|| "-".to_owned(), |id| id.to_string());
        let mut row = if has_ids { vec![id] } else { vec![] };
        row.push(member.address.to_string());
        if let State::Serving(stats) = state {
            row.extend([
                stats.mode.to_string(),
                stats.zxid.to_string(),
                lag(stats.mode, stats.stored_zxid(), newest),
            ]);
            if !rates.is_empty() {
                let rate = rates.get(at).copied().flatten();
                let shown =
                    |rate: Option<f64>| rate.map_or_else(|| "-".to_owned(), |rate| format!("{rate:.0}"));
                row.extend([shown(rate.map(|rate| rate.received)), shown(rate.map(|rate| rate.sent))]);
            }
            row.extend([
                stats.connections.to_string(),
                stats.outstanding.to_string(),
                format!("{:.1}", stats.latency_avg_ms),
                format!("{:.0}", stats.latency_max_ms),
                stats.znodes.to_string(),
                stats.release.as_ref().unwrap_or(&stats.version).clone(),
            ]);
        }
        match state.problem() {
            None => table.row(row),
            Some(problem) => table.problem(row, problem),
        }
    }
    table
}

/// Formats the lag in transactions. Servers are not sampled at the same instant, so a small lag is normal.
fn lag(mode: Mode, zxid: Zxid, newest: Zxid) -> String {
    match (mode, zxid.lag(newest)) {
        (Mode::Leader | Mode::Standalone, _) => "-".to_owned(),
        (_, Some(lag)) => lag.to_string(),
        (_, None) => "epoch".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::members::Member;
    use super::*;

    fn answer(server: &str, state: State) -> ServerStatus {
        ServerStatus { member: Member::named(server.parse().unwrap()), state }
    }

    fn serving(mode: &str, zxid: &str) -> State {
        State::read(&format!(
            "Zookeeper version: 3.9.5-x\nLatency min/avg/max: 0/0.25/12\nReceived: 5\nSent: 4\nConnections: 3\n\
             Outstanding: 0\nZxid: {zxid}\nMode: {mode}\nNode count: 7\n"
        ))
    }

    fn print(table: &Table, width: Option<usize>) -> String {
        table.lines(Page { colours: false, width }).join("\n") + "\n"
    }

    #[test]
    fn a_line_for_each_server() {
        let answers = [
            answer("zk1:2181", serving("leader", "0x100000005")),
            answer("zk2:2181", serving("follower", "0x100000003")),
            answer("a-longer-name:2181", State::NotServing { reason: None }),
        ];
        assert_eq!(
            print(&servers(&answers, &[]), None),
            "\
SERVER              MODE             ZXID  LAG  CLIENTS  WAITING  AVG MS  MAX MS  ZNODES  VERSION
zk1:2181            leader    0x100000005    -        3        0     0.2      12       7    3.9.5
zk2:2181            follower  0x100000003    2        3        0     0.2      12       7    3.9.5
a-longer-name:2181  not serving: no quorum, or not ready yet
"
        );
        let rates = [Some(Rate { received: 12.6, sent: 1.0 }), None, None];
        let with_rates = print(&servers(&answers, &rates), None);
        assert!(with_rates.lines().nth(1).unwrap().contains("   13      1  "), "{with_rates}");
    }

    #[test]
    fn excess_columns_continue_below() {
        let answers = [
            answer("zookeeper-0.zookeeper.prod.svc.cluster.local:2181", serving("leader", "0x100000005")),
            answer("[2001:db8:85a3:8d3:1319:8a2e:370:7348]:2181", State::NotServing { reason: None }),
        ];
        assert_eq!(
            print(&servers(&answers, &[]), Some(80)),
            "\
SERVER                                             MODE           ZXID  LAG
zookeeper-0.zookeeper.prod.svc.cluster.local:2181  leader  0x100000005    -
[2001:db8:85a3:8d3:1319:8a2e:370:7348]:2181
    not serving: no quorum, or not ready yet

SERVER                      CLIENTS  WAITING  AVG MS  MAX MS  ZNODES  VERSION
zookeeper-0.z…r.local:2181        3        0     0.2      12       7    3.9.5
"
        );
    }

    #[test]
    fn nothing_follows_below_servers_that_do_not_answer() {
        let table =
            servers(&[answer("127.0.0.1:2181", State::Unreachable { error: "refused".to_owned() })], &[]);
        assert_eq!(print(&table, Some(80)).lines().count(), 2);
    }

    #[test]
    fn a_table_that_changes_keeps_a_line_for_each_row() {
        let answers = [answer("zookeeper-0.zookeeper.prod.svc:2181", serving("leader", "0x100000005"))];
        let rates = [Some(Rate { received: 12.6, sent: 1.0 })];
        let fit =
            |width| print(&servers(&answers, &rates).fit(Some(width), &["VERSION", "ZXID", "MAX MS"]), None);
        assert_eq!(
            fit(95),
            "\
SERVER                               MODE    LAG  IN/S  OUT/S  CLIENTS  WAITING  AVG MS  ZNODES
zookeeper-0.zookeeper.prod.svc:2181  leader    -    13      1        3        0     0.2       7
"
        );
        assert!(fit(70).lines().all(|line| columns(line) <= 70), "{}", fit(70));
    }

    #[test]
    fn control_characters_in_cells_are_escaped() {
        let mut table = Table::new(&["PATH", "N"], 1);
        table.row(vec!["/\u{1b}[31m\n".to_owned(), "1".to_owned()]);
        assert_eq!(table.lines(Page::default()), ["PATH           N", r"/\u{1b}[31m\n  1"]);
    }

    #[test]
    fn ostler_is_shown_with_its_own_version() {
        let ours =
            "Zookeeper version: 3.9.5-ostler-0.3.0, built on 2026-11-20 00:00 UTC\nZxid: 0x1\nMode: leader\n";
        let answers = [answer("zk1:2181", State::read(ours)), answer("zk2:2181", serving("follower", "0x1"))];
        let text = print(&servers(&answers, &[]), None);
        let versions: Vec<_> = text.lines().filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(versions, ["VERSION", "0.3.0", "3.9.5"]);
    }
}

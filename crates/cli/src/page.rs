//! Terminal width and text layout. Pipes and files have no width limit.

use std::io::{self, IsTerminal as _};

use anstream::{AutoStream, ColorChoice};
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

/// Maximum width of help and other running text on a terminal.
pub const PROSE_COLUMNS: usize = 80;
/// Minimum width of running text beside columns.
pub(crate) const MIN_TEXT: usize = 30;

/// Colour support and width of the output.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Page {
    pub(crate) colours: bool,
    /// Columns; `None` if lines may have any length.
    pub(crate) width: Option<usize>,
}

impl Page {
    pub(crate) fn of_stdout() -> Page {
        let colours = AutoStream::choice(&io::stdout()) != ColorChoice::Never;
        Page { colours, width: io::stdout().is_terminal().then(terminal_width) }
    }

    pub(crate) fn of_stderr() -> Page {
        Page { colours: false, width: io::stderr().is_terminal().then(terminal_width) }
    }

    /// Wraps the long lines of `text` at words. JSON stays whole.
    pub(crate) fn prose(self, text: &str) -> String {
        let Some(width) = self.width.filter(|_| !text.starts_with('{')) else { return text.to_owned() };
        let width = width.min(PROSE_COLUMNS);
        let line = |line: &str| {
            if columns(line) <= width {
                return line.to_owned();
            }
            let (head, rest) = line.split_at(start_of_text(line, width));
            // Continuation lines of a list item are indented further, so that the items stand out.
            let is_item = !head.is_empty() && head.trim().is_empty();
            let indent = columns(head) + if is_item { 2 } else { 0 };
            let break_at = format!("\n{}", " ".repeat(indent));
            head.to_owned() + &wrap(rest, width.saturating_sub(indent)).join(&break_at)
        };
        text.split('\n').map(line).collect::<Vec<_>>().join("\n")
    }
}

fn terminal_width() -> usize {
    // A terminal of unknown size reports 0.
    let width = crossterm::terminal::size().map_or(0, |(width, _)| width.into());
    if width > 0 { width } else { PROSE_COLUMNS }
}

/// Returns the offset at which the running text of a line starts: after its indentation and its leading columns, such
/// as a time. Columns are separated by two or more spaces.
fn start_of_text(line: &str, width: usize) -> usize {
    let gaps = line.match_indices("  ").map(|(at, _)| line.len() - line[at..].trim_start_matches(' ').len());
    let fitting = gaps.take_while(|&end| columns(&line[..end]) + MIN_TEXT <= width);
    fitting.last().unwrap_or(line.len() - line.trim_start_matches(' ').len())
}

/// Returns the display width of `text`. Wide (CJK) characters count as two columns.
pub(crate) fn columns(text: &str) -> usize {
    text.width()
}

/// Shortens `text` to `width` columns by eliding the middle, since names and paths usually differ at the ends.
pub(crate) fn shorten(text: &str, width: usize) -> String {
    if columns(text) <= width {
        return text.to_owned();
    }
    fn take(mut space: usize, chars: impl Iterator<Item = char>) -> String {
        let fits = |c: &char| {
            let left = space.checked_sub(c.width().unwrap_or(0));
            space = left.unwrap_or(0);
            left.is_some()
        };
        chars.take_while(fits).collect()
    }
    let space = width.saturating_sub(1);
    let begin = take(space.div_ceil(2), text.chars());
    let end = take(space / 2, text.chars().rev());
    format!("{begin}…{}", end.chars().rev().collect::<String>())
}

/// Shortens running text to `width` columns by dropping its last clauses or words.
pub(crate) fn clip(text: &str, width: usize) -> String {
    if columns(text) <= width {
        return text.to_owned();
    }
    let ends = text.char_indices().map(|(at, _)| at).take_while(|&at| columns(&text[..at]) < width);
    let end = ends.last().unwrap_or(0);
    // The end of a clause is best. A long word, such as a path, is cut rather than dropped.
    let head = &text[..text.ceil_char_boundary(end + 1)];
    let last =
        |gaps: &[&str]| gaps.iter().filter_map(|gap| head.rfind(gap)).max().filter(|&at| at >= end / 2);
    let gap = last(&[", ", ": ", ". ", " ("]).or_else(|| last(&[" "]));
    format!("{}…", text[..gap.unwrap_or(end)].trim_end_matches([' ', ',', ':', ';', '.']))
}

/// Wraps `text` at spaces into lines of at most `width` columns. A command in backticks stays on one line if it fits.
pub(crate) fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut is_quoted = false;
    let phrases = text.split(|c| {
        is_quoted ^= c == '`';
        c == ' ' && !is_quoted
    });
    let words = phrases.flat_map(|phrase| {
        let is_too_wide = columns(phrase) > width;
        phrase.split(move |c| c == ' ' && is_too_wide)
    });
    let mut lines = vec![String::new()];
    for word in words {
        let line = lines.last_mut().expect("there is a first one");
        if line.is_empty() {
            line.push_str(word);
        } else if columns(line) + 1 + columns(word) <= width {
            line.push(' ');
            line.push_str(word);
        } else {
            lines.push(word.to_owned());
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_measured_in_columns() {
        assert_eq!(shorten("/short", 6), "/short");
        assert_eq!(shorten("zookeeper-0.zookeeper.prod.svc:2181", 21), "zookeeper-…d.svc:2181");
        // Each of these characters is two columns wide.
        assert_eq!(shorten("/日本語の名前", 8), "/日…前");
        for width in 0..14 {
            assert!(columns(&shorten("/日本語の名前", width)) <= width.max(1), "{width}");
        }
        assert_eq!(
            [13, 12, 10, 9].map(|width| clip("it waits, yet", width)),
            ["it waits, yet", "it waits…", "it waits…", "it waits…"]
        );
        assert_eq!(clip("it has stopped, and it waits", 25), "it has stopped…");
        assert_eq!(clip("a /日本語の名前", 9), "a /日本…");
        assert_eq!(wrap("not ready yet", 9), ["not ready", "yet"]);
        assert_eq!(wrap("verylongword x", 4), ["verylongword", "x"]);
    }

    #[test]
    fn a_quoted_command_is_not_broken_if_it_fits() {
        assert_eq!(wrap("now run `ostler top`.", 16), ["now run", "`ostler top`."]);
        assert_eq!(wrap("run `ostler top`.", 8), ["run", "`ostler", "top`."]);
    }

    #[test]
    fn prose_is_wrapped_only_on_a_terminal() {
        let words = |count| vec!["word"; count].join(" ");
        let prose = |width, text: &str| Page { colours: false, width }.prose(text);
        let long = words(20) + "\n";
        assert_eq!(prose(None, &long), long);
        assert_eq!(prose(Some(200), &long), format!("{}\n{}\n", words(16), words(4)));
        assert_eq!(prose(Some(50), &long), format!("{}\n{}\n", words(10), words(10)));
        assert_eq!(prose(Some(80), &format!("  {long}")), format!("  {}\n    {}\n", words(15), words(5)));
        assert_eq!(
            prose(Some(80), &format!("  12:00:00  {long}")),
            format!("  12:00:00  {}\n            {}\n", words(13), words(7))
        );
        let json = serde_json::json!({ "error": words(20) });
        for whole in [format!("{json}\n"), format!("{json:#}\n"), "\n\nType it: ".to_owned()] {
            assert_eq!(prose(Some(80), &whole), whole);
        }
        assert_eq!(prose(Some(1), "   a b"), "   a\n     b");
    }
}

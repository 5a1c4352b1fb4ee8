//! Terminal width and text layout. Pipes and files have no width limit.

use std::io::{self, IsTerminal as _};

use anstream::{AutoStream, ColorChoice};
use unicode_width::{UnicodeWidthChar as _, UnicodeWidthStr as _};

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
        let size = io::stdout().is_terminal().then(crossterm::terminal::size);
        // A terminal of unknown size reports 0.
        let width = size.and_then(Result::ok).map(|(width, _)| width.into()).filter(|&width| width > 0);
        Page { colours, width }
    }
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

/// Wraps `text` at spaces into lines of at most `width` columns.
pub(crate) fn wrap(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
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
        assert_eq!(wrap("not ready yet", 9), ["not ready", "yet"]);
        assert_eq!(wrap("verylongword x", 4), ["verylongword", "x"]);
    }
}

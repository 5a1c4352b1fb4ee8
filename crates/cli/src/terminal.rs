//! Standard output and standard error for all commands. Control characters are escaped, because server responses
//! contain client-supplied text and even piped output may reach a terminal.

use std::fmt::Arguments;
use std::io::{self, Write as _};

use ostler_types::text::escape_lines;

pub use crate::page::PROSE_COLUMNS;
use crate::page::Page;

/// Replaces the macro of the standard library in this crate.
macro_rules! eprint {
    ($($argument:tt)*) => { $crate::terminal::print_error(format_args!($($argument)*)) };
}

/// Replaces the macro of the standard library in this crate.
macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($argument:tt)*) => { eprint!("{}\n", format_args!($($argument)*)) };
}

/// Prints text or JSON on standard output.
///
/// # Errors
/// Standard output cannot be written.
pub fn print(text: &str) -> io::Result<()> {
    write(&escape_lines(text))
}

/// Like [`print`], but wraps long lines at words on a terminal. JSON stays whole.
///
/// # Errors
/// Standard output cannot be written.
pub fn print_prose(text: &str) -> io::Result<()> {
    write(&Page::of_stdout().prose(&escape_lines(text)))
}

/// Prints on standard error, wrapped as by [`print_prose`]. A failure is ignored, because it cannot be reported
/// anywhere.
pub fn print_error(text: Arguments<'_>) {
    let _ = io::stderr().write_all(Page::of_stderr().prose(&escape_lines(&text.to_string())).as_bytes());
}

/// Like [`print_error`], for lines that must stay whole, such as those of a log.
pub(crate) fn print_error_unwrapped(text: &str) {
    let _ = io::stderr().write_all(escape_lines(text).as_bytes());
}

/// Prints a usage error if it needs wrapping, which clap does only for help. Returns whether it was printed.
pub fn print_if_too_wide(error: &clap::Error) -> bool {
    let text = error.render().to_string();
    let is_too_wide = error.use_stderr() && Page::of_stderr().prose(&text) != text;
    if is_too_wide {
        eprint!("{text}");
    }
    is_too_wide
}

/// Moves the cursor of standard error to the start of its line.
pub(crate) fn rewind_error_line() {
    let _ = io::stderr().write_all(b"\r");
}

/// Like [`print`], but keeps colour codes. The caller has escaped the text between them, as `Table` and `Text` do.
pub(crate) fn print_styled(text: &str) -> io::Result<()> {
    write(&escape_styled(text))
}

/// Escapes all control sequences except those that select a style: `ESC [`, numbers, `m`.
pub(crate) fn escape_styled(text: &str) -> String {
    let mut parts = text.split('\u{1b}');
    let mut escaped = escape_lines(parts.next().unwrap_or_default());
    for part in parts {
        let is_parameter = |c: char| c.is_ascii_digit() || c == ';';
        let is_style =
            part.strip_prefix('[').is_some_and(|rest| rest.trim_start_matches(is_parameter).starts_with('m'));
        escaped += if is_style { "\u{1b}" } else { r"\u{1b}" };
        escaped += &escape_lines(part);
    }
    escaped
}

fn write(escaped: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(escaped.as_bytes())?;
    stdout.flush()
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};

    use super::*;

    #[test]
    fn styled_text_keeps_only_its_colours() {
        let text = "\u{1b}[1;31ma\u{1b}[0m\n\u{1b}[2J\u{1b}]0;title\u{7}\u{9b}\r\u{1b}";
        let escaped = r"\u{1b}[2J\u{1b}]0;title\u{7}\u009b\r\u{1b}";
        assert_eq!(escape_styled(text), format!("\u{1b}[1;31ma\u{1b}[0m\n{escaped}"));
    }

    fn sources(path: &Path) -> Vec<PathBuf> {
        match path.read_dir() {
            Ok(entries) => entries.flat_map(|entry| sources(&entry.unwrap().path())).collect(),
            Err(_) => vec![path.to_owned()],
        }
    }

    #[test]
    fn commands_print_only_through_this_module() {
        // These escape by themselves: one writes data to pipes unchanged, the other moves the cursor.
        let own_escaping = ["terminal.rs", "shell/output.rs", "status/top.rs"];
        let files = sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"));
        assert!(files.len() > 50);
        for file in files.iter().filter(|file| !own_escaping.iter().any(|name| file.ends_with(name))) {
            for line in std::fs::read_to_string(file).unwrap().lines() {
                let prints =
                    ["::stdout()", "::stderr()", " print!(", " println!("].iter().any(|it| line.contains(it));
                let only_asks = line.contains(".is_terminal()") || line.contains("choice(&");
                assert!(!prints || only_asks, "{}: {line}", file.display());
            }
        }
    }
}

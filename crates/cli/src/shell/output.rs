//! Command output: zkCli-compatible text, or one JSON line per result.

use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, Write};

use anstream::{AutoStream, ColorChoice};
use clap::builder::styling::{AnsiColor, Style};
use ostler_types::text::{OneLine, escape_lines};
use serde::Serialize;

pub(super) const FAINT: Style = Style::new().dimmed();
pub(super) const PATH: Style = AnsiColor::Blue.on_default();
pub(super) const GOOD: Style = AnsiColor::Green.on_default();
pub(super) const BAD: Style = AnsiColor::Red.on_default();
pub(super) const ODD: Style = AnsiColor::Yellow.on_default();

/// A command result, printable as JSON (`Serialize`) or text.
pub(super) trait Report: Serialize {
    /// Writes the text form as complete lines.
    fn text(&self, out: &mut Text<'_>) -> io::Result<()>;
}

/// Standard output.
pub(super) struct Output {
    sink: BufWriter<io::Stdout>,
    pub(super) format: OutputFormat,
}

/// Output format and terminal capabilities.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OutputFormat {
    /// A line of JSON for each result, instead of text.
    pub(super) json: bool,
    pub(super) colours: bool,
    /// Whether control characters in znode data must be escaped.
    pub(super) is_terminal: bool,
}

impl OutputFormat {
    /// Detects the format. Colours are enabled on a terminal unless `NO_COLOR` or similar disables them.
    pub(super) fn of_stdout(json: bool) -> OutputFormat {
        let stdout = io::stdout();
        let colours = AutoStream::choice(&stdout) != ColorChoice::Never;
        OutputFormat { json, colours, is_terminal: stdout.is_terminal() }
    }

    fn write(self, report: &impl Report, sink: &mut dyn Write) -> io::Result<()> {
        let mut out = Text { sink, format: self };
        if self.json {
            serde_json::to_writer(&mut out, report)?;
            writeln!(out)
        } else {
            report.text(&mut out)
        }
    }

    /// Returns the text that [`Output::show`] would print.
    pub(super) fn render(self, report: &impl Report) -> String {
        let mut bytes = Vec::new();
        // Writing to a `Vec` cannot fail.
        let _ = self.write(report, &mut bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Output {
    pub(super) fn new(json: bool) -> Output {
        Output { sink: BufWriter::new(io::stdout()), format: OutputFormat::of_stdout(json) }
    }

    pub(super) fn show(&mut self, report: &impl Report) -> io::Result<()> {
        self.format.write(report, &mut self.sink)
    }

    /// For output that is not a report.
    pub(super) fn text(&mut self) -> Text<'_> {
        Text { sink: &mut self.sink, format: self.format }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

/// A writer that escapes control characters. Each write must consist of whole characters.
pub(super) struct Text<'a> {
    sink: &'a mut dyn Write,
    format: OutputFormat,
}

impl Text<'_> {
    /// Writes `text`, in `style` if colours are enabled.
    pub(super) fn paint(&mut self, style: Style, text: impl Display) -> io::Result<()> {
        let style = if self.format.colours { style } else { Style::new() };
        write!(self.sink, "{style}{}{style:#}", OneLine(text))
    }

    /// Writes a znode's data and a newline. The bytes are unchanged, except that control characters are escaped on a
    /// terminal.
    pub(super) fn data(&mut self, data: &[u8]) -> io::Result<()> {
        if self.format.is_terminal {
            self.write_all(data)?;
            return writeln!(self);
        }
        self.sink.write_all(data)?;
        self.sink.write_all(b"\n")
    }
}

impl Write for Text<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sink.write_all(escape_lines(&String::from_utf8_lossy(bytes)).as_bytes())?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Serialize)]
    struct Found(&'static str);

    impl Report for Found {
        fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
            out.paint(PATH, "name")?;
            write!(out, " ")?;
            out.data(self.0.as_bytes())
        }
    }

    #[test]
    fn colours_and_escapes_are_for_terminals() {
        let bell = Found("a\u{7}\tb\u{1b}[2J");
        assert_eq!(OutputFormat::default().render(&bell), "name a\u{7}\tb\u{1b}[2J\n");
        let terminal = OutputFormat { json: false, colours: true, is_terminal: true };
        assert_eq!(terminal.render(&bell), "\u{1b}[34mname\u{1b}[0m a\\u{7}\tb\\u{1b}[2J\n");
    }

    #[test]
    fn json_keeps_its_meaning_without_control_characters() {
        let text = "\u{1b}\u{7f}\u{9b}é";
        let json = OutputFormat { json: true, ..OutputFormat::default() }.render(&Found(text));
        assert!(!json.trim_end().contains(char::is_control), "{json:?}");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
    }
}

//! Logging to standard error, one line per event, as text or JSON.
//!
//! A dedicated thread writes the log, so that a slow reader does not block the server. When its queue is full, lines
//! are dropped and their number is logged.

mod journal;
mod targets;

use std::fmt;
use std::io::{self, IsTerminal, Write};
use std::str::FromStr;
use std::sync::{Mutex, OnceLock};

use ostler_types::text::{Escaper, escape_lines};
use tracing::level_filters::LevelFilter;
use tracing_appender::non_blocking::{ErrorCounter, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{Layer, Registry, fmt as lines};

pub use self::journal::error_prefix;

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Time, level, module, message and `key=value` fields; in colour on a terminal.
    #[default]
    Text,
    /// One JSON object per line, with `timestamp`, `level`, `target`, `message` and the fields beside them.
    Json,
}

/// The log filter: a level, or levels by module as in `info,ostler_server=debug`.
#[derive(Clone, Debug, PartialEq)]
pub struct LogLevels {
    targets: Targets,
    text: String,
}

/// An error parsing [`LogLevels`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{item}` is not a level: expected off, error, warn, info, debug or trace, or module=level, separated by commas"
)]
pub struct BadLevel {
    item: String,
}

/// Logging is already initialized.
#[derive(Debug, thiserror::Error)]
#[error("the log cannot be started: {0}")]
pub struct AlreadyLogging(#[from] TryInitError);

impl FromStr for LogLevels {
    type Err = BadLevel;

    fn from_str(text: &str) -> Result<LogLevels, BadLevel> {
        let mut targets = Targets::new();
        // An alias replaces an earlier level of the same target, so specific modules are applied last.
        let mut items: Vec<&str> = text.split(',').map(str::trim).collect();
        items.sort_by_key(|item| {
            let module = item.split_once('=').map_or("", |(module, _)| module.trim());
            (!module.starts_with(targets::SERVER), module.len())
        });
        for item in items {
            let bad = || BadLevel { item: item.to_owned() };
            let (module, level) = match item.split_once('=') {
                None => (None, item),
                Some((module, level)) => (Some(module.trim()), level.trim()),
            };
            // LevelFilter also reads numbers and the empty text, which would hide mistakes.
            let named = !level.is_empty() && level.bytes().all(|byte| byte.is_ascii_alphabetic());
            let level: LevelFilter = level.parse().ok().filter(|_| named).ok_or_else(bad)?;
            targets = match module {
                None => targets.with_default(level),
                Some("") => return Err(bad()),
                Some(module) => {
                    let aliased = targets::aliased(module).into_iter().map(|alias| (alias, level));
                    targets.with_target(module, level).with_targets(aliased)
                }
            };
        }
        Ok(LogLevels { targets, text: text.to_owned() })
    }
}

impl fmt::Display for LogLevels {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Capacity of the queue in lines, a few megabytes. Further lines are dropped.
const QUEUE_LINES: usize = 16_384;

/// Counts the lines dropped by this process.
static DROPPED: OnceLock<ErrorCounter> = OnceLock::new();
/// Flushes the queue when dropped.
static WRITER: Mutex<Option<WorkerGuard>> = Mutex::new(None);

/// Initializes logging for this process. Call [`finish`] before the process exits.
///
/// # Errors
/// Logging is already initialized.
pub fn start(format: LogFormat, levels: &LogLevels) -> Result<(), AlreadyLogging> {
    let (writer, guard) = NonBlockingBuilder::default()
        .lossy(true)
        .buffered_lines_limit(QUEUE_LINES)
        .thread_name("ostler-logging")
        .finish(Output { to: io::stderr(), format, reported: 0 });
    let counter = writer.error_counter();
    let writer = journal::Prioritized::new(writer);
    let layer: Box<dyn Layer<Registry> + Send + Sync> = match format {
        LogFormat::Text => Box::new(
            lines::layer()
                .fmt_fields(EscapedFields)
                .with_ansi(io::stderr().is_terminal())
                .with_writer(writer),
        ),
        LogFormat::Json => Box::new(lines::layer().json().flatten_event(true).with_writer(writer)),
    };
    tracing_subscriber::registry().with(layer.with_filter(levels.targets.clone())).try_init()?;
    DROPPED.get_or_init(|| counter);
    *WRITER.lock().expect("nothing panics with it") = Some(guard);
    Ok(())
}

/// Flushes the queue, waiting at most a second, and stops logging.
pub fn finish() {
    crate::log_rate_limit::finish();
    drop(WRITER.lock().expect("nothing panics with it").take());
}

/// Formats the message and the fields of an event with control characters escaped. Clients' text can then neither forge a line nor
/// control a terminal.
struct EscapedFields;

impl<'w> FormatFields<'w> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, writer: Writer<'w>, fields: R) -> fmt::Result {
        DefaultFields::new().format_fields(Writer::new(&mut Escaper::one_line(writer)), fields)
    }
}

/// Writes to standard error and reports dropped lines.
struct Output<W> {
    to: W,
    format: LogFormat,
    /// Dropped lines already reported.
    reported: usize,
}

impl<W: Write> Write for Output<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let dropped = DROPPED.get().map_or(0, ErrorCounter::dropped_lines);
        if dropped > self.reported {
            // This warning goes through the queue too. If it is dropped, the next one counts it.
            tracing::warn!(
                lines = dropped - self.reported,
                "log lines were dropped: standard error is not being read fast enough"
            );
            self.reported = dropped;
        }
        match self.format {
            LogFormat::Text => self.to.write(bytes),
            // The JSON encoder leaves DEL and the C1 controls as they are. Each write is one whole line.
            LogFormat::Json => self
                .to
                .write_all(escape_lines(&String::from_utf8_lossy(bytes)).as_bytes())
                .map(|()| bytes.len()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

#[cfg(test)]
mod tests {
    use tracing::Level;

    use super::*;

    #[test]
    fn levels_are_general_or_by_module() {
        let levels: LogLevels = "warn, ostler_server=debug".parse().unwrap();
        assert!(levels.targets.would_enable("ostler_server::config", &Level::DEBUG));
        assert!(!levels.targets.would_enable("ostler_engine", &Level::INFO));
        assert!(levels.targets.would_enable("ostler_engine", &Level::WARN));
        let off: LogLevels = "OFF".parse().unwrap();
        assert!(!off.targets.would_enable("ostler_engine", &Level::ERROR));
    }

    #[test]
    fn ostler_server_selects_all_crates_of_the_server() {
        let levels: LogLevels = "warn,ostler_server::peers=error,ostler_server=debug".parse().unwrap();
        for target in ["ostler_server::run", "ostler_runtime::session_log", "ostler_admin::http"] {
            assert!(levels.targets.would_enable(target, &Level::DEBUG), "{target}");
        }
        assert!(!levels.targets.would_enable("ostler_peers::dialer", &Level::WARN));

        let levels: LogLevels = "ostler_server::tls::ends=debug,ostler_server::tls=warn".parse().unwrap();
        assert!(levels.targets.would_enable("ostler_platform::tls", &Level::DEBUG));

        let levels: LogLevels = "warn,ostler_server::events=debug".parse().unwrap();
        assert!(levels.targets.would_enable("ostler_runtime::session_log", &Level::DEBUG));
        assert!(!levels.targets.would_enable("ostler_runtime::audit", &Level::INFO));
    }

    #[test]
    fn control_characters_in_events_are_escaped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let layer =
            lines::layer().fmt_fields(EscapedFields).with_ansi(false).with_writer(file.reopen().unwrap());
        let text = "a\r\nforged\u{1b}]0;\u{7}\u{9b}";
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::warn!(path = %text, "user {text}");
        });
        let line = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(line.matches(r"a\r\nforged").count(), 2, "{line:?}");
        assert!(!line.trim_end().contains(char::is_control), "{line:?}");

        let mut json = Output { to: Vec::new(), format: LogFormat::Json, reported: 0 };
        json.write_all("{\"a\":\"\u{9b}\"}\n".as_bytes()).unwrap();
        assert_eq!(json.to, b"{\"a\":\"\\u009b\"}\n");
    }

    #[test]
    fn a_misspelt_level_is_not_a_module() {
        for (text, item) in
            [("debgu", "debgu"), ("", ""), ("info,", ""), ("=info", "=info"), ("a=b", "a=b"), ("3", "3")]
        {
            assert_eq!(text.parse::<LogLevels>(), Err(BadLevel { item: item.to_owned() }), "{text}");
        }
    }
}

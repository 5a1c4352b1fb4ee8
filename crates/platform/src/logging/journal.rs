//! Gives each line its priority if standard error leads to systemd's journal (sd-daemon(3)).

use std::io::{self, Write};

use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

/// Returns the start of an error's lines on standard error. It does not need the log to be started.
pub fn error_prefix() -> &'static str {
    if is_connected() { prefix(Level::ERROR) } else { "" }
}

#[derive(Clone)]
pub(super) struct Prioritized<W> {
    to: W,
    is_enabled: bool,
    prefix: &'static str,
}

impl<W> Prioritized<W> {
    pub(super) fn new(to: W) -> Prioritized<W> {
        Prioritized { to, is_enabled: is_connected(), prefix: "" }
    }
}

impl<W: Write + Clone> MakeWriter<'_> for Prioritized<W> {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Self {
        Prioritized { prefix: if self.is_enabled { prefix(*event.level()) } else { "" }, ..self.clone() }
    }
}

/// Each write is one whole line.
impl<W: Write> Write for Prioritized<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match self.prefix {
            "" => self.to.write(line),
            prefix => self.to.write_all(&[prefix.as_bytes(), line].concat()).map(|()| line.len()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// A process inherits the variable even if its output is redirected.
fn is_connected() -> bool {
    let own = rustix::fs::fstat(io::stderr()).map(|stream| format!("{}:{}", stream.st_dev, stream.st_ino));
    own.is_ok_and(|own| std::env::var("JOURNAL_STREAM") == Ok(own))
}

fn prefix(level: Level) -> &'static str {
    match level {
        Level::ERROR => "<3>",
        Level::WARN => "<4>",
        Level::INFO => "<6>",
        _ => "<7>",
    }
}

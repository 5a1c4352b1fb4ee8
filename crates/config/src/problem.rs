//! Configuration errors and warnings.

use std::{fmt, io};

/// Maximum number of problems listed. A file with more is probably not a configuration, so the rest are only counted.
pub(crate) const MAX_PROBLEMS_SHOWN: usize = 100;

/// An error loading a configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("cannot read the configuration file {from}: {error}")]
    Unreadable {
        /// Name of the file.
        from: String,
        /// The I/O error.
        error: io::Error,
    },
    /// The settings are invalid. Lists every problem found.
    #[error("{from}: {}", ProblemList(.problems))]
    Invalid {
        /// Name of the file or other source of the settings.
        from: String,
        /// In file order; never empty.
        problems: Vec<Problem>,
    },
}

/// One configuration error, with the expected value or the remedy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// Line in the file, from 1. Problems without a line sort last.
    line: Line,
    source: String,
    text: String,
}

/// A warning about a configuration that is accepted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    problem: Problem,
    is_harmful: bool,
}

/// A line number. `Whole` sorts after all numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Line {
    At(u32),
    Whole,
}

struct ProblemList<'a>(&'a [Problem]);

impl ConfigError {
    /// Returns the first problem without the invalid value, which may be a misplaced password.
    pub fn public_text(&self) -> String {
        let ConfigError::Invalid { problems, .. } = self else { return self.to_string() };
        let mut first = problems[0].clone();
        if let Some((name, rest)) = first.text.split_once('=').filter(|(name, _)| !name.contains(' '))
            && let Some((_, cause)) = rest.split_once(": ")
        {
            first.text = format!("{name}: {cause}");
        }
        first.to_string()
    }
}

impl Problem {
    pub fn new(source: &str, line: Option<u32>, text: String) -> Problem {
        Problem { line: line.map_or(Line::Whole, Line::At), source: source.to_owned(), text }
    }
}

impl Note {
    pub fn new(source: &str, line: Option<u32>, text: String) -> Note {
        Note { problem: Problem::new(source, line, text), is_harmful: false }
    }

    /// Whether this is about a line that ZooKeeper ignores, and that [harms](crate::Difference::is_harmful) its clients.
    pub fn is_harmful(&self) -> bool {
        self.is_harmful
    }

    pub(crate) fn harmful(self, is_harmful: bool) -> Note {
        Note { is_harmful, ..self }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Line::At(line) => write!(f, "{}:{line}: {}", self.source, self.text),
            Line::Whole => write!(f, "{}: {}", self.source, self.text),
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.problem.fmt(f)
    }
}

impl fmt::Display for ProblemList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.len() {
            1 => write!(f, "1 problem")?,
            n => write!(f, "{n} problems")?,
        }
        let (shown, more) = self.0.split_at(self.0.len().min(MAX_PROBLEMS_SHOWN));
        shown.iter().try_for_each(|problem| write!(f, "\n  {problem}"))?;
        if !more.is_empty() {
            write!(f, "\n  ... and {} more", more.len())?;
        }
        Ok(())
    }
}

pub(crate) fn one_problem(source: &str, text: String) -> ConfigError {
    ConfigError::Invalid { from: source.to_owned(), problems: vec![Problem::new(source, None, text)] }
}

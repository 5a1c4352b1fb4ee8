//! The error of a migration step.

use std::fmt;

/// A message for the operator. Errors are stored and sent to other hosts, and all have the same effect: the step fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(pub String);

pub type Result<T> = std::result::Result<T, Error>;

impl<E: std::error::Error> From<E> for Error {
    fn from(error: E) -> Error {
        Error(error.to_string())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns a formatted [`Error`] from the enclosing function.
macro_rules! bail {
    ($($argument:tt)*) => { return Err($crate::error::Error(format!($($argument)*))) };
}
pub(crate) use bail;

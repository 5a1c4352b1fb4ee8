//! `--auth-file`: whom a command acts as, out of the sight of shell histories and lists of processes.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::text_file;

/// Why there is no identity.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthFileError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{}: the first line is not USER:PASSWORD", .0.display())]
    NoIdentity(PathBuf),
}

/// USER:PASSWORD of the digest scheme, the first line of `file` if there is one to be read.
pub(crate) fn identity(file: Option<&Path>) -> Result<Option<String>, AuthFileError> {
    let Some(path) = file else { return Ok(None) };
    let text = text_file::read(path)
        .map_err(|source| AuthFileError::Unreadable { path: path.to_owned(), source })?;
    match text.lines().next() {
        Some(line) if line.contains(':') => Ok(Some(line.to_owned())),
        _ => Err(AuthFileError::NoIdentity(path.to_owned())),
    }
}

/// Why somebody is not the super user. A server takes any password, and says no only afterwards.
#[derive(Clone, Copy, Debug)]
pub(crate) enum NotSuper {
    NoIdentity,
    OtherIdentity,
}

impl NotSuper {
    /// Of somebody who has this identity, or none.
    pub(crate) fn with<T>(identities: impl IntoIterator<Item = T>) -> NotSuper {
        match identities.into_iter().next() {
            Some(_) => NotSuper::OtherIdentity,
            None => NotSuper::NoIdentity,
        }
    }
}

impl fmt::Display for NotSuper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NotSuper::NoIdentity => "give the super user's USER:PASSWORD with --auth-file. ",
            NotSuper::OtherIdentity => {
                "the USER:PASSWORD given is not the super user's: the name or the password is wrong. "
            }
        })?;
        f.write_str(
            "A server without a configuration file that serves its own machine only keeps it in super.txt in its data \
             directory; the configuration of others names the super user with DigestAuthenticationProvider.superDigest \
             (docs/manual/operations.md)",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_is_who_it_is() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let with = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            identity(Some(file.path())).map_err(|error| error.to_string())
        };
        for text in ["u:p w ", "u:p w \r\nmore", "\u{feff}u:p w \n"] {
            assert_eq!(with(text).unwrap().unwrap(), "u:p w ", "{text:?}");
        }
        assert!(with("\nu:p").unwrap_err().ends_with("the first line is not USER:PASSWORD"));
    }
}

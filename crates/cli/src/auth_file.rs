//! `--auth-file`: reads credentials from a file, which keeps them out of shell history and process lists.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::text_file;

/// Error from reading an auth file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthFileError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{}: the first line is not USER:PASSWORD", .0.display())]
    NoIdentity(PathBuf),
}

/// Returns the digest credentials (USER:PASSWORD) from the first line of `file`, if a file is given.
pub(crate) fn identity(file: Option<&Path>) -> Result<Option<String>, AuthFileError> {
    let Some(path) = file else { return Ok(None) };
    let text = text_file::read(path)
        .map_err(|source| AuthFileError::Unreadable { path: path.to_owned(), source })?;
    let line = text.split(['\r', '\n']).next().filter(|line| line.contains(':'));
    let line = line.ok_or_else(|| AuthFileError::NoIdentity(path.to_owned()))?;
    // Servers accept any password, so nothing else would name this cause.
    if line.trim() != line {
        eprintln!(
            "warning: {}: the white space around USER:PASSWORD counts as a part of it; remove it unless it is one",
            path.display()
        );
    }
    Ok(Some(line.to_owned()))
}

/// Reason for a failed super user check. Servers accept any password in `addAuth` and only deny the later request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SuperUserDenial {
    NoIdentity,
    OtherIdentity,
}

impl SuperUserDenial {
    /// Selects the reason by whether any credentials were supplied.
    pub(crate) fn with<T>(identities: impl IntoIterator<Item = T>) -> SuperUserDenial {
        match identities.into_iter().next() {
            Some(_) => SuperUserDenial::OtherIdentity,
            None => SuperUserDenial::NoIdentity,
        }
    }

    /// Returns the reason as a sentence that follows another remedy.
    pub(crate) fn otherwise(self) -> String {
        match self {
            SuperUserDenial::NoIdentity => format!("Otherwise {self}"),
            SuperUserDenial::OtherIdentity => format!("Note: {self}"),
        }
    }
}

impl fmt::Display for SuperUserDenial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            SuperUserDenial::NoIdentity => "use --auth-file with the super user's USER:PASSWORD. ",
            SuperUserDenial::OtherIdentity => {
                "the credentials are not the super user's (wrong user name or password). "
            }
        })?;
        f.write_str(
            "A loopback-only server started without a configuration file stores the credentials in super.txt in \
             its data directory; other servers define the super user with DigestAuthenticationProvider.superDigest \
             (docs/manual/security.md)",
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_come_from_the_first_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let with = |text: &str| {
            std::fs::write(file.path(), text).unwrap();
            identity(Some(file.path())).map_err(|error| error.to_string())
        };
        for text in ["u:p w ", "u:p w \r", "u:p w \r\nmore", "\u{feff}u:p w \n"] {
            assert_eq!(with(text).unwrap().unwrap(), "u:p w ", "{text:?}");
        }
        assert!(with("\nu:p").unwrap_err().ends_with("the first line is not USER:PASSWORD"));
    }
}

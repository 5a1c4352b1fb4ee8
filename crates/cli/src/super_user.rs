//! `ostler super-user`: creates the super user's credentials file and prints the matching `zoo.cfg` setting.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use sha1::{Digest as _, Sha1};

use crate::auth_file;
use crate::random_text::random_text;

/// The setting that names the super user.
pub(crate) const SUPER_DIGEST: &str = "DigestAuthenticationProvider.superDigest";

/// Create super user credentials and their zoo.cfg line
///
/// If FILE exists, its credentials are used. Otherwise it is created, readable only by its owner, with the user `super`
/// and a random password. Pass the file to other commands with --auth-file.
#[derive(Args, Clone, Debug)]
pub struct SuperUserArgs {
    /// File with USER:PASSWORD in its first line
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

/// Prints the line; see [`SuperUserArgs`].
///
/// Exit status 0: success; 1: the file cannot be read or created.
pub fn run(SuperUserArgs { file }: &SuperUserArgs) -> ExitCode {
    let digest = match file.exists() {
        true => auth_file::identity(Some(file))
            .map(|identity| digest(&identity.unwrap_or_default()))
            .map_err(|error| error.to_string()),
        false => make(file).map_err(|error| format!("cannot create {}: {error}", file.display())),
    };
    let printed = digest.and_then(|digest| {
        crate::terminal::print(&format!("{SUPER_DIGEST}={digest}\n"))
            .map_err(|error| format!("cannot write the result: {error}"))
    });
    match printed {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Writes new credentials to `file` in `--auth-file` format and returns their digest for the configuration.
pub(crate) fn make(file: &Path) -> io::Result<String> {
    let identity = format!("super:{}", random_text()?);
    // Remove the leftover of an interrupted attempt.
    match std::fs::remove_file(file) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    writeln!(OpenOptions::new().write(true).create_new(true).mode(0o600).open(file)?, "{identity}")?;
    Ok(digest(&identity))
}

/// Computes the digest as ZooKeeper's `DigestAuthenticationProvider` does.
fn digest(identity: &str) -> String {
    let user = identity.split(':').next().unwrap_or_default();
    format!("{user}:{}", STANDARD.encode(Sha1::digest(identity)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_is_zookeepers() {
        assert_eq!(digest("user:pass"), "user:smGaoVKd/cQkjm7b88GyorAUz20=");
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("super.txt");
        let first = make(&file).unwrap();
        let second = make(&file).unwrap();
        assert_ne!(first, second);
        assert_eq!(second, digest(std::fs::read_to_string(&file).unwrap().trim_end()));
    }
}

//! The super user of a server without a configuration file. Any user who can read the data directory already has full
//! access, so the password is stored there in a file that only its owner can read.

use std::fs::OpenOptions;
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use ostler_config::{ServerConfig, SuperDigest};
use ostler_tree::acl::digest_auth_id;

/// Name of the password file in `dataDir`, in the format of `--auth-file`.
const FILE: &str = "super.txt";
/// Maximum number of bytes read from the file.
const MAX_BYTES: u64 = 4096;

/// Configures the super user from the data directory, if enabled and the server is only reachable locally. Returns the
/// password file.
pub(crate) fn configure(config: &mut ServerConfig, is_local: bool) -> Option<PathBuf> {
    if !config.auth.owner_is_super || !is_local {
        return None;
    }
    let digest = config.auth.digest.as_mut()?;
    let file = config.data.data_dir.join(FILE);
    match identity(&file) {
        Ok(identity) => {
            digest.super_digest = SuperDigest::new(&digest_auth_id(&identity).id);
            Some(file)
        }
        Err(error) => {
            tracing::warn!(file = %file.display(), %error, "the super user is disabled: cannot use its password file");
            None
        }
    }
}

/// Reads USER:PASSWORD from `file`, creating the file if it does not exist.
fn identity(file: &Path) -> io::Result<String> {
    let opened = match OpenOptions::new().read(true).open(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return create_file(file),
        opened => opened?,
    };
    if opened.metadata()?.mode() & 0o077 != 0 {
        let text = "the file is accessible to other users; run chmod 600 on it, or remove it, and restart";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    let mut bytes = Vec::new();
    opened.take(MAX_BYTES).read_to_end(&mut bytes)?;
    match ostler_values::text::decode_strictly(&bytes)?.lines().next() {
        Some(line) if line.contains(':') => Ok(line.to_owned()),
        _ => Err(io::Error::new(io::ErrorKind::InvalidData, "its first line is not USER:PASSWORD")),
    }
}

/// Creates the file atomically, because a truncated password would be weak.
fn create_file(file: &Path) -> io::Result<String> {
    let mut secret = [0; 16];
    getrandom::fill(&mut secret).expect("the operating system has random numbers");
    let identity = format!("super:{:032x}", u128::from_be_bytes(secret));
    let temporary = file.with_extension("tmp");
    match std::fs::remove_file(&temporary) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut written = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&temporary)?;
    writeln!(written, "{identity}")?;
    written.sync_all()?;
    std::fs::rename(&temporary, file)?;
    Ok(identity)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use ostler_config::{Overrides, parse, standalone_default};

    use super::*;

    fn config(dir: &Path) -> ServerConfig {
        let overrides = Overrides { data_dir: Some(dir.to_owned()), ..Overrides::default() };
        standalone_default(&overrides).unwrap().config
    }

    fn super_digest(config: &ServerConfig) -> Option<String> {
        Some(config.auth.digest.as_ref()?.super_digest.as_ref()?.all().join(","))
    }

    #[test]
    fn the_owner_of_the_data_is_the_super_user_and_stays_it() {
        let dir = tempfile::tempdir().unwrap();
        let mut first = config(dir.path());
        let file = configure(&mut first, true).unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let identity = std::fs::read_to_string(&file).unwrap();
        assert_eq!(super_digest(&first).unwrap(), digest_auth_id(identity.trim_end()).id);
        let mut second = config(dir.path());
        configure(&mut second, true).unwrap();
        assert_eq!(super_digest(&second), super_digest(&first));

        // Another user who can read it would be the super user too.
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).unwrap();
        let mut third = config(dir.path());
        assert_eq!((configure(&mut third, true), super_digest(&third)), (None, None));
    }

    #[test]
    fn no_super_user_with_remote_access_or_a_configuration_file() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(configure(&mut config(dir.path()), false), None);
        let text = format!("dataDir={}\nclientPort=2181", dir.path().display());
        let mut configured = parse("f", text.as_bytes(), &Overrides::default()).unwrap().config;
        assert_eq!(configure(&mut configured, true), None);
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}

//! The directory that holds a CA and the certificates it has issued:
//!
//! ```text
//! authority.pem                   CA key and certificate
//! servers/NAME/                   to be copied to that server
//!     keys.pem  trust.pem
//! clients/NAME/                   to be given to that client
//!     keys.pem  trust.pem         for ostler, kazoo, C, Go, ...
//!     keys.p12  trust.p12         for Java, with the password in password.txt
//!     client.properties           for ostler and zkCli
//! ```
//!
//! Server and client directories are created atomically, and files are replaced atomically.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use ostler_tls::{Authority, CertificateInfo, Issued, Secret, StoreFile};
use tempfile::NamedTempFile;
use time::OffsetDateTime;

use super::{CertificateError, DAY, Result};
use crate::random_text::random_text;

pub(crate) const AUTHORITY: &str = "authority.pem";
/// The certificates that `renew` has replaced. They stay valid, so `revoke` needs them.
const SUPERSEDED: &str = ".superseded";
/// The first certificate. Without it, a release before 0.6.0 may have replaced some that are not on record.
const FIRST: &str = ".first";
/// Key and certificate, in PEM.
pub(crate) const KEYS: &str = "keys.pem";
/// The CA certificate, in PEM.
pub(crate) const TRUST: &str = "trust.pem";
/// The revocation list.
pub(crate) const REVOKED: &str = "revoked.pem";
const JAVA_KEYS: &str = "keys.p12";
const JAVA_TRUST: &str = "trust.p12";
pub(crate) const JAVA_PASSWORD: &str = "password.txt";
/// The configuration file of ZooKeeper's clients.
pub(crate) const CLIENT_CONFIGURATION: &str = "client.properties";

const AUTHORITY_LIFETIME: Duration = Duration::from_secs(3652 * DAY.as_secs());

/// File modes: owner only, and world-readable.
const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Server,
    Client,
}

impl Role {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Role::Server => "server",
            Role::Client => "client",
        }
    }

    fn directory(self) -> &'static str {
        match self {
            Role::Server => "servers",
            Role::Client => "clients",
        }
    }
}

/// A server or a client, and its files.
#[derive(Clone, Debug)]
pub(crate) struct CertificateSet {
    pub(crate) role: Role,
    /// Name of its directory.
    pub(crate) name: String,
    pub(crate) dir: PathBuf,
    pub(crate) info: CertificateInfo,
}

impl CertificateSet {
    /// Whether all of its certificates are on record. One that was issued together with the authority is the first.
    pub(crate) fn is_complete(&self, authority: &CertificateInfo) -> bool {
        let mut known = self.stores().into_iter().flat_map(|store| store.certificates().unwrap_or_default());
        self.dir.join(FIRST).exists()
            || known.any(|it| it.begins <= authority.begins + Duration::from_secs(1))
    }

    /// Returns the files with its present and its earlier certificates.
    fn stores(&self) -> Vec<StoreFile> {
        [KEYS, SUPERSEDED]
            .into_iter()
            .map(|name| self.dir.join(name))
            .filter(|file| file.exists())
            .map(StoreFile::new)
            .collect()
    }
}

/// A directory with a CA and its certificates.
#[derive(Clone, Debug)]
pub(crate) struct CaDirectory {
    /// Absolute, because it appears in printed commands.
    dir: PathBuf,
}

impl CaDirectory {
    pub(crate) fn new(dir: &Path) -> Result<CaDirectory> {
        let absolute = std::path::absolute(dir);
        let dir = absolute.map_err(|source| CertificateError::Read { path: dir.to_owned(), source })?;
        Ok(CaDirectory { dir })
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    pub(crate) fn authority_file(&self) -> PathBuf {
        self.dir.join(AUTHORITY)
    }

    /// Loads the CA, which must exist.
    pub(crate) fn authority(&self) -> Result<Authority> {
        let file = self.authority_file();
        if !file.exists() {
            return Err(CertificateError::NoAuthority { dir: self.dir.clone() });
        }
        Ok(Authority::load(&StoreFile::new(file))?)
    }

    /// Loads the CA, or creates one if the directory has no certificates yet.
    pub(crate) fn authority_or_new(&self) -> Result<Authority> {
        let file = self.authority_file();
        let is_new =
            !file.exists() && self.sets(Role::Server)?.is_empty() && self.sets(Role::Client)?.is_empty();
        if !is_new {
            return self.authority();
        }
        // The timestamp keeps CA names unique; equal names would be confused during verification.
        let now = OffsetDateTime::from(SystemTime::now());
        let (hour, minute, second) = now.to_hms();
        let name = format!("ZooKeeper authority {} {hour:02}:{minute:02}:{second:02}", now.date());
        let authority = Authority::new(&name, AUTHORITY_LIFETIME)?;
        make_directory(&self.dir)?;
        let new = written(&self.dir, authority.issued().pem().reveal().as_bytes(), PRIVATE);
        let kept = new.and_then(|new| new.persist_noclobber(&file).map_err(|error| error.error));
        kept.map_err(|source| CertificateError::Write { path: file, source })?;
        Ok(authority)
    }

    /// All servers or all clients, by name.
    pub(crate) fn sets(&self, role: Role) -> Result<Vec<CertificateSet>> {
        let parent = self.dir.join(role.directory());
        let failed = |source| CertificateError::Read { path: parent.clone(), source };
        let entries = match fs::read_dir(&parent) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(failed)?,
        };
        let mut names = Vec::new();
        for entry in entries {
            // Hidden directories are incomplete.
            names.extend(
                entry.map_err(failed)?.file_name().into_string().ok().filter(|name| !name.starts_with('.')),
            );
        }
        names.sort();
        names.into_iter().map(|name| self.set(role, name)).collect()
    }

    /// Adds certificates to the revocation list, and returns its path.
    pub(crate) fn revoke(&self, authority: &Authority, sets: &[CertificateSet]) -> Result<PathBuf> {
        // Another run would drop these entries.
        let lock = std::fs::File::open(&self.dir).and_then(|dir| dir.lock().map(|()| dir));
        let _lock = lock.map_err(|source| CertificateError::Read { path: self.dir.clone(), source })?;
        let (file, stores) = (self.dir.join(REVOKED), sets.iter().flat_map(CertificateSet::stores));
        let list = authority.revoke(&Vec::from_iter(stores), file.exists().then_some(&*file))?;
        replace(&file, list.as_bytes(), PUBLIC).map(|()| file)
    }

    fn set(&self, role: Role, name: String) -> Result<CertificateSet> {
        let dir = self.dir_of(role, &name);
        let file = dir.join(KEYS);
        let certificates = StoreFile::new(&file).certificates()?;
        let no_certificate = || CertificateError::Read { path: file, source: ErrorKind::InvalidData.into() };
        let info = certificates.into_iter().next().ok_or_else(no_certificate)?;
        Ok(CertificateSet { role, name, dir, info })
    }

    fn dir_of(&self, role: Role, name: &str) -> PathBuf {
        self.dir.join(role.directory()).join(name)
    }

    /// Fails if `name` already has a certificate.
    pub(crate) fn must_be_new(&self, role: Role, name: &str) -> Result<()> {
        let dir = self.dir_of(role, name);
        if dir.exists() { Err(CertificateError::Exists(dir)) } else { Ok(()) }
    }

    /// Issues a server certificate for `names` and creates its directory.
    pub(crate) fn add_server(
        &self,
        authority: &Authority,
        names: &[String],
        lifetime: Duration,
    ) -> Result<CertificateSet> {
        let issued = authority.server(names, lifetime)?;
        self.add(Role::Server, &names[0], &issued, authority, Vec::new())
    }

    /// Issues a client certificate and creates its directory.
    pub(crate) fn add_client(
        &self,
        authority: &Authority,
        name: &str,
        lifetime: Duration,
    ) -> Result<CertificateSet> {
        let issued = authority.client(name, lifetime)?;
        let dir = self.dir_of(Role::Client, name);
        let password =
            random_text().map_err(|source| CertificateError::Write { path: dir.clone(), source })?;
        let password = Secret::new(password);
        let more = vec![
            (JAVA_KEYS, issued.pkcs12(&password)?, PRIVATE),
            (JAVA_TRUST, authority.trust_pkcs12(&password)?, PUBLIC),
            (JAVA_PASSWORD, format!("{}\n", password.reveal()).into_bytes(), PRIVATE),
            (CLIENT_CONFIGURATION, client_configuration().into_bytes(), PUBLIC),
        ];
        self.add(Role::Client, name, &issued, authority, more)
    }

    fn add(
        &self,
        role: Role,
        name: &str,
        issued: &Issued,
        authority: &Authority,
        more: Vec<(&str, Vec<u8>, u32)>,
    ) -> Result<CertificateSet> {
        let dir = self.dir_of(role, name);
        let parent = self.dir.join(role.directory());
        make_directory(&parent)?;
        let mut files = vec![
            (KEYS, issued.pem().reveal().as_bytes().to_vec(), PRIVATE),
            (TRUST, authority.trust_pem().into_bytes(), PUBLIC),
            (FIRST, issued.certificate_pem().into_bytes(), PUBLIC),
        ];
        files.extend(more);
        let make = || -> io::Result<()> {
            let private = Permissions::from_mode(0o700);
            let new = tempfile::Builder::new().prefix(".new-").permissions(private).tempdir_in(&parent)?;
            for (name, bytes, mode) in &files {
                written(new.path(), bytes, *mode)?.persist_noclobber(new.path().join(name))?;
            }
            // Fails if the directory was created concurrently.
            fs::rename(new.path(), &dir)?;
            let _ = new.keep();
            Ok(())
        };
        make().map_err(|source| CertificateError::Write { path: dir.clone(), source })?;
        Ok(CertificateSet { role, name: name.to_owned(), dir, info: issued.info()? })
    }

    /// Replaces key and certificate of a server or a client.
    pub(crate) fn renew(
        &self,
        authority: &Authority,
        set: &CertificateSet,
        lifetime: Duration,
    ) -> Result<CertificateSet> {
        let issued = match (set.role, set.info.names.as_slice()) {
            (Role::Server, names) => authority.server(names, lifetime)?,
            (Role::Client, names) => authority.client(names.first().unwrap_or(&set.name), lifetime)?,
        };
        replace(&set.dir.join(SUPERSEDED), authority.issued_pem(&set.stores())?.as_bytes(), PUBLIC)?;
        let java_keys = set.dir.join(JAVA_KEYS);
        if java_keys.exists() {
            let file = set.dir.join(JAVA_PASSWORD);
            let password = ostler_values::file::read_to_string(&file);
            let password = password.map_err(|source| CertificateError::Read { path: file, source })?;
            replace(&java_keys, &issued.pkcs12(&Secret::new(password.trim_end()))?, PRIVATE)?;
        }
        replace(&set.dir.join(KEYS), issued.pem().reveal().as_bytes(), PRIVATE)?;
        Ok(CertificateSet { info: issued.info()?, ..set.clone() })
    }
}

/// Creates a directory with mode 0700 unless it exists.
fn make_directory(dir: &Path) -> Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|source| CertificateError::Write { path: dir.to_owned(), source })
}

/// Writes `bytes` to a new temporary file in `dir` and syncs it.
fn written(dir: &Path, bytes: &[u8], mode: u32) -> io::Result<NamedTempFile> {
    let mut file = NamedTempFile::new_in(dir)?;
    file.write_all(bytes)?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    file.as_file().sync_all()?;
    Ok(file)
}

fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<()> {
    let dir = path.parent().expect("it is a file in a directory");
    let new = written(dir, bytes, mode).and_then(|new| new.persist(path).map_err(|error| error.error));
    new.map(drop).map_err(|source| CertificateError::Write { path: path.to_owned(), source })
}

/// Renders the file for `--client-configuration` and zkCli's `-client-configuration`. Java infers a store's type from
/// its file name.
fn client_configuration() -> String {
    format!(
        "# Written by `ostler tls`. Paths are relative to this file (ostler) or to the working directory (Java).\n\
         zookeeper.client.secure=true\n\
         zookeeper.clientCnxnSocket=org.apache.zookeeper.ClientCnxnSocketNetty\n\
         zookeeper.ssl.keyStore.location={KEYS}\n\
         zookeeper.ssl.trustStore.location={TRUST}\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        path.metadata().unwrap().permissions().mode() & 0o777
    }

    fn folder(dir: &tempfile::TempDir) -> (CaDirectory, Authority) {
        let folder = CaDirectory::new(&dir.path().join("tls")).unwrap();
        let authority = folder.authority_or_new().unwrap();
        (folder, authority)
    }

    #[test]
    fn only_the_owner_reads_keys_and_passwords() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, authority) = folder(&dir);
        let server = folder.add_server(&authority, &["zk1".to_owned()], DAY).unwrap();
        let client = folder.add_client(&authority, "app", DAY).unwrap();
        for secret in [
            folder.authority_file(),
            server.dir.join(KEYS),
            client.dir.join(KEYS),
            client.dir.join(JAVA_KEYS),
            client.dir.join(JAVA_PASSWORD),
        ] {
            assert_eq!(mode(&secret), PRIVATE, "{}", secret.display());
        }
        assert_eq!((mode(&server.dir), mode(&server.dir.join(TRUST))), (0o700, PUBLIC));
    }

    #[test]
    fn existing_files_are_kept_and_renewal_keeps_the_names() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, authority) = folder(&dir);
        let names = ["zk1.example.com".to_owned(), "10.0.0.1".to_owned()];
        let first = folder.add_server(&authority, &names, DAY).unwrap();
        let keys = fs::read(first.dir.join(KEYS)).unwrap();
        assert!(matches!(folder.must_be_new(Role::Server, &names[0]), Err(CertificateError::Exists(_))));
        assert!(folder.add_server(&authority, &names, DAY).is_err());
        assert_eq!(fs::read(first.dir.join(KEYS)).unwrap(), keys);

        let again = folder.authority_or_new().unwrap();
        assert_eq!(again.trust_pem(), authority.trust_pem());
        folder.renew(&again, &first, 9 * DAY).unwrap();
        let renewed = folder.sets(Role::Server).unwrap().remove(0);
        assert_eq!(renewed.info.names, names);
        assert_eq!(renewed.info.subject, "CN=zk1.example.com");
        assert!(renewed.info.ends > first.info.ends + 7 * DAY);
        assert_ne!(fs::read(first.dir.join(KEYS)).unwrap(), keys);

        fs::remove_file(folder.authority_file()).unwrap();
        assert!(matches!(folder.authority_or_new(), Err(CertificateError::NoAuthority { .. })));
    }

    #[test]
    fn a_renewal_without_a_record_is_noticed() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, authority) = folder(&dir);
        let (set, own) =
            (folder.add_client(&authority, "app", DAY).unwrap(), authority.issued().info().unwrap());
        let older = CertificateInfo { begins: own.begins - DAY, ..own };
        assert!(set.is_complete(&older));
        fs::remove_file(set.dir.join(FIRST)).unwrap();
        assert!(!set.is_complete(&older) && set.is_complete(&set.info));
    }
}

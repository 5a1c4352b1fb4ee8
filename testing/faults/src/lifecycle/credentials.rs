//! The key store, trust store and quorum secret of each host, and the authorities that issue certificates.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use super::site::Site;
use super::step::Renewal;
use crate::Result;
use crate::isolation::run;
use crate::server::file;

/// Names of files beside a host's `zoo.cfg`.
pub const KEYS: &str = "keys.pem";
pub const TRUST: &str = "trust.pem";
pub const SECRET: &str = "quorum-secret";
const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
/// An address of RFC 5737, which no host has.
const OTHER_HOST: &str = "192.0.2.1";
/// A certificate for 0 days is valid during the second in which it was issued.
const EXPIRY: Duration = Duration::from_secs(1);

impl Site {
    /// Returns the certificate of an authority, which is created on first use.
    pub fn authority(&self, name: &str) -> Result<String> {
        let path = self.dir.join(format!("{name}.crt"));
        if !path.exists() {
            self.openssl(&format!(
                "req -x509 {NEW_KEY} -days 3650 -subj /CN={name} -keyout {name}.key -out {name}.crt"
            ))?;
        }
        read(&path)
    }

    /// Returns a new key store for a host.
    pub fn issue(&mut self, id: u8, authority: &str, renewal: Renewal) -> Result<String> {
        let own = self.host(id).server.address.ip().to_string();
        let ip = if renewal == Renewal::WrongHost { OTHER_HOST } else { &own };
        let usage = if renewal == Renewal::NoClientAuth { "serverAuth" } else { "serverAuth,clientAuth" };
        let days = if renewal == Renewal::Expired { 0 } else { 365 };
        let issuer = if renewal == Renewal::OtherCa { "other-ca" } else { authority };
        self.authority(issuer)?;
        self.openssl(&format!(
            "req {NEW_KEY} -subj /CN=server-{id} -addext subjectAltName=IP:{ip} -addext extendedKeyUsage={usage} \
             -keyout new.key -out new.csr"
        ))?;
        self.openssl(&format!(
            "x509 -req -in new.csr -copy_extensions copy -days {days} -CA {issuer}.crt -CAkey {issuer}.key -out new.crt"
        ))?;
        if renewal == Renewal::Expired {
            self.sleep(EXPIRY)?;
        }
        Ok(read(&self.dir.join("new.key"))? + &read(&self.dir.join("new.crt"))?)
    }

    /// Gives every host the same file.
    pub fn distribute(&self, name: &str, text: &str) -> Result<()> {
        self.all_hosts().try_for_each(|host| replace(&host.path(name), text))
    }

    fn openssl(&self, arguments: &str) -> Result<()> {
        let dir = self.dir.display().to_string();
        run("env", &["-C", &dir, "openssl"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>())
    }
}

/// Returns a line for a `quorum.secretFile`.
pub fn new_secret() -> String {
    format!("{:032x}{:032x}\n", fastrand::u128(..), fastrand::u128(..))
}

pub fn read(path: &Path) -> Result<String> {
    file(path, fs::read_to_string(path))
}

/// Replaces a file atomically, by one that only its owner can read.
pub fn replace(path: &Path, text: &str) -> Result<()> {
    let new = path.with_extension("new");
    file(&new, fs::write(&new, text))?;
    file(&new, fs::set_permissions(&new, Permissions::from_mode(0o600)))?;
    file(path, fs::rename(&new, path))
}

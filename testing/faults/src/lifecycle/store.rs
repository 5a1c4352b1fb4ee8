//! Checks the store to which production and the lab both write their scheduled backups.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use super::check::Check;
use super::membership::standalone_file;
use super::operator::Operator;
use super::step::Release;
use crate::Result;
use crate::server::{Server, file};
use crate::trees::{self, Tree};
use crate::workload::round::block_on;

/// The setting that names the store.
pub const STORE: &str = "ostler.backup.to";

/// After a restart, the store may stand still for a minute before another server takes over the archiving.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(180);
/// The pause between two attempts to restore.
const ARCHIVE_INTERVAL: Duration = Duration::from_secs(3);

/// The data and version of each persistent znode.
type Contents = BTreeMap<String, (Option<Vec<u8>>, i32)>;

impl Operator {
    /// Requires a folder of the store to restore exactly what this host serves. Its ensemble's clients must be resting.
    pub fn check_backup(&mut self, host: u8) -> Result<()> {
        let Some(store) = self.settings.get(STORE).cloned() else { return Ok(()) };
        if self.site.host(host).release == Release::Zookeeper {
            return Ok(());
        }
        let deadline = Instant::now() + ARCHIVE_TIMEOUT;
        loop {
            let served = contents(block_on(trees::compare(&[self.site.host(host).server.address], "/"))?);
            let mut folders: Vec<_> = file(store.as_ref(), fs::read_dir(&store))?.flatten().collect();
            folders.sort_by_key(|folder| folder.metadata().and_then(|it| it.modified()).ok());
            let mut results = String::new();
            for name in folders.iter().rev().map(|folder| folder.file_name().to_string_lossy().into_owned()) {
                let Some(restored) = self.restore_folder(host, &store, &name)? else {
                    results += &format!("\n{name} does not restore");
                    continue;
                };
                if restored == served {
                    return Ok(());
                }
                let lacks = served.iter().filter(|&(path, znode)| restored.get(path) != Some(znode)).count();
                let foreign = restored.keys().filter(|path| !served.contains_key(*path)).count();
                results +=
                    &format!("\n{name} lacks {lacks} of {} znodes, and has {foreign} others", served.len());
            }
            if Instant::now() > deadline {
                return Err(Check::Backup.broken(format!("no folder has the data of host {host}{results}")));
            }
            self.site.sleep(ARCHIVE_INTERVAL)?;
        }
    }

    /// Restores a folder, and reads the result from a standalone server on this host.
    fn restore_folder(&mut self, host: u8, store: &str, folder: &str) -> Result<Option<Contents>> {
        let (home, address) = (self.site.dir.join("restored"), self.site.host(host).standalone_address());
        if home.exists() {
            file(&home, fs::remove_dir_all(&home))?;
        }
        let options = &self.site.options;
        let mut server = Server::new(home, host, address, &options.binary, options.netns, None)?;
        let data = server.data().display().to_string();
        if !self.site.run(&["snapshot", "restore", store, "--cluster", folder, "--into", &data])?.succeeded {
            return Ok(None);
        }
        server.myid = 1;
        server.configure(&standalone_file(address))?;
        server.start()?;
        Ok(Some(contents(block_on(trees::compare(&[address], "/"))?)))
    }
}

fn contents(tree: Tree) -> Contents {
    let znodes = tree.into_iter().filter(|(path, (_, stat))| {
        !path.starts_with("/zookeeper") && stat.ephemeral_owner == Default::default()
    });
    znodes.map(|(path, (data, stat))| (path, (data, stat.version))).collect()
}

//! Keeps a takeover from applying a harmful line that ZooKeeper has ignored.

use ostler_config::Loaded;
use ostler_datadir::take_over;

use crate::error::{Result, bail};

/// Checks the configuration before a server's first start on ZooKeeper's data. Later starts only log such lines.
///
/// # Errors
/// Clients of ZooKeeper would lose the protection of ACLs, or meet a lower limit.
pub fn check_take_over(loaded: &Loaded) -> Result<()> {
    let harmful = loaded.notes.iter().filter(|note| note.is_harmful());
    let lines: String = harmful.map(|note| format!("\n  {note}")).collect();
    if !lines.is_empty() && take_over::is_pending(&loaded.config.data) {
        bail!(
            "ZooKeeper's data was not taken over, because these settings would change what its clients may do. If one \
             is intended, add it again after the takeover:{lines}"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_the_first_start_on_zookeepers_data_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let check = |lines: &str| {
            let (file, dir) = (root.path().join("zoo.cfg"), root.path().display());
            fs::write(&file, format!("dataDir={dir}\nclientPort=1\ntakeOverZooKeeper=true\n{lines}"))
                .unwrap();
            check_take_over(&ostler_config::read_file(&file, &Default::default()).unwrap())
        };
        let ignored = "zookeeper.skipACL=yes\njute.maxbuffer=65536";
        assert_eq!(check(ignored), Ok(()));
        fs::create_dir(root.path().join("version-2")).unwrap();
        fs::write(root.path().join("version-2/snapshot.0"), "").unwrap();
        let Err(refusal) = check(ignored) else { panic!("the takeover was allowed") };
        assert!(ignored.lines().all(|line| refusal.0.contains(line)), "{refusal}");
        assert_eq!(check("skipACL=yes\njute.maxbuffer=4000000"), Ok(()));
        fs::write(root.path().join("ostler.took-over"), "").unwrap();
        assert_eq!(check(ignored), Ok(()));
    }
}

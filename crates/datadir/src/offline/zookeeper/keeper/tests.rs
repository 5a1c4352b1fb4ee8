//! Tests on `crates/zkfiles/tests/golden/keeper`, which a test of that crate writes in Keeper's format.

use std::fs;
use std::path::{Path, PathBuf};

use ostler_engine::hash_secret;
use ostler_tree::State;
use ostler_types::SessionId;
use tempfile::TempDir;

use super::super::{ImportOptions, ImportReport, Origin, import_zookeeper};
use super::*;
use crate::error::{KeeperError, MigrationError};

const SNAPSHOT: &str = "snapshots/snapshot_50.bin.zstd";
const LOG: &str = "log/changelog_49_100048.bin.zstd";

/// Returns a copy that a test may corrupt.
fn copy() -> TempDir {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("../zkfiles/tests/golden/keeper");
    let copy = tempfile::tempdir().unwrap();
    for name in [SNAPSHOT, LOG] {
        let file = copy.path().join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::copy(golden.join(name), file).unwrap();
    }
    copy
}

fn read(dir: &TempDir, accept_loss: bool) -> Result<(State, Vec<String>), MigrationError> {
    let files = KeeperFiles::find(dir.path(), dir.path())?.expect("there are files");
    let replayed = replay(&files, accept_loss, &mut |_| {})?;
    assert!(accept_loss || replayed.digest_matches == Some(true));
    Ok((replayed.importer.finish(replayed.last)?.state, replayed.notes))
}

fn refused(dir: &TempDir) -> MigrationError {
    read(dir, false).map(drop).unwrap_err()
}

#[test]
fn a_keeper_tree_is_imported() {
    let (state, notes) = read(&copy(), false).unwrap();
    assert_eq!(notes, [""; 0]);
    let znode = state.lookup("/a/s-0000000007").unwrap();
    assert_eq!((znode.data(), znode.stat().czxid.0), (Some(&b"new"[..]), 41));
    let parent = state.lookup("/a").unwrap().stat();
    assert_eq!((parent.num_children, parent.cversion), (2, 2 * 8 - 2), "the next sequential one is number 8");
    assert!(state.lookup("/a/lost").is_none(), "it was never committed");
    assert!(state.lookup("/keeper").is_none(), "that is the server's own");
    assert_eq!(state.lookup("/a/e").unwrap().stat().ephemeral_owner, SessionId(11));
    let sessions: Vec<_> =
        state.sessions().map(|(id, row)| (id.0, row.timeout_ms, row.secret_hash)).collect();
    let secret = hash_secret(&[0; 16]);
    assert_eq!(sessions, [(11, 30_000, secret), (12, 30_000, secret)]);
}

#[test]
fn missing_files_of_keeper_are_noticed() {
    let dir = copy();
    let newer = dir.path().join("snapshots/snapshot_53_00ff.bin.zstd");
    fs::write(&newer, b"half").unwrap();
    let notes = read(&dir, false).unwrap().1;
    assert!(notes[0].starts_with("skipped "), "{notes:?}");
    fs::rename(&newer, newer.with_file_name("snapshot_54.bin")).unwrap();
    let error = refused(&dir);
    assert!(
        matches!(error, MigrationError::Keeper(KeeperError::LogTooShort { last: 53, needed: 54 })),
        "{error}"
    );
    fs::write(newer.with_file_name("tmp_snapshot_54.bin"), b"").unwrap();
    assert_eq!(read(&dir, false).unwrap().1, [""; 0], "Keeper was still writing it");

    fs::remove_file(dir.path().join(SNAPSHOT)).unwrap();
    let error = refused(&dir);
    assert!(matches!(error, MigrationError::Keeper(KeeperError::Gap { last: 0, next: 49, .. })), "{error}");
    assert!(read(&dir, true).unwrap().1[0].starts_with("ignored: "));

    let dir = copy();
    fs::remove_file(dir.path().join(LOG)).unwrap();
    let error = refused(&dir);
    assert!(matches!(error, MigrationError::NoLog(_)), "{error}");
}

fn import(from: &Path, into: PathBuf) -> Result<ImportReport, MigrationError> {
    let options = ImportOptions {
        data_dir: from.to_owned(),
        log_dir: None,
        into,
        into_log_dir: None,
        accept_loss: false,
    };
    import_zookeeper(&options, &mut |_| {})
}

#[test]
fn the_import_detects_the_kind_of_files() {
    let dir = copy();
    let report = import(dir.path(), dir.path().join("new")).unwrap();
    assert_eq!((report.origin, report.tree_digest_matches), (Origin::Keeper, Some(true)));
    assert_eq!((report.containers, report.ttls, report.ephemerals, report.sessions), (1, 1, 1, 2));
    assert!(report.to_string().contains("entry 53 of term 7"), "{report}");
    assert!(crate::offline::check(&dir.path().join("new"), &dir.path().join("new")).good);

    let error = import(dir.path(), dir.path().join("log/new")).unwrap_err();
    assert!(matches!(error, MigrationError::Source(_)), "{error}");
    fs::write(dir.path().join("log.1"), b"").unwrap();
    let error = import(dir.path(), dir.path().join("other")).unwrap_err();
    assert!(matches!(error, MigrationError::BothKinds(_)), "{error}");
}

//! Tests on the golden directories of `ostler-zkfiles`, recorded from real servers along with their contents.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use ostler_config::Overrides;
use ostler_engine::hash_secret;
use ostler_tree::State;
use ostler_types::{SessionId, Zxid};
use proptest::prelude::*;
use tempfile::TempDir;

use super::files::Files;
use super::replay::replay;
use super::*;
use crate::offline::new_data::NewDataError;
use crate::recovery::{self, RecoveryError};

const RECORDED: [&str; 5] = ["stopped", "killed", "old", "gzip", "snappy"];

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../zkfiles/tests/golden").join(name)
}

/// Returns a copy that a test may corrupt.
fn copy(name: &str) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    fs::create_dir(copy.path().join(VERSION_2)).unwrap();
    for file in fs::read_dir(golden(name).join(VERSION_2)).unwrap() {
        let file = file.unwrap();
        fs::copy(file.path(), copy.path().join(VERSION_2).join(file.file_name())).unwrap();
    }
    copy
}

fn quiet(_: fmt::Arguments<'_>) {}

fn read(dir: &Path, accept_loss: bool) -> Result<(State, replay::Replayed), MigrationError> {
    let files = Files::find(dir, dir)?.expect("there are files");
    let mut replayed = replay(&files, accept_loss, &|_| true, &mut quiet)?;
    let importer = std::mem::replace(&mut replayed.importer, ostler_tree::Importer::new(0));
    // With gaps the digest is expected to differ.
    assert!(accept_loss || replayed.digest_matches != Some(false));
    Ok((importer.finish(replayed.last)?.state, replayed))
}

/// The content of a state in the form of `expected.txt`, without its members.
fn listing(state: &State) -> Vec<String> {
    let mut lines = Vec::new();
    let shown = state.for_each_stored_znode(|znode| {
        let path = if znode.path.is_empty() { "/" } else { znode.path };
        if path == "/zookeeper/config" {
            return Ok(());
        }
        let found = state.lookup(path).unwrap();
        let stat = found.stat();
        let mut line = format!("{path} {} {} {} {}", stat.czxid.0, stat.mzxid.0, stat.ctime, stat.mtime);
        let ints = [stat.version, stat.cversion, stat.aversion];
        ints.iter().for_each(|int| write!(line, " {int}").unwrap());
        let (owner, children) = (stat.ephemeral_owner.0, stat.num_children);
        write!(line, " {owner} {} {children} {} ", stat.data_length, stat.pzxid.0).unwrap();
        match found.data() {
            None => line.push_str("null"),
            Some(data) => data.iter().fold(write!(line, "x"), |_, byte| write!(line, "{byte:02x}")).unwrap(),
        }
        let acl = found.acl().iter().map(|acl| format!("{}:{}:{}", acl.perms.0, acl.id.scheme, acl.id.id));
        write!(line, " {}", acl.collect::<Vec<_>>().join(",")).unwrap();
        lines.push(line);
        Ok::<(), ()>(())
    });
    shown.unwrap();
    lines.sort_unstable();
    lines
}

/// Id, timeout and password of a session.
type ExpectedSession = (SessionId, u32, [u8; 16]);

/// The sessions and znodes that the server had.
fn expected(name: &str) -> (Vec<ExpectedSession>, Vec<String>) {
    let text = fs::read_to_string(golden(name).join("expected.txt")).unwrap();
    let (sessions, mut znodes): (Vec<&str>, Vec<&str>) =
        text.lines().partition(|line| line.starts_with("session "));
    znodes.sort_unstable();
    let session = |line: &str| {
        let fields: Vec<&str> = line.split(' ').collect();
        let byte = |at: usize| u8::from_str_radix(&fields[3][2 * at..2 * at + 2], 16).unwrap();
        let password = std::array::from_fn(byte);
        (SessionId(fields[1].parse().unwrap()), fields[2].parse().unwrap(), password)
    };
    let mut sessions: Vec<_> = sessions.into_iter().map(session).collect();
    sessions.sort_unstable();
    (sessions, znodes.into_iter().map(str::to_owned).collect())
}

fn assert_as_recorded(name: &str, state: &State) {
    let (sessions, mut znodes) = expected(name);
    if name == "old" {
        // The recorded `/zookeeper` had no `config` child.
        for line in znodes.iter_mut().filter(|line| line.starts_with("/zookeeper 0 ")) {
            *line = line.replace("0 -1 0 0 0 1 0", "0 -2 0 0 0 2 0");
        }
    }
    assert_eq!(listing(state), znodes, "{name}");
    let found: Vec<_> = state.sessions().map(|(id, row)| (id, row.timeout_ms, row.secret_hash)).collect();
    let sessions: Vec<_> =
        sessions.iter().map(|&(id, timeout, password)| (id, timeout, hash_secret(&password))).collect();
    assert_eq!(found, sessions, "{name}");
}

#[test]
fn real_directories_are_what_their_servers_held() {
    for name in RECORDED {
        let (state, replayed) = read(&golden(name), false).unwrap();
        assert_as_recorded(name, &state);
        assert_eq!(replayed.notes, [""; 0], "{name}");
        // ZooKeeper 3.4 has no digests, and one server had them disabled.
        assert_eq!(replayed.digest_matches.is_some(), !["old", "gzip"].contains(&name), "{name}");
    }
}

#[test]
fn a_log_alone_will_do_if_it_has_everything() {
    for name in ["old", "stopped"] {
        let copy = copy(name);
        remove(&copy, "snapshot.");
        let (state, replayed) = read(copy.path(), false).unwrap();
        assert_as_recorded(name, &state);
        assert_eq!(replayed.snapshot, None);
    }
    let copy = copy("killed");
    remove(&copy, "snapshot.");
    assert!(matches!(read(copy.path(), false), Err(MigrationError::NoBeginning { .. })));
}

fn remove(copy: &TempDir, prefix: &str) {
    for file in fs::read_dir(copy.path().join(VERSION_2)).unwrap() {
        let file = file.unwrap();
        if file.file_name().to_str().unwrap().starts_with(prefix) {
            fs::remove_file(file.path()).unwrap();
        }
    }
}

#[test]
fn a_corrupt_snapshot_is_skipped_for_the_previous_one() {
    let copy = copy("stopped");
    let newest = copy.path().join(VERSION_2).join("snapshot.25");
    let mut bytes = fs::read(&newest).unwrap();
    bytes[1000] ^= 1;
    fs::write(&newest, &bytes).unwrap();
    let (state, replayed) = read(copy.path(), false).unwrap();
    assert_as_recorded("stopped", &state);
    assert_eq!(replayed.snapshot.as_deref(), Some("snapshot.0"));
    assert!(replayed.notes[0].contains("snapshot.25: the file is corrupt at byte"), "{:?}", replayed.notes);

    fs::remove_file(copy.path().join(VERSION_2).join("snapshot.0")).unwrap();
    let Err(error) = read(copy.path(), false) else { panic!("there is no good one") };
    assert!(matches!(error, MigrationError::NoUsableSnapshot(_)), "{error}");
}

#[test]
fn missing_files_are_noticed() {
    let refused = |copy: &TempDir| read(copy.path(), false).map(drop).unwrap_err();
    let copy = self::copy("stopped");
    remove(&copy, "snapshot.25");
    remove(&copy, "log.1");
    let error = refused(&copy);
    assert!(matches!(error, MigrationError::Gap { .. }), "{error}");
    assert!(read(copy.path(), true).unwrap().1.notes[0].starts_with("ignored: "));

    let copy = self::copy("killed");
    let logs = Files::find(copy.path(), copy.path()).unwrap().unwrap().logs;
    for (_, log) in &logs {
        // Only the header is left. The snapshot contains some of the later transactions.
        fs::File::options().write(true).open(log).unwrap().set_len(16).unwrap();
    }
    let error = refused(&copy);
    assert!(matches!(error, MigrationError::LogTooShort { .. }), "{error}");
    remove(&copy, "log.");
    let error = refused(&copy);
    assert!(matches!(error, MigrationError::NoLog(_)), "{error}");
}

#[test]
fn a_corrupt_snapshot_reveals_that_the_log_is_too_short() {
    let copy = copy("stopped");
    remove(&copy, "log.26");
    let newest = copy.path().join(VERSION_2).join("snapshot.2b");
    fs::write(&newest, b"ZKSN").unwrap();
    let error = read(copy.path(), false).map(drop).unwrap_err();
    assert!(matches!(error, MigrationError::LogTooShort { needed: Zxid(0x2b), .. }), "{error}");

    // Before the first transaction of an epoch there is nothing to miss.
    fs::rename(&newest, newest.with_file_name("snapshot.100000000")).unwrap();
    assert_eq!(read(copy.path(), false).unwrap().1.notes.len(), 1);
}

#[test]
fn a_log_that_ends_before_the_snapshot_causes_a_warning() {
    let copy = copy("old");
    remove(&copy, "log.20");
    assert_eq!(read(copy.path(), false).unwrap().1.notes, [""; 0], "the snapshot was the last that it did");
    remove(&copy, "log.15");
    let notes = read(copy.path(), false).unwrap().1.notes;
    assert!(notes[0].contains("this is an old log"), "{notes:?}");
}

#[test]
fn a_torn_end_is_normal_and_damage_before_it_is_not() {
    let copy = copy("stopped");
    let log = copy.path().join(VERSION_2).join("log.26");
    let bytes = fs::read(&log).unwrap();
    let end = bytes.iter().rposition(|&byte| byte != 0).unwrap();
    // The last transaction created /later.
    fs::write(&log, &bytes[..end - 3]).unwrap();
    let (state, replayed) = read(copy.path(), false).unwrap();
    assert!(state.lookup("/later").is_none() && state.lookup("/app").is_some());
    assert!(replayed.notes[0].contains("interrupted"), "{:?}", replayed.notes);

    let mut damaged = bytes.clone();
    damaged[end - 3] ^= 1;
    fs::write(&log, &damaged).unwrap();
    let error = read(copy.path(), false).map(drop).unwrap_err().to_string();
    assert!(
        error.contains("log.26: the file is corrupt at byte") && error.contains("truncate -s"),
        "{error}"
    );
}

fn import(from: &Path, into: &Path) -> Result<ImportReport, MigrationError> {
    import_with(from, into, false)
}

fn import_with(from: &Path, into: &Path, accept_loss: bool) -> Result<ImportReport, MigrationError> {
    let options = ImportOptions {
        data_dir: from.to_owned(),
        log_dir: None,
        into: into.to_owned(),
        // Another path to the same directory.
        into_log_dir: Some(into.join("..").join(into.file_name().unwrap())),
        accept_loss,
    };
    import_zookeeper(&options, &mut quiet)
}

fn export(from: &Path, into: &Path) -> ExportReport {
    let (data_dir, into) = (from.to_owned(), into.to_owned());
    let options = ExportOptions {
        data_log_dir: data_dir.clone(),
        data_dir,
        into,
        compare: Vec::new(),
        accept_loss: false,
    };
    export_zookeeper(&options, &mut quiet).unwrap()
}

#[test]
fn in_and_out_and_in_again_is_the_same() {
    let root = tempfile::tempdir().unwrap();
    let dir = |name: &str| root.path().join(name);
    let report = import(&golden("killed"), &dir("first")).unwrap();
    assert_eq!(report.tree_digest_matches, Some(true));
    assert!(crate::offline::check(&dir("first"), &dir("first")).good);
    let exported = export(&dir("first"), &dir("out"));
    assert_eq!(exported.completeness, crate::completeness::Completeness::Proven);
    let mode = std::os::unix::fs::MetadataExt::mode(&exported.snapshot.metadata().unwrap());
    assert_eq!(mode & 0o007, 0, "other users cannot read it");
    assert_eq!((&exported.zxid, &exported.tree_digest), (&report.zxid, &report.tree_digest));

    let error = import(&dir("out"), &dir("second")).unwrap_err();
    assert!(matches!(error, MigrationError::NoLog(_)), "{error}: it might be elsewhere");
    let (state, replayed) = read(&dir("out"), true).unwrap();
    assert_as_recorded("killed", &state);
    assert!(replayed.digest_matches.is_some());
}

#[test]
fn nothing_is_overwritten() {
    let root = copy("stopped");
    let into = root.path().join("new");
    // The files of an interrupted import.
    fs::create_dir_all(into.join("ostler.importing/ostler/half")).unwrap();
    import(root.path(), &into).unwrap();
    assert!(matches!(import(root.path(), &into), Err(MigrationError::NewData(NewDataError::Exists(_)))));
    assert!(matches!(import(root.path(), root.path()), Err(MigrationError::Source(_))));
    let below = root.path().join(VERSION_2).join("new");
    assert!(matches!(import(root.path(), &below), Err(MigrationError::Source(_))));
    let names: Vec<_> = fs::read_dir(&into).unwrap().map(|file| file.unwrap().file_name()).collect();
    assert_eq!(names, ["ostler"], "nothing is left beside it");
}

#[test]
fn no_server_starts_from_half_an_import() {
    let root = copy("stopped");
    let into = root.path().join("new");
    let overrides = Overrides { data_dir: Some(into.clone()), ..Overrides::default() };
    let config = ostler_config::standalone_default(&overrides).unwrap().config.data;
    let log = root.path().join(VERSION_2).join("log.26");
    let good = fs::read(&log).unwrap();
    fs::write(&log, b"no log").unwrap();
    assert!(matches!(import(root.path(), &into), Err(MigrationError::Log { .. })));
    assert!(matches!(recovery::open(&config), Err(RecoveryError::Unfinished(dir)) if dir == into));

    fs::write(&log, good).unwrap();
    let other = fs::File::open(&into).unwrap();
    other.lock().unwrap();
    assert!(matches!(import(root.path(), &into), Err(MigrationError::NewData(NewDataError::Busy(_)))));
    drop(other);
    import(root.path(), &into).unwrap();
    recovery::open(&config).unwrap();
}

#[test]
fn files_that_may_lack_writes_are_imported_only_if_the_loss_is_accepted() {
    let refused = |root: &Path, cause: &str| {
        let error = import(root, &root.join("new")).map(drop).unwrap_err().to_string();
        assert!(error.contains(cause) && error.contains("--accept-loss"), "{error}");
        let notes = import_with(root, &root.join("new"), true).unwrap().notes;
        assert!(notes.iter().any(|note| note.contains(cause)), "{notes:?}");
    };
    let open_log =
        |root: &Path| fs::File::options().append(true).open(root.join(VERSION_2).join("log.26")).unwrap();
    let [written, fenced, idle] = ["stopped"; 3].map(copy);
    open_log(written.path()).set_modified(SystemTime::now() + Duration::from_secs(60)).unwrap();
    refused(written.path(), "still running");
    write_fence(&fenced.path().join(VERSION_2)).unwrap();
    refused(fenced.path(), "fenced");
    if cfg!(target_os = "linux") {
        let _log = open_log(idle.path());
        refused(idle.path(), "still running");
    }
}

#[test]
fn an_export_holds_nothing_of_an_interrupted_one() {
    let root = tempfile::tempdir().unwrap();
    let dir = |name: &str| root.path().join(name);
    import(&golden("stopped"), &dir("data")).unwrap();
    fs::create_dir_all(dir("out").join("version-2.exporting")).unwrap();
    fs::write(dir("out").join("version-2.exporting/snapshot.ffff"), b"of another server").unwrap();
    let report = export(&dir("data"), &dir("out"));
    let files = fs::read_dir(dir("out").join(VERSION_2)).unwrap().map(|file| file.unwrap().path());
    assert_eq!(files.collect::<Vec<_>>(), [report.snapshot]);
}

#[test]
fn files_named_like_keepers_directories_are_ignored() {
    let root = copy("stopped");
    for name in ["log", "logs", "snapshots"] {
        fs::write(root.path().join(name), b"what somebody has kept").unwrap();
    }
    import(root.path(), &root.path().join("new")).unwrap();
}

#[test]
fn snapshots_and_logs_may_be_in_different_directories() {
    let root = copy("stopped");
    let dir = |name: &str| root.path().join(name);
    fs::create_dir_all(dir("logs").join(VERSION_2)).unwrap();
    for log in ["log.1", "log.26"] {
        fs::rename(dir(VERSION_2).join(log), dir("logs").join(VERSION_2).join(log)).unwrap();
    }
    let mut options = ImportOptions {
        data_dir: root.path().to_owned(),
        log_dir: None,
        into: dir("new"),
        into_log_dir: Some(dir("new-logs")),
        accept_loss: false,
    };
    assert!(matches!(import_zookeeper(&options, &mut quiet), Err(MigrationError::NoLog(_))));
    options.log_dir = Some(dir("logs"));
    assert_eq!(import_zookeeper(&options, &mut quiet).unwrap().tree_digest_matches, Some(true));
    assert!(crate::offline::check(&dir("new"), &dir("new-logs")).good);
    assert!(fs::read_dir(dir("new-logs").join("ostler")).unwrap().count() > 0);
}

/// The checksum of ZooKeeper's files.
fn adler32(bytes: &[u8]) -> u64 {
    let (low, high) = bytes.iter().fold((1, 0), |(low, high), &byte| {
        let low = (low + u64::from(byte)) % 65_521;
        (low, (high + low) % 65_521)
    });
    high << 16 | low
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, failure_persistence: None, ..ProptestConfig::default() })]

    /// Corrupts transaction contents but keeps the checksums valid.
    #[test]
    fn any_log_yields_a_valid_state_or_an_error(
        changes in prop::collection::vec((any::<prop::sample::Index>(), 0..60usize, any::<u8>()), 1..20),
    ) {
        let copy = copy("killed");
        let log = Files::find(copy.path(), copy.path()).unwrap().unwrap().logs.pop().unwrap().1;
        let mut bytes = fs::read(&log).unwrap();
        let mut records = Vec::new();
        let mut at = 16;
        while let length @ 1.. = u32::from_be_bytes(*bytes[at + 8..].first_chunk().unwrap()) as usize {
            records.push(at + 12..at + 12 + length);
            at += 12 + length + 1;
        }
        for (record, offset, byte) in changes {
            let payload = records[record.index(records.len())].clone();
            // Skip the header: a changed zxid would be reported as a gap.
            let at = payload.start + 28 + offset % (payload.len() - 28);
            bytes[at] = byte;
            let sum = adler32(&bytes[payload.clone()]);
            bytes[payload.start - 12..payload.start - 4].copy_from_slice(&sum.to_be_bytes());
        }
        fs::write(&log, &bytes).unwrap();
        if let Ok((state, _)) = read(copy.path(), true) {
            prop_assert_eq!((state.agreement_digest(), state.tree_digest()), state.recompute_digests());
        }
    }
}

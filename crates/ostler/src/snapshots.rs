//! `ostler snapshot`: saves, lists, inspects and restores backups.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use ostler_cli::restore_subtree::{BackupSubtree, BackupZnode, RestoreSubtreeArgs};
use ostler_server::backup::{Listing, StoreSettings};
use ostler_server::past::{self, GivenTime, Moment, PastError, PastOptions, PastZnode};
use ostler_server::{RestoreError, RestoreOptions};

use crate::commands::{Exit, make_data, print};

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    Save(ostler_cli::snapshot::SaveArgs),
    /// List the backups in a store written by servers with `ostler.backup.to`.
    ///
    /// S3 credentials are read from the environment (AWS_ACCESS_KEY_ID and so on), as on the servers.
    ///
    /// Exit status 0: backups found; 1: none found, or the store cannot be read.
    List(List),
    /// Restore a snapshot or backup into the data directory of a new cluster's first server.
    ///
    /// Accepts a file from `ostler snapshot save`, a server's .snap file, a snapshot of ZooKeeper, or a backup store. With a
    /// store, --at selects any point in time. Later writes are lost although clients may have seen them, so the zxid is advanced past any
    /// value they can have seen and all sessions expire, which makes clients reload their state.
    /// docs/manual/backup.md describes the steps for an ensemble.
    ///
    /// Exit status 0: success; 3: the backup or the new directory is unusable, and nothing was written.
    Restore(Restore),
    /// Restore one subtree on a running ensemble: data, ACLs, TTLs and sequence counters.
    ///
    /// Runs as a single transaction, which is not applied if the same znodes are modified concurrently. Other znodes
    /// and all sessions are unaffected. Ephemeral znodes are not restored. Requires the super user or, on a server's
    /// machine, root or the owner of the data directory. Review the diff with --dry-run first.
    ///
    /// Exit status 0: success; 1: not restored, or only partly with --in-parts (see the message); 3: the backup is
    /// unusable, and nothing was changed.
    RestoreSubtree(Box<RestoreSubtree>),
    /// Show a znode from a backup or, if it did not exist at that time, when it last existed.
    ///
    /// Exit status 0: success; 1: znode not found; 3: the store is unusable.
    Show(Show),
}

#[derive(Args, Debug)]
pub(crate) struct List {
    /// A directory, or s3://BUCKET/PREFIX.
    store: String,
    /// Print a line of JSON instead of text.
    #[arg(long)]
    json: bool,
}

/// Selects a point in time in a backup store.
#[derive(Args, Debug)]
pub(crate) struct PointInTimeArgs {
    /// Use the last state at or before this time, such as 2026-12-20T02:10Z, "2026-12-20 03:10:05+01:00" or "2h ago"
    /// (UTC if no zone is given). Without --at or --zxid, the newest state is used
    #[arg(long, value_name = "TIME")]
    at: Option<GivenTime>,
    /// Use the state after this transaction (hexadecimal zxid)
    #[arg(long, value_name = "ZXID", conflicts_with = "at", value_parser = past::hexadecimal)]
    zxid: Option<u64>,
    /// Cluster id from `snapshot list`. Needed if the store has several clusters, unless one has replaced the others
    #[arg(long, value_name = "ID", value_parser = past::hexadecimal)]
    cluster: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// Snapshot file, or backup store (a directory or s3://BUCKET/PREFIX).
    #[arg(value_name = "FILE|STORE")]
    from: String,
    #[command(flatten)]
    moment: PointInTimeArgs,
    /// The new dataDir. It must not hold data yet.
    #[arg(long, value_name = "NEWDIR", required_unless_present = "dry_run")]
    into: Option<PathBuf>,
    /// The new dataLogDir, if it differs from the new dataDir.
    #[arg(long, value_name = "NEWDIR")]
    into_log_dir: Option<PathBuf>,
    /// Read the backup and report the resulting state without writing anything.
    #[arg(long)]
    dry_run: bool,
    /// Let clients resume their sessions. Safe only if the old servers stopped accepting writes before the
    /// snapshot: otherwise clients would rely on writes that were lost.
    #[arg(long)]
    keep_sessions: bool,
    /// Print the result as a line of JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RestoreSubtree {
    /// Root of the subtree
    #[arg(value_parser = past::znode_path)]
    path: String,
    /// Backup store (a directory or s3://BUCKET/PREFIX), or snapshot file. With --zxid, also the dataDir of a server, which may be
    /// running
    #[arg(long, value_name = "STORE|FILE")]
    from: String,
    /// That server's dataLogDir, if it differs from its dataDir
    #[arg(long, value_name = "DIR")]
    from_log_dir: Option<PathBuf>,
    #[command(flatten)]
    moment: PointInTimeArgs,
    #[command(flatten)]
    servers: RestoreSubtreeArgs,
}

#[derive(Args, Debug)]
pub(crate) struct Show {
    /// Backup store (a directory or s3://BUCKET/PREFIX), or snapshot file.
    #[arg(value_name = "STORE|FILE")]
    store: String,
    /// Path of the znode.
    #[arg(default_value = "/", value_parser = past::znode_path)]
    path: String,
    #[command(flatten)]
    moment: PointInTimeArgs,
    /// Print the result as a line of JSON.
    #[arg(long)]
    json: bool,
}

impl PointInTimeArgs {
    fn of(&self, store: &str) -> PastOptions {
        if let Some(GivenTime { has_zone: false, ms }) = self.at {
            eprintln!("note: without a time zone, --at is in UTC: {}", past::Utc(ms));
        }
        let moment = Moment::new(self.at, self.zxid);
        PastOptions { store: store.to_owned(), cluster: self.cluster, moment }
    }
}

pub(crate) fn run(command: SnapshotCommand) -> ExitCode {
    match command {
        SnapshotCommand::Save(save) => ostler_cli::snapshot::save(&save, &verify),
        SnapshotCommand::List(list) => self::list(&list).into(),
        SnapshotCommand::Restore(restore) => self::restore(restore).into(),
        SnapshotCommand::RestoreSubtree(restore) => restore_subtree(&restore),
        SnapshotCommand::Show(show) => self::show(&show).into(),
    }
}

/// Verifies a snapshot file and returns its digest.
fn verify(file: &Path) -> Result<String, String> {
    let info = ostler_server::verify_snapshot(file).map_err(|error| error.to_string())?;
    Ok(format!("{:032x}", info.digest))
}

fn list(list: &List) -> Exit {
    let listing = match Listing::of(&list.store, &StoreSettings::from_env()) {
        Ok(listing) => listing,
        Err(error) => {
            eprintln!("ostler: {error}");
            return Exit::Failure;
        }
    };
    match print(&if list.json { listing.to_json() } else { listing.to_string() }) {
        Exit::Success if listing.clusters.is_empty() => Exit::Failure,
        printed => printed,
    }
}

fn restore(restore: Restore) -> Exit {
    let Restore { from, moment, into, into_log_dir, dry_run, keep_sessions, json } = restore;
    let past = moment.of(&from);
    if dry_run {
        return make_data(|on_progress| {
            let told = past::read_past(&past, on_progress)?.told;
            Ok::<_, PastError>((if json { told.to_json() } else { told.to_string() }, true))
        });
    }
    let into = into.expect("it is required");
    let options = RestoreOptions { file: from.into(), into, into_log_dir, keep_sessions };
    make_data(|on_progress| {
        let report = match past.is_single_snapshot() && past.moment == Moment::Newest {
            true => ostler_server::restore_snapshot(&options, on_progress)?,
            false => ostler_server::restore_past(&past, &options, on_progress)?,
        };
        Ok::<_, RestoreError>((if json { report.to_json() } else { report.to_string() }, true))
    })
}

fn restore_subtree(
    RestoreSubtree { path, from, from_log_dir, moment, servers }: &RestoreSubtree,
) -> ExitCode {
    let options = moment.of(from);
    let mut progress = ostler_cli::Progress::new();
    let mut tell = |text: std::fmt::Arguments<'_>| progress.at(|| text.to_string());
    let read = past::read_subtree(&options, from_log_dir.as_deref(), (path, servers.json), &mut tell);
    drop(progress);
    let (subtree, told) = match read {
        Ok(read) => read,
        Err(error) => {
            eprintln!("ostler: {error}");
            return Exit::DataUnusable.into();
        }
    };
    let then = BackupSubtree {
        path: path.clone(),
        znodes: subtree.znodes.into_iter().map(backup_znode).collect(),
        ephemerals: subtree.ephemerals,
        moment: told.to_string(),
        moment_json: told.to_json(),
    };
    ostler_cli::restore_subtree::restore_subtree(servers, &then)
}

fn backup_znode(PastZnode { path, data, acl, kind, stat, next_number }: PastZnode) -> BackupZnode {
    BackupZnode { path, data, acl, kind, stat, next_number }
}

fn show(Show { store, path, moment, json }: &Show) -> Exit {
    let options = moment.of(store);
    make_data(|on_progress| {
        let shown = past::show(&options, path, on_progress)?;
        Ok::<_, PastError>((if *json { shown.to_json() } else { shown.to_string() }, shown.znode.is_some()))
    })
}

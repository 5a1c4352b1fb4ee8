//! `ostler snapshot`: saving, looking into backups, and bringing back everything or one subtree.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use ostler_cli::put_back::{OldSubtree, OldZnode, PutBackArgs};
use ostler_server::backup::{Listing, StoreSettings};
use ostler_server::past::{self, GivenTime, Moment, PastError, PastOptions, PastZnode};
use ostler_server::{RestoreError, RestoreOptions};

use crate::commands::{Exit, make_data, print};

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    Save(ostler_cli::snapshot::SaveArgs),
    /// List the backups in a store, as servers with `ostler.backup.to` make them.
    ///
    /// Credentials for a bucket are taken from the environment, as the servers take them: AWS_ACCESS_KEY_ID and the like.
    ///
    /// Exit status 0: there are backups; 1: there are none, or the store cannot be read.
    List(List),
    /// Make a data directory from a snapshot or a backup: the first server of a new cluster.
    ///
    /// The snapshot is one that `ostler snapshot save` has written, or a .snap file of a server. From a store that servers back up
    /// to, any moment can be brought back with --at. What came after it is lost, and clients may have seen that. So the zxid goes
    /// on beyond all that they can have seen, and sessions end: their clients are told that they expired, and read everything
    /// anew. docs/manual/operations.md has the steps for an ensemble.
    ///
    /// Exit status 0: done; 3: the backup or the new directory cannot be used, and nothing was written.
    Restore(Restore),
    /// Make one subtree of running servers what it was: data, access control lists, times to live, numbers of sequential znodes.
    ///
    /// All in one transaction, and only if nobody changes the same znodes meanwhile. Other znodes and all sessions stay as they
    /// are. Ephemerals of then do not come back. Only the super user may. Look at the difference with --dry-run first.
    ///
    /// Exit status 0: done, or shown; 1: not done, or with --in-parts not all of it, as the message says; 3: the backup cannot be
    /// used, and nothing was changed.
    RestoreSubtree(Box<RestoreSubtree>),
    /// Show a znode as a backup has it; if it was not there, when it was there last.
    ///
    /// Exit status 0: shown; 1: there was no such znode; 3: the store cannot be used.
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

/// Which state of a store is wanted.
#[derive(Args, Debug)]
pub(crate) struct MomentArgs {
    /// The last state not later than this time, such as 2026-12-20T02:10Z or "2026-12-20 03:10:05+01:00". Without a zone it is UTC.
    /// Without --at and --zxid it is the newest
    #[arg(long, value_name = "TIME")]
    at: Option<GivenTime>,
    /// The state after this transaction, in hexadecimal as servers and clients show it
    #[arg(long, value_name = "ZXID", conflicts_with = "at", value_parser = past::hexadecimal)]
    zxid: Option<u64>,
    /// The cluster, if the store has several that were there at the same time
    #[arg(long, value_name = "ID", value_parser = past::hexadecimal)]
    cluster: Option<u64>,
}

#[derive(Args, Debug)]
pub(crate) struct Restore {
    /// The snapshot; or the store, a directory or s3://BUCKET/PREFIX.
    #[arg(value_name = "FILE|STORE")]
    from: String,
    #[command(flatten)]
    moment: MomentArgs,
    /// The new dataDir. It must not hold data yet.
    #[arg(long, value_name = "NEWDIR", required_unless_present = "dry_run")]
    into: Option<PathBuf>,
    /// The new dataLogDir, if it is to be another directory.
    #[arg(long, value_name = "NEWDIR")]
    into_log_dir: Option<PathBuf>,
    /// Only read the backup, and say which state it gives.
    #[arg(long)]
    dry_run: bool,
    /// Let sessions go on, with their ephemeral znodes. Only if the old servers had stopped taking writes before the
    /// snapshot: otherwise clients would trust what they remember of writes that are lost.
    #[arg(long)]
    keep_sessions: bool,
    /// Print the result as a line of JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct RestoreSubtree {
    /// The top of the subtree
    #[arg(value_parser = past::znode_path)]
    path: String,
    /// The store, a directory or s3://BUCKET/PREFIX; or a single snapshot
    #[arg(long, value_name = "STORE|FILE")]
    from: String,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    servers: PutBackArgs,
}

#[derive(Args, Debug)]
pub(crate) struct Show {
    /// The store, a directory or s3://BUCKET/PREFIX; or a single snapshot.
    #[arg(value_name = "STORE|FILE")]
    store: String,
    /// The znode.
    #[arg(default_value = "/", value_parser = past::znode_path)]
    path: String,
    #[command(flatten)]
    moment: MomentArgs,
    /// Print the result as a line of JSON.
    #[arg(long)]
    json: bool,
}

impl MomentArgs {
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

/// Whether a file is a snapshot, whole: its digest.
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
        return make_data(|tell| {
            let told = past::read_past(&past, tell)?.told;
            Ok::<_, PastError>((if json { told.to_json() } else { told.to_string() }, true))
        });
    }
    let into = into.expect("it is required");
    let options = RestoreOptions { file: from.into(), into, into_log_dir, keep_sessions };
    make_data(|tell| {
        let report = match past.is_single_snapshot() && past.moment == Moment::Newest {
            true => ostler_server::restore_snapshot(&options, tell)?,
            false => ostler_server::restore_past(&past, &options, tell)?,
        };
        Ok::<_, RestoreError>((if json { report.to_json() } else { report.to_string() }, true))
    })
}

fn restore_subtree(RestoreSubtree { path, from, moment, servers }: &RestoreSubtree) -> ExitCode {
    let options = moment.of(from);
    let mut progress = ostler_cli::Progress::new();
    let read = past::read_past(&options, &mut |text| progress.at(|| text.to_string()));
    drop(progress);
    let past = match read {
        Ok(past) => past,
        Err(error) => {
            eprintln!("ostler: {error}");
            return Exit::DataUnusable.into();
        }
    };
    let subtree = past.subtree(path);
    let then = OldSubtree {
        path: path.clone(),
        znodes: subtree.znodes.into_iter().map(old_znode).collect(),
        ephemerals: subtree.ephemerals,
        moment: past.told.to_string(),
        moment_json: past.told.to_json(),
    };
    // It may fill most of the memory.
    drop(past);
    ostler_cli::put_back::put_back(servers, &then)
}

fn old_znode(PastZnode { path, data, acl, kind, stat, next_number }: PastZnode) -> OldZnode {
    OldZnode { path, data, acl, kind, stat, next_number }
}

fn show(Show { store, path, moment, json }: &Show) -> Exit {
    let options = moment.of(store);
    make_data(|tell| {
        let shown = past::show(&options, path, tell)?;
        Ok::<_, PastError>((if *json { shown.to_json() } else { shown.to_string() }, shown.znode.is_some()))
    })
}

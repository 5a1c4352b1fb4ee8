//! `ostler snapshot save`: downloads a snapshot of a running server as the super user, over the client port or the
//! local socket (protocol, "Snapshots").

use std::collections::VecDeque;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use ostler_client::connection::{Client, Error, Pending, Reply};
use ostler_storage::{RealDisk, SnapshotMeta, SnapshotReader};
use ostler_types::ErrorCode;
use ostler_wire::{Request, Response};
use serde::Deserialize;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::signal::unix::{SignalKind, signal};

use crate::access::local::AS_OWNER;
use crate::access::{Access, Session, TargetArgs, TargetError, close, remedy};
use crate::auth_file::SuperUserDenial;
use crate::progress::Progress;
use crate::session::RECORDS;

/// Znode name below [`RECORDS`].
const SNAPSHOTS: &str = "snapshots";
/// Highest supported version of the snapshot description.
const VERSION: u32 = 1;
/// Timeout for reconnecting to the server, and the retry interval.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Number of parts requested ahead; enough for intercontinental latency.
const WINDOW: usize = 8;

/// Save a snapshot of a running server to a file
///
/// Works with any ensemble member or a standalone server. The snapshot is consistent and contains all writes
/// acknowledged before the command started; `ostler snapshot restore` creates a data directory from it. The file contains
/// all data regardless of ACLs, so this requires the super user or, on the server's machine, root or the owner of the
/// data directory. After a lost connection the download resumes if the server returns within a minute.
///
/// Exit status 0: saved and verified; 1: failure, with the reason on standard error.
#[derive(Args, Clone, Debug)]
pub struct SaveArgs {
    /// Output file; an older snapshot of the same cluster is replaced once the new one is verified
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace the file whatever it contains
    #[arg(long)]
    overwrite: bool,
    /// Print a line of JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    target: TargetArgs,
}

/// Verifies a snapshot file and returns its digest in hex, or an error message.
pub type Verify<'v> = &'v dyn Fn(&Path) -> Result<String, String>;

/// Error from saving a snapshot.
#[derive(Debug, thiserror::Error)]
enum SaveError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error("Permission denied: only the super user may save a snapshot. {AS_OWNER} {}", .0.otherwise())]
    PermissionDenied(SuperUserDenial),
    #[error("{0} does not support snapshots: not an Ostler server, or an older release")]
    NoSnapshots(String),
    #[error("{0} failed to write or read the snapshot: check its log and its free disk space")]
    NotWritten(String),
    #[error("{0} no longer has the snapshot: run the command again")]
    Gone(String),
    #[error("timed out reconnecting to {server}: {cause}")]
    Lost { server: String, cause: String },
    #[error("{0}{hint}", hint = remedy(.0.code()))]
    Request(Error),
    #[error("invalid snapshot description from the server: {0}")]
    Description(String),
    #[error("the downloaded snapshot is corrupt: {0}")]
    Corrupt(String),
    #[error("cannot write {}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// The complete file is renamed into place, so the target must be a regular file.
    #[error("{} is not a regular file: cannot save to a device, pipe or directory", .0.display())]
    NoFile(PathBuf),
    #[error("{} {cause}, so it was not replaced: choose another name, or use --overwrite", path.display())]
    Exists { path: PathBuf, cause: &'static str },
    #[error("interrupted")]
    Interrupted,
    #[error("cannot start: {0}")]
    Runtime(std::io::Error),
    #[error("cannot write the result: {0}")]
    Output(std::io::Error),
}

type Result<T, E = SaveError> = std::result::Result<T, E>;

/// A server's description of a snapshot.
#[derive(Debug, Deserialize)]
struct Description {
    version: u32,
    name: String,
    index: u64,
    zxid: String,
    created_ms: u64,
    znodes: u64,
    digest: String,
    bytes: u64,
    part_bytes: u64,
}

/// Saves a snapshot; see [`SaveArgs`].
pub fn save(args: &SaveArgs, verify: Verify<'_>) -> ExitCode {
    crate::run(async {
        // The unfinished file is removed when its writer is dropped.
        tokio::select! {
            done = run(args, verify) => done.map(|()| true),
            error = interrupted() => Err(error),
        }
    })
}

async fn interrupted() -> SaveError {
    let (interrupt, terminate) = (signal(SignalKind::interrupt()), signal(SignalKind::terminate()));
    match (interrupt, terminate) {
        (Ok(mut interrupt), Ok(mut terminate)) => {
            tokio::select! { _ = interrupt.recv() => {}, _ = terminate.recv() => {} }
            SaveError::Interrupted
        }
        (Err(error), _) | (_, Err(error)) => SaveError::Runtime(error),
    }
}

async fn run(args: &SaveArgs, verify: Verify<'_>) -> Result<()> {
    let failed = |source| SaveError::File { path: args.file.clone(), source };
    if args.file.metadata().is_ok_and(|there| !there.is_file()) {
        return Err(SaveError::NoFile(args.file.clone()));
    }
    // Fail before the download if possible.
    replaced_snapshot(args)?;
    let target = args.target.resolve()?;
    let directory = args.file.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    // Create the file before the server does any work. Only its owner can read it.
    let mut file = NamedTempFile::new_in(directory).map_err(failed)?;
    let Session { client, address, access } = target.session().await?;
    let mut server = SnapshotSource { address, access, client };
    let mut progress = Progress::new();
    let downloaded = server.download(&mut progress, |part| file.write_all(part).map_err(failed)).await;
    close(&server.client).await;
    let description = downloaded?;
    file.as_file().sync_all().map_err(failed)?;
    let digest = verify(file.path()).map_err(SaveError::Corrupt)?;
    if digest != description.digest {
        return Err(SaveError::Corrupt(format!("its digest is {digest}, not {}", description.digest)));
    }
    if let Some(old) = replaced_snapshot(args)? {
        let new = SnapshotReader::open(&RealDisk, file.path())
            .map_err(|error| SaveError::Corrupt(error.to_string()))?;
        if let Some(cause) = loss(&old, &new.info().meta) {
            return Err(SaveError::Exists { path: args.file.clone(), cause });
        }
    }
    file.persist(&args.file).map_err(|error| failed(error.error))?;
    ostler_storage::sync_directory(directory).map_err(failed)?;
    drop(progress);
    report(args, &server.address, &description)
}

/// Describes the snapshot that the file has now, unless any contents may be replaced.
fn replaced_snapshot(args: &SaveArgs) -> Result<Option<SnapshotMeta>> {
    if args.overwrite || !args.file.metadata().is_ok_and(|file| file.len() > 0) {
        return Ok(None);
    }
    let reader = SnapshotReader::open(&RealDisk, &args.file);
    let other = |_| SaveError::Exists {
        path: args.file.clone(),
        cause: "is not a snapshot that this command can read",
    };
    Ok(Some(reader.map_err(other)?.info().meta))
}

/// Returns the reason why `old` may have data that `new` lacks.
fn loss(old: &SnapshotMeta, new: &SnapshotMeta) -> Option<&'static str> {
    if old.identity.cluster_id != new.identity.cluster_id {
        Some("is a snapshot of another cluster, or of this server before it lost its data")
    } else {
        (old.index > new.index || old.term > new.term).then_some("is newer than the data of this server")
    }
}

fn report(args: &SaveArgs, server: &str, description: &Description) -> Result<()> {
    let Description { index, zxid, created_ms, znodes, digest, bytes, .. } = description;
    let text = if args.json {
        json!({
            "file": args.file, "server": server, "bytes": bytes, "index": index, "zxid": zxid,
            "created_ms": created_ms, "znodes": znodes, "digest": digest,
        })
        .to_string()
    } else {
        format!(
            "{}: {znodes} znodes up to zxid {zxid}, {bytes} bytes from {server}, verified",
            args.file.display()
        )
    };
    crate::terminal::print_prose(&format!("{text}\n")).map_err(SaveError::Output)
}

/// Connection to the server that holds the snapshot. The download can only resume on that server.
struct SnapshotSource {
    address: String,
    access: Access,
    client: Client,
}

impl SnapshotSource {
    /// Passes the parts of a new snapshot to `write`, in order.
    async fn download(
        &mut self,
        progress: &mut Progress,
        mut write: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<Description> {
        let description = self.take_snapshot(progress).await?;
        let Description { bytes, part_bytes, .. } = description;
        let mut parts = self.parts(&description);
        let mut written = 0;
        while written < bytes {
            let part = parts.next().await?;
            if part.len() as u64 != part_bytes.min(bytes - written) {
                return Err(SaveError::Corrupt("a part has the wrong length".to_owned()));
            }
            write(&part)?;
            written += part.len() as u64;
            progress.at(|| format!("{} of {} MiB saved", written >> 20, bytes >> 20));
        }
        Ok(description)
    }

    /// Makes the server write a snapshot of everything acknowledged so far by any server.
    async fn take_snapshot(&mut self, progress: &mut Progress) -> Result<Description> {
        loop {
            let reply = async {
                self.client.sync("/").await?;
                let mut reply = self.client.start(&get(&format!("{RECORDS}/{SNAPSHOTS}/new"))).await;
                loop {
                    tokio::select! {
                        reply = &mut reply => return data(reply),
                        () = tokio::time::sleep(RETRY_INTERVAL) => {
                            progress.at(|| format!("{} is writing a snapshot", self.address));
                        }
                    }
                }
            };
            match reply.await {
                Ok(reply) => return describe(&reply),
                Err(error) => self.recover(error, SaveError::NoSnapshots).await?,
            }
        }
    }

    fn parts<'s>(&'s mut self, description: &Description) -> Parts<'s> {
        let count = description.bytes.div_ceil(description.part_bytes);
        let path = format!("{RECORDS}/{SNAPSHOTS}/{}", description.name);
        Parts { server: self, path, count, next: 0, asked: VecDeque::new() }
    }

    /// Reconnects after a lost connection and returns any other failure as an error. `no_node` builds the error for
    /// `NoNode`.
    async fn recover(&mut self, error: Error, no_node: fn(String) -> SaveError) -> Result<()> {
        let cause = match &error {
            Error::OutcomeUnknown(cause) | Error::NotSent(cause) => cause.to_string(),
            _ => {
                return Err(match error.code() {
                    Some(ErrorCode::NoAuth) => {
                        SaveError::PermissionDenied(SuperUserDenial::with(&self.access.identities))
                    }
                    Some(ErrorCode::NoNode) => no_node(self.address.clone()),
                    Some(ErrorCode::ThrottledOp) => SaveError::NotWritten(self.address.clone()),
                    _ => SaveError::Request(error),
                });
            }
        };
        eprintln!("{}: {cause}; reconnecting", self.address);
        let lost = Instant::now();
        loop {
            let cause = match self.access.open(&self.address).await {
                Ok(client) => {
                    self.client = client;
                    return Ok(());
                }
                Err(error) => error.to_string(),
            };
            if lost.elapsed() > RECONNECT_TIMEOUT {
                return Err(SaveError::Lost { server: self.address.clone(), cause });
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// The parts of a file, in order.
struct Parts<'s> {
    server: &'s mut SnapshotSource,
    path: String,
    count: u64,
    /// The next part to arrive.
    next: u64,
    /// Requests in flight, starting with part `next`.
    asked: VecDeque<Pending>,
}

impl Parts<'_> {
    async fn next(&mut self) -> Result<Vec<u8>> {
        loop {
            while self.asked.len() < WINDOW && self.next + (self.asked.len() as u64) < self.count {
                let path = format!("{}/{}", self.path, self.next + self.asked.len() as u64);
                self.asked.push_back(self.server.client.start(&get(&path)).await);
            }
            let first = self.asked.pop_front().expect("there are more parts");
            match data(first.await) {
                Ok(bytes) => {
                    self.next += 1;
                    return Ok(bytes);
                }
                Err(error) => {
                    // The requests in flight were lost with the connection.
                    self.asked.clear();
                    self.server.recover(error, SaveError::Gone).await?;
                }
            }
        }
    }
}

fn get(path: &str) -> Request<'_> {
    Request::GetData { path: path.into(), watch: false }
}

fn data(reply: Result<Reply, Error>) -> Result<Vec<u8>, Error> {
    match reply?.response {
        Response::DataAndStat { data, .. } => Ok(data.unwrap_or_default()),
        other => unreachable!("getData is not answered with {other:?}"),
    }
}

fn describe(reply: &[u8]) -> Result<Description> {
    let description: Description =
        serde_json::from_slice(reply).map_err(|error| SaveError::Description(error.to_string()))?;
    let wrong = if description.version > VERSION {
        "the server runs a newer release; use that release's `ostler`"
    } else if description.part_bytes == 0 {
        "the part size is 0"
    } else {
        return Ok(description);
    };
    Err(SaveError::Description(wrong.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_descriptions_are_rejected() {
        let reply = |version: u32, part_bytes: u64| {
            let reply = json!({
                "version": version, "name": "1-2", "index": 1, "zxid": "0x1", "created_ms": 2, "znodes": 3,
                "digest": "00", "bytes": 4, "part_bytes": part_bytes, "new_field": true,
            });
            describe(reply.to_string().as_bytes())
        };
        assert_eq!(reply(1, 5).unwrap().part_bytes, 5);
        for wrong in [reply(2, 5), reply(1, 0), describe(b"{}"), describe(b"")] {
            assert!(matches!(wrong, Err(SaveError::Description(_))), "{wrong:?}");
        }
    }
}

//! `ostler snapshot save`: the data of a running server in one file, read on the client port as any client of the super user
//! could (protocol, "Snapshots").

use std::collections::VecDeque;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use ostler_client::connection::{Client, ConnectError, ConnectOptions, Error, Pending, Reply};
use ostler_types::ErrorCode;
use ostler_wire::{Request, Response};
use serde::Deserialize;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::signal::unix::{SignalKind, signal};

use crate::access::{Access, AccessArgs, Lines, remedy};
use crate::auth_file::{self, AuthFileError, NotSuper};
use crate::progress::Progress;
use crate::session::RECORDS;

/// Below [`RECORDS`].
const SNAPSHOTS: &str = "snapshots";
/// The newest description that this program understands.
const VERSION: u32 = 1;
/// How long a server may take to give a session.
const CONNECT_PATIENCE: Duration = Duration::from_secs(5);
/// How long to look for a lost server, and how often.
const PATIENCE: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);
/// Parts asked for before they come: enough for a server on another continent.
const WINDOW: usize = 8;

/// Save the data of a running server to a file, while it goes on
///
/// Any server of an ensemble will do, and so will a server that runs alone. The file holds everything that was acknowledged before, as it was at one moment;
/// `ostler snapshot restore` makes a data directory of it. Only the super user may: the file holds everything, whatever an
/// access control list says. If the connection is lost the command goes on where it was, if the server is back
/// within a minute.
///
/// Exit status 0: saved and verified; 1: not, and standard error says why.
#[derive(Args, Clone, Debug)]
pub struct SaveArgs {
    /// Replaced when all has been written and verified
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Servers to ask, of which the first that answers is taken
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',', default_value = "127.0.0.1:2181")]
    server: Vec<String>,
    /// File with USER:PASSWORD of the super user in its first line
    #[arg(long, value_name = "FILE")]
    auth_file: Option<PathBuf>,
    /// Print a line of JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    access: AccessArgs,
}

/// Reads a whole snapshot file and returns its digest in hex, or the fault it has found.
pub type Verify<'v> = &'v dyn Fn(&Path) -> Result<String, String>;

/// Why nothing was saved.
#[derive(Debug, thiserror::Error)]
enum SaveError {
    #[error("no server could be reached:{}", Lines(.0))]
    Unreachable(Vec<(String, ConnectError)>),
    #[error(transparent)]
    AuthFile(#[from] AuthFileError),
    #[error("the identity was refused: {0}")]
    Auth(Error),
    #[error("only the super user may save a snapshot: {0}")]
    NotSuper(NotSuper),
    #[error("{0} gives no snapshots: it is not Ostler, or an older release")]
    NoSnapshots(String),
    #[error("{0} could not write the snapshot or read it: its log says why; perhaps its disk is full")]
    NotWritten(String),
    #[error("{0} does not have the snapshot any more: save another one")]
    Gone(String),
    #[error("{server} was lost and has not come back: {cause}")]
    Lost { server: String, cause: String },
    #[error("{0}{hint}", hint = remedy(.0.code()))]
    Request(Error),
    #[error("the server's description of the snapshot cannot be understood: {0}")]
    Description(String),
    #[error("what has arrived is not the snapshot: {0}")]
    Damaged(String),
    #[error("cannot write {}: {source}", path.display())]
    File { path: PathBuf, source: std::io::Error },
    /// The file gets its name when it is complete, and replaces an older one.
    #[error("{} is a device, a pipe or a directory: a snapshot takes a file", .0.display())]
    NoFile(PathBuf),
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
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let done = runtime.map_err(SaveError::Runtime).and_then(|runtime| {
        runtime.block_on(async {
            // The unfinished file is removed when its writer is dropped.
            tokio::select! {
                done = run(args, verify) => done,
                error = interrupted() => Err(error),
            }
        })
    });
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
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
    let auth = auth_file::identity(args.auth_file.as_deref())?;
    let access = args.access.get();
    let directory = args.file.parent().filter(|parent| !parent.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    // The file is made before the server does any work. Only its owner can read it.
    let mut file = NamedTempFile::new_in(directory).map_err(failed)?;
    let mut server = Server::first_of(&args.server, access, auth).await?;
    let mut progress = Progress::new();
    let description = server.take_snapshot(&mut progress).await?;
    let Description { bytes, part_bytes, .. } = description;
    let mut parts = server.parts(&description);
    let mut written = 0;
    while written < bytes {
        let part = parts.next().await?;
        if part.len() as u64 != part_bytes.min(bytes - written) {
            return Err(SaveError::Damaged("a part of it has another length than it should".to_owned()));
        }
        file.write_all(&part).map_err(failed)?;
        written += part.len() as u64;
        progress.at(|| format!("{} of {} MiB saved", written >> 20, bytes >> 20));
    }
    server.close().await;
    file.as_file().sync_all().map_err(failed)?;
    let digest = verify(file.path()).map_err(SaveError::Damaged)?;
    if digest != description.digest {
        return Err(SaveError::Damaged(format!("its digest is {digest}, not {}", description.digest)));
    }
    file.persist(&args.file).map_err(|error| failed(error.error))?;
    std::fs::File::open(directory).and_then(|directory| directory.sync_all()).map_err(failed)?;
    drop(progress);
    report(args, &server.address, &description)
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
    crate::terminal::print(&format!("{text}\n")).map_err(SaveError::Output)
}

/// The server that has the snapshot: only it can go on with the file.
struct Server {
    address: String,
    access: Access,
    auth: Option<String>,
    client: Client,
}

impl Server {
    async fn first_of(servers: &[String], access: Access, auth: Option<String>) -> Result<Server> {
        let mut unreachable = Vec::new();
        for address in servers {
            match connect(&access, address).await {
                Ok(client) => {
                    authenticate(&client, auth.as_deref()).await.map_err(SaveError::Auth)?;
                    return Ok(Server { address: address.clone(), access, auth, client });
                }
                Err(error) => unreachable.push((address.clone(), error)),
            }
        }
        Err(SaveError::Unreachable(unreachable))
    }

    /// Makes the server write a snapshot of everything acknowledged so far by any server.
    async fn take_snapshot(&mut self, progress: &mut Progress) -> Result<Description> {
        loop {
            let told = async {
                self.client.sync("/").await?;
                let mut told = self.client.start(&get(&format!("{RECORDS}/{SNAPSHOTS}/new"))).await;
                loop {
                    tokio::select! {
                        told = &mut told => return data(told),
                        () = tokio::time::sleep(PAUSE) => {
                            progress.at(|| format!("{} is writing a snapshot", self.address));
                        }
                    }
                }
            };
            match told.await {
                Ok(told) => return describe(&told),
                Err(error) => self.recover(error, SaveError::NoSnapshots).await?,
            }
        }
    }

    fn parts<'s>(&'s mut self, description: &Description) -> Parts<'s> {
        let count = description.bytes.div_ceil(description.part_bytes);
        let path = format!("{RECORDS}/{SNAPSHOTS}/{}", description.name);
        Parts { server: self, path, count, next: 0, asked: VecDeque::new() }
    }

    /// Connects again after a lost connection; any other failure is an error. `no_node` says what it
    /// means that there is nothing.
    async fn recover(&mut self, error: Error, no_node: fn(String) -> SaveError) -> Result<()> {
        let cause = match &error {
            Error::OutcomeUnknown(cause) | Error::NotSent(cause) => cause.to_string(),
            _ => {
                self.close().await;
                return Err(match error.code() {
                    Some(ErrorCode::NoAuth) => SaveError::NotSuper(NotSuper::with(&self.auth)),
                    Some(ErrorCode::NoNode) => no_node(self.address.clone()),
                    Some(ErrorCode::ThrottledOp) => SaveError::NotWritten(self.address.clone()),
                    _ => SaveError::Request(error),
                });
            }
        };
        eprintln!("{}: {cause}; trying to go on", self.address);
        let lost = Instant::now();
        loop {
            let cause = match connect(&self.access, &self.address).await {
                Ok(client) => match authenticate(&client, self.auth.as_deref()).await {
                    Ok(()) => {
                        self.client = client;
                        return Ok(());
                    }
                    Err(error) if error.code().is_some() => return Err(SaveError::Auth(error)),
                    Err(error) => error.to_string(),
                },
                Err(error) => error.to_string(),
            };
            if lost.elapsed() > PATIENCE {
                return Err(SaveError::Lost { server: self.address.clone(), cause });
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn close(&self) {
        // A session that cannot be closed expires.
        let _ = self.client.close().await;
    }
}

/// The parts of a file, in order.
struct Parts<'s> {
    server: &'s mut Server,
    path: String,
    count: u64,
    /// The next part to arrive.
    next: u64,
    /// The parts under way, from there on.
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
                    // They were lost with the connection.
                    self.asked.clear();
                    self.server.recover(error, SaveError::Gone).await?;
                }
            }
        }
    }
}

async fn connect(access: &Access, address: &str) -> Result<Client, ConnectError> {
    let options = ConnectOptions { connect_timeout: CONNECT_PATIENCE, ..ConnectOptions::default() };
    access.connect(address, &options).await.map(|(client, _events)| client)
}

async fn authenticate(client: &Client, auth: Option<&str>) -> Result<(), Error> {
    match auth {
        Some(auth) => client.add_auth("digest", auth.as_bytes()).await,
        None => Ok(()),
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

fn describe(told: &[u8]) -> Result<Description> {
    let description: Description =
        serde_json::from_slice(told).map_err(|error| SaveError::Description(error.to_string()))?;
    let wrong = if description.version > VERSION {
        "it is of a newer release; use that one's `ostler`"
    } else if description.part_bytes == 0 {
        "its parts are empty"
    } else {
        return Ok(description);
    };
    Err(SaveError::Description(wrong.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_descriptions_that_make_sense_are_believed() {
        let told = |version: u32, part_bytes: u64| {
            let told = json!({
                "version": version, "name": "1-2", "index": 1, "zxid": "0x1", "created_ms": 2, "znodes": 3,
                "digest": "00", "bytes": 4, "part_bytes": part_bytes, "new_field": true,
            });
            describe(told.to_string().as_bytes())
        };
        assert_eq!(told(1, 5).unwrap().part_bytes, 5);
        for wrong in [told(2, 5), told(1, 0), describe(b"{}"), describe(b"")] {
            assert!(matches!(wrong, Err(SaveError::Description(_))), "{wrong:?}");
        }
    }
}

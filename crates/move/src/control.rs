//! The Unix socket between `ostler move` and the local agent. A connection carries one request and its response, as JSON.

use std::fs::File;
use std::io::{self, BufReader, Read as _, Write as _};
use std::net::Shutdown;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::{SocketAddr, UnixListener, UnixStream};
use std::path::PathBuf;
use std::time::Duration;

use ostler_datadir::offline::new_data::io_error;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::check::HostReport;
use crate::error::{Error, Result};
use crate::layout::{Layout, remove_file};
use crate::machine::{Command, Goal};

const SOCKET: &str = "control.sock";
const MAX_MESSAGE_BYTES: u64 = 16 << 20;
/// Longer than a request to another host, or a step of a cut.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Asks for the state of all hosts, and optionally for their findings about a goal.
    Reports(Option<Goal>),
    /// Runs a command if this is still the current round.
    Command { command: Command, round: u64 },
}

/// The reports of all hosts, the local one first, or the reason for refusing a command.
pub type Response = std::result::Result<Vec<HostReport>, String>;

/// Serves the socket on background threads. The caller holds the agent's lock.
pub fn serve(layout: &Layout, answer: impl Fn(Request) -> Response + Clone + Send + 'static) -> Result<()> {
    let path = layout.directory().join(SOCKET);
    remove_file(&path)?;
    let listener = with_address(layout, UnixListener::bind).map_err(io_error("listen on", &path))?;
    std::thread::Builder::new().name("ostler-move".to_owned()).spawn(move || {
        loop {
            let answer = answer.clone();
            let spawned = listener.accept().and_then(|(stream, _)| {
                // A failure closes the connection, which the command reports.
                std::thread::Builder::new().spawn(move || send(&stream, &answer(receive(&stream)?)))
            });
            if let Err(error) = spawned {
                tracing::warn!(%error, "cannot accept a connection from `ostler move`");
                std::thread::sleep(Duration::from_secs(1));
            }
        }
    })?;
    Ok(())
}

pub fn ask(layout: &Layout, request: &Request) -> Result<Response> {
    let response = with_address(layout, UnixStream::connect).and_then(|stream| {
        send(&stream, request)?;
        receive(&stream)
    });
    response.map_err(|error| {
        Error(format!(
            "cannot reach Ostler through {}: {error}. Check that `ostler serve FILE --beside-zookeeper` is running \
             on this host and sees the same directory (systemd's PrivateTmp hides /tmp), and run this command as the \
             same user",
            layout.directory().join(SOCKET).display()
        ))
    })
}

/// Calls `open` with a name of the socket that is short enough for a socket address.
fn with_address<T>(layout: &Layout, open: impl FnOnce(PathBuf) -> io::Result<T>) -> io::Result<T> {
    let path = layout.directory().join(SOCKET);
    if SocketAddr::from_pathname(&path).is_ok() {
        return open(path);
    }
    let directory = File::open(layout.directory())?;
    open(format!("/proc/self/fd/{}/{SOCKET}", directory.as_raw_fd()).into())
}

fn send(mut stream: &UnixStream, message: &impl Serialize) -> io::Result<()> {
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.write_all(&serde_json::to_vec(message)?)?;
    stream.shutdown(Shutdown::Write)
}

fn receive<T: DeserializeOwned>(stream: &UnixStream) -> io::Result<T> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    Ok(serde_json::from_reader(BufReader::new(stream.take(MAX_MESSAGE_BYTES)))?)
}

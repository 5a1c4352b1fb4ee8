//! A child process that proves that the new program can continue. Its standard output is a socket to the running proxy.

use std::io::{self, ErrorKind, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::{Child, Stdio};
use std::time::Duration;

use super::ReloadError;
use super::invocation::Invocation;
use super::parcel::Parcel;

/// Makes `ostler proxy` call [`Proxy::rehearse`](crate::Proxy::rehearse). A release without reloads rejects it.
pub const TRIAL_OPTION: &str = "reload-trial";
/// The trial's messages: its settings are valid, and it has restored the state.
pub(super) const READY: [u8; 6] = *b"ready\n";
pub(super) const RESTORED: [u8; 6] = *b"valid\n";
/// Clients are served meanwhile.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
/// Clients wait meanwhile. With the usual minimum session timeout of 4 s, they give up after 1.3 s without a reply to their ping.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(1);
/// Further time for each MiB of state and for each 1,000 descriptors.
const RESTORE_INCREMENT: Duration = Duration::from_millis(20);

/// Killed when dropped.
pub(super) struct Trial {
    child: Child,
    channel: UnixStream,
    stderr: UnixStream,
}

impl Trial {
    /// Returns once the new program has accepted its settings.
    pub(super) fn start(invocation: &Invocation) -> Result<Trial, ReloadError> {
        let ((channel, its_stdout), (stderr, its_stderr)) = (UnixStream::pair()?, UnixStream::pair()?);
        stderr.set_nonblocking(true)?;
        let child = invocation
            .command(Some(&format!("--{TRIAL_OPTION}")))
            .env_remove(ostler_platform::service_manager::SOCKET_VARIABLE)
            .stdin(Stdio::null())
            .stdout(OwnedFd::from(its_stdout))
            .stderr(OwnedFd::from(its_stderr))
            .spawn()
            .map_err(|error| invocation.failed(error))?;
        let mut trial = Trial { child, channel, stderr };
        trial.expect(READY, READY_TIMEOUT)?;
        Ok(trial)
    }

    /// Returns once the trial has restored the state and has ended.
    pub(super) fn restore(&mut self, parcel: &Parcel<'_>) -> Result<(), ReloadError> {
        match parcel.send(&self.channel) {
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                return Err(self.failure());
            }
            sent => sent?,
        }
        let increments = (parcel.bytes >> 20) + parcel.descriptors() as u64 / 1_000;
        self.expect(
            RESTORED,
            RESTORE_TIMEOUT + RESTORE_INCREMENT * u32::try_from(increments).unwrap_or(u32::MAX),
        )?;
        // It may hold a new port that the next program needs.
        self.end()?;
        Ok(())
    }

    fn expect(&mut self, message: [u8; 6], timeout: Duration) -> Result<(), ReloadError> {
        self.channel.set_read_timeout(Some(timeout))?;
        let mut received = [0; 6];
        match self.channel.read_exact(&mut received) {
            Ok(()) if received == message => Ok(()),
            Ok(()) => Err(ReloadError::Trial("it wrote unexpected text to its standard output".to_owned())),
            Err(error) if error.kind() == ErrorKind::WouldBlock => Err(ReloadError::Timeout),
            Err(_) => Err(self.failure()),
        }
    }

    /// Describes the end of the process by the first paragraph of its standard error, or else by its status.
    fn failure(&mut self) -> ReloadError {
        let (status, mut text) = (self.end(), [0; 2 << 10]);
        let len = self.stderr.read(&mut text).unwrap_or(0);
        let text = String::from_utf8_lossy(&text[..len]);
        let paragraph: Vec<&str> =
            text.trim().lines().map(str::trim).take_while(|line| !line.is_empty()).collect();
        ReloadError::Trial(match status {
            Ok(status) if paragraph.is_empty() => format!("it ended with {status}"),
            Err(error) if paragraph.is_empty() => error.to_string(),
            _ => paragraph.join(" ").trim_start_matches("ostler: ").trim_start_matches("error: ").to_owned(),
        })
    }

    fn end(&mut self) -> io::Result<std::process::ExitStatus> {
        self.child.kill()?;
        self.child.wait()
    }
}

impl Drop for Trial {
    fn drop(&mut self) {
        // An error means that the process is gone.
        let _ = self.end();
    }
}

//! The search in `/proc`.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ostler_platform::address::canonical;
use ostler_platform::tcp_table::sock_diag::{self, Connection};
use rustix::process::{Pid, PidfdFlags, getpid, pidfd_open};

use super::{Answer, Query};

/// The kernel truncates the name of a process to this many bytes.
const NAME_BYTES: usize = 15;

/// Fails unless pids in `/proc` are those of this process's namespace, and the kernel has pidfds and socket diagnostics.
pub(super) fn check_support() -> io::Result<()> {
    let needs =
        |what: &str, error: io::Error| io::Error::other(format!("--close-on-exit needs {what}: {error}"));
    let own = fs::read_link("/proc/self").map_err(|error| needs("/proc", error))?;
    if own != Path::new(&std::process::id().to_string()) {
        return Err(needs("/proc", io::Error::other("it belongs to another pid namespace")));
    }
    pidfd_open(getpid(), PidfdFlags::empty()).map_err(|error| needs("pidfds (Linux 5.3)", error.into()))?;
    sock_diag::connections().map(drop).map_err(|error| needs("netlink socket diagnostics (tcp_diag)", error))
}

/// The established TCP sockets, and the descriptors that the candidate processes have for them.
pub(super) struct Search {
    sockets: BTreeMap<(SocketAddr, SocketAddr), Connection>,
    /// For each socket inode, the processes that hold it, with the path of one descriptor.
    holders: BTreeMap<u64, BTreeMap<i32, PathBuf>>,
    /// For each process, the most bytes that it has received on a socket on which it has sent nothing.
    unanswered: BTreeMap<i32, u64>,
}

impl Search {
    pub(super) fn new(programs: &[String]) -> io::Result<Search> {
        let mut holders = BTreeMap::<_, BTreeMap<_, _>>::new();
        let established = sock_diag::connections()?;
        for process in fs::read_dir("/proc")?.flatten() {
            let pid = process.file_name().to_str().and_then(|name| name.parse().ok());
            let Some(pid) = pid.filter(|_| runs_one_of(&process.path(), programs)) else { continue };
            for descriptor in fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten() {
                if let Some(inode) = socket_inode(&descriptor.path()) {
                    holders.entry(inode).or_default().insert(pid, descriptor.path());
                }
            }
        }
        let mut unanswered = BTreeMap::new();
        for Connection { socket, received, .. } in established.iter().filter(|it| !it.has_sent) {
            for &pid in holders.get(&socket.inode).into_iter().flat_map(BTreeMap::keys) {
                let most = unanswered.entry(pid).or_default();
                *most = *received.max(most);
            }
        }
        let sockets = established.into_iter().map(|it| ((it.socket.local, it.socket.remote), it)).collect();
        Ok(Search { sockets, holders, unanswered })
    }

    pub(super) fn owner(&self, Query { peer, local, .. }: Query) -> Answer {
        let (peer, local) = (canonical(peer), canonical(local));
        let (Some(theirs), Some(ours)) = (self.sockets.get(&(peer, local)), self.sockets.get(&(local, peer)))
        else {
            return Err("it is not on this host, or in another network namespace".to_owned());
        };
        let holders = self.holders.get(&theirs.socket.inode);
        let (&pid, descriptor) = holders.and_then(BTreeMap::first_key_value).ok_or(
            "its program is not listed in --close-on-exit, runs in another pid namespace, or belongs to another user",
        )?;
        if holders.is_some_and(|holders| holders.len() > 1) {
            return Err("several processes share its socket".to_owned());
        }
        // A relay has received the handshake from the real client, which still waits for the response.
        if self.unanswered.get(&pid).is_some_and(|&received| received >= ours.received) {
            return Err(format!("process {pid} may be relaying the connection for another"));
        }
        let pidfd = Pid::from_raw(pid).and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
        // The pid may have been reused since the search.
        pidfd
            .filter(|_| socket_inode(descriptor) == Some(theirs.socket.inode))
            .ok_or_else(|| format!("cannot watch process {pid}"))
    }
}

/// Whether the name of a process, or that of its executable, is among `programs`.
fn runs_one_of(process: &Path, programs: &[String]) -> bool {
    let (name, executable) =
        (fs::read(process.join("comm")).unwrap_or_default(), fs::read_link(process.join("exe")).ok());
    programs.iter().any(|program| {
        name.trim_ascii_end() == &program.as_bytes()[..program.len().min(NAME_BYTES)]
            || executable
                .as_ref()
                .and_then(|path| path.file_name())
                .is_some_and(|file| file == program.as_str())
    })
}

fn socket_inode(descriptor: &Path) -> Option<u64> {
    fs::read_link(descriptor).ok()?.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
}

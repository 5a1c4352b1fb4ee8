//! Writes membership changes to the configuration files. This has its own thread, because the files are synced and no
//! other thread should wait for that.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use ostler_config::{MembershipFiles, ServerConfig};
use ostler_engine::address_book::{Rewrite, SharedAddressBook};
use ostler_tree::{Deployment, Membership, has_address, is_placeholder};
use ostler_types::member::{PeerAddress, ServerSpec};
use ostler_types::{ServerId, Zxid};

/// Interval and number of the checks for late edits after a write. They cover a minute, as for `slow-command >> zoo.cfg`.
const MERGE_INTERVAL: Duration = Duration::from_millis(100);
const MERGES: usize = 600;

/// Lines for the files, and the book that waits for them.
type Job = (Rewrite, SharedAddressBook);

/// Follows this server's own line, and decides which lines are written. Used by the thread that applies the log.
#[derive(Debug)]
pub struct MembershipWatch {
    server_id: ServerId,
    /// `None` without configuration files.
    jobs: Option<Sender<Job>>,
    /// The version in the files, unless they have a pending change.
    written: Option<Zxid>,
    /// Whether the server lines are already in a separate dynamic configuration file.
    is_split: bool,
    /// This server's own line.
    own: Option<OwnLine>,
    /// A client port that must be opened, until it is taken.
    new_port: Option<u16>,
    deployment: Deployment,
    /// The quorum addresses of its configured line. The files keep them until a reconfig moves it: the membership may have
    /// published ports instead, on which this server could not listen at its next start.
    listens_at: Vec<PeerAddress>,
    is_moved: bool,
}

/// This server's line of the membership: at the start of this process, and now.
#[derive(Debug)]
struct OwnLine {
    first: ServerSpec,
    last: ServerSpec,
}

/// Effect of a change of this server's own line on its client port. (New peer ports are opened at once, by
/// [`PeerAddressBook`](crate::core::peer_addresses::PeerAddressBook).)
#[derive(Debug, PartialEq, Eq)]
enum ClientAddressChange {
    /// The line now has another host than the server listens on.
    Changed,
    /// The line has another port on the same host.
    NewPort(u16),
    /// The line matches the listening address again.
    Reverted,
}

/// Writes the files. Runs on its own thread until the watch is dropped.
pub struct MembershipWriter {
    files: MembershipFiles,
    jobs: Receiver<Job>,
}

/// Creates the membership watch and, if the server has configuration files, their writer.
pub fn watch(config: &ServerConfig, server_id: ServerId) -> (MembershipWatch, Option<MembershipWriter>) {
    let (sender, jobs) = channel();
    let writer = MembershipFiles::of(config).map(|files| MembershipWriter { files, jobs });
    let watch = MembershipWatch {
        server_id,
        jobs: writer.is_some().then_some(sender),
        written: config.ensemble.as_ref().map(|ensemble| ensemble.version),
        is_split: config.ensemble.as_ref().is_some_and(|ensemble| ensemble.dynamic_file.is_some()),
        own: None,
        new_port: None,
        deployment: Deployment::default(),
        listens_at: config
            .ensemble
            .as_ref()
            .map(|ensemble| ensemble.this().addresses.clone())
            .unwrap_or_default(),
        is_moved: false,
    };
    (watch, writer)
}

impl MembershipWatch {
    pub(crate) fn take_new_port(&mut self) -> Option<u16> {
        self.new_port.take()
    }

    /// Follows this server's line in the applied membership.
    pub fn observe(&mut self, membership: &Membership) {
        let server = self.server_id;
        let slot = membership.slot_of(server);
        let Some(member) = slot.and_then(|slot| membership.members.get(&slot)) else { return };
        let is_relocated =
            std::mem::replace(&mut self.deployment, membership.deployment) != membership.deployment;
        match self.own_change(&member.spec, is_relocated) {
            Some(ClientAddressChange::Changed) => tracing::warn!(
                setting = format_args!("server.{server}"),
                value = %member.spec,
                "reconfig changed this server's client address: it keeps listening on the old one, and the \
                 new one takes effect when this server is restarted"
            ),
            Some(ClientAddressChange::NewPort(port)) => self.new_port = Some(port),
            Some(ClientAddressChange::Reverted) => {
                self.new_port = member.spec.client.as_ref().map(|client| client.port);
                tracing::info!(
                    setting = format_args!("server.{server}"),
                    value = %member.spec,
                    "reconfig changed this server's client address back to the one it listens on: no restart is \
                     needed"
                );
            }
            None => {}
        }
    }

    /// Compares this server's published addresses with the earlier ones. The configuration is not consulted, because a
    /// server's own file may validly contain an address that its peers do not use, such as `0.0.0.0`.
    fn own_change(&mut self, spec: &ServerSpec, is_relocated: bool) -> Option<ClientAddressChange> {
        let Some(own) = &mut self.own else {
            self.own = Some(OwnLine { first: spec.clone(), last: spec.clone() });
            return None;
        };
        let last = std::mem::replace(&mut own.last, spec.clone());
        // A relocation stores the address at which the others have reached the configured one.
        if last.addresses != spec.addresses {
            self.is_moved = !is_relocated && has_address(&last);
        }
        if is_relocated || is_placeholder(&last) {
            own.first.client.clone_from(&spec.client);
            return None;
        }
        if last.client == spec.client {
            return None;
        }
        Some(match own.first.client.as_ref().zip(spec.client.as_ref()) {
            _ if own.first.client == spec.client => ClientAddressChange::Reverted,
            Some((first, new)) if first.host == new.host => ClientAddressChange::NewPort(new.port),
            _ => ClientAddressChange::Changed,
        })
    }

    /// Passes the lines that the book has followed to the writer, unless the files have them.
    pub(crate) fn rewrite(&mut self, shared: &SharedAddressBook) {
        let mut book = shared.lock();
        let Some(mut rewrite) = book.take_rewrite() else { return };
        let own = rewrite.lines.get_mut(&self.server_id).expect("only a member follows");
        let present = book.membership().lines().remove(&self.server_id);
        let is_moving = rewrite.pending.is_some() && present.is_some_and(|it| it.addresses != own.addresses);
        // A server that starts late must not get back a plaintext port that an edit has closed, nor lose one that it has opened.
        let configured = &book.file()[&self.server_id].client;
        if self.own.as_ref().is_some_and(|it| it.first.client == own.client)
            && configured.is_some() != own.client.is_some()
        {
            own.client.clone_from(configured);
        }
        let has_new_address = is_moving || self.is_moved;
        if !has_new_address {
            own.addresses.clone_from(&self.listens_at);
        }
        // As in ZooKeeper, a single server writes nothing until the ensemble grows. Its file decides its address, though.
        let has_files = rewrite.lines.len() > 1 || self.is_split || has_new_address;
        let is_new =
            self.written.is_none_or(|written| rewrite.version > written) || rewrite.lines != *book.file();
        match self.jobs.as_ref().filter(|_| has_files && (is_new || rewrite.pending.is_some())) {
            Some(jobs) => {
                (self.written, self.is_split) = (rewrite.pending.is_none().then_some(rewrite.version), true);
                // The writer outlives the watch.
                let _ = jobs.send((rewrite, shared.clone()));
            }
            None => book.rewritten(rewrite.pending.unwrap_or_default()),
        }
    }
}

impl MembershipWriter {
    /// Waits for the next job, and meanwhile keeps the edits that have overlapped with the last one.
    fn next_job(&mut self, merges: usize) -> Option<Job> {
        let mut intervals = std::iter::repeat_n(MERGE_INTERVAL, merges);
        loop {
            let job = self.jobs.recv_timeout(intervals.next().unwrap_or(Duration::MAX));
            if let Err(error) = self.files.merge_late_edits() {
                tracing::error!(%error, "an edit of the configuration file is lost: repeat it");
                return job.or_else(|_| self.jobs.recv()).ok();
            }
            if !matches!(job, Err(RecvTimeoutError::Timeout)) {
                return job.ok();
            }
        }
    }

    /// Writes until every sender is dropped.
    pub fn run(&mut self) {
        let mut merges = 0;
        while let Some(job) = self.next_job(merges) {
            merges = MERGES;
            self.write(job);
        }
    }

    fn write(&mut self, (Rewrite { lines, version, pending }, book): Job) {
        let members = lines.iter().map(|(&server, spec)| (server, spec));
        match self.files.write(members, pending.is_none().then_some(version)) {
            Err(error) => tracing::error!(
                %error,
                "cannot write the ensemble's membership back to the configuration files: the next start uses their old lines, \
                 so correct those from `ostler config`"
            ),
            Ok(()) if pending.is_none() => tracing::info!(
                version = format_args!("{:x}", version.0),
                members = lines.len(),
                "wrote the ensemble's membership to the configuration files"
            ),
            Ok(()) => {}
        }
        // A reconfig does not wait for files that cannot be written.
        book.lock().rewritten(pending.unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ostler_engine::address_book::{AddressBook, Policy};
    use ostler_tree::{Member, PendingChange, PendingReconfig};
    use ostler_types::{Generation, LogIndex, NodeId, Sequence, SessionId, Slot, WriteId};

    use super::*;

    /// Server 1 with its files.
    struct Server {
        dir: tempfile::TempDir,
        watch: MembershipWatch,
        writer: MembershipWriter,
        book: SharedAddressBook,
    }

    fn membership(version: i64, lines: &[&str], target: &[&str]) -> Membership {
        let members = |lines: &[&str]| {
            let member = |(id, line): (u8, &&str)| {
                (Slot(id), Member { node: Some(NodeId(id.into())), spec: ServerSpec::parse(line).unwrap() })
            };
            (1..).zip(lines).map(member).collect()
        };
        let id = WriteId { session: SessionId(1), generation: Generation(1), sequence: Sequence(1) };
        let change = PendingChange::Reconfig { id, target: members(target) };
        let pending = (!target.is_empty()).then_some(PendingReconfig { begun: LogIndex(7), change });
        Membership { version: Zxid(version), members: members(lines), pending, ..Membership::default() }
    }

    impl Server {
        fn new(lines: &[&str]) -> Server {
            let dir = tempfile::tempdir().unwrap();
            let lines = String::from_iter((1..).zip(lines).map(|(id, line)| format!("server.{id}={line}\n")));
            std::fs::write(dir.path().join("zoo.cfg"), format!("dataDir=/d\nreconfigEnabled=true\n{lines}"))
                .unwrap();
            let config = Server::read(&dir);
            let (watch, writer) = watch(&config, 1.into());
            let policy = Policy { has_reconfig: true, ..Policy::default() };
            let book = AddressBook::new(1.into(), config.ensemble.unwrap().servers, policy);
            Server { dir, watch, writer: writer.unwrap(), book: Arc::new(book.into()) }
        }

        fn read(dir: &tempfile::TempDir) -> ServerConfig {
            let overrides = ostler_config::Overrides { server_id: Some(1.into()), ..Default::default() };
            ostler_config::read_file(&dir.path().join("zoo.cfg"), &overrides).unwrap().config
        }

        /// Returns the extension of the file that a start would read the lines from, and their quorum addresses.
        fn follow(&mut self, membership: &Membership) -> String {
            self.watch.observe(membership);
            self.book.lock().follow(membership);
            self.watch.rewrite(&self.book);
            self.writer
                .jobs
                .try_iter()
                .collect::<Vec<_>>()
                .into_iter()
                .for_each(|job| self.writer.write(job));
            let ensemble = Server::read(&self.dir).ensemble.unwrap();
            let file = ensemble.dynamic_file.unwrap_or_else(|| "zoo.cfg".into());
            let addresses =
                Vec::from_iter(ensemble.servers.values().map(|it| it.addresses[0].quorum_endpoint()));
            format!("{} {}", file.extension().unwrap().display(), addresses.join(" "))
        }
    }

    const TWO: [&str; 2] = ["a:1:2;3", "b:1:2;3"];

    #[test]
    fn a_start_finds_the_servers_of_a_pending_change_until_that_ends() {
        let (mut server, three) = (Server::new(&TWO), ["a:1:2;3", "x:1:2;3", "c:1:2;3"]);
        assert_eq!(server.follow(&membership(5, &TWO, &[])), "5 a:1 b:1");
        assert_eq!(server.follow(&membership(5, &TWO, &three)), "next a:1 x:1 c:1");
        assert_eq!(server.follow(&membership(5, &TWO, &[])), "5 a:1 b:1");
        assert_eq!(server.follow(&membership(5, &TWO, &TWO[..1])), "next a:1 b:1");
        assert_eq!(server.follow(&membership(6, &TWO[..1], &[])), "6 a:1");
    }

    #[test]
    fn the_files_keep_the_listen_address_until_a_reconfig_moves_the_server() {
        let (mut server, moved) = (Server::new(&["inner:7:8;3", TWO[1]]), ["x:1:2;3", TWO[1]]);
        assert_eq!(server.follow(&membership(5, &TWO, &[])), "5 inner:7 b:1");
        assert_eq!(
            server.follow(&membership(5, &TWO, &moved)),
            "5 inner:7 b:1",
            "no link has confirmed the line"
        );
        assert_eq!(server.follow(&membership(6, &moved, &[])), "6 x:1 b:1");
    }

    #[test]
    fn a_client_address_that_an_edit_has_removed_stays_removed() {
        let mut server = Server::new(&["a:1:2", "b:1:2\nclientPort=4"]);
        server.follow(&membership(5, &TWO, &[]));
        assert_eq!(Server::read(&server.dir).ensemble.unwrap().this().client, None);
    }

    #[test]
    fn neither_the_listen_address_of_another_member_nor_a_placeholder_is_written() {
        for unknown in ["0.0.0.0:1:2;3", "server2.invalid:2888:3888"] {
            assert_eq!(Server::new(&TWO).follow(&membership(5, &[TWO[0], unknown], &[])), "5 a:1 b:1");
        }
    }

    #[test]
    fn a_single_server_writes_only_a_new_address() {
        let mut server = Server::new(&TWO[..1]);
        assert_eq!(server.follow(&membership(5, &TWO[..1], &[])), "cfg a:1");
        assert_eq!(server.follow(&membership(6, &["x:1:2;3"], &[])), "6 x:1");
    }

    #[test]
    fn a_new_client_host_needs_a_restart_but_a_new_port_does_not() {
        let mut watch = Server::new(&TWO).watch;
        let mut change = |line: &str| watch.own_change(&ServerSpec::parse(line).unwrap(), false);
        assert_eq!(change("h:1:2;3"), None, "what it is to begin with");
        assert_eq!(change("g:5:9:observer;3"), None, "neither the ports for servers nor the role");
        assert_eq!(change("h:1:9;4"), Some(ClientAddressChange::NewPort(4)));
        assert_eq!(change("h:1:2;4"), None, "said once");
        assert_eq!(change("h:1:2;h:5"), Some(ClientAddressChange::Changed));
        assert_eq!(change("h:1:2;3"), Some(ClientAddressChange::Reverted));
    }

    #[test]
    fn a_new_address_for_clients_reaches_the_files_and_the_log_asks_for_a_restart() {
        let (log, mut server) = (ostler_platform::testing::Log::start(), Server::new(&TWO));
        server.follow(&membership(5, &TWO, &[]));
        server.follow(&membership(6, &["a:1:2;a:4", TWO[1]], &[]));
        let written = std::fs::read_to_string(server.dir.path().join("zoo.cfg.dynamic.6")).unwrap();
        assert!(written.contains("server.1=a:1:2:participant;a:4"), "{written}");
        assert_eq!(log.count("takes effect when this server is restarted"), 1);
    }
}

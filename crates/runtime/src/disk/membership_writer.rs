//! Writes membership changes to the configuration files. This has its own thread, because the files are synced and no
//! other thread should wait for that.

use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use ostler_config::{MembershipFiles, ServerConfig};
use ostler_tree::{Deployment, Membership, PendingChange, ServerLines, has_address, is_placeholder};
use ostler_types::member::{PeerAddress, ServerSpec};
use ostler_types::{LogIndex, ServerId, Zxid};

/// Interval and number of the checks for late edits after a write. They cover a minute, as for `slow-command >> zoo.cfg`.
const MERGE_INTERVAL: Duration = Duration::from_millis(100);
const MERGES: usize = 600;

/// The membership to write to the files.
#[derive(Debug, PartialEq, Eq)]
enum Job {
    /// These members are proposed.
    Propose(BTreeMap<ServerId, ServerSpec>, Zxid),
    /// These are the members, and nothing is proposed.
    Commit(BTreeMap<ServerId, ServerSpec>, Zxid),
}

/// Detects membership changes that must be written. Used by the thread that applies the log.
#[derive(Debug)]
pub struct MembershipWatch {
    server_id: ServerId,
    /// `None` without configuration files.
    jobs: Option<Sender<Job>>,
    may_write: bool,
    /// The version in the files.
    written: Zxid,
    /// Whether the server lines are already in a separate dynamic configuration file.
    is_split: bool,
    /// The proposed change in the files.
    proposed: Option<LogIndex>,
    /// Version, pending change and number of nodes as last seen.
    seen: Option<(Zxid, Option<LogIndex>, usize)>,
    /// This server's own line.
    own: Option<OwnLine>,
    /// A client port that must be opened, until it is taken.
    new_port: Option<u16>,
    deployment: Deployment,
    /// The quorum addresses of its configured line, until a reconfig moves it. The files keep them: the membership may have
    /// published ports instead, on which this server could not listen at its next start.
    listens_at: Option<Vec<PeerAddress>>,
    /// The lines in the files. They stay for the members whose address is unknown, or is 0.0.0.0.
    configured: ServerLines,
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
        written: config.ensemble.as_ref().map_or(Zxid::ZERO, |ensemble| ensemble.version),
        is_split: config.ensemble.as_ref().is_some_and(|ensemble| ensemble.dynamic_file.is_some()),
        may_write: true,
        proposed: None,
        seen: None,
        own: None,
        new_port: None,
        deployment: Deployment::default(),
        listens_at: config.ensemble.as_ref().map(|ensemble| ensemble.this().addresses.clone()),
        configured: config.ensemble.as_ref().map(|ensemble| ensemble.servers.clone()).unwrap_or_default(),
    };
    (watch, writer)
}

impl MembershipWatch {
    /// Processes the current membership. Returns whether it has changed since the last call.
    pub fn observe(&mut self, membership: &Membership, last_zxid: Zxid) -> bool {
        if !self.has_changed(membership) {
            return false;
        }
        self.seen = Some(summary(membership));
        self.follow_own_line(membership);
        self.write(membership, last_zxid);
        true
    }

    fn has_changed(&self, membership: &Membership) -> bool {
        self.seen != Some(summary(membership))
    }

    pub(crate) fn take_new_port(&mut self) -> Option<u16> {
        self.new_port.take()
    }

    pub(crate) fn set_configured(&mut self, lines: ServerLines) {
        self.configured = lines;
    }

    /// Suspends or resumes the writing of the files.
    pub(crate) fn allow_writes(&mut self, may_write: bool) {
        if std::mem::replace(&mut self.may_write, may_write) != may_write {
            self.seen = None;
        }
    }

    fn follow_own_line(&mut self, membership: &Membership) {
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
        if last.addresses != spec.addresses && !is_relocated && has_address(&last) {
            self.listens_at = None;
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

    fn write(&mut self, membership: &Membership, last_zxid: Zxid) {
        let members = &membership.members;
        // A removed server keeps the last configuration that included it.
        let slot = membership.slot_of(self.server_id);
        if self.jobs.is_none() || !self.may_write || !slot.is_some_and(|slot| members.contains_key(&slot)) {
            return;
        }
        if let Some(pending) = &membership.pending
            && let PendingChange::Reconfig { target, .. } = &pending.change
        {
            if self.proposed != Some(pending.begun) {
                self.proposed = Some(pending.begun);
                self.send(Job::Propose(membership.lines_of(target), last_zxid.next()));
            }
            return;
        }
        // As in ZooKeeper, a single server writes nothing until the ensemble has grown. Its file decides its address, though.
        let has_moved = self.own.as_ref().is_some_and(|own| own.first.addresses != own.last.addresses);
        let is_new = membership.version > self.written && (members.len() > 1 || self.is_split || has_moved);
        if is_new || self.proposed.is_some() {
            self.proposed = None;
            self.written = membership.version;
            self.is_split = true;
            let mut lines = membership.lines();
            if let Some((own, addresses)) = lines.get_mut(&self.server_id).zip(self.listens_at.as_ref()) {
                own.addresses.clone_from(addresses);
            }
            for (server, line) in &mut lines {
                let Some(configured) = self.configured.get(server) else { continue };
                if is_placeholder(line) {
                    *line = ServerSpec { role: line.role, ..configured.clone() };
                } else if line.has_wildcard() && *server != self.server_id {
                    line.addresses.clone_from(&configured.addresses);
                }
            }
            self.send(Job::Commit(lines, membership.version));
        }
    }

    fn send(&self, job: Job) {
        if let Some(jobs) = &self.jobs {
            // The writer outlives the watch.
            let _ = jobs.send(job);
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
            if job != Err(RecvTimeoutError::Timeout) {
                return job.ok();
            }
        }
    }

    /// Writes until every sender is dropped.
    pub fn run(&mut self) {
        let mut merges = 0;
        while let Some(job) = self.next_job(merges) {
            merges = MERGES;
            let (done, version) = match &job {
                Job::Propose(members, version) => (self.files.propose(with_ids(members), *version), version),
                Job::Commit(members, version) => (self.files.commit(with_ids(members), *version), version),
            };
            match (done, &job) {
                (Err(error), _) => tracing::error!(
                    %error,
                    "cannot write the ensemble's membership back to the configuration files: they are out of date until \
                     the next reconfig, or the next start at which they can be written"
                ),
                (Ok(()), Job::Commit(members, _)) => tracing::info!(
                    version = format_args!("{:x}", version.0),
                    members = members.len(),
                    "wrote the ensemble's membership to the configuration files"
                ),
                (Ok(()), Job::Propose(..)) => {}
            }
        }
    }
}

fn summary(membership: &Membership) -> (Zxid, Option<LogIndex>, usize) {
    let pending = membership.pending.as_ref().map(|pending| pending.begun);
    (membership.version, pending, membership.voters.len() + membership.learners.len())
}

fn with_ids(members: &BTreeMap<ServerId, ServerSpec>) -> impl Iterator<Item = (ServerId, &ServerSpec)> {
    members.iter().map(|(&server, spec)| (server, spec))
}

#[cfg(test)]
mod tests {
    use ostler_tree::{Member, PendingReconfig};
    use ostler_types::{Generation, NodeId, Sequence, SessionId, Slot, WriteId};

    use super::*;

    fn members(ids: &[u8]) -> BTreeMap<Slot, Member> {
        let member = |id: u8| Member {
            node: Some(NodeId(id.into())),
            spec: ServerSpec::parse(&format!("h{id}:1:2;3")).unwrap(),
        };
        ids.iter().map(|&id| (Slot(id), member(id))).collect()
    }

    fn lines(ids: &[u8]) -> BTreeMap<ServerId, ServerSpec> {
        members(ids).into_iter().map(|(slot, member)| (slot.0.into(), member.spec)).collect()
    }

    fn membership(version: i64, ids: &[u8], target: Option<(u64, &[u8])>) -> Membership {
        let id = WriteId { session: SessionId(1), generation: Generation(1), sequence: Sequence(1) };
        let pending = target.map(|(begun, ids)| PendingReconfig {
            begun: LogIndex(begun),
            change: PendingChange::Reconfig { id, target: members(ids) },
        });
        Membership { version: Zxid(version), members: members(ids), pending, ..Membership::default() }
    }

    fn watching(written: i64) -> (MembershipWatch, Receiver<Job>) {
        let (sender, jobs) = channel();
        let watch = MembershipWatch {
            server_id: 1.into(),
            jobs: Some(sender),
            written: Zxid(written),
            is_split: false,
            proposed: None,
            seen: None,
            may_write: true,
            own: None,
            new_port: None,
            deployment: Deployment::default(),
            listens_at: None,
            configured: lines(&[1, 2]),
        };
        (watch, jobs)
    }

    #[test]
    fn each_change_is_written_once() {
        let (mut watch, jobs) = watching(0);
        let mut observe = |membership| watch.observe(&membership, Zxid(9));
        assert!(observe(membership(5, &[1, 2], None)));
        assert!(!observe(membership(5, &[1, 2], None)));
        assert!(observe(membership(5, &[1, 2], Some((7, &[1, 2, 3])))));
        assert!(observe(membership(10, &[1, 2, 3], None)));
        let written: Vec<Job> = jobs.try_iter().collect();
        let expected = [
            Job::Commit(lines(&[1, 2]), Zxid(5)),
            Job::Propose(lines(&[1, 2, 3]), Zxid(10)),
            Job::Commit(lines(&[1, 2, 3]), Zxid(10)),
        ];
        assert_eq!(written, expected);
    }

    #[test]
    fn an_abandoned_proposal_is_taken_back_and_an_old_version_is_not_written() {
        let (mut watch, jobs) = watching(5);
        watch.observe(&membership(5, &[1, 2], None), Zxid(9));
        assert_eq!(jobs.try_iter().count(), 0);
        watch.observe(&membership(5, &[1, 2], Some((7, &[1]))), Zxid(9));
        watch.observe(&membership(5, &[1, 2], None), Zxid(10));
        let last = jobs.try_iter().last();
        assert_eq!(last, Some(Job::Commit(lines(&[1, 2]), Zxid(5))));
    }

    #[test]
    fn the_files_keep_the_listen_address_until_a_reconfig_moves_the_server() {
        let (mut watch, jobs) = watching(0);
        watch.listens_at = Some(ServerSpec::parse("inner:7:8").unwrap().addresses);
        let mut written = |membership| {
            watch.observe(&membership, Zxid(9));
            let Ok(Job::Commit(lines, _)) = jobs.try_recv() else { panic!("nothing is committed") };
            lines[&1.into()].to_string()
        };
        assert_eq!(written(membership(5, &[1, 2], None)), "inner:7:8:participant;0.0.0.0:3");
        let mut moved = membership(6, &[1, 2], None);
        moved.members.get_mut(&Slot(1)).unwrap().spec = ServerSpec::parse("new:1:2;3").unwrap();
        assert_eq!(written(moved), "new:1:2:participant;0.0.0.0:3");
    }

    #[test]
    fn the_listen_address_of_another_member_is_not_written() {
        let ((mut watch, jobs), mut grown) = (watching(0), membership(5, &[1, 2], None));
        grown.members.get_mut(&Slot(2)).unwrap().spec = ServerSpec::parse("0.0.0.0:1:2;3").unwrap();
        watch.observe(&grown, Zxid(9));
        assert_eq!(jobs.try_recv(), Ok(Job::Commit(lines(&[1, 2]), Zxid(5))));
    }

    #[test]
    fn a_single_server_writes_its_new_address() {
        let ((mut watch, jobs), mut moved) = (watching(0), membership(6, &[1], None));
        watch.observe(&membership(5, &[1], None), Zxid(9));
        moved.members.get_mut(&Slot(1)).unwrap().spec = ServerSpec::parse("new:1:2;3").unwrap();
        watch.observe(&moved, Zxid(9));
        assert_eq!(jobs.try_recv(), Ok(Job::Commit(moved.lines(), Zxid(6))));
    }

    #[test]
    fn neither_a_server_alone_nor_one_removed_writes() {
        let (mut watch, jobs) = watching(0);
        watch.observe(&membership(5, &[1], None), Zxid(9));
        watch.observe(&membership(6, &[2, 3], None), Zxid(9));
        assert_eq!(jobs.try_iter().count(), 0);
        watch.observe(&membership(7, &[1, 2], None), Zxid(9));
        assert_eq!(jobs.try_iter().count(), 1);
    }

    #[test]
    fn a_new_client_host_needs_a_restart_but_a_new_port_does_not() {
        let (mut watch, _jobs) = watching(0);
        let mut change = |line: &str| watch.own_change(&ServerSpec::parse(line).unwrap(), false);
        assert_eq!(change("h:1:2;3"), None, "what it is to begin with");
        assert_eq!(change("g:5:9:observer;3"), None, "neither the ports for servers nor the role");
        assert_eq!(change("h:1:9;4"), Some(ClientAddressChange::NewPort(4)));
        assert_eq!(change("h:1:2;4"), None, "said once");
        assert_eq!(change("h:1:2;h:5"), Some(ClientAddressChange::Changed));
        assert_eq!(change("h:1:2;3"), Some(ClientAddressChange::Reverted));
    }

    #[test]
    fn joining_nodes_write_nothing_and_shrinking_to_one_server_is_written() {
        let ((mut watch, jobs), mut now) = (watching(0), membership(5, &[1, 2], None));
        watch.observe(&membership(4, &[1, 2], Some((7, &[1, 2]))), Zxid(4));
        watch.observe(&now, Zxid(9));
        assert_eq!(jobs.try_iter().count(), 2);
        for node in [1, 2].map(NodeId) {
            now.learners.insert(node);
            assert!(watch.observe(&now, Zxid(9)) && jobs.try_recv().is_err());
        }
        watch.observe(&membership(6, &[1], None), Zxid(9));
        assert_eq!(jobs.try_recv(), Ok(Job::Commit(lines(&[1]), Zxid(6))));
    }

    #[test]
    fn a_new_address_for_clients_reaches_the_files_and_the_log_asks_for_a_restart() {
        let (log, dir) = (ostler_platform::testing::Log::start(), tempfile::tempdir().unwrap());
        let (file, text) = (
            dir.path().join("zoo.cfg"),
            "dataDir=/d\nreconfigEnabled=true\nserver.1=h1:1:2;3\nserver.2=h2:1:2;3\n",
        );
        std::fs::write(&file, text).unwrap();
        let myid = |_: &std::path::Path| Ok(b"1".to_vec());
        let loaded =
            ostler_config::parse_with("zoo.cfg", Some(&file), text.as_bytes(), &Default::default(), &myid);
        let (mut watch, writer) = watch(&loaded.unwrap().config, 1.into());
        let mut moved = membership(6, &[1, 2], None);
        moved.members.get_mut(&Slot(1)).unwrap().spec = ServerSpec::parse("h1:1:2;h1:4").unwrap();
        watch.observe(&membership(5, &[1, 2], None), Zxid(9));
        watch.observe(&moved, Zxid(9));
        drop(watch);
        writer.unwrap().run();
        let written = std::fs::read_to_string(dir.path().join("zoo.cfg.dynamic.6")).unwrap();
        assert!(written.contains("server.1=h1:1:2:participant;h1:4"), "{written}");
        assert_eq!(log.count("takes effect when this server is restarted"), 1);
    }
}

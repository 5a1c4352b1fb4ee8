//! Keeps the results of the probes that tell a paused client from an unreachable one.
//!
//! Most results follow the expiry, because they depend on the close of the connection. They complete the evidence from the log.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering;

use ostler_types::{Generation, SessionId};
use ostler_wire::host_report::HostReport;

use super::connection::Connection;
use super::evidence::{Evidence, ProxyVerdict};
use super::{Recorder, Records};

/// The probes of the recorded sessions that are or were last silent. They are not saved.
#[derive(Debug, Default)]
pub(super) struct Hosts(BTreeMap<SessionId, Answers>);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Answers {
    generation: u32,
    /// Whether the host at the other end of the connection answers.
    peer: Option<bool>,
    /// Whether the client's host answers the proxy.
    behind_proxy: Option<bool>,
}

impl Recorder {
    /// Records whether the host at the other end of a silent connection answers.
    pub fn probed(&self, session: SessionId, generation: Generation, host_answers: Option<bool>) {
        self.change_answers(session, generation, |answers, _| answers.peer = host_answers);
    }

    /// Records the report of the proxy at `sender`. It counts only for a connection from that address.
    pub fn proxy_probed(&self, sender: IpAddr, report: HostReport) {
        self.change_answers(report.session, report.generation, |answers, connection| {
            if connection.peer().ip() == sender.to_canonical() {
                answers.behind_proxy = report.host_answers;
            }
        });
    }

    /// Completes the evidence of an expiry with the verdict of the session's server.
    pub fn adopt_verdict(&self, session: SessionId, generation: Generation, theirs: Evidence) {
        self.records.lock().add_verdict(session, generation.0 as u32, theirs.proxy, theirs.host_answers);
    }

    /// Returns the evidence of an expiry, if it has a verdict about the host.
    pub fn decided_evidence(&self, session: SessionId) -> Option<Evidence> {
        let evidence = **self.records.lock().ended.get(&session)?.evidence.as_ref()?;
        evidence.host_answers.map(|_| evidence)
    }

    /// Completes the evidence of an expiry with this server's probes.
    pub(super) fn conclude_probes(&self, records: &mut Records, session: SessionId) {
        let Some(ended) = records.ended.get(&session) else { return };
        let (Some(&Evidence { proxy, .. }), Some(&last)) =
            (ended.evidence.as_deref(), ended.history.0.last())
        else {
            return;
        };
        let (generation, host_answers) =
            (Generation(ended.attached), records.hosts.answers(session, &last, proxy));
        if records.add_verdict(session, last.generation, proxy, host_answers) {
            records.assessed.push((session, generation));
            self.has_assessed.store(true, Ordering::Relaxed);
        }
    }

    fn change_answers(
        &self,
        session: SessionId,
        generation: Generation,
        change: impl FnOnce(&mut Answers, &Connection),
    ) {
        let records = &mut *self.records.lock();
        let ended = records.ended.get(&session).map(|ended| &ended.history);
        let last = records.histories.get(&session).or(ended).and_then(|history| history.0.last());
        let is_silent =
            |last: &&Connection| last.generation == generation.0 as u32 && last.marks.finding().is_silence();
        let Some(connection) = last.filter(is_silent) else { return };
        let before = records.hosts.of(session, connection);
        let mut answers = before;
        change(&mut answers, connection);
        if answers == before {
            return;
        }
        records.hosts.0.insert(session, answers);
        if ended.is_some() {
            self.conclude_probes(records, session);
        } else {
            records.assessed.push((session, generation));
            self.has_assessed.store(true, Ordering::Relaxed);
        }
    }
}

impl Records {
    /// Returns whether the evidence has lacked this verdict. `proxy` determines whose host it is about.
    fn add_verdict(
        &mut self,
        session: SessionId,
        generation: u32,
        proxy: ProxyVerdict,
        host_answers: Option<bool>,
    ) -> bool {
        let ended = self.ended.get_mut(&session).filter(|ended| ended.attached as u32 == generation);
        let Some(evidence) = ended.and_then(|ended| ended.evidence.as_mut()) else { return false };
        let is_missing = evidence.finding.is_silence() && evidence.host_answers.is_none();
        let is_added = is_missing && evidence.proxy == proxy && host_answers.is_some();
        if is_added {
            evidence.host_answers = host_answers;
            // A replay of the log would not restore it.
            self.has_unsaved_findings = true;
            self.changes += 1;
        }
        is_added
    }
}

impl Hosts {
    pub(super) fn forget(&mut self, session: SessionId) {
        self.0.remove(&session);
    }

    /// Forgets the probes of a connection whose silence has ended.
    pub(super) fn assessed(&mut self, session: SessionId, connection: &Connection) {
        let is_probed =
            self.0.get(&session).is_some_and(|answers| answers.generation == connection.generation);
        if is_probed && !connection.marks.finding().is_silence() {
            self.forget(session);
        }
    }

    /// Returns whether the host of the process that has fallen silent answers: the client's, or that of a failed proxy.
    pub(super) fn answers(
        &self,
        session: SessionId,
        connection: &Connection,
        proxy: ProxyVerdict,
    ) -> Option<bool> {
        let Answers { peer, behind_proxy, .. } = self.of(session, connection);
        match proxy {
            ProxyVerdict::Undecided => None,
            // If the path to the proxy is broken, its client may only be waiting for a reply.
            ProxyVerdict::NotAtFault if connection.marks.client().is_proxied() => {
                behind_proxy.filter(|_| peer == Some(true))
            }
            ProxyVerdict::NotAtFault | ProxyVerdict::Failed => peer,
        }
    }

    fn of(&self, session: SessionId, &Connection { generation, .. }: &Connection) -> Answers {
        let known = self.0.get(&session).filter(|answers| answers.generation == generation);
        known.copied().unwrap_or(Answers { generation, ..Answers::default() })
    }
}

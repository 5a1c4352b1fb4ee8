//! Requests of the super user: reading session records, killing a session, and restoring a subtree
//! (`docs/reference/protocol.md`, from "Records of sessions" on).

use ostler_types::{ErrorCode, NodeKind, Perms, SessionId};
use ostler_wire::put_back::{self, Act, Step};
use ostler_wire::{AclEntry, Request, Response};

use super::{ANYTHING, EPHEMERAL, Purpose, create};
use crate::promises::{CheckResult, violation};
use crate::world::World;

const SESSIONS: &str = "/zookeeper/ostler/sessions";
/// First feature level that supports restoring a subtree.
pub(super) const LEVEL: u32 = 2;

impl World {
    /// Sends a request that only the super user may send. Other clients try as well.
    pub(super) fn operate(&mut self, client: usize) {
        let is_super = self.clients[client].is_super();
        let may_put_back = is_super && self.promises.model.rules.level >= LEVEL;
        match self.random.below(10) {
            0..5 => {
                let victim = self.some_session(client);
                let path = match self.random.below(4) {
                    0 => SESSIONS.to_owned(),
                    1 => "/zookeeper/ostler".to_owned(),
                    _ => format!("{SESSIONS}/{victim}"),
                };
                let what = if is_super { Purpose::Records } else { Purpose::Refused(ErrorCode::NoAuth) };
                self.request(client, what, &Request::GetData { path: path.into(), watch: false });
            }
            5 => {
                let victim = self.some_session(client);
                let what = if is_super { Purpose::Kill(victim) } else { Purpose::Refused(ErrorCode::NoAuth) };
                if is_super {
                    self.promises.session_ends.asked(victim);
                }
                let path = format!("{SESSIONS}/{victim}");
                self.request(client, what, &Request::Delete { path: path.into(), version: -1 });
            }
            _ if may_put_back => self.put_back(client),
            _ => {}
        }
    }

    /// Returns the session of another client that is not a program, or no session.
    fn some_session(&mut self, client: usize) -> SessionId {
        let other = self.random.below(self.clients.len() as u64) as usize;
        // The fairness checker would take a kill for an effect of the load.
        let is_spared = other == client || self.is_calm && self.clients[other].has_role();
        let session = if is_spared { None } else { self.clients[other].session() };
        session.unwrap_or(SessionId(7))
    }

    /// Uploads restore steps for a few znodes and executes them. Most steps match the current tree, as far as the
    /// history is known.
    fn put_back(&mut self, client: usize) {
        let anyone = AclEntry { perms: Perms::ALL, scheme: Some("world".into()), id: Some("anyone".into()) };
        let mut steps = Vec::new();
        for name in ["/a", "/a/b", "/b", "/few/a"] {
            if self.random.chance(30) {
                continue;
            }
            let path = format!("{ANYTHING}{name}");
            let there = self.promises.model.znodes.at(&path, i64::MAX).map(|znode| znode.stat);
            let (data, acl) = (Some(&b"as it was"[..]), vec![anyone.clone()]);
            let (version, aversion) = (self.random.below(9) as i32, self.random.below(9) as i32);
            let act = match (there, self.random.below(4)) {
                (None, _) => {
                    let kind =
                        self.random.pick(&[NodeKind::Plain, NodeKind::Container, NodeKind::Ttl(5_000)]);
                    Act::Create { data, acl, kind, version, aversion, ctime: 1, mtime: 2 }
                }
                (Some(stat), 0) => Act::SetData { data, seen: stat.mzxid, version },
                (Some(stat), 1) => Act::SetAcl { acl, created: stat.czxid, seen: stat.aversion, aversion },
                (Some(stat), 2) if stat.num_children == 0 => Act::Delete { seen: stat.mzxid },
                (Some(_), _) => Act::Count { next: version },
            };
            steps.push(Step { path: path.into(), act });
        }
        self.restore_steps(client, &steps, -1);
    }

    pub(super) fn restore_steps(&mut self, client: usize, steps: &[Step<'_>], version: i32) {
        let mark = self.next_mark(client);
        let begin = format!("{ANYTHING}/pieces-{}-{}-", mark.connection, mark.number);
        let bytes = put_back::encode(steps);
        let (one, other) = bytes.split_at(bytes.len() / 2);
        for (number, piece) in [one, other].into_iter().enumerate() {
            let path = put_back::piece(&begin, number);
            self.request(client, Purpose::Write(None), &Request::Create(create(&path, piece, EPHEMERAL)));
        }
        let path = put_back::PATH.into();
        let set = Request::SetData { path, data: Some(begin.as_bytes()), version };
        self.request(client, Purpose::PutBack, &set);
    }

    /// Checks that the session records are returned as JSON.
    pub(in crate::client) fn check_records(
        &self,
        client: usize,
        answer: &Result<Response, i32>,
    ) -> CheckResult {
        let is_json = |data: &[u8]| serde_json::from_slice::<serde_json::Value>(data).is_ok();
        match answer {
            Ok(Response::DataAndStat { data: Some(data), .. }) if is_json(data) => Ok(()),
            // This server does not know the session yet.
            Err(error) if *error == ErrorCode::NoNode.code() => Ok(()),
            _ => violation!(View, "client {client} reads the records of sessions, and receives {answer:?}"),
        }
    }

    /// Checks that the session which the super user killed has ended.
    pub(in crate::client) fn check_kill(
        &self,
        client: usize,
        victim: SessionId,
        answer: &Result<Response, i32>,
    ) -> CheckResult {
        let found = self.promises.model.sessions.get(&victim);
        match answer {
            // Or the session never existed.
            Ok(_) if found.is_none_or(|session| session.end.is_some()) => Ok(()),
            Err(error)
                if [ErrorCode::NoNode, ErrorCode::ThrottledOp].map(ErrorCode::code).contains(error) =>
            {
                Ok(())
            }
            _ => violation!(
                SessionEnds,
                "client {client} kills session {victim} and receives {answer:?}: {found:?}"
            ),
        }
    }
}

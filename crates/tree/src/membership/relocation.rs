//! Stores the addresses of an ensemble that was renumbered or copied, and tells it from the ensemble that it came from (decision 28).

use ostler_types::member::{PeerAddress, Role, ServerSpec};
use ostler_types::{LogIndex, ServerId, Zxid};

use super::{PendingChange, ServerLines};
use crate::outcome::{Change, Ignored, Outcome};
use crate::state::State;

/// The domain of the hosts that stand for an unknown address. RFC 6761 reserves it.
const NO_HOST: &str = ".invalid";

/// The last time that a leader has stored addresses. A copy has the cluster id of its original, but not this. The default means that none has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deployment {
    /// Never 0. A relocation of a majority draws a new one.
    pub id: u64,
    /// The entry that has stored the addresses.
    pub since: LogIndex,
}

/// Returns the line of a member whose address is unknown. It has no client address, so Curator skips it.
pub fn placeholder(server: ServerId, role: Role) -> ServerSpec {
    let host = format!("server{server}{NO_HOST}");
    let addresses = vec![PeerAddress { host, quorum_port: 2888, election_port: 3888 }];
    ServerSpec { addresses, role, client: None }
}

pub fn is_placeholder(line: &ServerSpec) -> bool {
    let host = line.addresses.first().and_then(|it| it.host.strip_prefix("server")?.strip_suffix(NO_HOST));
    host.and_then(|id| id.parse().ok()).is_some_and(|server| *line == placeholder(server, line.role))
}

/// Whether other servers can dial this line.
pub fn has_address(line: &ServerSpec) -> bool {
    !line.has_wildcard() && !is_placeholder(line)
}

impl State {
    pub(crate) fn relocate(
        &mut self,
        (version, id): (Zxid, u64),
        lines: &ServerLines,
        changes: Option<&mut Vec<Change>>,
    ) -> Outcome {
        let membership = &mut self.membership;
        if membership.version != version || membership.members.is_empty() || id == 0 {
            return Outcome::Ignored(Ignored::NotRelocated);
        }
        for (slot, member) in &mut membership.members {
            let Some(line) = lines.get(&membership.slots.id_of(*slot)) else { continue };
            if let Some(PendingChange::Reconfig { target, .. }) =
                membership.pending.as_mut().map(|pending| &mut pending.change)
                && let Some(next) =
                    target.get_mut(slot).filter(|it| it.spec.addresses == member.spec.addresses)
            {
                next.spec = ServerSpec { role: next.spec.role, ..line.clone() };
            }
            member.spec = ServerSpec { role: member.spec.role, ..line.clone() };
        }
        membership.deployment = Deployment { id, since: self.position.index };
        let (from, zxid) = (membership.relocated_from.unwrap_or(version), self.position.zxid.next());
        self.put_config(zxid, changes);
        self.membership.relocated_from = Some(from);
        self.commit(zxid);
        Outcome::Relocated { zxid }
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::{NodeId, Term};

    use super::*;
    use crate::{Command, Member};

    fn lines(texts: &[&str]) -> ServerLines {
        (1..=u8::MAX).zip(texts).map(|(id, text)| (id.into(), ServerSpec::parse(text).unwrap())).collect()
    }

    fn state_of(texts: &[&str]) -> State {
        let member = |(id, spec): (ServerId, _)| (id, Member { node: Some(NodeId(id.get() as u64)), spec });
        let members = lines(texts).into_iter().map(member).collect();
        let mut state = State::bootstrapped(7, members, [NodeId(1)].into(), 0);
        state.begin_entry(Term(2), LogIndex(2), 0);
        state
    }

    fn relocate(state: &mut State, texts: &[&str]) -> Outcome {
        let version = state.membership().version;
        state.apply(&Command::Relocate { version, deployment: 9, lines: lines(texts) }, None)
    }

    #[test]
    fn a_relocation_changes_addresses_but_no_member_or_role() {
        let mut state = state_of(&["a:1:2;a:3", "b:1:2:observer", "c:1:2:observer"]);
        let version = state.membership().version;
        assert_eq!(relocate(&mut state, &["x:1:2;3", "y:1:2"]), Outcome::Relocated { zxid: version.next() });
        assert_eq!(state.membership().lines(), lines(&["x:1:2;3", "y:1:2:observer", "c:1:2:observer"]));
        assert_eq!(state.membership().deployment, Deployment { id: 9, since: LogIndex(2) });
        let late = Command::Relocate { version, deployment: 8, lines: lines(&["p:1:2"]) };
        assert_eq!(state.apply(&late, None), Outcome::Ignored(Ignored::NotRelocated));
    }

    #[test]
    fn the_version_before_the_relocations_is_kept_until_another_change() {
        let mut state = state_of(&["a:1:2"]);
        let version = state.membership().version;
        for line in ["x:1:2", "p:1:2"] {
            relocate(&mut state, &[line]);
            assert_eq!(state.membership().relocated_from, Some(version));
        }
        let version = state.membership().version;
        state.apply(&Command::FollowLines { version, lines: lines(&["p:1:2;3"]) }, None);
        state.apply(&Command::FinishReconfig { begun: LogIndex(2) }, None);
        assert_eq!(state.membership().relocated_from, None);
    }

    #[test]
    fn a_pending_change_gets_the_new_address_unless_it_has_another() {
        for (requested, expected) in [("a:1:2", "x:1:2"), ("p:1:2", "p:1:2")] {
            let mut state = state_of(&["a:1:2"]);
            let version = state.membership().version;
            state.apply(&Command::FollowLines { version, lines: lines(&[requested, "y:1:2"]) }, None);
            relocate(&mut state, &["x:1:2", "b:1:2"]);
            assert_eq!(state.membership().lines(), lines(&["x:1:2"]));
            assert_eq!(state.membership().pending_lines(), Some(lines(&[expected, "y:1:2"])));
        }
    }

    #[test]
    fn the_deployment_lasts_until_a_new_cluster_starts() {
        let mut state = state_of(&["a:1:2"]);
        let members = state.membership().members.values().map(|it| (1.into(), it.clone())).collect();
        relocate(&mut state, &["x:1:2"]);
        for command in [Command::ForgetMembers, Command::AdoptMembers { members }] {
            assert!(!matches!(state.apply(&command, None), Outcome::Ignored(_)));
            assert_eq!(state.membership().deployment.id, 9);
        }
        state.reset_membership([].into());
        assert_eq!(state.membership().deployment, Deployment::default());
    }

    #[test]
    fn a_placeholder_reads_back_and_cannot_be_dialed() {
        let line = placeholder(ServerId::new(-7).unwrap(), Role::Observer);
        assert_eq!(ServerSpec::parse(&line.to_string()), Some(line.clone()));
        assert!(!has_address(&line));
        assert!(
            lines(&["a:1:2", "zk2.invalid:2888:3888", "server3.invalid:2888:3888;2181"])
                .values()
                .all(has_address)
        );
    }
}

//! Compares the `server.N` lines of configuration files with each other and with the membership (decision 23).
//!
//! A server's own line may be only its listen address, such as 0.0.0.0 or an address behind published ports.

use std::collections::BTreeMap;

use ostler_types::member::ServerSpec;
use ostler_types::quorum::Quorum;
use ostler_types::{ServerId, SessionId, Slot};

use super::{Member, Membership, PendingChange, has_address};

/// The `server.N` lines of one file.
pub type ServerLines = BTreeMap<ServerId, ServerSpec>;

/// The most significant difference between a file and the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinesDifference {
    /// Only the file has this server.
    Added(ServerId),
    /// Only the membership has this server.
    Removed(ServerId),
    Role(ServerId),
    Address(ServerId),
}

impl Membership {
    pub fn lines(&self) -> ServerLines {
        self.lines_of(&self.members)
    }

    /// Returns the lines of the present members, or of the target of a pending change.
    pub fn lines_of(&self, members: &BTreeMap<Slot, Member>) -> ServerLines {
        members.iter().map(|(&slot, member)| (self.id_of(slot), member.spec.clone())).collect()
    }

    /// Returns the target of the pending change, if that follows edited lines.
    pub fn pending_lines(&self) -> Option<ServerLines> {
        match &self.pending.as_ref()?.change {
            PendingChange::Reconfig { id, target } if id.session == SessionId::NONE => {
                Some(self.lines_of(target))
            }
            PendingChange::Reconfig { .. } | PendingChange::Replace { .. } => None,
        }
    }

    /// Compares the file of the server `own` with the members.
    pub fn difference(&self, own: ServerId, file: &ServerLines) -> Option<LinesDifference> {
        let members = self.lines();
        let both = || file.iter().filter_map(|(&id, line)| Some((id, line, members.get(&id)?)));
        let first_missing =
            |of: &ServerLines, from: &ServerLines| of.keys().copied().find(|id| !from.contains_key(id));
        let role = || both().find(|(_, line, member)| line.role != member.role);
        let address = || both().find(|&(id, line, member)| id != own && is_moved(line, member));
        (first_missing(&members, file).map(LinesDifference::Removed))
            .or_else(|| first_missing(file, &members).map(LinesDifference::Added))
            .or_else(|| role().map(|(id, ..)| LinesDifference::Role(id)))
            .or_else(|| address().map(|(id, ..)| LinesDifference::Address(id)))
    }

    /// Whether nothing remains to be done for the edit that turned `before` into `file` on the server `own`.
    pub fn has_followed(&self, own: ServerId, before: &ServerLines, file: &ServerLines) -> bool {
        let is_listen_address = |line: &ServerSpec| line.has_wildcard() || before.get(&own) == Some(line);
        is_same_list((own, file), &self.lines(), is_listen_address)
    }

    /// Whether the file of `own` differs from the members in the same way as the edited file of `other`.
    pub fn shares_edit(
        &self,
        (own, file): (ServerId, &ServerLines),
        (other, edited): (ServerId, &ServerLines),
    ) -> bool {
        let is_same = |((&id, line), theirs): ((&ServerId, &ServerSpec), &ServerSpec)| {
            line == theirs || [own, other].contains(&id) && line.role == theirs.role
        };
        file.keys().eq(edited.keys())
            && file.iter().zip(edited.values()).all(is_same)
            && self.difference(own, file).is_some()
    }

    /// Returns the lines that a majority of the voters has, if they differ from the members. `edited` holds the file of each
    /// voter that was restarted with edited lines.
    pub fn agreed_lines(&self, edited: &BTreeMap<ServerId, &ServerLines>) -> Option<ServerLines> {
        let members = self.lines();
        let has_majority = |target: &ServerLines| {
            let agrees = |&(&own, file): &(&ServerId, &&ServerLines)| {
                // One file with a typing error must not move another server.
                let others =
                    edited.iter().filter(|&(&id, other)| id != own && other.get(&own) == target.get(&own));
                let is_confirmed = target.get(&own) == members.get(&own) || others.count() > 1;
                is_same_list((own, file), target, |line| line.has_wildcard() || is_confirmed)
            };
            Quorum::of(self.voters.len()).is_met_by(edited.iter().filter(agrees).count())
        };
        let is_reachable = |target: &ServerLines| {
            target.iter().all(|(id, line)| !line.has_wildcard() || members.get(id) == Some(line))
        };
        // Each file, with its own line as it is, as another file has it, or as the membership has it.
        let mut targets = edited.iter().flat_map(|(&own, &file)| {
            let lines = edited.values().copied().chain([&members]).filter_map(move |other| other.get(&own));
            lines.map(move |line| {
                file.clone().into_iter().chain([(own, line.clone())]).collect::<ServerLines>()
            })
        });
        let agreed = targets.find(|target| is_reachable(target) && has_majority(target));
        agreed.filter(|target| *target != members && target.values().any(ServerSpec::votes))
    }
}

/// Returns the lines of the other `members` that the file of `own` lacks, or has with other quorum addresses.
pub fn missing_lines(mut members: ServerLines, own: ServerId, file: &ServerLines) -> ServerLines {
    let is_listed = |id, member: &ServerSpec| file.get(&id).is_some_and(|line| peers(line) == peers(member));
    members.retain(|&id, member| id != own && has_address(member) && !is_listed(id, member));
    members
}

/// Whether the file of `own` equals `list`. Its own line needs only the same role if `is_listen_address` holds for it.
fn is_same_list(
    (own, file): (ServerId, &ServerLines),
    list: &ServerLines,
    is_listen_address: impl Fn(&ServerSpec) -> bool,
) -> bool {
    file.keys().eq(list.keys())
        && file.iter().zip(list.values()).all(|((&id, line), listed)| {
            line == listed || id == own && line.role == listed.role && is_listen_address(line)
        })
}

/// Whether two lines lead to different ports. A line may omit the client address, and the election port is never opened.
pub fn is_moved(line: &ServerSpec, member: &ServerSpec) -> bool {
    !line.has_wildcard() && !member.has_wildcard() && peers(line) != peers(member)
        || line.client.as_ref().zip(member.client.as_ref()).is_some_and(|(a, b)| a != b)
}

fn peers(line: &ServerSpec) -> Vec<(String, u16)> {
    line.addresses.iter().map(|it| (it.host.to_ascii_lowercase(), it.quorum_port)).collect()
}

#[cfg(test)]
mod tests {
    use ostler_types::{NodeId, Zxid};

    use super::*;
    use crate::membership::{Member, Slots, voters};

    /// `1=a` stands for `server.1=a:1:2`.
    fn lines(text: &str) -> ServerLines {
        let line = |item: &str| {
            let (id, host) = item.split_once('=').unwrap();
            let (host, role) = host.strip_suffix('*').map_or((host, ""), |host| (host, ":observer"));
            (id.parse().unwrap(), ServerSpec::parse(&format!("{host}:1:2{role}")).unwrap())
        };
        text.split(' ').map(line).collect()
    }

    fn membership(text: &str) -> Membership {
        let member = |(id, spec): (ServerId, _)| (id, Member { node: Some(NodeId(id.get() as u64)), spec });
        let members = lines(text).into_iter().map(member).collect();
        let voters = voters(&members);
        Membership::initial(Zxid(1), Slots::default(), members, voters).unwrap()
    }

    #[test]
    fn the_most_significant_difference_is_found() {
        use LinesDifference::*;
        for (file, expected) in [
            ("1=a 2=b 3=c", None),
            ("1=0.0.0.0 2=B 3=c", None),
            ("1=private 2=b 3=x", Some(Address(3.into()))),
            ("1=a* 2=x 3=c", Some(Role(1.into()))),
            ("1=a 2=x 3=c 4=d", Some(Added(4.into()))),
            ("1=a 2=b 4=d", Some(Removed(3.into()))),
        ] {
            assert_eq!(membership("1=a 2=b 3=c").difference(1.into(), &lines(file)), expected, "{file}");
        }
    }

    #[test]
    fn an_edit_of_the_own_line_is_open_until_the_membership_has_it() {
        let is_followed =
            |members, before, file| membership(members).has_followed(1.into(), &lines(before), &lines(file));
        assert!(!is_followed("1=a 2=b", "1=a 2=b", "1=x 2=b"));
        assert!(is_followed("1=x 2=b", "1=a 2=b", "1=x 2=b"));
        assert!(is_followed("1=a 2=b 3=c", "1=private 2=b", "1=private 2=b 3=c"));
        assert!(!is_followed("1=a 2=b", "1=private 2=b", "1=private 2=b 3=c"));
    }

    #[test]
    fn only_a_majority_with_the_same_lines_changes_the_members() {
        let four = "1=a 2=b 3=c 4=d";
        for (files, expected) in [
            (&[four][..], None),
            (&[four, four], Some(four)),
            (&[four, "1=a 2=b 3=c 4=e"], None),
            (&[four, "1=a 2=b 3=c 4=d*"], None),
            (&["1=a 2=b 3=c 4=e", four, four], Some(four)),
            (&["1=a 2=b 3=c", "1=a 2=b 3=c"], None),
            (&["1=0.0.0.0 2=b 3=c 4=d", "1=a 2=private 3=c 4=d"], Some(four)),
            (&["1=0.0.0.0 2=y 3=z", "1=x 2=0.0.0.0 3=z"], Some("1=x 2=y 3=z")),
            (&["1=a 2=typo 3=c 4=d", four], None),
            (&["1=p 2=y 3=z", "1=x 2=q 3=z"], None),
            (&["1=p 2=y 3=z", "1=x 2=q 3=z", "1=x 2=y 3=r"], Some("1=x 2=y 3=z")),
            (&["1=a 2=b 3=c 4=0.0.0.0", "1=a 2=b 3=c 4=0.0.0.0"], None),
        ] {
            let files: Vec<_> = files.iter().map(|file| lines(file)).collect();
            let edited = (1..=3_u8).map(ServerId::from).zip(&files).collect();
            assert_eq!(membership("1=a 2=b 3=c").agreed_lines(&edited), expected.map(lines), "{files:?}");
        }
    }
}

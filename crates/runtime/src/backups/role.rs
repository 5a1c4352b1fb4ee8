//! Decides which server of an ensemble writes the backups.
//!
//! The writer is the reachable server with the lowest id, excluding the leader, which is busy enough. Each server
//! decides locally, from its own links. If two servers act as writer, both write the same data. If none does, or the
//! writer fails, the others notice that the store does not grow and take over.

use ostler_types::ServerId;

use crate::stats::Mode;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriterRole {
    /// This server writes the backups.
    Writer,
    /// Another server is the writer. This server takes over if the writer makes no progress.
    Standby,
    /// This server has no contact with a quorum, so its state may be stale.
    Inactive,
}

/// Returns the role of server `me`, given the current leader and the servers it has links to.
pub(super) fn decide(
    mode: Option<Mode>,
    me: ServerId,
    leader: Option<ServerId>,
    linked: &[ServerId],
) -> WriterRole {
    let is_mine = match mode {
        None | Some(Mode::ReadOnly) => return WriterRole::Inactive,
        Some(Mode::Standalone) => true,
        Some(Mode::Leader) => linked.is_empty(),
        Some(Mode::Follower | Mode::Observer) => {
            !linked.iter().any(|&other| other < me && Some(other) != leader)
        }
    };
    if is_mine { WriterRole::Writer } else { WriterRole::Standby }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_server_writes_and_spares_the_leader() {
        let id = |id| ServerId::new(id).unwrap();
        let servers = [1, 2, 3].map(id);
        let writers = |leader: i64, up: &[i64]| {
            let judged = |me: &i64| {
                let linked: Vec<ServerId> = servers
                    .into_iter()
                    .filter(|other| up.contains(&other.get()) && other.get() != *me)
                    .collect();
                let mode = if *me == leader { Mode::Leader } else { Mode::Follower };
                decide(Some(mode), id(*me), Some(id(leader)), &linked) == WriterRole::Writer
            };
            up.iter().copied().filter(judged).collect::<Vec<i64>>()
        };
        assert_eq!(writers(1, &[1, 2, 3]), [2]);
        assert_eq!(writers(2, &[1, 2, 3]), [1]);
        assert_eq!(writers(3, &[2, 3]), [2]);
        assert_eq!(decide(Some(Mode::Leader), id(1), Some(id(1)), &[]), WriterRole::Writer, "without peers");
        assert_eq!(decide(Some(Mode::Standalone), id(1), None, &[]), WriterRole::Writer);
        assert_eq!(decide(None, id(1), None, &servers), WriterRole::Inactive);
    }
}

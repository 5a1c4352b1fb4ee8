//! Which server of an ensemble writes the backups.
//!
//! It is the one with the lowest id of those that are up, but not the leader, which has enough to do. Each server judges that by
//! itself, from the links that it has. If two think that it is their turn, both write the same; if nobody does, or the one whose
//! turn it is cannot write, the others notice that the store does not grow, and take over.

use ostler_types::ServerId;

use crate::stats::Mode;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriterRole {
    /// It is this server's turn.
    Writer,
    /// It is another one's. This server writes if that one does not.
    Standby,
    /// This server is out of touch, and what it knows may be old.
    Inactive,
}

/// For the server `me`, which sees a leader and has links to some others.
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
        assert_eq!(
            decide(Some(Mode::Leader), id(1), Some(id(1)), &[]),
            WriterRole::Writer,
            "with nobody else"
        );
        assert_eq!(decide(Some(Mode::Standalone), id(1), None, &[]), WriterRole::Writer);
        assert_eq!(decide(None, id(1), None, &servers), WriterRole::Inactive);
    }
}

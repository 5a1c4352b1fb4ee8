//! Checks whether two servers may communicate. Both sides apply the same rules, and the messages name both servers so
//! that they are correct in either log.

use ostler_types::ServerId;

use crate::hello::{Hello, Myself, PROTOCOL, Purpose, Refusal, RefusalCode};

/// Checks `them` against `me` and returns the protocol version to use. Checks that need the membership, other
/// connections or a secret are done elsewhere.
pub fn check_compatibility(me: &Hello, them: &Hello) -> Result<u16, Refusal> {
    check_identity(me, them)?;
    let version = check_release(me, them)?;
    let needs_cluster = matches!(them.purpose, Purpose::Snapshot | Purpose::Question);
    if needs_cluster && (me.from.cluster_id.is_none() || them.from.cluster_id.is_none()) {
        return refuse(
            RefusalCode::Uninitialized,
            format!(
                "snapshots and requests are exchanged only between members of a cluster, not between \
                 server {} and server {}",
                them.from.server_id, me.from.server_id
            ),
        );
    }
    Ok(version)
}

fn refuse<T>(code: RefusalCode, reason: String) -> Result<T, Refusal> {
    Err(Refusal { code, reason })
}

/// Checks that each server is the one the other expects, and that their clusters do not differ.
fn check_identity(me: &Hello, them: &Hello) -> Result<(), Refusal> {
    let (my_id, their_id) = (me.from.server_id, them.from.server_id);
    if them.from.incarnation == me.from.incarnation && them.from.node_id == me.from.node_id {
        return refuse(
            RefusalCode::Itself,
            format!(
                "server {my_id} connected to itself at the address of server {}; remedy: correct that \
                 server.N line",
                if me.to_server_id == my_id { them.to_server_id } else { me.to_server_id }
            ),
        );
    }
    if them.from.node_id == me.from.node_id {
        return Err(Refusal::copied(my_id, &them.from));
    }
    if their_id == my_id {
        return refuse(
            RefusalCode::SameServerId,
            format!(
                "two servers have the id {my_id} (nodes {:016x} and {:016x}); remedy: give each server its own myid",
                me.from.node_id, them.from.node_id
            ),
        );
    }
    if them.to_server_id != my_id {
        return Err(Refusal::other_server(them, me));
    }
    match (me.from.cluster_id, them.from.cluster_id) {
        (Some(mine), Some(theirs)) if mine != theirs => refuse(
            RefusalCode::OtherCluster,
            format!(
                "server {my_id} belongs to cluster {mine:016x}, but server {their_id} to cluster {theirs:016x}; \
                 remedy: check the server.N lines for an address of another ensemble; a server joins this one only \
                 with an empty dataDir and dataLogDir"
            ),
        ),
        _ => Ok(()),
    }
}

/// Checks that the releases are compatible.
fn check_release(me: &Hello, them: &Hello) -> Result<u16, Refusal> {
    let (my_id, their_id) = (me.from.server_id, them.from.server_id);
    // This includes a server whose own range is restricted for a test, because it behaves like this release.
    if let Some(old) = [them, me].into_iter().find(|hello| hello.versions.newest < PROTOCOL.oldest) {
        return refuse(
            RefusalCode::Versions,
            format!(
                "server {} ({}) speaks the peer protocol {}, which is too old for a link between servers {my_id} and \
                 {their_id}; remedy: run release 0.7.0 on every server first, or stop the ensemble to upgrade it",
                old.from.server_id, old.software, old.versions
            ),
        );
    }
    let Some(version) = me.versions.common(them.versions) else {
        return refuse(
            RefusalCode::Versions,
            format!(
                "server {my_id} ({}) speaks the peer protocol {}, but server {their_id} ({}) speaks {}; remedy: \
                 upgrade through a release that speaks both",
                me.software, me.versions, them.software, them.versions
            ),
        );
    };
    if me.from.features.common(them.from.features).is_none() {
        return refuse(
            RefusalCode::Features,
            format!(
                "server {my_id} ({}) applies feature levels {}, but server {their_id} ({}) applies {}; remedy: \
                 upgrade through a release that applies both",
                me.software, me.from.features, them.software, them.from.features
            ),
        );
    }
    Ok(version)
}

impl Refusal {
    /// `other` has the same node id as server `server_id`.
    pub fn copied(server_id: ServerId, other: &Myself) -> Refusal {
        Refusal {
            code: RefusalCode::Copied,
            reason: format!(
                "server {server_id} and server {} both run with the disk of node {:016x}: a data directory was \
                 copied; remedy: empty the copy's dataDir and dataLogDir and let it join as a new server",
                other.server_id, other.node_id
            ),
        }
    }

    /// Returns the refusal for a server `dialing` that reached `found` instead of its target.
    pub(crate) fn other_server(dialing: &Hello, found: &Hello) -> Refusal {
        Refusal {
            code: RefusalCode::OtherServer,
            reason: format!(
                "server {} expected server {} but reached server {}; remedy: check myid there and the server.N \
                 lines here and there",
                dialing.from.server_id, dialing.to_server_id, found.from.server_id
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hello::Versions;
    use crate::testing::myself;

    fn hello(from: Myself, to_server_id: u8) -> Hello {
        Hello {
            from,
            versions: Versions { oldest: 12, newest: 12 },
            to_server_id: to_server_id.into(),
            purpose: Purpose::Link,
            software: "ostler 0.1".to_owned(),
        }
    }

    /// Returns server 1's verdict on server 2's Hello after `change`.
    fn checked(change: impl FnOnce(&mut Hello)) -> Result<u16, Refusal> {
        let mut them = hello(myself(2), 1);
        change(&mut them);
        check_compatibility(&hello(myself(1), 2), &them)
    }

    #[test]
    fn each_reason_names_both_servers_and_the_remedy() {
        let refused: [(RefusalCode, Result<u16, Refusal>, &str); 9] = [
            (
                RefusalCode::OtherCluster,
                checked(|them| them.from.cluster_id = Some(0xc2)),
                "server 1 belongs to cluster 00000000000000c1, but server 2 to cluster 00000000000000c2; remedy: \
                 check the server.N lines for an address of another ensemble; a server joins this one only with an \
                 empty dataDir and dataLogDir",
            ),
            (
                RefusalCode::Versions,
                checked(|them| {
                    them.versions = Versions { oldest: 13, newest: 14 };
                    them.software = "ostler 9".to_owned();
                }),
                "server 1 (ostler 0.1) speaks the peer protocol 12, but server 2 (ostler 9) speaks 13 to 14; remedy: \
                 upgrade through a release that speaks both",
            ),
            (
                RefusalCode::Versions,
                checked(|them| {
                    them.versions = Versions { oldest: 1, newest: 10 };
                    them.software = "ostler 0.6.0".to_owned();
                }),
                "server 2 (ostler 0.6.0) speaks the peer protocol 1 to 10, which is too old for a link between servers 1 \
                 and 2; remedy: run release 0.7.0 on every server first, or stop the ensemble to upgrade it",
            ),
            (
                RefusalCode::Features,
                checked(|them| them.from.features = Versions { oldest: 2, newest: 2 }),
                "server 1 (ostler 0.1) applies feature levels 1, but server 2 (ostler 0.1) applies 2; remedy: \
                 upgrade through a release that applies both",
            ),
            (
                RefusalCode::Itself,
                checked(|them| *them = hello(myself(1), 3)),
                "server 1 connected to itself at the address of server 2; remedy: correct that server.N line",
            ),
            (
                RefusalCode::OtherServer,
                checked(|them| them.to_server_id = 3.into()),
                "server 2 expected server 3 but reached server 1; remedy: check myid there and the server.N lines \
                 here and there",
            ),
            (
                RefusalCode::Copied,
                checked(|them| them.from.node_id = 0xd1),
                "server 1 and server 2 both run with the disk of node 00000000000000d1: a data directory was \
                 copied; remedy: empty the copy's dataDir and dataLogDir and let it join as a new server",
            ),
            (
                RefusalCode::SameServerId,
                checked(|them| them.from.server_id = 1.into()),
                "two servers have the id 1 (nodes 00000000000000d1 and 00000000000000d2); remedy: give each server \
                 its own myid",
            ),
            (
                RefusalCode::Uninitialized,
                checked(|them| {
                    them.from.cluster_id = None;
                    them.purpose = Purpose::Snapshot;
                }),
                "snapshots and requests are exchanged only between members of a cluster, not between \
                 server 2 and server 1",
            ),
        ];
        for (code, checked, reason) in refused {
            assert_eq!(checked, Err(Refusal { code, reason: reason.to_owned() }));
        }
    }

    #[test]
    fn no_setting_allows_a_version_below_12() {
        let with =
            |from, to, newest| Hello { versions: Versions { oldest: 1, newest }, ..hello(myself(from), to) };
        for (mine, theirs) in [(11, 11), (11, 12), (12, 11)] {
            let refusal = check_compatibility(&with(1, 2, mine), &with(2, 1, theirs)).unwrap_err();
            assert_eq!(refusal.code, RefusalCode::Versions);
        }
    }

    #[test]
    fn the_highest_common_version_is_used_and_uninitialized_servers_are_accepted() {
        assert_eq!(checked(|them| them.versions = Versions { oldest: 1, newest: 19 }), Ok(12));
        assert_eq!(checked(|them| them.from.cluster_id = None), Ok(12));
    }
}

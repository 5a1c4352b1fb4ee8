//! Discovers the members of an ensemble.

use std::collections::BTreeMap;
use std::time::Duration;

use ostler_client::connection::ConnectOptions;
use ostler_client::connection::net::timeout;
use ostler_client::{ConnectString, ServerAddress};
use ostler_types::ErrorCode;
use ostler_types::member::{Role, ServerSpec};
use serde::{Serialize, Serializer};

use crate::access::{self, Access, MemberAddress, configured_members, remedy};
use crate::{attempt_timeout, four_letter};

/// A server to query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Member {
    /// `None` if only the address from the command line is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<i64>,
    /// As configured.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "role")]
    pub(super) role: Option<Role>,
    /// Client address.
    #[serde(serialize_with = "address")]
    pub(super) address: ServerAddress,
}

fn role<S: Serializer>(role: &Option<Role>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&role.map_or_else(String::new, |role| role.to_string()))
}

fn address<S: Serializer>(address: &ServerAddress, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(address)
}

impl Member {
    pub(super) fn named(address: ServerAddress) -> Member {
        Member { id: None, role: None, address }
    }

    pub(super) fn votes(&self) -> bool {
        self.role != Some(Role::Observer)
    }
}

/// Returns the servers to query, and whether they are known to be the whole ensemble.
///
/// The list comes from `/zookeeper/config`. Falls back to the given servers if it is empty (standalone) or unreadable
/// (no quorum).
pub(super) async fn of(
    access: &Access,
    connect: &ConnectString,
    time_limit: Duration,
) -> (Vec<Member>, bool) {
    let (members, gap) = find(access, connect, time_limit).await;
    if let Some(gap) = &gap {
        eprintln!("{gap}");
    }
    (members, gap.is_none())
}

/// Like [`of`], but returns the reason for an incomplete list instead of printing it.
pub(super) async fn find(
    access: &Access,
    connect: &ConnectString,
    time_limit: Duration,
) -> (Vec<Member>, Option<String>) {
    let named = || connect.servers.iter().cloned().map(Member::named).collect();
    let members = match configured(access, connect, time_limit).await {
        Ok(members) if members.is_empty() => return (named(), None),
        Ok(members) => members,
        Err(why) => return (named(), Some(format!("cannot read the ensemble membership: {why}"))),
    };
    let mut client_addresses = access.client_addresses(&members, &connect.servers[0]);
    let mut others = Vec::new();
    // The configuration lacks these client addresses, so identify the given servers by their ids.
    if access.is_encrypted() || members.iter().any(|(_, spec)| spec.client.is_none()) {
        let mut numbers = BTreeMap::new();
        if let Some(relay) = access.relay() {
            numbers.extend(
                timeout(time_limit, relay.addresses(access.is_encrypted())).await.unwrap_or_default(),
            );
        }
        numbers.extend(self::numbers(access, &members, &connect.servers, time_limit).await);
        for (id, address) in &mut client_addresses {
            *address = numbers.get(id).cloned().or(address.take());
        }
        let is_placed =
            |named: &&ServerAddress| client_addresses.iter().any(|(_, place)| place.as_ref() == Some(*named));
        others = connect.servers.iter().filter(|named| !is_placed(named)).cloned().collect();
    }
    let (all, nowhere) = assemble(&members, client_addresses, others);
    let gap = (!nowhere.is_empty()).then(|| {
        let ids: Vec<_> = nowhere.iter().map(i64::to_string).collect();
        format!(
            "client address unknown for members that share a host; add them to the server list: {}",
            ids.join(", ")
        )
    });
    (all, gap)
}

/// Returns the index in `members` of the server at `named`, which may differ from its configured address.
pub(super) async fn position(
    access: &Access,
    members: &[Member],
    named: &ServerAddress,
    time_limit: Duration,
) -> Option<usize> {
    if let Some(at) = members.iter().position(|member| member.address == *named) {
        return Some(at);
    }
    let is_in_sessions = members.iter().all(|member| member.id.is_none_or(fits_in_session_id));
    let number = number(access, named, is_in_sessions, time_limit).await?;
    members.iter().position(|member| member.id == Some(number))
}

/// Whether this server id fits into the first byte of a session id.
fn fits_in_session_id(number: i64) -> bool {
    (1..=254).contains(&number)
}

/// Returns the members to query and the ids of members without a known address. `others` are servers from the command
/// line whose ids are unknown; each stands in for one such member.
fn assemble(
    members: &[(i64, ServerSpec)],
    client_addresses: Vec<MemberAddress>,
    others: Vec<ServerAddress>,
) -> (Vec<Member>, Vec<i64>) {
    let mut others = others.into_iter();
    let (mut all, mut nowhere) = (Vec::new(), Vec::new());
    for ((id, spec), (_, address)) in members.iter().zip(client_addresses) {
        match address {
            Some(address) => all.push(Member { id: Some(*id), role: Some(spec.role), address }),
            None => match others.next() {
                Some(named) => all.push(Member::named(named)),
                None => nowhere.push(*id),
            },
        }
    }
    (all, nowhere)
}

/// Reads the members on a client port, or on the local socket if a client port would refuse this user.
async fn configured(
    access: &Access,
    connect: &ConnectString,
    time_limit: Duration,
) -> Result<Vec<(i64, ServerSpec)>, String> {
    let local = access.relay().map(|relay| &relay.server);
    if let Some(server) = local.filter(|server| server.is_secured() && !access.is_encrypted()) {
        return match read_config(&server.access(), connect, time_limit).await {
            // Another of the given servers may be serving, and may admit this user by its address.
            Err((why, _)) if connect.servers.len() > 1 => {
                read_config(access, connect, time_limit).await.map_err(|_| why)
            }
            members => members.map_err(|(why, _)| why),
        };
    }
    let members = match (read_config(access, connect, time_limit).await, local) {
        (Err((_, Some(ErrorCode::SessionClosedRequireSaslAuth | ErrorCode::NoAuth))), Some(server)) => {
            read_config(&server.access(), connect, time_limit).await
        }
        (members, _) => members,
    };
    members.map_err(|(why, _)| why)
}

async fn read_config(
    access: &Access,
    connect: &ConnectString,
    time_limit: Duration,
) -> Result<Vec<(i64, ServerSpec)>, (String, Option<ErrorCode>)> {
    access.warn_of_plaintext(&connect.servers).await;
    let options = access.options().attempt_timeout(attempt_timeout(time_limit));
    let options = options.read_only(true);
    let client = options.start_with(connect.servers.clone(), Default::default());
    // A timeout is detected by the state check below.
    let _ = timeout(time_limit, access.connected(&client, &connect.servers)).await;
    let status = client.status().borrow().clone();
    if !status.state.is_connected() {
        return Err((status.problem.map_or_else(|| "timed out".to_owned(), |why| why.to_string()), None));
    }
    let config = client.get_config().await;
    // If closing fails, the session expires.
    let _ = client.close().await;
    let (config, _) = config.map_err(|error| (format!("{error}{}", remedy(error.code())), error.code()))?;
    Ok(configured_members(&config))
}

/// Determines the ids of `servers`, where possible.
async fn numbers(
    access: &Access,
    members: &[(i64, ServerSpec)],
    servers: &[ServerAddress],
    time_limit: Duration,
) -> BTreeMap<i64, ServerAddress> {
    let is_in_sessions = members.iter().all(|(id, _)| fits_in_session_id(*id));
    let ask = |server: &ServerAddress| {
        let (access, server) = (access.clone(), server.clone());
        tokio::spawn(async move {
            number(&access, &server, is_in_sessions, time_limit).await.map(|number| (number, server))
        })
    };
    let asking: Vec<_> = servers.iter().map(ask).collect();
    let mut numbers = BTreeMap::new();
    for asked in asking {
        numbers.extend(asked.await.ok().flatten());
    }
    numbers
}

async fn number(
    access: &Access,
    server: &ServerAddress,
    is_in_sessions: bool,
    time_limit: Duration,
) -> Option<i64> {
    let address = server.to_string();
    match reported_id(access, &address, time_limit).await {
        None if is_in_sessions => id_from_session(access, &address, time_limit).await,
        reported => reported,
    }
}

/// Reads the server id from the `conf` command, if that is whitelisted.
async fn reported_id(access: &Access, address: &str, time_limit: Duration) -> Option<i64> {
    let reported = four_letter::ask(access, address, b"conf", time_limit).await.ok()?;
    reported.lines().find_map(|line| line.strip_prefix("serverId=")?.trim().parse().ok())
}

/// Derives the server id from the first byte of a new session's id.
async fn id_from_session(access: &Access, address: &str, time_limit: Duration) -> Option<i64> {
    let options = ConnectOptions { connect_timeout: time_limit, ..ConnectOptions::default() };
    let (client, _events) = access.connect(address, &options).await.ok()?;
    let [number, ..] = client.session().id.0.to_be_bytes();
    access::close(&client).await;
    Some(number.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<(i64, ServerSpec)> {
        configured_members(text.as_bytes())
    }

    #[test]
    fn members_with_and_without_addresses() {
        let members = read(
            "server.2=b:1:2:observer;0.0.0.0:4\nserver.1=a:1:2\nserver.3=a:5:6\nserver.4=a:7:8\nversion=0",
        );
        assert!(read("").is_empty());
        let address = |text: &str| text.parse::<ServerAddress>().unwrap();
        let client_addresses = vec![(1, None), (2, Some(address("b:4"))), (3, None), (4, None)];
        let (all, nowhere) = assemble(&members, client_addresses, vec![address("a:9")]);
        let shown: Vec<_> =
            all.iter().map(|member| (member.id, member.address.to_string(), member.votes())).collect();
        assert_eq!(shown, [(None, "a:9".to_owned(), true), (Some(2), "b:4".to_owned(), false)]);
        assert_eq!(nowhere, [3, 4]);
    }
}

//! Reads session records from every server of an ensemble.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ostler_client::ServerAddress;
use ostler_client::connection::{Client, ConnectOptions, Error};
use ostler_diagnosis::{List, Record};
use ostler_types::ErrorCode;
use ostler_types::member::ServerSpec;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

use crate::access::{Access, MemberAddress, remedy};
use crate::auth_file::SuperUserDenial;

/// Timeout for opening a session.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Root of the servers' session records.
pub(crate) const ROOT: &str = "/zookeeper/ostler";
const CONFIG: &str = "/zookeeper/config";

/// Connection settings and credentials.
#[derive(Clone)]
pub(crate) struct Connector {
    pub(crate) access: Access,
    /// USER:PASSWORD of the digest scheme.
    pub(crate) identities: Vec<String>,
}

/// Error from querying one server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("{0}")]
    Unreachable(#[from] ostler_client::connection::ConnectError),
    #[error("authentication failed: {0}")]
    Auth(Error),
    #[error("no session records: not an Ostler server, or an older release")]
    NoRecords,
    #[error("Permission denied: use --auth-file, or add your user to ostler.admins.{}", super_user_hint(.0))]
    NotAuthorised(SuperUserDenial),
    #[error("client address unknown because several servers share its host: add it to the server list")]
    AddressUnknown,
    #[error("{0}{hint}", hint = remedy(.0.code()))]
    Request(Error),
    #[error("invalid response: {0}")]
    Unreadable(#[from] serde_json::Error),
}

/// Returns further sentences on the super user's credentials and where they are stored.
fn super_user_hint(reason: &SuperUserDenial) -> String {
    match reason {
        SuperUserDenial::NoIdentity => format!(" For full access, {reason}"),
        SuperUserDenial::OtherIdentity => format!(" Note: {reason}"),
    }
}

impl QueryError {
    fn from_request(error: Error, connector: &Connector) -> QueryError {
        match error.code() {
            Some(ErrorCode::NoAuth) => {
                QueryError::NotAuthorised(SuperUserDenial::with(&connector.identities))
            }
            _ => QueryError::Request(error),
        }
    }
}

/// A JSON record that may be split across several znodes.
pub(super) trait Document: DeserializeOwned + Send + 'static {
    /// Takes the names of the child znodes that hold further parts.
    fn take_next(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// Merges another part into this record.
    fn add(&mut self, _part: Self) {}
}

impl Document for Record {}

impl Document for List {
    fn take_next(&mut self) -> Vec<String> {
        std::mem::take(&mut self.next)
    }

    fn add(&mut self, part: List) {
        self.sessions.extend(part.sessions);
    }
}

/// The result from each server, by address. `Ok(None)` means that the server has no such record.
pub(super) type Answers<T> = Vec<(String, Result<Option<T>, QueryError>)>;

/// Reads the record at `path` on the given servers, and on all others of their ensemble.
pub(super) async fn ask_all<T: Document>(given: &[String], connector: &Connector, path: &str) -> Answers<T> {
    let (mut answers, mut others) = (Vec::new(), BTreeMap::new());
    let mut asked: BTreeSet<String> = BTreeSet::new();
    let mut known = BTreeSet::new();
    let mut next: Vec<String> = given.to_vec();
    while !next.is_empty() {
        let mut tasks = JoinSet::new();
        for address in next.drain(..).filter(|address| asked.insert(address.clone())) {
            let (connector, path) = (connector.clone(), path.to_owned());
            tasks.spawn(async move {
                let answer = ask(&address, &connector, &path).await;
                (address, answer)
            });
        }
        for (address, answer) in tasks.join_all().await {
            let answer = answer.map(|ServerReply { server, members, record }| {
                known.extend(server);
                others.extend(members);
                record
            });
            answers.push((address, answer));
        }
        others.retain(|id, _| !known.contains(id));
        next = others.values().flatten().map(ServerAddress::to_string).collect();
        next.retain(|address| !asked.contains(address));
    }
    let nowhere = others.into_iter().filter(|(_, address)| address.is_none());
    answers.extend(nowhere.map(|(id, _)| (format!("server {id}"), Err(QueryError::AddressUnknown))));
    answers.sort_by(|(one, _), (other, _)| one.cmp(other));
    answers
}

struct ServerReply<T> {
    /// The server's id, if known.
    server: Option<i64>,
    /// The other members of the ensemble.
    members: Vec<MemberAddress>,
    record: Option<T>,
}

async fn ask<T: Document>(
    address: &str,
    connector: &Connector,
    path: &str,
) -> Result<ServerReply<T>, QueryError> {
    let client = connect(address, connector).await?;
    let answer = read(&client, connector, path, address).await;
    // If closing fails, the session expires.
    let _ = client.close().await;
    answer
}

/// Opens an authenticated session on one server.
pub(super) async fn connect(address: &str, connector: &Connector) -> Result<Client, QueryError> {
    let options = ConnectOptions { connect_timeout: CONNECT_TIMEOUT, ..ConnectOptions::default() };
    let (client, _events) = connector.access.connect(address, &options).await?;
    for identity in &connector.identities {
        client.add_auth("digest", identity.as_bytes()).await.map_err(QueryError::Auth)?;
    }
    Ok(client)
}

async fn read<T: Document>(
    client: &Client,
    connector: &Connector,
    path: &str,
    address: &str,
) -> Result<ServerReply<T>, QueryError> {
    #[derive(serde::Deserialize)]
    struct Own {
        server: i64,
    }
    let (own, _) = client.get_data(ROOT, false).await.map_err(|error| match error.code() {
        Some(ErrorCode::NoNode) => QueryError::NoRecords,
        _ => QueryError::from_request(error, connector),
    })?;
    let Own { server } = serde_json::from_slice(&own.unwrap_or_default())?;
    // The configuration is normally world-readable. If it is not, still return this server's record.
    let config = client.get_data(CONFIG, false).await.ok().and_then(|(data, _)| data).unwrap_or_default();
    let mut record: Option<T> = document(client, connector, path).await?;
    if let Some(whole) = &mut record {
        let mut next = whole.take_next();
        let is_in_parts = !next.is_empty();
        while let Some(name) = next.pop() {
            if let Some(mut part) = document::<T>(client, connector, &format!("{path}/{name}")).await? {
                next.extend(part.take_next());
                whole.add(part);
            }
        }
        // Read the first part again: entries may have moved there from parts that had not been read yet.
        if is_in_parts && let Some(first) = document(client, connector, path).await? {
            whole.add(first);
        }
    }
    let members = members(&String::from_utf8_lossy(&config));
    // The address parses, since the connection succeeded.
    let members = address
        .parse()
        .map(|named: ServerAddress| connector.access.client_addresses(&members, &named))
        .unwrap_or_default();
    Ok(ServerReply { server: Some(server), members, record })
}

async fn document<T: DeserializeOwned>(
    client: &Client,
    connector: &Connector,
    path: &str,
) -> Result<Option<T>, QueryError> {
    match client.get_data(path, false).await {
        Ok((data, _)) => Ok(Some(serde_json::from_slice(&data.unwrap_or_default())?)),
        Err(error) if error.code() == Some(ErrorCode::NoNode) => Ok(None),
        Err(error) => Err(QueryError::from_request(error, connector)),
    }
}

/// The servers of `/zookeeper/config`.
fn members(config: &str) -> Vec<(i64, ServerSpec)> {
    let member = |line: &str| {
        let (id, spec) = line.strip_prefix("server.")?.split_once('=')?;
        Some((id.parse().ok()?, ServerSpec::parse(spec)?))
    };
    config.lines().filter_map(member).collect()
}

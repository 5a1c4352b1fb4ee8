//! Reads session records from every server of an ensemble.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ostler_client::ServerAddress;
use ostler_client::connection::{Client, Error};
use ostler_diagnosis::{FullRecord, List, VERSION};
use ostler_types::ErrorCode;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

use super::SessionError;
use crate::access::{Access, MemberAddress, close, configured_members, remedy};
use crate::auth_file::SuperUserDenial;

/// Root of the servers' session records.
pub(crate) const ROOT: &str = "/zookeeper/ostler";
const CONFIG: &str = "/zookeeper/config";

/// Error from querying one server.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("{0}")]
    Unreachable(#[from] ostler_client::connection::ConnectError),
    #[error("no session records: not an Ostler server, or an older release")]
    NoRecords,
    #[error("Permission denied: not the super user or a user in ostler.admins")]
    NotAuthorised(SuperUserDenial),
    #[error("client address unknown because several servers share its host: add it to the server list")]
    AddressUnknown,
    #[error("{0}{hint}", hint = remedy(.0.code()))]
    Request(Error),
    #[error("invalid response: {0}")]
    Unreadable(#[from] serde_json::Error),
}

impl QueryError {
    fn from_request(error: Error, access: &Access) -> QueryError {
        match error.code() {
            Some(ErrorCode::NoAuth) => QueryError::NotAuthorised(SuperUserDenial::with(&access.identities)),
            _ => QueryError::Request(error),
        }
    }
}

/// A JSON record that may be split across several znodes.
pub(crate) trait Document: DeserializeOwned + Send + 'static {
    fn version(&self) -> u32;

    /// Takes the names of the child znodes that hold further parts.
    fn take_next(&mut self) -> Vec<String> {
        Vec::new()
    }

    /// Merges another part into this record.
    fn add(&mut self, _part: Self) {}
}

impl Document for FullRecord {
    fn version(&self) -> u32 {
        self.record.version
    }
}

impl Document for List {
    fn version(&self) -> u32 {
        self.version
    }

    fn take_next(&mut self) -> Vec<String> {
        std::mem::take(&mut self.next)
    }

    fn add(&mut self, part: List) {
        self.sessions.extend(part.sessions);
    }
}

/// Sessions on the servers of an ensemble.
pub(crate) struct Servers {
    access: Access,
    /// By address, in order.
    clients: Vec<(String, Arc<Client>)>,
    failed: Vec<(String, QueryError)>,
}

impl Servers {
    /// Connects to the given servers, and to all others of their ensemble.
    pub(crate) async fn connect(given: &[String], access: &Access) -> Servers {
        let mut servers = Servers { access: access.clone(), clients: Vec::new(), failed: Vec::new() };
        let (mut asked, mut known, mut others) = (BTreeSet::new(), BTreeSet::new(), BTreeMap::new());
        let mut next: Vec<String> = given.to_vec();
        while !next.is_empty() {
            let mut tasks = JoinSet::new();
            for address in next.drain(..).filter(|address| asked.insert(address.clone())) {
                let access = access.clone();
                tasks.spawn(async move { (open(&address, &access).await, address) });
            }
            for (opened, address) in tasks.join_all().await {
                match opened {
                    Ok((client, server, members)) => {
                        known.insert(server);
                        others.extend(members);
                        servers.clients.push((address, Arc::new(client)));
                    }
                    Err(why) => servers.failed.push((address, why)),
                }
            }
            others.retain(|id, _| !known.contains(id));
            next = others.values().flatten().map(ServerAddress::to_string).collect();
            next.retain(|address| !asked.contains(address));
        }
        let nowhere = others.into_iter().filter(|(_, address)| address.is_none());
        servers.failed.extend(nowhere.map(|(id, _)| (format!("server {id}"), QueryError::AddressUnknown)));
        servers.clients.sort_by(|(one, _), (other, _)| one.cmp(other));
        servers
    }

    pub(crate) fn clients(&self) -> &[(String, Arc<Client>)] {
        &self.clients
    }

    pub(crate) fn failed(&self) -> &[(String, QueryError)] {
        &self.failed
    }

    /// Reads the record at `path` on all servers that have it. A server that fails is not asked again.
    ///
    /// # Errors
    /// No server has responded, or a record is of a later release.
    pub(super) async fn read<T: Document>(&mut self, path: &str) -> Result<Vec<T>, SessionError> {
        let records: Vec<T> =
            self.read_each(path).await.into_iter().filter_map(|(_, record)| record).collect();
        if self.clients.is_empty() {
            return Err(SessionError::of_all(std::mem::take(&mut self.failed)));
        }
        match records.iter().map(T::version).find(|&version| version > VERSION) {
            Some(version) => Err(SessionError::Version(version)),
            None => Ok(records),
        }
    }

    /// Returns the address of each server that responds, with its record at `path` if it has one.
    pub(crate) async fn read_each<T: Document>(&mut self, path: &str) -> Vec<(String, Option<T>)> {
        let mut tasks = JoinSet::new();
        for (address, client) in self.clients.drain(..) {
            let (access, path) = (self.access.clone(), path.to_owned());
            tasks.spawn(async move { (read::<T>(&client, &access, &path).await, address, client) });
        }
        let mut answers = tasks.join_all().await;
        answers.sort_by(|(_, one, _), (_, other, _)| one.cmp(other));
        let mut records = Vec::new();
        for (answer, address, client) in answers {
            match answer {
                Ok(record) => {
                    records.push((address.clone(), record));
                    self.clients.push((address, client));
                }
                Err(why) => {
                    close(&client).await;
                    self.failed.push((address, why));
                }
            }
        }
        records
    }

    pub(crate) async fn close(self) {
        for (_, client) in self.clients {
            close(&client).await;
        }
    }
}

/// Opens a session on one server. Also returns the server's id and the members of its ensemble.
async fn open(address: &str, access: &Access) -> Result<(Client, i64, Vec<MemberAddress>), QueryError> {
    #[derive(serde::Deserialize)]
    struct Own {
        server: i64,
    }
    let client = access.open(address).await?;
    let server = match document(&client, access, ROOT).await {
        Ok(Some(Own { server })) => server,
        failed => {
            close(&client).await;
            return Err(failed.err().unwrap_or(QueryError::NoRecords));
        }
    };
    // The configuration is normally world-readable. If it is not, still use this server.
    let config = client.get_data(CONFIG, false).await.ok().and_then(|(data, _)| data).unwrap_or_default();
    let members = configured_members(&config);
    // The address parses, since the connection succeeded.
    let members = address.parse().map(|named: ServerAddress| access.client_addresses(&members, &named));
    Ok((client, server, members.unwrap_or_default()))
}

async fn read<T: Document>(client: &Client, access: &Access, path: &str) -> Result<Option<T>, QueryError> {
    let mut record: Option<T> = document(client, access, path).await?;
    if let Some(whole) = &mut record {
        let mut next = whole.take_next();
        let is_in_parts = !next.is_empty();
        while let Some(name) = next.pop() {
            if let Some(mut part) = document::<T>(client, access, &format!("{path}/{name}")).await? {
                next.extend(part.take_next());
                whole.add(part);
            }
        }
        // Read the first part again: entries may have moved there from parts that had not been read yet.
        if is_in_parts && let Some(first) = document(client, access, path).await? {
            whole.add(first);
        }
    }
    Ok(record)
}

async fn document<T: DeserializeOwned>(
    client: &Client,
    access: &Access,
    path: &str,
) -> Result<Option<T>, QueryError> {
    match client.get_data(path, false).await {
        Ok((data, _)) => Ok(Some(serde_json::from_slice(&data.unwrap_or_default())?)),
        Err(error) if error.code() == Some(ErrorCode::NoNode) => Ok(None),
        Err(error) => Err(QueryError::from_request(error, access)),
    }
}

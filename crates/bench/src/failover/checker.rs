//! Checks consistency by reading the data back from every server after a sync.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ostler_cli::access::Access;
use ostler_client::connection::subtree::{self, Subtree};
use ostler_client::connection::{Client, ConnectOptions};
use ostler_types::{CreateMode, SessionId, Stat, Zxid, open_acl};

use super::outcome::Verdict;
use super::writer::{Plan, Writer};
use crate::znodes::{ROOT_MARKER, is_ours};
use crate::{BenchError, Result};

/// Timeout for connecting to a server.
const LIMIT: Duration = Duration::from_secs(60);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(50);
/// Number of comparisons before servers count as diverged. Sessions may end between two reads.
const COMPARISONS: usize = 3;

/// Each Apache ZooKeeper server creates this znode at startup, so its stat differs between servers.
const CONFIG: &str = "/zookeeper/config";
const NO_STAT: Stat = Stat {
    czxid: Zxid::ZERO,
    mzxid: Zxid::ZERO,
    ctime: 0,
    mtime: 0,
    version: 0,
    cversion: 0,
    aversion: 0,
    ephemeral_owner: SessionId::NONE,
    data_length: 0,
    num_children: 0,
    pzxid: Zxid::ZERO,
};

/// Reads back the writers' znodes and counts violations.
#[derive(Debug)]
pub(super) struct Checker {
    addresses: Vec<String>,
    access: Access,
    root: String,
}

impl Checker {
    pub(super) fn new(addresses: Vec<String>, access: Access, root: &str) -> Checker {
        Checker { addresses, access, root: root.to_owned() }
    }

    /// Creates the root, after deleting leftovers of an earlier run.
    pub(super) async fn prepare(&self) -> Result<()> {
        self.clean_up().await?;
        let client = self.connect(0).await?;
        let acl = open_acl();
        client.create(&self.root, ROOT_MARKER, &acl, CreateMode::Persistent).await?;
        client.create(&Plan::ephemerals(&self.root), b"", &acl, CreateMode::Persistent).await?;
        Ok(client.close().await?)
    }

    /// Deletes the root and all its descendants.
    pub(super) async fn clean_up(&self) -> Result<()> {
        let client = self.connect(0).await?;
        if is_ours(&client, &self.root).await? {
            subtree::remove(&client, &self.root).await?;
        }
        Ok(client.close().await?)
    }

    /// Creates a parent znode for each writer.
    pub(super) async fn create_parents(&self, event: usize, writers: usize) -> Result<()> {
        let client = self.connect(0).await?;
        let acl = open_acl();
        client.create(&self.event_root(event), b"", &acl, CreateMode::Persistent).await?;
        for writer in 0..writers {
            let home = Plan::home(&self.root, event, writer);
            client.create(&home, b"", &acl, CreateMode::Persistent).await?;
        }
        // Every server must have them before the writers begin.
        for index in 0..self.addresses.len() {
            let client = self.connect(index).await?;
            client.sync("/").await?;
            client.close().await?;
        }
        Ok(client.close().await?)
    }

    fn event_root(&self, event: usize) -> String {
        format!("{}/e{event}", self.root)
    }

    /// Checks the writes of one event on all servers.
    pub(super) async fn verdict(&self, event: usize, writers: &[Writer]) -> Result<Verdict> {
        let mut verdict = Verdict::default();
        for index in 0..self.addresses.len() {
            let of_event = self.tree(index, &self.event_root(event)).await?;
            let ephemerals = self.tree(index, &Plan::ephemerals(&self.root)).await?;
            let mut here = Verdict::default();
            for writer in writers {
                check_writer(&mut here, &Plan::home(&self.root, event, writer.number), writer, &of_event);
                let is_there =
                    writer.ephemeral.as_ref().zip(writer.session()).is_none_or(|(path, session)| {
                        ephemerals.get(path).is_some_and(|(_, stat)| stat.ephemeral_owner == session.id)
                    });
                here.ephemerals_lost += u64::from(!is_there);
            }
            // Each is counted once, not once per server.
            verdict.missing = verdict.missing.max(here.missing);
            verdict.repeated = verdict.repeated.max(here.repeated);
            verdict.out_of_order = verdict.out_of_order.max(here.out_of_order);
            verdict.ephemerals_lost = verdict.ephemerals_lost.max(here.ephemerals_lost);
        }
        verdict.servers_that_differ = self.differ(&self.event_root(event)).await?;
        Ok(verdict)
    }

    /// Returns the number of servers whose tree differs from the first server's.
    pub(super) async fn whole_trees_differ(&self) -> Result<u64> {
        self.differ("/").await
    }

    /// Returns the number of acknowledged writes missing on the worst server.
    pub(super) async fn count_missing_writes(&self, writers: &[Writer]) -> Result<u64> {
        let mut missing = 0;
        for index in 0..self.addresses.len() {
            let tree = self.tree(index, &self.root).await?;
            let here = writers.iter().flat_map(|writer| &writer.acknowledged);
            missing = missing.max(here.filter(|(path, number)| !holds(&tree, path, *number)).count() as u64);
        }
        Ok(missing)
    }

    async fn differ(&self, path: &str) -> Result<u64> {
        let mut differing = Vec::new();
        for _ in 0..COMPARISONS {
            differing.clear();
            let first = self.tree(0, path).await?;
            for (index, address) in self.addresses.iter().enumerate().skip(1) {
                let other = self.tree(index, path).await?;
                if other != first {
                    differing.push(subtree::differences(&self.addresses[0], &first, address, &other));
                }
            }
            if differing.is_empty() {
                break;
            }
        }
        differing.iter().for_each(|text| eprintln!("{text}"));
        Ok(differing.len() as u64)
    }

    /// Reads the subtree at `path` from one server.
    async fn tree(&self, index: usize, path: &str) -> Result<Subtree> {
        let client = self.connect(index).await?;
        client.sync("/").await?;
        let mut tree = subtree::read(&client, path).await?;
        client.close().await?;
        if let Some((_, stat)) = tree.get_mut(CONFIG) {
            *stat = NO_STAT;
        }
        Ok(tree)
    }

    async fn connect(&self, index: usize) -> Result<Client> {
        let (started, address) = (Instant::now(), self.addresses[index].as_str());
        loop {
            match self.access.connect(address, &ConnectOptions::default()).await {
                Ok((client, _events)) => return Ok(client),
                Err(error) if started.elapsed() > LIMIT => {
                    return Err(BenchError::NoClient {
                        address: address.to_owned(),
                        errors: error.to_string(),
                    });
                }
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }
}

/// Counts the missing, duplicated and reordered writes of one writer.
fn check_writer(verdict: &mut Verdict, home: &str, writer: &Writer, tree: &Subtree) {
    let acknowledged = &writer.acknowledged[writer.notes.acknowledged_before..];
    verdict.missing +=
        acknowledged.iter().filter(|(path, number)| !holds(tree, path, *number)).count() as u64;
    // Sequential names sort in the order in which the writes were applied.
    let prefix = format!("{home}/");
    let mut seen = BTreeSet::new();
    let mut newest = 0;
    let below = tree.range(prefix.clone()..).take_while(|(path, _)| path.starts_with(&prefix));
    for (_, (data, _)) in below {
        let number = number_in(data.as_deref());
        verdict.repeated += u64::from(!seen.insert(number));
        verdict.out_of_order += u64::from(number < newest);
        newest = newest.max(number);
    }
}

fn holds(tree: &Subtree, path: &str, number: u64) -> bool {
    tree.get(path).is_some_and(|(data, _)| number_in(data.as_deref()) == number)
}

/// Parses a write's number from its data. Returns 0, which no write uses, on failure.
fn number_in(data: Option<&[u8]>) -> u64 {
    data.and_then(|data| std::str::from_utf8(data).ok()?.parse().ok()).unwrap_or(0)
}

//! The accounts of one frontend's clients: the requests that each has outstanding, and its load.

use std::net::IpAddr;

use ostler_tree::Tenant;
use slab::Slab;

use crate::class::hash;
use crate::{Class, Client, ClientLoad, Load, Map};

/// With more accounts than this, further top-level znodes share the account of `/`.
const MAX_ACCOUNTS: usize = 1_024;
/// Longer names of top-level znodes are cut off, in bytes.
const MAX_NAMESPACE_BYTES: usize = 128;

/// Outstanding requests and the memory that they hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Held {
    pub requests: usize,
    pub bytes: usize,
}

impl Held {
    /// Returns 1 if these are the first requests.
    #[inline]
    fn add(&mut self, more: Held) -> usize {
        *self = Held { requests: self.requests + more.requests, bytes: self.bytes + more.bytes };
        usize::from(more.requests > 0 && self.requests == more.requests)
    }

    /// Returns 1 if these were the last requests.
    #[inline]
    fn subtract(&mut self, less: Held) -> usize {
        *self = Held { requests: self.requests - less.requests, bytes: self.bytes - less.bytes };
        usize::from(less.requests > 0 && self.requests == 0)
    }
}

/// A connection's link to the account of its latest request. It must be [closed](Accounts::close).
#[derive(Debug)]
pub struct Holder {
    account: Option<usize>,
    held: Held,
    class: Class,
}

impl Default for Holder {
    fn default() -> Self {
        Holder { account: None, held: Held::default(), class: Class { group: 0, member: 0, weight: 1 } }
    }
}

impl Holder {
    /// The memory of the outstanding requests.
    pub fn bytes(&self) -> usize {
        self.held.bytes
    }

    #[inline]
    pub fn class(&self) -> Class {
        self.class
    }
}

#[derive(Debug)]
struct Account {
    client: Client,
    group: usize,
    held: Held,
    load: Load,
    connections: u32,
    slowed: u32,
}

#[derive(Debug, Default)]
struct Group {
    held: Held,
    accounts: usize,
    /// Number of accounts with outstanding requests.
    busy: usize,
}

#[derive(Debug, Default)]
pub struct Accounts {
    accounts: Slab<Account>,
    /// By group, member and hash of the top-level znode.
    account_index: Map<[u64; 3], usize>,
    groups: Slab<Group>,
    group_index: Map<u64, usize>,
    /// Number of groups with outstanding requests.
    busy: usize,
}

impl Accounts {
    /// Whether a connection's account is that of the top-level znode of `path`. Any account will do for an empty path.
    #[inline]
    pub fn covers(&self, holder: &Holder, path: &[u8]) -> bool {
        holder.account.is_some_and(|account| {
            let rest = path.strip_prefix(self.accounts[account].client.namespace.as_bytes());
            path.is_empty() || matches!(rest, Some([] | [b'/', ..]))
        })
    }

    /// Moves a connection and its outstanding requests to the account of a request.
    pub fn assign(&mut self, holder: &mut Holder, tenant: Option<&Tenant>, address: IpAddr, path: &[u8]) {
        let path = &path[..path.len().min(MAX_NAMESPACE_BYTES)];
        let end = path.iter().skip(1).position(|&byte| byte == b'/').map_or(path.len(), |at| at + 1);
        let namespace = if end == 0 { b"/" } else { &path[..end] };
        let class = match tenant {
            Some(tenant) => Class::of_tenant(&tenant.name, tenant.weight, address),
            None => Class::of_address(address, namespace),
        };
        let key = [class.group, class.member, hash(namespace)];
        let account = match self.account_index.get(&key) {
            Some(&account) => account,
            None if self.accounts.len() >= MAX_ACCOUNTS && namespace != b"/" => {
                return self.assign(holder, tenant, address, b"/");
            }
            None => {
                // The path has not been validated, and the name becomes a label of metrics.
                let namespace =
                    String::from_utf8_lossy(namespace).replace(char::is_control, "\u{fffd}").into();
                let tenant = tenant.map(|it| it.name.clone());
                self.open(key, Client { tenant, address: address.to_canonical(), namespace })
            }
        };
        let held = holder.held;
        self.close(holder);
        (holder.account, holder.class) = (Some(account), class);
        self.accounts[account].connections += 1;
        self.hold(holder, held);
    }

    fn open(&mut self, key: [u64; 3], client: Client) -> usize {
        let group = *self.group_index.entry(key[0]).or_insert_with(|| self.groups.insert(Group::default()));
        self.groups[group].accounts += 1;
        let (held, load) = Default::default();
        let account = self.accounts.insert(Account { client, group, held, load, connections: 0, slowed: 0 });
        self.account_index.insert(key, account);
        account
    }

    /// Removes a connection and its outstanding requests from its account.
    pub fn close(&mut self, holder: &mut Holder) {
        self.release(holder, holder.held);
        if let Some(account) = holder.account.take() {
            self.accounts[account].connections -= 1;
        }
    }

    #[inline]
    pub fn hold(&mut self, holder: &mut Holder, more: Held) {
        holder.held.add(more);
        if let Some(account) = holder.account.map(|account| &mut self.accounts[account]) {
            let group = &mut self.groups[account.group];
            group.busy += account.held.add(more);
            self.busy += group.held.add(more);
        }
    }

    #[inline]
    pub fn release(&mut self, holder: &mut Holder, less: Held) {
        holder.held.subtract(less);
        if let Some(account) = holder.account.map(|account| &mut self.accounts[account]) {
            let group = &mut self.groups[account.group];
            group.busy -= account.held.subtract(less);
            self.busy -= group.held.subtract(less);
        }
    }

    /// Whether a connection's group or account stays within an equal share of `limit` with another request of `bytes`.
    pub fn is_within_share(&self, holder: &Holder, bytes: usize, limit: Held) -> bool {
        let Some(account) = holder.account.map(|account| &self.accounts[account]) else { return false };
        let group = &self.groups[account.group];
        let groups = self.busy + usize::from(group.held.requests == 0);
        let accounts = groups * (group.busy + usize::from(account.held.requests == 0));
        [(group.held, groups), (account.held, accounts)].into_iter().any(|(held, shares)| {
            shares > 1
                && held.requests * shares < limit.requests
                && (held.bytes + bytes) * shares < limit.bytes
        })
    }

    /// Updates the load of a connection's account.
    #[inline]
    pub fn count(&mut self, holder: &Holder, update: impl FnOnce(&mut Load)) {
        if let Some(account) = holder.account {
            update(&mut self.accounts[account].load);
        }
    }

    /// Counts a connection as slowed in the next report.
    pub fn count_slowed(&mut self, holder: &Holder) {
        if let Some(account) = holder.account {
            self.accounts[account].slowed += 1;
        }
    }

    /// Returns the load since the last call, and drops the accounts without connections.
    pub fn take_report(&mut self) -> Vec<ClientLoad> {
        let mut report = Vec::with_capacity(self.accounts.len());
        self.account_index.retain(|key, &mut index| {
            let Account { client, group, load, connections, slowed, .. } = &mut self.accounts[index];
            let (load, slowed) = (std::mem::take(load), std::mem::take(slowed));
            let (group, connections) = (*group, *connections);
            report.push(ClientLoad { client: Some(client.clone()), load, connections, slowed });
            if connections == 0 {
                self.accounts.remove(index);
                self.groups[group].accounts -= 1;
                if self.groups[group].accounts == 0 {
                    self.groups.remove(group);
                    self.group_index.remove(&key[0]);
                }
            }
            connections > 0
        });
        report
    }

    /// Number of groups with outstanding requests.
    pub fn busy_groups(&self) -> usize {
        self.busy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn holder(accounts: &mut Accounts, host: u8, path: &str, requests: usize) -> Holder {
        let mut holder = Holder::default();
        accounts.hold(&mut holder, Held { requests, bytes: requests });
        accounts.assign(&mut holder, None, [127, 0, 0, host].into(), path.as_bytes());
        holder
    }

    #[test]
    fn capacity_is_divided_by_address_and_then_by_top_level_znode() {
        let mut accounts = Accounts::default();
        let holders = [(1, "/a/x", 90), (1, "/a", 1), (1, "/ab", 24), (2, "/a", 49)]
            .map(|(host, path, requests)| holder(&mut accounts, host, path, requests));
        let limit = Held { requests: 100, bytes: 1_000 };
        let within = |bytes| holders.each_ref().map(|holder| accounts.is_within_share(holder, bytes, limit));
        assert_eq!((within(0), within(300)), ([false, false, true, true], [false, false, false, true]));
        assert_eq!(
            ["/a", "/a/b", "", "/ab", "/"].map(|it| accounts.covers(&holders[0], it.as_bytes())),
            [true, true, true, false, false]
        );
    }

    #[test]
    fn control_characters_do_not_reach_the_report() {
        let mut accounts = Accounts::default();
        holder(&mut accounts, 1, "/a\x1b[2J/b", 1);
        assert_eq!(&*accounts.take_report()[0].client.as_ref().unwrap().namespace, "/a\u{fffd}[2J");
    }

    #[test]
    fn accounts_are_bounded_and_end_with_their_connections() {
        let mut accounts = Accounts::default();
        for number in 0..5_000 {
            let mut holder = holder(&mut accounts, 1, &format!("/{number}"), 1);
            accounts.count(&holder, |load| load.reads += 1);
            accounts.close(&mut holder);
        }
        let report = accounts.take_report();
        assert_eq!((report.len(), report.iter().map(|it| it.load.reads).sum()), (MAX_ACCOUNTS + 1, 5_000));
        assert!(accounts.take_report().is_empty() && accounts.group_index.is_empty() && accounts.busy == 0);
    }
}

//! A list of members. Its text form is `1,2,3,4o`, where `o` marks an observer.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::plans::parameters::Parsed;

/// Number of production hosts. A server's id is the number of its host.
pub const HOSTS: u8 = 5;

/// Whether each member votes, by id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members(pub BTreeMap<u8, bool>);

impl Members {
    pub fn of_voters(ids: impl IntoIterator<Item = u8>) -> Members {
        Members(ids.into_iter().map(|id| (id, true)).collect())
    }

    pub fn ids(&self) -> Vec<u8> {
        self.0.keys().copied().collect()
    }

    pub fn voters(&self) -> Vec<u8> {
        self.0.iter().filter(|(_, votes)| **votes).map(|(id, _)| *id).collect()
    }

    pub fn contains(&self, id: u8) -> bool {
        self.0.contains_key(&id)
    }

    /// Returns the number of voters that may fail.
    pub fn tolerance(&self) -> usize {
        self.voters().len().saturating_sub(1) / 2
    }

    /// Whether one edit can lead to `next`: a majority of the voters must get the new lines, and one must keep its vote.
    /// Otherwise the new voters are all empty and bootstrap a second ensemble, as ZooKeeper's do.
    pub fn can_become(&self, next: &Members) -> bool {
        let voters = self.voters();
        voters.iter().filter(|&&id| next.contains(id)).count() * 2 > voters.len()
            && self.kept_voters(next).next().is_some()
    }

    /// Returns the voters that also vote in `next`.
    pub fn kept_voters(&self, next: &Members) -> impl Iterator<Item = u8> + use<> {
        let next = next.voters();
        self.voters().into_iter().filter(move |id| next.contains(id))
    }
}

/// Returns the spare host on which a copy of a server runs, under the same id.
pub fn spare(id: u8) -> u8 {
    id + HOSTS
}

/// Returns the id of the server on a production host or a spare one.
pub fn server_id(host: u8) -> u8 {
    (host - 1) % HOSTS + 1
}

/// Returns the other host with the same server id.
pub fn counterpart(host: u8) -> u8 {
    if host > HOSTS { server_id(host) } else { spare(host) }
}

/// Parses a production host or a spare one.
pub fn any_host(text: &str) -> Parsed<u8> {
    host_up_to(spare(HOSTS), text)
}

pub fn any_hosts(text: &str) -> Parsed<Vec<u8>> {
    text.split(',').map(any_host).collect()
}

pub fn hosts(text: &str) -> Parsed<Vec<u8>> {
    text.split(',').map(host).collect()
}

pub fn list(hosts: &[u8]) -> String {
    hosts.iter().map(u8::to_string).collect::<Vec<_>>().join(",")
}

pub fn host(text: &str) -> Parsed<u8> {
    host_up_to(HOSTS, text)
}

fn host_up_to(last: u8, text: &str) -> Parsed<u8> {
    let id = text.parse().ok().filter(|id| (1..=last).contains(id));
    id.ok_or(format!("expected a host from 1 to {last}, found `{text}`"))
}

impl FromStr for Members {
    type Err = String;

    fn from_str(text: &str) -> Parsed<Members> {
        let member = |text: &str| Ok((host(text.trim_end_matches('o'))?, !text.ends_with('o')));
        let members = Members(text.split(',').map(member).collect::<Parsed<_>>()?);
        if members.voters().is_empty() { Err(format!("`{text}` has no voter")) } else { Ok(members) }
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let member = |(id, &votes): (&u8, &bool)| format!("{id}{}", if votes { "" } else { "o" });
        f.write_str(&self.0.iter().map(member).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_keeps_a_majority_of_the_voters() {
        for (from, to, is_possible) in [
            ("1,2,3,4,5", "1,2,3", true),
            ("1,2,3,4", "1,2", false),
            ("1,2,3,4o,5o", "1,4,5", false),
            ("1", "1,2,3", true),
            ("1", "1o,2,3,4", false),
        ] {
            let from: Members = from.parse().unwrap();
            assert_eq!(from.can_become(&to.parse().unwrap()), is_possible, "{from} to {to}");
        }
    }
}

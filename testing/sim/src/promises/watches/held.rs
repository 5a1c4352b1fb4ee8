//! Servers hold exactly the watches that their clients have set. Otherwise a lost watch would be noticed only when its
//! znode changes, and a stale one would leak memory.

use std::collections::BTreeSet;

use super::{Kind, Table, Watches};
use crate::promises::{CheckResult, violation};

impl Watches {
    /// Compares a client's watches with `held`, the kind and path of those on the servers. Nothing may be in flight.
    pub(crate) fn are_held(
        &mut self,
        client: usize,
        table: &Table,
        held: &BTreeSet<(String, String)>,
    ) -> CheckResult {
        self.checks += 1;
        let kinds = [
            (Kind::Data, "data"),
            (Kind::Exist, "data"),
            (Kind::Child, "children"),
            (Kind::Persistent, "persistent"),
            (Kind::Recursive, "recursive"),
        ];
        let due = kinds
            .into_iter()
            .flat_map(|(kind, name)| table.paths(kind).into_iter().map(move |path| (name.to_owned(), path)));
        let due: BTreeSet<(String, String)> = due.collect();
        if let Some(lost) = due.difference(held).next() {
            return violation!(Watches, "client {client} has a watch {lost:?}, which no server holds");
        }
        let is_revived = |(name, path): &(String, String)| {
            let is_used_up =
                |&(kind, of): &(Kind, &str)| of == name && table.used_up.contains(&(kind, path.clone()));
            table.is_proxied && kinds.iter().any(is_used_up)
        };
        if let Some(kept) = held.difference(&due).find(|watch| !is_revived(watch)) {
            return violation!(Watches, "client {client} has no watch {kept:?}, which a server holds for it");
        }
        Ok(())
    }
}

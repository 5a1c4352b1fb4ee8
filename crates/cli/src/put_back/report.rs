//! The difference, for people and for scripts.

use ostler_types::Zxid;
use serde_json::{Value, json};

use super::difference::{Difference, Kind};
use super::{OldSubtree, PutBackError, Result};

pub(super) struct Report<'a> {
    then: &'a OldSubtree,
    difference: &'a Difference<'a>,
    id: String,
    /// The last transaction, and how many there were.
    done: Option<(Zxid, usize)>,
}

/// How a line of text begins, and what stands behind the counts.
fn words(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Created => ("created  ", "created"),
        Kind::Data => ("data     ", "with their former data"),
        Kind::Acl => ("acl      ", "with their former access control list"),
        Kind::Counter => ("counter  ", "with a later number for the next sequential child"),
        Kind::Deleted => ("deleted  ", "deleted, which were not there"),
        Kind::Newer => ("newer    ", "newer ones stay (--delete-newer deletes those that nobody uses)"),
        Kind::Ephemeral => ("ephemeral", "stay as they are, because they belong to sessions now"),
    }
}

const KINDS: [Kind; 7] =
    [Kind::Created, Kind::Data, Kind::Acl, Kind::Counter, Kind::Deleted, Kind::Newer, Kind::Ephemeral];

impl<'a> Report<'a> {
    pub(super) fn new(then: &'a OldSubtree, difference: &'a Difference<'a>, id: String) -> Report<'a> {
        Report { then, difference, id, done: None }
    }

    /// The change has been made.
    pub(super) fn done(&mut self, zxid: Zxid, transactions: usize) {
        self.done = Some((zxid, transactions));
    }

    pub(super) fn print(&self, as_json: bool) -> Result<()> {
        let text = if as_json { self.json().to_string() + "\n" } else { self.text() };
        crate::terminal::print(&text).map_err(PutBackError::Output)
    }

    fn json(&self) -> Value {
        let Report { then, difference, id, done } = self;
        let count = |kind| difference.count(kind);
        json!({
            "path": then.path,
            "moment": serde_json::from_str::<Value>(&then.moment_json).unwrap_or_default(),
            "id": id,
            "zxid": done.map(|(zxid, _)| zxid.to_string()),
            "transactions": done.map_or(0, |(_, transactions)| transactions),
            "created": count(Kind::Created),
            "data": count(Kind::Data),
            "acl": count(Kind::Acl),
            "counter": count(Kind::Counter),
            "deleted": count(Kind::Deleted),
            "newer": count(Kind::Newer),
            "ephemeral": count(Kind::Ephemeral),
            "ephemerals_left_out": then.ephemerals,
            "differences": difference.found,
        })
    }

    /// Counts first, then paths.
    fn text(&self) -> String {
        let Report { then, difference, id, done } = self;
        let mut text = format!("{}: {}\n", then.path, then.moment);
        for kind in KINDS {
            let count = difference.count(kind);
            if count > 0 {
                text += &format!("  {count} {}\n", words(kind).1);
            }
        }
        if then.ephemerals > 0 {
            text +=
                &format!("  {} ephemerals of then are left out: their sessions are over\n", then.ephemerals);
        }
        text += &match done {
            Some((zxid, 1)) => format!("Done in one transaction, {zxid}\n"),
            Some((zxid, transactions)) => {
                format!("Done in {transactions} transactions, the last is {zxid}\n")
            }
            None if difference.steps.is_empty() => "Nothing is to be done\n".to_owned(),
            None => format!("Nothing was changed yet. --expect {id} makes sure that it will be this\n"),
        };
        for different in &difference.found {
            text += &format!("{} {}\n", words(different.difference).0, different.path);
        }
        text
    }
}

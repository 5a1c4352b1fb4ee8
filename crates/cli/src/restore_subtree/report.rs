//! Prints the subtree diff as text or JSON.

use ostler_types::Zxid;
use serde_json::{Value, json};

use super::difference::{Difference, Kind};
use super::{BackupSubtree, RestoreError, Result};
use crate::page::Page;

pub(super) struct DiffReport<'a> {
    then: &'a BackupSubtree,
    difference: &'a Difference<'a>,
    id: String,
    /// The last transaction, and how many there were.
    done: Option<(Zxid, usize)>,
}

/// Returns the label for a path line and the description for the summary count.
fn labels(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Created => ("created  ", "created"),
        Kind::Data => ("data     ", "with changed data"),
        Kind::Acl => ("acl      ", "with a changed ACL"),
        Kind::Counter => ("counter  ", "with sequence counter advanced"),
        Kind::Deleted => ("deleted  ", "deleted (not in the backup)"),
        Kind::Newer => ("newer    ", "newer znodes kept (--delete-newer deletes those not in use)"),
        Kind::Ephemeral => ("ephemeral", "skipped (now ephemeral)"),
    }
}

const KINDS: [Kind; 7] =
    [Kind::Created, Kind::Data, Kind::Acl, Kind::Counter, Kind::Deleted, Kind::Newer, Kind::Ephemeral];

impl<'a> DiffReport<'a> {
    pub(super) fn new(then: &'a BackupSubtree, difference: &'a Difference<'a>, id: String) -> DiffReport<'a> {
        DiffReport { then, difference, id, done: None }
    }

    /// Records that the restore was applied.
    pub(super) fn done(&mut self, zxid: Zxid, transactions: usize) {
        self.done = Some((zxid, transactions));
    }

    pub(super) fn print(&self, as_json: bool) -> Result<()> {
        let text = if as_json { self.json().to_string() + "\n" } else { self.text() };
        crate::terminal::print(&text).map_err(RestoreError::Output)
    }

    fn json(&self) -> Value {
        let DiffReport { then, difference, id, done } = self;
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
        let DiffReport { then, difference, id, done } = self;
        let mut text = format!("{}: {}\n", then.path, then.moment);
        for kind in KINDS {
            let count = difference.count(kind);
            if count > 0 {
                text += &format!("  {count} {}\n", labels(kind).1);
            }
        }
        if then.ephemerals > 0 {
            text +=
                &format!("  {} ephemeral znodes in the backup skipped (sessions ended)\n", then.ephemerals);
        }
        text += &match done {
            Some((zxid, 1)) => format!("Restored in one transaction, zxid {zxid}\n"),
            Some((zxid, transactions)) => {
                format!("Restored in {transactions} transactions, last zxid {zxid}\n")
            }
            None if difference.steps.is_empty() => "Nothing to restore\n".to_owned(),
            None => format!("Dry run: nothing changed. Use --expect {id} to apply exactly this diff\n"),
        };
        let mut text = Page::of_stdout().prose(&text);
        for different in &difference.found {
            text += &format!("{} {}\n", labels(different.difference).0, different.path);
        }
        text
    }
}

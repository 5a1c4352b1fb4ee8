//! The Rust client sends no write twice, unless the servers have told it that the write was not carried out
//! (`docs/manual/client.md`, "When the connection ends", "Exactly once").

use std::collections::BTreeSet;

use super::{Verdict, broken};
use crate::client::Mark;

#[derive(Debug, Default)]
pub(crate) struct SentOnce {
    /// Clients that ask.
    asking: BTreeSet<usize>,
    sent: BTreeSet<Mark>,
    pub(crate) judged: u64,
    /// Writes that were sent again, and rightly.
    pub(crate) repeated: u64,
}

impl SentOnce {
    /// A program begins, perhaps anew, with a client that asks for the outcome of its writes, or does not.
    pub(crate) fn begins(&mut self, client: usize, asks: bool) {
        if asks {
            self.asking.insert(client);
        } else {
            self.asking.remove(&client);
        }
    }

    /// The first byte of a write leaves a client. `applied` says which transaction it is already.
    pub(crate) fn sent(&mut self, client: usize, mark: Mark, applied: Option<i64>) -> Verdict {
        self.judged += 1;
        if self.sent.insert(mark) {
            return Ok(());
        }
        if !self.asking.contains(&client) {
            return broken!(SentOnce, "{mark:?} is sent again");
        }
        self.repeated += 1;
        match applied {
            Some(zxid) => broken!(SentOnce, "{mark:?} is sent again, and was carried out with {zxid:#x}"),
            None => Ok(()),
        }
    }
}

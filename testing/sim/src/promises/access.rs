//! No client reads, changes or hears of a znode without the permission, and no client is refused with it, on every
//! server and connection (ZooKeeper: access control; `docs/reference/semantics.md`, "ACLs").

use ostler_types::AuthId;

use super::chronicle::{Answer, NO_AUTH};
use super::{Verdict, broken};

#[derive(Debug, Default)]
pub(crate) struct Access {
    pub(crate) judged: u64,
    /// Requests that were refused for want of a permission.
    pub(crate) refused: u64,
}

impl Access {
    /// A request on something that not everybody may do everything with is answered, where `expected` was due.
    pub(crate) fn answered(
        &mut self,
        answer: &Answer,
        expected: &Answer,
        what: impl Fn() -> String,
    ) -> Verdict {
        self.judged += 1;
        self.refused += u64::from(*answer == Err(NO_AUTH));
        if (*answer == Err(NO_AUTH)) != (*expected == Err(NO_AUTH)) {
            return broken!(Access, "{}", what());
        }
        Ok(())
    }

    /// A write is in the log with these identities; its client has `own`.
    pub(crate) fn asked_by(
        &mut self,
        client: usize,
        zxid: i64,
        logged: &[AuthId],
        own: &[AuthId],
    ) -> Verdict {
        self.judged += 1;
        let is_same = logged.len() == own.len() && own.iter().all(|identity| logged.contains(identity));
        if !is_same {
            return broken!(
                Access,
                "client {client}, which is {own:?}, wrote {zxid:#x}, which is in the log as a write of {logged:?}"
            );
        }
        Ok(())
    }
}

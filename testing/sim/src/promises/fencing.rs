//! When the lock of `ostler-recipes` passes to the next holder, the former holder writes nothing after the new one, and
//! no longer considers itself the holder (`docs/reference/recipes.md`, "Guarantees").

use std::collections::BTreeMap;

use super::{CheckResult, violation};
use crate::Micros;

/// Time within which a running client must notice that it has lost the lock.
const POLL_US: Micros = 100_000;

#[derive(Debug, Default)]
pub(crate) struct Fencing {
    /// The token of the last write.
    written: i64,
    /// Clients that consider themselves the holder, with their tokens.
    holders: BTreeMap<usize, i64>,
    /// The latest holder, and when it got the lock.
    last: Option<(i64, Micros)>,
    pub(crate) checks: u64,
}

impl Fencing {
    /// Checks the token of an applied fenced write.
    pub(crate) fn wrote(&mut self, token: i64, zxid: i64) -> CheckResult {
        self.checks += 1;
        if token < self.written {
            return violation!(
                Fencing,
                "holder {token:#x} writes with {zxid:#x}, after its successor {:#x} has",
                self.written
            );
        }
        self.written = token;
        Ok(())
    }

    /// Records that a client has acquired the lock.
    pub(crate) fn holds(&mut self, client: usize, token: i64, now: Micros) {
        self.holders.insert(client, token);
        if self.last.is_none_or(|(last, _)| last < token) {
            self.last = Some((token, now));
        }
    }

    /// Records that a client has lost the lock or exited.
    pub(crate) fn lets_go(&mut self, client: usize) {
        self.holders.remove(&client);
    }

    /// Checks a client that is idle after an iteration. Its clock has been correct since `aware`.
    pub(crate) fn waits(&self, client: usize, now: Micros, aware: Micros) -> CheckResult {
        let (Some(&own), Some((last, since))) = (self.holders.get(&client), self.last) else { return Ok(()) };
        if own < last && now > since.max(aware) + POLL_US {
            return violation!(
                Fencing,
                "client {client} still claims the lock with token {own:#x}, {} ms after {last:#x} acquired it",
                (now - since) / 1_000
            );
        }
        Ok(())
    }
}

//! When the lock of `ostler-recipes` goes from one holder to the next, the first one writes nothing after the second, and does
//! not even believe to hold it (`docs/manual/recipes.md`, "What is promised", "Fencing").

use std::collections::BTreeMap;

use super::{Verdict, broken};
use crate::Micros;

/// Limit until a running client knows that it has lost the lock.
const LOOK_US: Micros = 100_000;

#[derive(Debug, Default)]
pub(crate) struct Fencing {
    /// The token of the last write.
    written: i64,
    /// Clients that believe they hold the lock, by their tokens.
    holders: BTreeMap<usize, i64>,
    /// The latest holder, and when it got the lock.
    last: Option<(i64, Micros)>,
    pub(crate) judged: u64,
}

impl Fencing {
    /// A write that only the lock's holder may make was carried out.
    pub(crate) fn wrote(&mut self, token: i64, zxid: i64) -> Verdict {
        self.judged += 1;
        if token < self.written {
            return broken!(
                Fencing,
                "holder {token:#x} writes with {zxid:#x}, after its successor {:#x} has",
                self.written
            );
        }
        self.written = token;
        Ok(())
    }

    /// A client has the lock.
    pub(crate) fn holds(&mut self, client: usize, token: i64, now: Micros) {
        self.holders.insert(client, token);
        if self.last.is_none_or(|(last, _)| last < token) {
            self.last = Some((token, now));
        }
    }

    /// The client has lost the lock, or is gone.
    pub(crate) fn lets_go(&mut self, client: usize) {
        self.holders.remove(&client);
    }

    /// A client that has had a turn waits, and has known what time it is since `aware`.
    pub(crate) fn waits(&self, client: usize, now: Micros, aware: Micros) -> Verdict {
        let (Some(&own), Some((last, since))) = (self.holders.get(&client), self.last) else { return Ok(()) };
        if own < last && now > since.max(aware) + LOOK_US {
            return broken!(
                Fencing,
                "client {client} believes to hold the lock by {own:#x}, {} ms after {last:#x} was given it",
                (now - since) / 1_000
            );
        }
        Ok(())
    }
}

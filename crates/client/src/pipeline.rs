//! Pipelines requests and handles their replies in order. A session's requests are executed in the order in which they
//! are sent, so a parent and its children can be created in the same pipeline.
//!
//! Public only for `ostler shell`.

use std::collections::VecDeque;

use crate::error::Error;

/// Maximum number of requests in flight. At the maximum request size of 1 MiB, also their memory in MiB.
pub const WINDOW: usize = 64;

/// Sends a request for each of `items`, and passes the replies to `take` in order. Stops sending when `take` fails.
///
/// `ask` must submit its requests immediately, as the client's methods do, and return a future for the reply.
///
/// # Errors
/// The first error of `take`.
pub async fn each<I, T, E, F: Future<Output = Result<T, Error>>>(
    items: impl IntoIterator<Item = I>,
    mut ask: impl FnMut(&I) -> F,
    mut take: impl FnMut(I, Result<T, Error>) -> Result<(), E>,
) -> Result<(), E> {
    let mut items = items.into_iter();
    let mut under_way = VecDeque::with_capacity(WINDOW);
    loop {
        while under_way.len() < WINDOW
            && let Some(item) = items.next()
        {
            let answer = ask(&item);
            under_way.push_back((item, answer));
        }
        let Some((item, answer)) = under_way.pop_front() else { return Ok(()) };
        take(item, answer.await)?;
    }
}

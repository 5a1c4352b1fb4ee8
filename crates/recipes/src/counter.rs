//! A distributed counter.

use ostler_client::{Client, CreateMode, Error as ClientError, ErrorCode, Feature, LossCause, Stat, Version};

use crate::ephemeral_node::{create_above, retried};
use crate::error::Error;

/// A number that many programs can change at the same time. No change is lost.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// let orders = ostler_recipes::Counter::new(&client, "/orders");
/// let (one, other) = tokio::join!(orders.add(1), orders.add(1));
/// // Each call returns another number.
/// assert_ne!(one?, other?);
/// assert_eq!(orders.get().await?, 2);
/// # Ok(()) });
/// ```
///
/// Every change is a replicated write, and of several concurrent changes all but one must retry. A counter therefore
/// suits a few changes per second, not thousands.
#[derive(Clone, Debug)]
pub struct Counter {
    client: Client,
    path: String,
    format: CounterFormat,
}

/// The format of a [`Counter`]'s number.
///
/// ```
/// # ostler_doctest::run(async |client| {
/// use ostler_recipes::{Counter, CounterFormat};
///
/// Counter::new(&client, "/orders").format(CounterFormat::Text).add(12).await?;
/// assert_eq!(client.get_data("/orders").await?.0, b"12");
/// # Ok(()) });
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CounterFormat {
    /// 64 bits, as Curator's `DistributedAtomicLong`.
    #[default]
    Long,
    /// 32 bits, as Curator's `SharedCount` and `DistributedAtomicInteger`, and kazoo's `Counter` with `support_curator`.
    Int,
    /// Decimal, as kazoo's `Counter`.
    Text,
}

impl CounterFormat {
    /// Decodes the value. Empty data means 0, as in Curator and kazoo.
    fn read(self, data: &[u8]) -> Option<i64> {
        if data.is_empty() {
            return Some(0);
        }
        match self {
            CounterFormat::Long => data.try_into().ok().map(i64::from_be_bytes),
            CounterFormat::Int => data.try_into().ok().map(|bytes| i32::from_be_bytes(bytes).into()),
            CounterFormat::Text => std::str::from_utf8(data).ok()?.parse().ok(),
        }
    }

    /// `None` if the value is too large for the format.
    fn write(self, value: i64) -> Option<Vec<u8>> {
        match self {
            CounterFormat::Long => Some(value.to_be_bytes().into()),
            CounterFormat::Int => i32::try_from(value).ok().map(|value| value.to_be_bytes().into()),
            CounterFormat::Text => Some(value.to_string().into_bytes()),
        }
    }
}

impl Counter {
    /// Creates a handle for the counter at `path`. A missing znode counts as 0. Sends no request.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// assert_eq!(ostler_recipes::Counter::new(&client, "/orders").get().await?, 0);
    /// # Ok(()) });
    /// ```
    pub fn new(client: &Client, path: &str) -> Counter {
        Counter { client: client.clone(), path: path.to_owned(), format: CounterFormat::default() }
    }

    /// Sets the format.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Counter, CounterFormat, Error};
    ///
    /// // All programs must use the same format.
    /// Counter::new(&client, "/orders").format(CounterFormat::Int).add(1).await?;
    /// assert!(matches!(Counter::new(&client, "/orders").get().await, Err(Error::NotANumber { .. })));
    /// # Ok(()) });
    /// ```
    #[must_use]
    pub fn format(mut self, format: CounterFormat) -> Counter {
        self.format = format;
        self
    }

    /// Returns the value as seen by the connected server.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// let orders = ostler_recipes::Counter::new(&client, "/orders");
    /// orders.add(3).await?;
    /// assert_eq!(orders.get().await?, 3);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`], [`Error::NotANumber`]
    pub async fn get(&self) -> Result<i64, Error> {
        Ok(self.read_versioned().await?.map_or(0, |(value, _)| value))
    }

    /// The value and the znode's Stat; `None` if there is no znode.
    async fn read_versioned(&self) -> Result<Option<(i64, Stat)>, Error> {
        match retried(|| self.client.get_data(&self.path)).await {
            Ok((data, stat)) => match self.format.read(&data) {
                Some(value) => Ok(Some((value, stat))),
                None => Err(Error::NotANumber { path: self.path.clone() }),
            },
            Err(ClientError::Server { code: ErrorCode::NoNode, .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails with BADVERSION if the znode has changed since it had `stat`.
    async fn replace(&self, stat: &Stat, data: &[u8]) -> Result<(), ClientError> {
        let version = Version::Exactly(stat.version);
        // Another read, as a check needs without this feature, would only repeat the last one.
        if !self.client.has_feature(Feature::CheckStat).await? {
            return self.client.set_data(&self.path, data, version).await.map(drop);
        }
        match self
            .client
            .multi()
            .check_unchanged(&self.path, stat)
            .set_data(&self.path, data, version)
            .commit()
            .await
        {
            Err(ClientError::Multi { code, request, .. }) => Err(ClientError::Server { code, request }),
            done => done.map(drop),
        }
    }

    /// Adds `amount` and returns the sum.
    ///
    /// ```
    /// # ostler_doctest::run(async |client| {
    /// use ostler_recipes::{Counter, Error};
    ///
    /// let stock = Counter::new(&client, "/stock");
    /// assert_eq!(stock.add(i64::MAX).await?, i64::MAX);
    /// assert!(matches!(stock.add(1).await, Err(Error::OutOfRange { .. })));
    /// assert_eq!(stock.add(-1).await?, i64::MAX - 1);
    /// # Ok(()) });
    /// ```
    ///
    /// # Errors
    /// [`Error::Client`]. With [`OutcomeUnknown`](ClientError::OutcomeUnknown), the connection was lost (on Ostler
    /// servers, the session too) and the amount may or may not have been added: the value does not record which client
    /// changed it. Also [`Error::OutOfRange`] and [`Error::NotANumber`].
    pub async fn add(&self, amount: i64) -> Result<i64, Error> {
        loop {
            let there = self.read_versioned().await?;
            let sum = there.map_or(0, |(value, _)| value).checked_add(amount);
            let written = sum.and_then(|sum| Some((sum, self.format.write(sum)?)));
            let Some((sum, data)) = written else {
                return Err(Error::OutOfRange { path: self.path.clone() });
            };
            let changed = match there {
                Some((_, stat)) => self.replace(&stat, &data).await,
                None => self.client.create(&self.path, &data, CreateMode::Persistent).await.map(drop),
            };
            match changed {
                // With `ReplyForgotten` only the reply is lost.
                Ok(()) | Err(ClientError::ReplyForgotten { .. }) => return Ok(sum),
                Err(ClientError::Server { code: ErrorCode::NoNode, .. }) if there.is_none() => {
                    create_above(&self.client, &self.path).await?;
                }
                // A concurrent update won; retry.
                Err(ClientError::Server {
                    code: ErrorCode::BadVersion | ErrorCode::NodeExists | ErrorCode::NoNode,
                    ..
                }) => {}
                Err(ClientError::NotSent { cause, .. }) if !matches!(cause, LossCause::ClosedHere) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_are_those_of_curator_and_kazoo() {
        use CounterFormat::{Int, Long, Text};
        let written: [(CounterFormat, i64, &[u8]); 5] = [
            (Long, 258, &[0, 0, 0, 0, 0, 0, 1, 2]),
            (Long, -1, &[0xff; 8]),
            (Int, 258, &[0, 0, 1, 2]),
            (Int, -2, &[0xff, 0xff, 0xff, 0xfe]),
            (Text, -12, b"-12"),
        ];
        for (format, value, data) in written {
            assert_eq!(format.write(value).unwrap(), data);
            assert_eq!(format.read(data), Some(value));
        }
        assert_eq!(Int.write(1 << 31), None);
        for format in [Long, Int, Text] {
            assert_eq!(format.read(b""), Some(0));
            assert_eq!(format.read(b"1.0"), None);
        }
    }
}

//! Limits the memory used by HTTP bodies. A large response stays in memory until the client has read it, and a large
//! request until it has been received and answered. Responses share one budget and requests another. When a budget is
//! exhausted, the oldest bodies of slow clients are evicted. If that does not free enough, a new large body is refused.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use http_body_util::BodyExt;
use hyper::StatusCode;
use hyper::body::{Body as _, Bytes, Frame, SizeHint};
use hyper::header::{HeaderValue, RETRY_AFTER};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Response;
use super::activity::Activity;
use super::response::{Body, BodyError, plain};

/// Bodies up to this size are not counted: the connection limit bounds their number.
const SMALL_BODY_BYTES: usize = 64 << 10;
/// Time that a client has to read or send a body before the body can be evicted.
const GRACE: Duration = Duration::from_secs(5);

/// The memory budget for large in-flight bodies on all ports, either responses or requests.
pub(super) struct BodyBudget {
    /// Limit for the total bytes. A single body may exceed it if it is the only one.
    limit: usize,
    grace: Duration,
    in_flight: Mutex<InFlight>,
}

#[derive(Default)]
struct InFlight {
    /// Id of the most recent body. Ids are never reused.
    last: u64,
    bodies: BTreeMap<u64, LargeBody>,
}

struct LargeBody {
    bytes: usize,
    since: Instant,
    activity: Arc<Activity>,
}

impl LargeBody {
    /// Whether the client is slow. A client that waits for a response is not.
    fn is_evictable(&self, grace: Duration) -> bool {
        self.since.elapsed() >= grace && self.activity.idle_time().is_some()
    }
}

impl BodyBudget {
    pub(super) fn within(limit: usize) -> BodyBudget {
        BodyBudget { limit, grace: GRACE, in_flight: Mutex::default() }
    }

    /// Charges a response to the budget until the client has read it, or replaces it with a 503 error. `activity`
    /// belongs to the response's connection.
    pub(super) fn count(self: &Arc<Self>, reply: Response, activity: &Arc<Activity>) -> Response {
        // A streamed body holds little memory.
        let Some(bytes) = reply.body().size_hint().exact().map(|bytes| bytes as usize) else { return reply };
        if bytes <= SMALL_BODY_BYTES {
            return reply;
        }
        match self.take(bytes, activity) {
            Some(reservation) => {
                reply.map(|body| ChargedBody { body, part: Bytes::new(), reservation }.boxed_unsync())
            }
            None => over_budget("too many large responses are waiting for slow clients: try again\n"),
        }
    }

    /// Reserves memory for a large request body, or returns a 503 response. `activity` belongs to the request's
    /// connection.
    pub(super) fn expect(
        self: &Arc<Self>,
        bytes: usize,
        activity: &Arc<Activity>,
    ) -> Result<Option<Arc<Reservation>>, Box<Response>> {
        if bytes <= SMALL_BODY_BYTES {
            return Ok(None);
        }
        let refusal = || Box::new(over_budget("too many large requests are in progress: try again\n"));
        self.take(bytes, activity).map(Some).ok_or_else(refusal)
    }

    fn take(self: &Arc<Self>, bytes: usize, activity: &Arc<Activity>) -> Option<Arc<Reservation>> {
        let InFlight { last, bodies } = &mut *self.in_flight.lock();
        let slow = bodies.iter().filter(|(_, body)| body.is_evictable(self.grace));
        let slow: Vec<u64> = slow.map(|(&number, _)| number).collect();
        let mut held: usize = bodies.values().map(|body| body.bytes).sum();
        let staying = held - slow.iter().map(|number| bodies[number].bytes).sum::<usize>();
        if staying > 0 && staying + bytes > self.limit {
            return None;
        }
        for number in slow {
            if held + bytes <= self.limit {
                break;
            }
            // Closing the connection frees the body.
            let oldest = bodies.remove(&number).expect("the id was taken from this map");
            held -= oldest.bytes;
            oldest.activity.evict();
        }
        *last += 1;
        bodies.insert(*last, LargeBody { bytes, since: Instant::now(), activity: activity.clone() });
        Some(Arc::new(Reservation { bodies: self.clone(), number: *last }))
    }
}

fn over_budget(text: &'static str) -> Response {
    let mut refusal = plain(StatusCode::SERVICE_UNAVAILABLE, text);
    refusal.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    refusal
}

/// A body's share of the budget, held until its last byte is dropped.
pub(super) struct Reservation {
    bodies: Arc<BodyBudget>,
    number: u64,
}

impl Reservation {
    /// Wraps `bytes` so that the reservation is held while any slice of them is alive.
    pub(super) fn keep(self: Arc<Self>, bytes: Bytes) -> Bytes {
        Bytes::from_owner(ReservedBytes { bytes, _reservation: self })
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.bodies.in_flight.lock().bodies.remove(&self.number);
    }
}

/// A response body charged to the budget. It yields chunks, so that the connection copies at most one chunk.
struct ChargedBody {
    body: Body,
    part: Bytes,
    reservation: Arc<Reservation>,
}

struct ReservedBytes {
    bytes: Bytes,
    _reservation: Arc<Reservation>,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl hyper::body::Body for ChargedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.part.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(context))
                .map(|frame| frame.map(Frame::into_data))
            {
                Some(Ok(Ok(data))) => self.part = self.reservation.clone().keep(data),
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
        let length = self.part.len().min(SMALL_BODY_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.part.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.part.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let here = self.part.len() as u64;
        self.body.size_hint().exact().map_or_else(SizeHint::default, |rest| SizeHint::with_exact(here + rest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bodies(grace: Duration) -> Arc<BodyBudget> {
        Arc::new(BodyBudget { limit: 100, grace, in_flight: Mutex::default() })
    }

    #[tokio::test]
    async fn only_old_bodies_are_evicted() {
        let activity = Arc::<Activity>::default();
        let young = bodies(Duration::from_secs(3_600));
        let first = young.take(60, &activity).unwrap();
        let second = young.take(40, &activity).unwrap();
        assert!(young.take(1, &activity).is_none());
        drop(first);
        assert!(young.take(61, &activity).is_none());
        let third = young.take(60, &activity).unwrap();
        drop((second, third));
        assert!(young.take(1_000, &activity).is_some(), "a single body may exceed the limit");

        let old = bodies(Duration::ZERO);
        let evicted = Arc::<Activity>::default();
        let _slow = old.take(90, &evicted).unwrap();
        let _next = old.take(50, &activity).unwrap();
        evicted.wait_for_close(Duration::from_secs(3_600)).await;
        assert_eq!(old.in_flight.lock().bodies.len(), 1);
    }

    #[tokio::test]
    async fn requests_being_handled_are_not_evicted() {
        let (requests, activity) = (bodies(Duration::ZERO), Arc::<Activity>::default());
        let answered = Arc::<Activity>::default();
        let work = answered.work();
        let _reservation = requests.take(90, &answered).unwrap();
        assert!(requests.take(50, &activity).is_none());
        drop(work);
        assert!(requests.take(50, &activity).is_some());
    }

    #[tokio::test]
    async fn large_requests_have_a_limit_together() {
        let (requests, activity) = (bodies(Duration::from_secs(3_600)), Arc::<Activity>::default());
        let reservation = requests.expect(SMALL_BODY_BYTES + 1, &activity).ok().flatten();
        assert!(reservation.is_some(), "a single body may exceed the limit");
        let refusal = requests.expect(SMALL_BODY_BYTES + 1, &activity).err().unwrap();
        assert_eq!(refusal.status(), StatusCode::SERVICE_UNAVAILABLE);
        assert!(requests.expect(SMALL_BODY_BYTES, &activity).is_ok());
        drop(reservation);
        assert!(requests.expect(SMALL_BODY_BYTES + 1, &activity).is_ok());
    }

    #[tokio::test]
    async fn a_response_is_charged_until_its_last_chunk_is_dropped() {
        let (replies, activity) = (bodies(GRACE), Arc::<Activity>::default());
        let text = vec![b'x'; 3 * SMALL_BODY_BYTES + 1];
        let reply = replies.count(plain(StatusCode::OK, text.clone()), &activity);
        assert_eq!(reply.body().size_hint().exact(), Some(text.len() as u64), "the length is preserved");
        let mut body = reply.into_body();
        let mut parts = Vec::new();
        while let Some(frame) = body.frame().await {
            parts.push(frame.unwrap().into_data().unwrap());
        }
        drop(body);
        assert_eq!((parts.len(), parts.concat()), (4, text));
        let last = parts.pop();
        drop(parts);
        assert_eq!(replies.in_flight.lock().bodies.len(), 1);
        drop(last);
        assert_eq!(replies.in_flight.lock().bodies.len(), 0);
    }
}

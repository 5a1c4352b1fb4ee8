//! The unanswered requests of one connection, in order, each with the condition that it waits for.
//!
//! ```text
//!   oldest  | long replies | writes in flight and pipelined reads | deferred requests |  newest
//! ```
//!
//! [`ordering`](crate::frontend::dispatch::ordering) has the rules by which a request enters and leaves each section.

use std::collections::VecDeque;

use ostler_fairness::Held;
use ostler_types::Sequence;
use ostler_wire::OpCode;

use super::operation::Kind;
use super::{ClientRequest, Progress};

/// The condition that a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::frontend) enum Wait {
    /// The rest of its reply, which is built in parts.
    LongReply,
    /// The reply that the server provides, such as a part of a snapshot file.
    Delegated,
    /// The result of the write with this sequence number.
    Log(Sequence),
    /// The writes before it. It does not delay later writes.
    Pipelined(ReadEstimate),
    /// Only its place in the order.
    Order,
    /// The replies to all earlier requests, although it is a write.
    EarlierReplies,
    Barrier,
    /// The end of a partially applied command, or of the iteration.
    Command,
    OutputBudget,
}

/// The expected effects of a pipelined read, or their sum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::frontend) struct ReadEstimate {
    pub(in crate::frontend) reply_bytes: usize,
    /// The [cost](ostler_fairness::cost) of the data and names in the reply.
    pub(in crate::frontend) cost: u32,
    /// Number of reads that may set a watch.
    pub(in crate::frontend) watching: u32,
}

impl ReadEstimate {
    /// Replaces the part `old` of a sum by `new`.
    #[inline]
    pub(in crate::frontend) fn replace(&mut self, old: ReadEstimate, new: ReadEstimate) {
        self.reply_bytes = self.reply_bytes + new.reply_bytes - old.reply_bytes;
        self.cost = self.cost + new.cost - old.cost;
        self.watching = self.watching + new.watching - old.watching;
    }
}

#[derive(Debug)]
pub(in crate::frontend) struct Entry {
    pub(in crate::frontend) request: ClientRequest<'static>,
    pub(in crate::frontend) wait: Wait,
}

/// See the module documentation.
///
/// # Invariants
///
/// * The writes in flight have consecutive sequence numbers.
/// * There are pipelined reads only while there are writes in flight.
/// * Of the deferred requests, only the first waits for more than its place in the order.
#[derive(Debug, Default)]
pub(in crate::frontend) struct RequestQueue {
    /// The first two sections.
    started: VecDeque<Entry>,
    deferred: VecDeque<Entry>,
    /// Length of the first section.
    replies: usize,
    writes: usize,
    /// Set while there are writes in flight.
    newest_write: Option<OpCode>,
    started_bytes: usize,
    deferred_bytes: usize,
    estimates: ReadEstimate,
    /// Set from a [delay](crate::frontend::limits::refusals) until a deferred request is served, or one arrives after its end.
    is_parked: bool,
}

/// Totals and searches.
impl RequestQueue {
    #[inline]
    pub(in crate::frontend) fn len(&self) -> usize {
        self.started.len() + self.deferred.len()
    }

    #[inline]
    pub(in crate::frontend) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    #[inline]
    pub(in crate::frontend) fn held(&self) -> Held {
        Held { requests: self.len(), bytes: self.started_bytes + self.deferred_bytes }
    }

    /// The part of [`held`](Self::held) that is delayed.
    #[inline]
    pub(in crate::frontend) fn parked(&self) -> Held {
        let deferred = Held { requests: self.deferred.len(), bytes: self.deferred_bytes };
        if self.is_parked { deferred } else { Held::default() }
    }

    /// The sum over the pipelined reads.
    #[inline]
    pub(in crate::frontend) fn estimates(&self) -> ReadEstimate {
        self.estimates
    }

    /// The long replies and the deferred requests, which wait for more than the log.
    pub(in crate::frontend) fn blocked(&self) -> impl DoubleEndedIterator<Item = &ClientRequest<'static>> {
        self.started.range(..self.replies).chain(&self.deferred).map(|entry| &entry.request)
    }

    #[inline]
    pub(in crate::frontend) fn blocked_len(&self) -> usize {
        self.replies + self.deferred.len()
    }

    /// The first [blocked](Self::blocked) request.
    #[inline]
    pub(in crate::frontend) fn first_blocked(&self) -> Option<&Entry> {
        if self.replies > 0 { self.started.front() } else { self.deferred.front() }
    }

    #[inline]
    pub(in crate::frontend) fn waits_for(&self, wait: Wait) -> bool {
        self.first_blocked().is_some_and(|first| first.wait == wait)
    }

    #[inline]
    pub(in crate::frontend) fn has_writes(&self) -> bool {
        self.writes > 0
    }

    #[inline]
    pub(in crate::frontend) fn newest_write(&self) -> Option<OpCode> {
        self.newest_write
    }

    #[inline]
    pub(in crate::frontend) fn oldest_write(&self) -> Option<(Sequence, &ClientRequest<'static>)> {
        self.started.iter().find_map(|entry| match entry.wait {
            Wait::Log(sequence) => Some((sequence, &entry.request)),
            _ => None,
        })
    }

    pub(in crate::frontend) fn has_pipelined(&self) -> bool {
        self.started.len() > self.replies + self.writes
    }

    /// Whether the next write would directly follow a pipelined read.
    #[inline]
    pub(in crate::frontend) fn ends_with_read(&self) -> bool {
        self.started.back().is_some_and(|entry| matches!(entry.wait, Wait::Pipelined(_)))
    }

    /// The first pipelined read, if the writes before it are answered.
    #[inline]
    pub(in crate::frontend) fn due_read(&self) -> Option<&ClientRequest<'static>> {
        let first = self.started.get(self.replies)?;
        matches!(first.wait, Wait::Pipelined(_)).then_some(&first.request)
    }

    /// Asserts the invariants. Takes time linear in the number of requests.
    pub(in crate::frontend) fn check_invariants(&self) {
        let bytes =
            |entries: &VecDeque<Entry>| entries.iter().map(|it| it.request.held_bytes()).sum::<usize>();
        debug_assert_eq!(
            (self.started_bytes, self.deferred_bytes),
            (bytes(&self.started), bytes(&self.deferred))
        );
        let (mut estimates, mut sequences) = (ReadEstimate::default(), Vec::new());
        for (at, entry) in self.started.iter().enumerate() {
            match entry.wait {
                Wait::Log(sequence) => sequences.push(sequence),
                Wait::Pipelined(estimate) => estimates.replace(ReadEstimate::default(), estimate),
                wait => debug_assert!(at < self.replies, "{wait:?} behind a write"),
            }
        }
        debug_assert!(sequences.is_sorted_by(|a, b| a.next() == *b));
        debug_assert_eq!((self.writes, self.estimates), (sequences.len(), estimates));
        debug_assert!(self.has_writes() || !self.has_pipelined());
        debug_assert!(self.deferred.iter().skip(1).all(|entry| entry.wait == Wait::Order));
    }
}

/// Changes.
impl RequestQueue {
    /// Appends a request that has just arrived. If it `is_delayed`, so are all deferred requests.
    pub(in crate::frontend) fn defer(&mut self, request: ClientRequest<'_>, is_delayed: bool) {
        self.is_parked = is_delayed;
        self.deferred_bytes += request.held_bytes();
        self.deferred.push_back(Entry { request: request.into_owned(), wait: Wait::Order });
    }

    /// Like [`defer`](Self::defer), for a request that was next to be served and has to wait after all.
    pub(in crate::frontend) fn put_back(&mut self, request: ClientRequest<'_>, wait: Wait, is_delayed: bool) {
        self.is_parked = is_delayed;
        self.deferred_bytes += request.held_bytes();
        self.deferred.push_front(Entry { request: request.into_owned(), wait });
    }

    pub(in crate::frontend) fn pop_deferred(&mut self) -> Option<ClientRequest<'static>> {
        let Entry { request, .. } = self.deferred.pop_front()?;
        self.is_parked = false;
        self.deferred_bytes -= request.held_bytes();
        Some(request)
    }

    /// Ends the wait of the first deferred request, if that is for `wait`.
    pub(in crate::frontend) fn wake(&mut self, wait: Wait) {
        if let Some(first) = self.deferred.front_mut().filter(|first| first.wait == wait) {
            first.wait = Wait::Order;
        }
    }

    /// Records the progress of the first deferred request.
    pub(in crate::frontend) fn set_progress(&mut self, progress: Progress) {
        if let Some(first) = self.deferred.front_mut() {
            first.request.progress = progress;
        }
    }

    /// Lets the deferred reads use the barrier that is being requested for the first of them. A `sync` needs its own.
    pub(in crate::frontend) fn share_barrier(&mut self) {
        for entry in self.deferred.iter_mut().filter(|entry| entry.request.reads_data()) {
            entry.request.progress = Progress::HasBarrier;
        }
    }

    /// Appends a write or a close that has been submitted.
    #[inline]
    pub(in crate::frontend) fn push_write(&mut self, request: ClientRequest<'static>, sequence: Sequence) {
        self.writes += 1;
        self.newest_write = Some(request.operation.nearest());
        self.push_started(Entry { request, wait: Wait::Log(sequence) });
    }

    /// Removes the oldest write. After the last one, the reads behind it become the first deferred requests.
    #[inline]
    pub(in crate::frontend) fn pop_write(&mut self) -> Option<ClientRequest<'static>> {
        let Entry { request, wait } = self.remove_started(self.replies)?;
        assert!(
            matches!(wait, Wait::Log(_)),
            "invariant 7b: the reads before a write are served before it is answered"
        );
        self.writes -= 1;
        if self.writes == 0 {
            self.newest_write = None;
            while self.has_pipelined()
                && let Some(read) = self.remove_started(self.started.len() - 1)
            {
                self.defer_due(read.request);
            }
        }
        Some(request)
    }

    fn defer_due(&mut self, read: ClientRequest<'static>) {
        // No write is in flight any more, so a request that waits for the earlier replies only needs to keep its place.
        if let Some(first) = self.deferred.front_mut() {
            first.wait = Wait::Order;
        }
        self.put_back(read, Wait::Order, false);
    }

    /// Appends a read behind the newest write in flight.
    pub(in crate::frontend) fn pipeline(&mut self, read: ClientRequest<'_>, estimate: ReadEstimate) {
        debug_assert!(self.has_writes() && matches!(read.kind(), Kind::Read | Kind::Ping));
        self.estimates.replace(ReadEstimate::default(), estimate);
        self.push_started(Entry { request: read.into_owned(), wait: Wait::Pipelined(estimate) });
    }

    pub(in crate::frontend) fn pop_due_read(&mut self) -> Option<ClientRequest<'static>> {
        self.due_read()?;
        self.remove_started(self.replies).map(|entry| entry.request)
    }

    /// Queues the request that is being served behind the other long replies.
    pub(in crate::frontend) fn begin_reply(&mut self, request: ClientRequest<'static>, wait: Wait) {
        self.started_bytes += request.held_bytes();
        self.started.insert(self.replies, Entry { request, wait });
        self.replies += 1;
    }

    /// Removes the first long reply, if it waits for `wait`.
    pub(in crate::frontend) fn end_reply(&mut self, wait: Wait) -> Option<ClientRequest<'static>> {
        self.replies -= self.waits_for(wait).then_some(1)?;
        self.remove_started(0).map(|entry| entry.request)
    }

    #[inline]
    fn push_started(&mut self, entry: Entry) {
        // Most sessions never have a second request outstanding.
        if self.started.capacity() == 0 {
            self.started.reserve_exact(1);
        }
        self.started_bytes += entry.request.held_bytes();
        self.started.push_back(entry);
    }

    #[inline]
    fn remove_started(&mut self, at: usize) -> Option<Entry> {
        let entry = if at == 0 { self.started.pop_front() } else { self.started.remove(at) }?;
        self.started_bytes -= entry.request.held_bytes();
        if let Wait::Pipelined(estimate) = entry.wait {
            self.estimates.replace(estimate, ReadEstimate::default());
        }
        Some(entry)
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::time::MonoTime;
    use ostler_types::{ErrorCode, Xid};

    use super::*;
    use crate::frontend::request::Body;
    use crate::frontend::request::operation::Operation;

    const ESTIMATE: ReadEstimate = ReadEstimate { reply_bytes: 100, cost: 1, watching: 1 };

    fn request(xid: i32, op: OpCode) -> ClientRequest<'static> {
        ClientRequest::new(Xid(xid), Operation::ZooKeeper(op), Body::Borrowed(&[0; 10]), MonoTime::ZERO)
    }

    fn xid(request: Option<ClientRequest<'_>>) -> Option<i32> {
        request.map(|request| request.xid.0)
    }

    /// Writes with xids 1 and 3, each followed by a pipelined read.
    fn pipeline() -> RequestQueue {
        let mut queue = RequestQueue::default();
        for sequence in [1, 2] {
            let xid = 2 * sequence as i32 - 1;
            queue.push_write(request(xid, OpCode::SetData).released(50), Sequence(sequence));
            queue.pipeline(request(xid + 1, OpCode::GetData), ESTIMATE);
        }
        queue
    }

    #[test]
    fn requests_leave_in_the_order_of_their_arrival() {
        let mut queue = pipeline();
        queue.put_back(request(5, OpCode::CloseSession), Wait::EarlierReplies, false);
        assert_eq!((queue.held(), queue.estimates().watching), (Held { requests: 5, bytes: 130 }, 2));
        assert_eq!(xid(queue.pop_due_read()), None);
        assert_eq!(
            [queue.pop_write(), queue.pop_due_read(), queue.pop_write()].map(xid),
            [1, 2, 3].map(Some)
        );
        queue.check_invariants();
        assert_eq!((queue.newest_write(), queue.estimates()), (None, ReadEstimate::default()));
        assert_eq!([queue.pop_deferred(), queue.pop_deferred()].map(xid), [4, 5].map(Some));
        assert_eq!(queue.held(), Held::default());
    }

    #[test]
    fn a_long_reply_blocks_later_reads_but_not_the_writes_in_flight() {
        let mut queue = pipeline();
        queue.pop_write();
        let read = queue.pop_due_read().unwrap();
        queue.begin_reply(read.released(10), Wait::LongReply);
        assert_eq!(queue.oldest_write().map(|(sequence, _)| sequence), Some(Sequence(2)));
        assert_eq!(xid(queue.pop_write()), Some(3));
        queue.check_invariants();
        assert_eq!(queue.blocked().map(|request| request.xid.0).collect::<Vec<_>>(), [2, 4]);
        assert_eq!(
            [Wait::Delegated, Wait::LongReply].map(|wait| xid(queue.end_reply(wait))),
            [None, Some(2)]
        );
        assert!(queue.waits_for(Wait::Order));
    }

    #[test]
    fn a_barrier_is_shared_by_the_reads_that_have_arrived_but_not_by_a_sync() {
        let mut queue = RequestQueue::default();
        queue.put_back(request(1, OpCode::GetData), Wait::Barrier, false);
        queue.defer(request(2, OpCode::Sync), false);
        queue.defer(request(3, OpCode::GetData).refused(ErrorCode::BadArguments), false);
        queue.defer(request(4, OpCode::Exists), false);
        queue.share_barrier();
        queue.defer(request(5, OpCode::Exists), false);
        let sharing = queue.blocked().filter(|request| request.progress == Progress::HasBarrier);
        assert_eq!(sharing.map(|request| request.xid.0).collect::<Vec<_>>(), [1, 4]);
        queue.wake(Wait::Command);
        assert!(queue.waits_for(Wait::Barrier));
        queue.wake(Wait::Barrier);
        assert!(queue.waits_for(Wait::Order));
    }

    #[test]
    fn only_deferred_requests_are_parked_and_only_until_one_is_served_or_the_delay_is_over() {
        let mut queue = pipeline();
        queue.put_back(request(5, OpCode::Create), Wait::Order, true);
        queue.defer(request(6, OpCode::GetData), true);
        assert_eq!(queue.parked(), Held { requests: 2, bytes: 20 });
        let retried = queue.pop_deferred().unwrap();
        assert_eq!(queue.parked(), Held::default());
        queue.put_back(retried, Wait::Order, true);
        queue.defer(request(7, OpCode::WhoAmI), false);
        assert_eq!(queue.parked(), Held::default());
    }
}

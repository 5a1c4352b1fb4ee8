//! Flow control: accounts for the requests and bytes that a frontend holds, pauses connections at the limits, and decides
//! in which order they resume.
//!
//! The request queue and flags of a connection ([`ConnectionFlow`]) are private to this module. They change only through
//! [`FlowControl`], which updates the totals in the same step.

mod budget;
mod input;
mod output;

use ostler_fairness::{Accounts, Held};
use ostler_types::Sequence;
use ostler_types::time::MonoTime;

use crate::frontend::FrontendSettings;
use crate::frontend::connection::connections::Connections;
use crate::frontend::connection::{Connection, Pause};
use crate::frontend::request::ClientRequest;
use crate::frontend::request::request_queue::{Entry, ReadEstimate, RequestQueue, Wait};
use crate::{ConnId, ConnToken};

use budget::{Budget, Permit, WaitQueue};
use input::PartialInput;
#[cfg(test)]
pub(in crate::frontend) use output::MAX_EVENT_BYTES;
pub(in crate::frontend) use output::OUTPUT_HIGH_WATER;

/// Bytes of a budget that a connection may hold without waiting for it. They are part of the cost of a connection.
pub(in crate::frontend) const ALLOWANCE: usize = 4 << 10;
/// At this multiple of [`FrontendSettings::held_limit`], requests larger than [`LARGE_REQUEST`] wait even on connections
/// without outstanding requests. Smaller requests cannot add up to much memory.
const LARGE_REQUEST_FACTOR: usize = 4;
/// Size above which a request counts as large, in bytes. See [`LARGE_REQUEST_FACTOR`].
pub(in crate::frontend) const LARGE_REQUEST: usize = ALLOWANCE;
/// Requests may hold the [headroom](crate::frontend::Admission::headroom) divided by this number. Each request is copied several
/// times for the disk and the other servers, and there are several frontends.
const HELD_HEADROOM_DIVISOR: u64 = 64;
/// Bytes that requests may hold even without headroom.
const MIN_HELD_BYTES: usize = 64 << 10;
/// Limit for a connection's output plus the estimated replies to its pipelined reads, in bytes. These replies are built in one
/// step, which delays other clients by about a millisecond.
const PIPELINED_OUTPUT: usize = 4 << 20;
/// That limit is at most this fraction of [`FrontendSettings::unsent_limit`].
const PIPELINES_IN_UNSENT: usize = 8;
/// Maximum number of requests that are read from a connection behind a long reply, or one that waits for memory.
const MAX_BEHIND_LONG_REPLY: usize = 8;

/// Bytes that the requests behind a [delayed](super::refusals) one may take before their connection is paused.
const MAX_BEHIND_DELAYED: usize = 256 << 10;

/// The flow control state of one connection.
#[derive(Debug, Default)]
pub(in crate::frontend) struct ConnectionFlow {
    queue: RequestQueue,
    paused: Option<Pause>,
    /// Index in [`FlowControl::paused`], while paused.
    paused_at: usize,
    /// Set by a pause, cleared by [`take_was_paused`](Self::take_was_paused).
    was_paused: bool,
    is_runnable: bool,
    /// Set while deferred requests wait only because the client does not read its output.
    waits_for_own_output: bool,
    /// Whether the queue has the close of the session. It stays there until the connection is removed.
    is_ending: bool,
    input: PartialInput,
    requests: Permit,
    output: Permit,
    /// An upper bound for the bytes of watch events in the output: replies are assumed to be sent first.
    events: usize,
}

impl ConnectionFlow {
    #[inline]
    pub(in crate::frontend) fn queue(&self) -> &RequestQueue {
        &self.queue
    }

    pub(in crate::frontend) fn paused(&self) -> Option<Pause> {
        self.paused
    }

    /// Returns whether the connection has been paused since the previous call.
    pub(in crate::frontend) fn take_was_paused(&mut self) -> bool {
        std::mem::take(&mut self.was_paused)
    }

    /// Length of the output at the last [`FlowControl::count_unsent`].
    pub(in crate::frontend) fn counted_output(&self) -> usize {
        self.output.bytes()
    }

    fn bytes_behind_delayed(&self) -> usize {
        let Held { requests, bytes } = self.queue.parked();
        let first = self.queue.first_blocked().map_or(0, |first| first.request.held_bytes());
        bytes.saturating_sub(first) + requests * size_of::<Entry>()
    }

    /// Whether further requests must stay in the socket until a long reply is sent. They would use up the limit that all
    /// connections share.
    fn is_backed_up(&self) -> bool {
        self.queue.blocked_len() > MAX_BEHIND_LONG_REPLY
            && (self.queue.waits_for(Wait::OutputBudget) || self.queue.waits_for(Wait::LongReply))
    }
}

/// The budgets and totals of a frontend.
///
/// # Invariants
///
/// * The budgets and the other totals equal the sums over all connections.
/// * `paused` contains exactly the paused connections, each at its `paused_at`.
/// * The wait queues contain no removed connection.
/// * An open connection that is paused for [`Pause::Capacity`] or [`Pause::Input`] is in the matching queue.
/// * A connection with `is_runnable` is in `runnable`.
#[derive(Debug, Default)]
pub(in crate::frontend) struct FlowControl {
    /// Number of requests that are in flight, pipelined or deferred.
    outstanding: usize,
    /// Number of connections with `is_ending`. Thousands of closes wait for seconds, and must not use up the limit of the
    /// remaining sessions.
    ending: usize,
    /// The number of [limited](Self::limited) requests that the other frontends know.
    reported: usize,
    /// The part of the global limit that they left unused at the time.
    spare: usize,
    /// Reservations for requests that are arriving.
    input: Budget,
    /// The large multis that are arriving. None waits for this budget.
    multis: Budget,
    /// Set from the refusal of one for the sake of the others, until none is arriving.
    has_refused_multi: bool,
    /// Bytes buffered by connections without a reservation.
    unreserved_input: usize,
    /// The outstanding requests. Connections wait for their number as well as their bytes. One that resumes for another reason
    /// keeps its position until it reaches the front.
    requests: Budget,
    /// The part of them that is delayed. It may stay for minutes, and so must not use up the limits of other connections.
    parked: Held,
    estimates: ReadEstimate,
    /// Unsent output.
    output: Budget,
    /// The part of it that is watch events.
    events: usize,
    /// Connections that are not read from, unordered.
    paused: Vec<ConnId>,
    /// The connections that wait for `requests` and have nothing outstanding, and so wait only for the memory of a large request.
    /// They resume before all others, which would otherwise keep the frontend at its limit for ever.
    large_queue: WaitQueue,
    /// Connections whose deferred requests or buffered input may be ready to be served.
    runnable: Vec<ConnId>,
    /// The outstanding requests and the load, by client.
    pub(in crate::frontend) accounts: Accounts,
}

/// Accounting.
impl FlowControl {
    pub(in crate::frontend) fn outstanding(&self) -> usize {
        self.outstanding
    }

    pub(in crate::frontend) fn held_bytes(&self) -> usize {
        self.requests.used()
    }

    /// Changes a connection's queue, and the totals with it. A change either adds requests or removes them.
    #[inline]
    pub(in crate::frontend) fn update_queue<T>(
        &mut self,
        connection: &mut Connection,
        change: impl FnOnce(&mut RequestQueue) -> T,
    ) -> T {
        let (parked, estimates) = (connection.queue().parked(), connection.queue().estimates());
        let result = self.update_held(connection, change);
        let queue = connection.queue();
        self.estimates.replace(estimates, queue.estimates());
        if queue.parked() != parked {
            self.parked.requests = self.parked.requests + queue.parked().requests - parked.requests;
            self.parked.bytes = self.parked.bytes + queue.parked().bytes - parked.bytes;
        }
        result
    }

    /// Queues a write as in flight.
    #[inline]
    pub(in crate::frontend) fn push_write(
        &mut self,
        connection: &mut Connection,
        request: ClientRequest<'static>,
        sequence: Sequence,
    ) {
        self.update_held(connection, |queue| queue.push_write(request, sequence));
    }

    /// Records that a connection's newest write closes its session.
    pub(in crate::frontend) fn mark_ending(&mut self, connection: &mut Connection) {
        self.ending += usize::from(!std::mem::replace(&mut connection.flow.is_ending, true));
    }

    /// The outstanding requests that count against the limit of the server.
    fn limited(&self) -> usize {
        self.outstanding.saturating_sub(self.parked.requests + self.ending)
    }

    /// Like [`update_queue`](Self::update_queue), for a change that affects neither delayed requests nor pipelined reads.
    #[inline]
    fn update_held<T>(
        &mut self,
        Connection { flow, holder, .. }: &mut Connection,
        change: impl FnOnce(&mut RequestQueue) -> T,
    ) -> T {
        let held = flow.queue.held();
        let result = change(&mut flow.queue);
        let Held { requests, bytes } = flow.queue.held();
        let difference =
            Held { requests: requests.abs_diff(held.requests), bytes: bytes.abs_diff(held.bytes) };
        if requests > held.requests {
            self.accounts.hold(holder, difference);
        } else {
            self.accounts.release(holder, difference);
        }
        self.outstanding = self.outstanding + requests - held.requests;
        self.requests.resize(&mut flow.requests, bytes);
        result
    }

    /// The cost of a connection's pipelined reads, and of all.
    pub(in crate::frontend) fn pipelined_cost(&self, connection: &Connection) -> (u64, u64) {
        (connection.queue().estimates().cost.into(), self.estimates.cost.into())
    }

    pub(in crate::frontend) fn has_watching_reads(&self) -> bool {
        self.estimates.watching > 0
    }

    /// Whether a request of `bytes` can be delayed without taking memory that other connections need.
    pub(in crate::frontend) fn can_park(&self, bytes: usize, settings: &FrontendSettings) -> bool {
        bytes <= LARGE_REQUEST || self.parked.bytes + bytes <= settings.held_limit
    }

    /// Whether delayed requests take more memory than they may, and those of this connection are large.
    pub(super) fn has_parked_too_much(&self, flow: &ConnectionFlow, settings: &FrontendSettings) -> bool {
        self.parked.bytes > settings.held_limit && flow.queue.parked().bytes > LARGE_REQUEST
    }

    /// The bytes that count against the shared limit.
    fn shared_bytes(&self, settings: &FrontendSettings) -> usize {
        self.requests.used().saturating_sub(self.parked.bytes.min(settings.held_limit))
    }

    /// Removes a connection from the table and releases everything that is counted for it.
    pub(in crate::frontend) fn remove(&mut self, connections: &mut Connections, id: ConnId) -> Connection {
        self.unpause(connections, id);
        self.release_input(&mut connections[id]);
        let mut connection = connections.remove(id);
        self.update_queue(&mut connection, |queue| *queue = RequestQueue::default());
        self.accounts.close(&mut connection.holder);
        self.output.release(&mut connection.flow.output);
        self.events -= connection.flow.events;
        self.ending -= usize::from(connection.flow.is_ending);
        self.stop_waiting(&mut connection);
        connection
    }
}

/// Limits. `long_replies` is the number of long replies in progress. Like the reads that wait for the output budget, these
/// wait only for each other, so they do not count against [`FrontendSettings::outstanding_limit`].
impl FlowControl {
    /// Exchanges the counts of outstanding requests with the other frontends. A session is served by one frontend, and
    /// would otherwise be limited to that frontend's share however idle the others are.
    pub(in crate::frontend) fn report_outstanding(&mut self, settings: &FrontendSettings) {
        let outstanding = self.limited();
        let reported = std::mem::replace(&mut self.reported, outstanding);
        self.spare = settings.admission.spare_requests(reported, outstanding);
    }

    /// Returns the reason why a connection cannot take another request now.
    #[inline]
    pub(in crate::frontend) fn pause_reason(
        &self,
        connection: &Connection,
        settings: &FrontendSettings,
        long_replies: usize,
    ) -> Option<Pause> {
        if connection.is_at_pre_session_limit() {
            Some(Pause::Session)
        } else if self.is_output_full(connection, settings) {
            Some(Pause::Output)
        } else if connection.queue().is_empty() {
            None
        } else {
            self.pause_reason_of_busy(connection, settings, long_replies)
        }
    }

    fn pause_reason_of_busy(
        &self,
        connection: &Connection,
        settings: &FrontendSettings,
        long_replies: usize,
    ) -> Option<Pause> {
        if connection.flow.is_backed_up() {
            Some(Pause::Output)
        } else if connection.refusals.is_delayed() {
            (connection.flow.bytes_behind_delayed() > MAX_BEHIND_DELAYED).then_some(Pause::Share)
        } else if !self.has_capacity(settings, long_replies) && !self.is_within_share(connection, 0, settings)
        {
            Some(Pause::Capacity)
        } else {
            None
        }
    }

    /// Whether a request of `len` bytes must wait for memory. This applies even to a connection without outstanding
    /// requests, because there may be thousands of such connections.
    pub(in crate::frontend) fn is_too_large_now(
        &self,
        connection: &Connection,
        len: usize,
        settings: &FrontendSettings,
    ) -> bool {
        len > LARGE_REQUEST
            && !self.fits_large_request(settings)
            && !self.is_within_share(connection, len, settings)
    }

    /// Whether a connection's client would hold less than its share of the limits with another request of `bytes`. It then
    /// proceeds even if other clients have used them up. The totals exceed the limits only until those have fallen to their shares.
    pub(in crate::frontend) fn is_within_share(
        &self,
        connection: &Connection,
        bytes: usize,
        settings: &FrontendSettings,
    ) -> bool {
        let limit = Held { requests: settings.outstanding_limit, bytes: held_limit(settings) };
        self.accounts.is_within_share(&connection.holder, bytes, limit)
    }

    /// Whether the output has capacity for the reply to another pipelined read. Half of the shared limit is left to others.
    pub(in crate::frontend) fn can_pipeline(
        &self,
        connection: &Connection,
        reply_bytes: usize,
        settings: &FrontendSettings,
    ) -> bool {
        let own = connection.output.len() + connection.queue().estimates().reply_bytes + reply_bytes;
        let all = self.output.used() + self.estimates.reply_bytes + reply_bytes;
        own <= pipelined_output_limit(settings) && all <= settings.unsent_limit / 2
    }

    /// Whether the output has capacity for the reply to a pipelined read that is due. The margin is for events, replies to
    /// writes, and znodes that have grown.
    pub(in crate::frontend) fn can_answer_pipelined(
        &self,
        connection: &Connection,
        settings: &FrontendSettings,
    ) -> bool {
        connection.output.len() <= pipelined_output_limit(settings) + OUTPUT_HIGH_WATER
            && !self.is_over_output_limit(settings)
    }

    /// Whether any connection but `holder` waits because requests hold too many bytes.
    pub(in crate::frontend) fn is_request_memory_wanted(
        &self,
        holder: Option<ConnToken>,
        settings: &FrontendSettings,
    ) -> bool {
        self.requests.waiting.has_other_than(holder) && self.shared_bytes(settings) >= held_limit(settings)
    }

    /// Whether any connection is runnable or in a wait queue.
    #[inline]
    pub(in crate::frontend) fn has_waiting(&self) -> bool {
        let queues = [&self.input.waiting, &self.requests.waiting, &self.output.waiting, &self.large_queue];
        !self.runnable.is_empty() || queues.iter().any(|queue| !queue.is_empty())
    }

    /// Whether a connection is runnable, or the first of some wait queue can resume.
    pub(in crate::frontend) fn has_ready(
        &self,
        connections: &Connections,
        settings: &FrontendSettings,
        long_replies: usize,
    ) -> bool {
        !self.runnable.is_empty()
            || (!self.output.waiting.is_empty() && !self.is_over_output_limit(settings))
            || (!self.requests.waiting.is_empty() && self.has_capacity(settings, long_replies))
            || (!self.large_queue.is_empty() && self.fits_large_request(settings))
            || self.can_grant_input(connections, settings)
    }

    fn fits_large_request(&self, settings: &FrontendSettings) -> bool {
        self.shared_bytes(settings) < held_limit(settings).saturating_mul(LARGE_REQUEST_FACTOR)
    }

    fn has_capacity(&self, settings: &FrontendSettings, long_replies: usize) -> bool {
        let outstanding = self.limited().saturating_sub(long_replies + self.output.waiting.len());
        outstanding < settings.outstanding_limit.max(self.spare)
            && self.shared_bytes(settings) < held_limit(settings)
    }
}

fn pipelined_output_limit(settings: &FrontendSettings) -> usize {
    PIPELINED_OUTPUT.min(settings.unsent_limit / PIPELINES_IN_UNSENT)
}

/// Returns [`FrontendSettings::held_limit`], or less while memory is scarce.
fn held_limit(settings: &FrontendSettings) -> usize {
    let share = usize::try_from(settings.admission.headroom() / HELD_HEADROOM_DIVISOR).unwrap_or(usize::MAX);
    settings.held_limit.min(share.max(MIN_HELD_BYTES))
}

/// The next piece of work, from [`FlowControl::next_ready`].
pub(in crate::frontend) enum Ready {
    /// Serve the connection's deferred requests.
    Deferred(ConnId),
    /// Resume the connection's input.
    Input(ConnId),
}

/// Pausing and scheduling.
impl FlowControl {
    pub(in crate::frontend) fn paused(&self) -> &[ConnId] {
        &self.paused
    }

    /// Stops reading from a connection, or replaces the reason of its pause.
    pub(in crate::frontend) fn pause(&mut self, connection: &mut Connection, why: Pause) {
        let Connection { flow, token, .. } = connection;
        flow.was_paused = true;
        if flow.paused.replace(why).is_none() {
            flow.paused_at = self.paused.len();
            self.paused.push(token.id);
        }
        if why == Pause::Capacity && flow.queue.is_empty() {
            self.large_queue.push(*token);
        }
        match why {
            Pause::Capacity => self.requests.waiting.push(*token),
            Pause::Input => self.input.waiting.push(*token),
            Pause::Output
            | Pause::Session
            | Pause::LongRequest
            | Pause::Share
            | Pause::Lease
            | Pause::Closing(_) => {}
        }
    }

    /// Ends a pause. Its duration does not count as a stall of the client.
    pub(in crate::frontend) fn resume(&mut self, connections: &mut Connections, id: ConnId, now: MonoTime) {
        self.unpause(connections, id);
        connections[id].flow.input.progress.restart(now);
    }

    fn unpause(&mut self, connections: &mut Connections, id: ConnId) {
        let flow = &mut connections[id].flow;
        if flow.paused.take().is_some() {
            let at = flow.paused_at;
            debug_assert_eq!(self.paused[at], id);
            self.paused.swap_remove(at);
            if let Some(&moved) = self.paused.get(at) {
                connections[moved].flow.paused_at = at;
            }
        }
    }

    /// Takes a closing connection out of all wait queues.
    pub(in crate::frontend) fn stop_waiting(&mut self, connection: &mut Connection) {
        let FlowControl { input, requests, output, large_queue, .. } = self;
        for queue in [&mut input.waiting, &mut requests.waiting, &mut output.waiting, large_queue] {
            queue.remove(connection.token);
        }
        connection.flow.queue.wake(Wait::OutputBudget);
    }

    pub(in crate::frontend) fn make_runnable(&mut self, connection: &mut Connection) {
        if !connection.flow.is_runnable {
            connection.flow.is_runnable = true;
            self.runnable.push(connection.token.id);
        }
    }

    /// Dequeues the next connection that can make progress. Large requests are first, then reads that wait for the output budget,
    /// then runnable connections, then those that wait for an input reservation, and for request capacity.
    pub(in crate::frontend) fn next_ready(
        &mut self,
        connections: &mut Connections,
        settings: &FrontendSettings,
        long_replies: usize,
        now: MonoTime,
    ) -> Option<Ready> {
        loop {
            if !self.large_queue.is_empty() && self.fits_large_request(settings) {
                let id = self.large_queue.pop()?.id;
                if waits_for(&connections[id], Pause::Capacity) {
                    return Some(Ready::Input(id));
                }
                continue;
            }
            // A client that has just read its output is runnable, and would take the memory that it has freed.
            if !self.output.waiting.is_empty() && !self.is_over_output_limit(settings) {
                let id = self.output.waiting.pop()?.id;
                connections[id].flow.queue.wake(Wait::OutputBudget);
                return Some(Ready::Deferred(id));
            }
            if let Some(id) = self.runnable.pop() {
                let Some(connection) = connections.get_mut(id) else { continue };
                connection.flow.is_runnable = false;
                return Some(Ready::Deferred(id));
            }
            if self.can_grant_input(connections, settings) {
                let Some(id) = self.grant_input(connections, settings, now) else { continue };
                return Some(Ready::Input(id));
            }
            let token = self.requests.waiting.first()?;
            let waits = waits_for(&connections[token.id], Pause::Capacity);
            if waits && !self.has_capacity(settings, long_replies) {
                return None;
            }
            self.requests.waiting.remove(token);
            if waits {
                return Some(Ready::Input(token.id));
            }
        }
    }
}

/// Whether a connection is open and paused for this reason.
fn waits_for(connection: &Connection, why: Pause) -> bool {
    connection.end.is_none() && connection.flow.paused == Some(why)
}

/// Checks.
impl FlowControl {
    /// Asserts the invariants. Takes time linear in the number of connections, requests and queue entries.
    pub(in crate::frontend) fn check_invariants(&self, connections: &Connections) {
        let sum =
            |of: &dyn Fn(&ConnectionFlow) -> usize| connections.iter().map(|c| of(&c.flow)).sum::<usize>();
        debug_assert_eq!(self.outstanding, sum(&|flow| flow.queue.len()));
        debug_assert_eq!(self.parked.requests, sum(&|flow| flow.queue.parked().requests));
        debug_assert_eq!(self.parked.bytes, sum(&|flow| flow.queue.parked().bytes));
        debug_assert_eq!(self.requests.used(), sum(&|flow| flow.queue.held().bytes));
        debug_assert_eq!(self.estimates.reply_bytes, sum(&|flow| flow.queue.estimates().reply_bytes));
        debug_assert_eq!(
            self.estimates.watching as usize,
            sum(&|flow| flow.queue.estimates().watching as usize)
        );
        debug_assert_eq!(self.output.used(), sum(&ConnectionFlow::counted_output));
        debug_assert_eq!(
            self.output.waiting.len(),
            sum(&|flow| flow.queue.waits_for(Wait::OutputBudget).into())
        );
        debug_assert_eq!(self.ending, sum(&|flow| flow.is_ending.into()));
        debug_assert_eq!(self.events, sum(&|flow| flow.events));
        debug_assert_eq!(self.input.used(), sum(&ConnectionFlow::reserved_input));
        debug_assert_eq!(self.multis.used(), sum(&|flow| flow.input.multi.bytes()));
        debug_assert_eq!(self.unreserved_input, sum(&|flow| flow.input.unreserved));
        debug_assert_eq!(self.paused.len(), sum(&|flow| usize::from(flow.paused.is_some())));
        debug_assert!(self.runnable.len() >= sum(&|flow| usize::from(flow.is_runnable)));
        for connection in connections.iter() {
            let flow = &connection.flow;
            debug_assert!(flow.paused.is_none() || self.paused[flow.paused_at] == connection.token.id);
            flow.queue.check_invariants();
            debug_assert_eq!(connection.holder.bytes(), flow.queue.held().bytes);
            debug_assert!(
                !waits_for(connection, Pause::Capacity) || self.requests.waiting.contains(connection.token)
            );
            debug_assert!(
                !waits_for(connection, Pause::Input) || self.input.waiting.contains(connection.token)
            );
        }
    }

    #[cfg(any(test, feature = "simulation"))]
    pub(in crate::frontend) fn leak_check(&self, connections: &Connections) -> [(&'static str, usize); 12] {
        let FlowControl {
            outstanding,
            reported: _,
            spare: _,
            // Parts of the outstanding requests.
            ending: _,
            parked: _,
            requests,
            estimates,
            output,
            // A part of the output.
            events: _,
            paused,
            large_queue,
            unreserved_input,
            runnable,
            input,
            multis,
            has_refused_multi: _,
            accounts,
        } = self;
        let buffered = connections.iter().map(Connection::held_input).sum();
        [
            ("paused connections", paused.len()),
            ("connections in the capacity queue", requests.waiting.len() + large_queue.len()),
            ("connections in the output queue", output.waiting.len()),
            ("bytes of output", output.used()),
            ("requests", *outstanding),
            ("clients with requests", accounts.busy_groups()),
            ("bytes of requests", requests.used()),
            ("estimates of pipelined reads", estimates.reply_bytes + estimates.watching as usize),
            ("bytes reserved for unfinished requests", input.used() + multis.used()),
            ("bytes counted for released input", unreserved_input.saturating_sub(buffered)),
            ("connections in the input queue", input.waiting.len()),
            ("runnable connections", runnable.len()),
        ]
    }
}

//! Shares the time of one I/O thread among the connections that read.
//!
//! Each iteration of the thread has a budget. Once that is spent, connections queue for a *turn*, which lasts until they have no more
//! reads or the budget is spent again. The cost of a read is known only afterwards, so a connection is charged for its previous
//! turn when it queues for the next.

use ostler_types::threshold::scaled;
use ostler_types::time::{Millis, MonoTime};

use crate::queue::{FairQueue, Size, Ticket};
use crate::{Class, cost};

/// The budget of an iteration, in microseconds of [cost], while several classes are active, and otherwise.
const BUDGET_US: (usize, usize) = (400, 2_000);
/// A turn may exceed the budget until it has cost this much. Splitting a short pipeline would double its system calls.
const SHORT_TURN_US: usize = 128;
/// Limit for the cost of the reads between writes while several classes are active.
const PIPELINED_US: u64 = 4_000;
/// The cost of a connection's control requests that needs no turn, in each iteration.
const FREE_CONTROL_US: u64 = 16;
/// Contention is assumed for this long after it was last observed.
const CONTENTION_MS: Millis = Millis(250);

/// The turns of one connection.
#[derive(Debug, Default)]
pub struct Turn {
    /// The last iteration in which the connection was served, and the cost of that.
    iteration: u64,
    cost: u64,
    /// The value of [`Turns::turns`] at that time.
    number: u64,
    /// Set while a turn is unused. A request that has to wait for memory in its turn keeps it.
    is_granted: bool,
    /// The size of the request that is being served, until the connection is charged.
    request_bytes: u32,
    follows_refusal: bool,
}

impl Turn {
    /// Records the arrival of a read or write with a body of `bytes`.
    #[inline]
    pub fn begin_request(&mut self, bytes: usize) {
        (self.follows_refusal, self.request_bytes) = (false, bytes as u32);
    }

    /// Records that a request which arrived earlier is served now.
    #[inline]
    pub fn resume_request(&mut self, bytes: usize) {
        self.request_bytes = bytes as u32;
    }

    /// Whether a refusal was charged, so that the next write needs a turn. Refused writes do not reach the log, which would slow them.
    #[inline]
    pub fn follows_refusal(&self) -> bool {
        self.follows_refusal
    }

    /// Lets the connection be served, whatever the budget, until it is charged or the turn is revoked.
    pub fn grant(&mut self) {
        self.is_granted = true;
    }

    pub fn revoke(&mut self) {
        self.is_granted = false;
    }
}

/// See the module documentation. Connections are identified by streams.
#[derive(Debug)]
pub struct Turns<T> {
    /// Each connection with the time since which it has waited, and whether it counts as slowed.
    queue: FairQueue<(T, MonoTime, bool)>,
    iteration: u64,
    spent: u64,
    /// Set after an iteration with a very expensive turn. Cheap requests that arrived meanwhile are answered before the next begins.
    is_cheap_only: bool,
    current: Option<u64>,
    /// The stream of the iteration's latest control request, and the cost of its consecutive ones.
    control: (u64, u64),
    /// Number of turns so far, and the class and time of the last.
    turns: u64,
    last_class: Option<(Class, MonoTime)>,
    contended_until: MonoTime,
    is_contended: bool,
}

impl<T> Default for Turns<T> {
    fn default() -> Self {
        Turns {
            queue: FairQueue::new(BUDGET_US.0 as u64),
            iteration: 1,
            spent: 0,
            is_cheap_only: false,
            current: None,
            control: (0, 0),
            turns: 0,
            last_class: None,
            contended_until: MonoTime::ZERO,
            is_contended: false,
        }
    }
}

impl<T> Turns<T> {
    /// Renews the budget.
    pub fn begin_iteration(&mut self, now: MonoTime) {
        self.is_cheap_only = self.is_contended && !self.is_cheap_only && self.spent >= 2 * self.budget();
        (self.iteration, self.spent, self.control) = (self.iteration + 1, 0, (0, 0));
        self.is_contended = now < self.contended_until;
    }

    /// Whether a connection may be served another read now.
    #[inline]
    pub fn may_read(&self, stream: u64, turn: &Turn) -> bool {
        let is_short =
            || turn.iteration == self.iteration && (1..scaled(SHORT_TURN_US) as u64).contains(&turn.cost);
        (self.spent < self.budget() || turn.number == self.turns && is_short())
            && (self.queue.is_empty() || self.current == Some(stream))
            || turn.is_granted
    }

    /// Counts a control request: one that is neither a read nor a write. Unless it is free, returns the cost with which it counts as a
    /// read.
    #[inline]
    pub fn count_control(&mut self, stream: u64, cost: u64) -> Option<u64> {
        self.control = (stream, cost + if self.control.0 == stream { self.control.1 } else { 0 });
        (self.control.1 > FREE_CONTROL_US).then_some(cost)
    }

    /// Like [`count_control`](Self::count_control), for deciding or answering a refusal. The size of a request counts once.
    pub fn count_refusal(&mut self, stream: u64, turn: &mut Turn) -> Option<u64> {
        let cost = cost::of_refusal(std::mem::take(&mut turn.request_bytes) as usize);
        self.count_control(stream, cost).inspect(|_| turn.follows_refusal = true)
    }

    /// Whether a connection's writes may be submitted ahead of another read. Such reads take no turns: they are all served when those
    /// writes are applied. `own` and `all` are the costs of the connection's earlier ones, and of those of all connections.
    #[inline]
    pub fn may_pipeline(&self, cost: u64, (own, all): (u64, u64)) -> bool {
        !self.is_contended || all + cost <= PIPELINED_US || own + cost <= SHORT_TURN_US as u64
    }

    /// Whether further sockets should wait for the next iteration. Without contention that is as fair as queueing, and cheaper.
    #[inline]
    pub fn defers_sockets(&self) -> bool {
        !self.is_contended && self.spent >= self.budget()
    }

    /// Charges a connection for work that has been done. A cost of 0 only records that its class is active.
    #[inline]
    pub fn charge(&mut self, turn: &mut Turn, class: Class, mut cost: u64, now: MonoTime) {
        if turn.iteration != self.iteration {
            // A connection that changes its class does not compete with itself.
            let follows_another = turn.number != self.turns;
            self.turns += 1;
            (turn.iteration, turn.cost, turn.number) = (self.iteration, 0, self.turns);
            if let Some((_, at)) =
                self.last_class.replace((class, now)).filter(|&(last, _)| follows_another && last != class)
            {
                self.contended_until = at + CONTENTION_MS;
            }
            // With this charge, many connections with one read each wait here instead of in the order of their sockets.
            if self.is_contended && cost > 0 {
                cost += cost::SOCKET;
            }
        }
        (turn.is_granted, turn.request_bytes) = (false, 0);
        turn.cost += cost;
        self.spent += cost;
    }

    /// Queues a connection, unless it is queued already.
    pub fn wait(&mut self, stream: u64, turn: &Turn, class: Class, connection: T, now: MonoTime) {
        if !self.queue.has_stream(stream) {
            let is_slowed =
                self.is_contended && (turn.cost >= self.budget() / 2 || self.queue.has_class(class));
            let ticket = Ticket::new(stream, class, turn.cost.try_into().unwrap_or(u32::MAX));
            self.queue.push(ticket, Size::Short, (connection, now, is_slowed));
        }
    }

    /// Ends the current turn. If budget is left, returns the next connection, the start of its wait, and the time by which it was slowed.
    pub fn next(&mut self, now: MonoTime) -> Option<(T, MonoTime, Millis)> {
        self.current = None;
        if self.queue.is_empty() || self.spent >= self.budget() {
            return None;
        }
        if self.is_cheap_only && u64::from(self.queue.heads(Size::Short).next()?.0.cost) >= self.budget() {
            return None;
        }
        let (ticket, (connection, since, is_slowed)) = self.queue.pop(Size::Short)?;
        self.current = Some(ticket.stream);
        Some((connection, since, if is_slowed { now.since(since) } else { Millis::ZERO }))
    }

    /// Whether several classes have been active recently.
    #[inline]
    pub fn is_contended(&self) -> bool {
        self.is_contended
    }

    #[inline]
    pub fn has_waiting(&self) -> bool {
        !self.queue.is_empty()
    }

    #[inline]
    fn budget(&self) -> u64 {
        scaled(if self.is_contended { BUDGET_US.0 } else { BUDGET_US.1 }) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_short_turn_in_progress_exceeds_the_budget() {
        let (mut turns, class) = (Turns::<()>::default(), Class { group: 1, member: 1, weight: 1 });
        let [mut first, mut second, third] = <[Turn; 3]>::default();
        turns.charge(&mut first, class, BUDGET_US.1 as u64 - 1, MonoTime(1));
        turns.charge(&mut second, class, 1, MonoTime(1));
        assert_eq!([&first, &second, &third].map(|turn| turns.may_read(0, turn)), [false, true, false]);
        turns.charge(&mut second, class, SHORT_TURN_US as u64, MonoTime(1));
        assert!(!turns.may_read(0, &second) && turns.defers_sockets());
    }

    #[test]
    fn an_unused_turn_is_kept_for_one_request() {
        let (mut turns, class) = (Turns::default(), Class { group: 1, member: 1, weight: 1 });
        let mut turn = Turn::default();
        turn.grant();
        turns.wait(2, &Turn::default(), class, (), MonoTime(1));
        assert!(turns.may_read(1, &turn));
        turns.charge(&mut turn, class, 1, MonoTime(1));
        assert!(!turns.may_read(1, &turn));
    }

    #[test]
    fn the_size_of_a_request_counts_once() {
        let (mut turns, mut turn) = (Turns::<()>::default(), Turn::default());
        turn.begin_request(100_000);
        turns.charge(&mut turn, Class { group: 1, member: 1, weight: 1 }, 0, MonoTime(1));
        assert_eq!((turns.count_refusal(1, &mut turn), turn.follows_refusal()), (None, false));
        turn.begin_request(100_000);
        assert_eq!(turns.count_refusal(1, &mut turn), Some(cost::of_refusal(100_000)));
        assert_eq!((turns.count_refusal(1, &mut turn), turn.follows_refusal()), (Some(1), true));
    }

    #[test]
    fn an_iteration_with_only_cheap_turns_separates_expensive_ones() {
        let (mut turns, mut connections, now) = (Turns::default(), <[Turn; 2]>::default(), MonoTime(1));
        let mut serve = |turns: &mut Turns<usize>, at: usize, repeats| {
            let class = Class { group: at as u64, member: 0, weight: 1 };
            turns.charge(&mut connections[at], class, [1, 10_000][at], now);
            if repeats {
                turns.wait(at as u64, &connections[at], class, at, now);
            }
        };
        serve(&mut turns, 0, false);
        serve(&mut turns, 1, true);
        let served = [false, true, false].map(|has_cheap| {
            if has_cheap {
                serve(&mut turns, 0, true);
            }
            turns.begin_iteration(now);
            let mut served = Vec::new();
            while let Some((at, ..)) = turns.next(now) {
                serve(&mut turns, at, at == 1);
                served.push(at);
            }
            served
        });
        assert_eq!(served, [[1], [0], [1]]);
    }

    #[test]
    fn contention_needs_recent_requests_of_two_connections_and_two_classes() {
        for (connection, member, ms, expected) in
            [(1, 1, 10, true), (0, 1, 10, false), (1, 0, 10, false), (1, 1, 5_000, false)]
        {
            let (mut turns, mut connections) = (Turns::<()>::default(), <[Turn; 2]>::default());
            for (connection, member, ms) in [(0, 0, 1), (connection, member, ms)] {
                turns.charge(
                    &mut connections[connection],
                    Class { group: 1, member, weight: 1 },
                    1,
                    MonoTime(ms),
                );
                turns.begin_iteration(MonoTime(ms));
            }
            assert_eq!(turns.is_contended(), expected);
        }
    }
}

//! The unit in which commands are forwarded and scheduled.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes};
use ostler_types::threshold::scaled;

use crate::{Class, Ticket};

/// Consecutive writes of a session share a run up to this cost, which amortizes the scheduling.
const RUN_COST_US: usize = 128;
/// A run that is less than an eighth of a buffer above this size is copied, so that it does not retain the buffer while it waits.
const SHARED_BUFFER_BYTES: usize = 64 << 10;

/// Consecutive commands. With a ticket they are writes of one session, which is the ticket's stream, or
/// [`SessionWork`](crate::SessionWork). Without one they are urgent, and
/// may overtake the commands that have a ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    pub ticket: Option<Ticket>,
    pub commands: Bytes,
}

/// The tickets for ranges of a buffer of commands, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tickets(Vec<(Range<usize>, Ticket)>);

impl Tickets {
    #[inline]
    pub fn add(&mut self, range: Range<usize>, ticket: Ticket) {
        match self.0.last_mut() {
            Some((before, last))
                if (before.end, last.stream, last.class) == (range.start, ticket.stream, ticket.class)
                    && last.cost as usize + ticket.cost as usize <= scaled(RUN_COST_US) =>
            {
                (before.end, last.cost) = (range.end, last.cost + ticket.cost);
                last.event_cost += ticket.event_cost;
            }
            _ => self.0.push((range, ticket)),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Splits the buffer into runs.
    pub fn runs(&self, buffer: &Bytes) -> impl Iterator<Item = Run> {
        self.ranges(buffer.len()).map(|(range, ticket)| {
            let is_copied = buffer.len() > SHARED_BUFFER_BYTES.max(8 * range.len());
            let commands =
                if is_copied { Bytes::copy_from_slice(&buffer[range]) } else { buffer.slice(range) };
            Run { ticket, commands }
        })
    }

    /// The ranges of the runs in a buffer of `len` bytes.
    pub fn ranges(&self, len: usize) -> impl Iterator<Item = (Range<usize>, Option<Ticket>)> {
        let (mut tickets, mut at) = (self.0.iter().peekable(), 0);
        std::iter::from_fn(move || {
            let (range, ticket) = match tickets.next_if(|(range, _)| range.start == at) {
                Some((range, ticket)) => (range.clone(), Some(*ticket)),
                None => (at..tickets.peek().map_or(len, |(range, _)| range.start), None),
            };
            at = range.end;
            (!range.is_empty()).then_some((range, ticket))
        })
    }

    pub fn put(&self, out: &mut impl BufMut) {
        out.put_u32(self.0.len() as u32);
        for (range, Ticket { stream, class, cost, event_cost }) in &self.0 {
            [range.start as u32, range.end as u32, *cost, *event_cost, class.weight]
                .into_iter()
                .for_each(|it| out.put_u32(it));
            [*stream, class.group, class.member].into_iter().for_each(|it| out.put_u64(it));
        }
    }

    /// Reads the tickets for the rest of `input`. Returns `None` if they are truncated, overlap or exceed it.
    pub fn read(input: &mut impl Buf) -> Option<Tickets> {
        let (mut tickets, mut at) = (Vec::new(), 0);
        for _ in 0..input.try_get_u32().ok()? {
            let [start, end, cost, event_cost, weight] = [(); 5].map(|()| input.try_get_u32().ok());
            let [stream, group, member] = [(); 3].map(|()| input.try_get_u64().ok());
            let range = start? as usize..end? as usize;
            if range.is_empty() || range.start < std::mem::replace(&mut at, range.end) {
                return None;
            }
            let class = Class { group: group?, member: member?, weight: weight? };
            tickets.push((range, Ticket { stream: stream?, class, cost: cost?, event_cost: event_cost? }));
        }
        (at <= input.remaining()).then_some(Tickets(tickets))
    }
}

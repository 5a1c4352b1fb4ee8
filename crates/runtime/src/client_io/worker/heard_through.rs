//! Tracks the time up to which all client input has been read (invariant 8d).

use std::collections::VecDeque;

use ostler_types::time::MonoTime;

use super::socket_queue::SocketQueue;

/// The *heard-through* time: a client from which nothing was read by then was silent, because its bytes would have been
/// read.
///
/// It is the start of the latest poll whose sockets have all been read since. A later time would mistake unread input
/// for silence, and expire live sessions.
#[derive(Debug)]
pub(super) struct HeardThrough {
    at: MonoTime,
    /// Start times of complete polls, each with the queue mark up to which sockets must be read; oldest first.
    polls: VecDeque<(MonoTime, u64)>,
}

impl HeardThrough {
    pub(super) fn new(now: MonoTime) -> HeardThrough {
        HeardThrough { at: now, polls: VecDeque::new() }
    }

    /// Records that the poll that started at `began` returned every readable socket, and that all are in `ready`.
    pub(super) fn record_complete_poll<T>(&mut self, began: MonoTime, ready: &SocketQueue<T>) {
        self.polls.push_back((began, ready.mark()));
    }

    /// Advances past the polls whose sockets have been read, and returns the heard-through time.
    pub(super) fn after<T>(&mut self, ready: &SocketQueue<T>) -> MonoTime {
        while let Some((began, _)) = self.polls.pop_front_if(|&mut (_, mark)| ready.has_served(mark)) {
            self.at = began;
        }
        self.at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advances_to_the_start_of_a_poll_when_its_last_socket_is_read() {
        let (mut heard, mut ready) = (HeardThrough::new(MonoTime(100)), SocketQueue::new());
        assert_eq!(heard.after(&ready), MonoTime(100));
        ready.push('a', 0, false);
        ready.push('b', 0, true);
        heard.record_complete_poll(MonoTime(200), &ready);
        ready.push('c', 0, false);
        heard.record_complete_poll(MonoTime(300), &ready);
        let seen = [(); 3].map(|()| (ready.next(), heard.after(&ready)));
        assert_eq!(
            seen,
            [(Some('b'), 100), (Some('a'), 200), (Some('c'), 300)].map(|(id, at)| (id, MonoTime(at)))
        );
    }

    #[test]
    fn empty_polls_advance_at_once() {
        let (mut heard, ready) = (HeardThrough::new(MonoTime::ZERO), SocketQueue::<()>::new());
        heard.record_complete_poll(MonoTime(50), &ready);
        heard.record_complete_poll(MonoTime(60), &ready);
        assert_eq!(heard.after(&ready), MonoTime(60));
    }
}

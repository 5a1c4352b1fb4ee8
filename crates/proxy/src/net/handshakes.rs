//! Limits the TLS handshakes in progress.
//!
//! After the loss of a server or a reload, thousands would share the CPU, exceed their timeouts together, and start again.

use std::collections::VecDeque;

/// Number of handshakes at once. With a round trip of 100 ms, this allows about 600 a second.
const MAX_HANDSHAKES: usize = 128;

/// One client's part in [`Handshakes`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Share {
    in_progress: usize,
    is_waiting: bool,
}

#[derive(Debug, Default)]
pub(super) struct Handshakes {
    in_progress: usize,
    /// Indexes of clients, some of which may be gone.
    waiting: VecDeque<usize>,
}

impl Handshakes {
    /// Returns whether a client may open a connection now. Otherwise [`take_due`](Self::take_due) returns it later.
    pub(super) fn admit(&mut self, index: usize, share: &mut Share) -> bool {
        let is_admitted = self.in_progress < MAX_HANDSHAKES;
        if !is_admitted && !std::mem::replace(&mut share.is_waiting, true) {
            self.waiting.push_back(index);
        }
        is_admitted
    }

    /// Sets the number of a client's handshakes.
    pub(super) fn update(&mut self, share: &mut Share, in_progress: usize) {
        self.in_progress =
            self.in_progress + in_progress - std::mem::replace(&mut share.in_progress, in_progress);
    }

    /// Takes the clients whose turn has come. Each must [`end_wait`](Share::end_wait).
    pub(super) fn take_due(&mut self) -> Vec<usize> {
        let count = MAX_HANDSHAKES.saturating_sub(self.in_progress).min(self.waiting.len());
        self.waiting.drain(..count).collect()
    }
}

impl Share {
    pub(super) fn end_wait(&mut self) {
        self.is_waiting = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_beyond_the_limit_wait_once_and_in_order() {
        let (mut handshakes, mut shares) = (Handshakes::default(), [Share::default(); MAX_HANDSHAKES + 3]);
        for (index, share) in shares.iter_mut().enumerate() {
            assert_eq!([(); 2].map(|()| handshakes.admit(index, share)), [index < MAX_HANDSHAKES; 2]);
            handshakes.update(share, usize::from(index < MAX_HANDSHAKES));
        }
        assert!(handshakes.take_due().is_empty());
        shares[..2].iter_mut().for_each(|share| handshakes.update(share, 0));
        assert_eq!(handshakes.take_due(), [MAX_HANDSHAKES, MAX_HANDSHAKES + 1]);
    }
}

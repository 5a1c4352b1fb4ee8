//! Divides `--max-memory` among the clients.
//!
//! Each buffer may grow by a fraction of the memory that is still free. As that runs out, the proxy reads less ahead, and passes long
//! frames through instead of keeping them. No client waits for another, and none is closed.

/// Memory of the process without clients, in bytes.
const PROGRAM_BYTES: usize = 16 << 20;
/// Bounds for the allowance that a client has even if no memory is free, in bytes.
const LEAST_ALLOWANCE: (usize, usize) = (2 << 10, 64 << 10);

/// The memory of one client or of all, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    pub(super) buffers: usize,
    pub(super) watches: usize,
    /// Connections and their TLS sessions.
    pub(super) fixed: usize,
}

#[derive(Debug)]
pub(super) struct Memory {
    limit: usize,
    used: Usage,
}

impl Memory {
    pub(super) fn new(max_memory: usize) -> Memory {
        Memory { limit: max_memory.saturating_sub(PROGRAM_BYTES).max(max_memory / 2), used: Usage::default() }
    }

    /// Replaces a client's part of the total.
    pub(super) fn update(&mut self, counted: &mut Usage, usage: Usage) {
        let (old, used) = (std::mem::replace(counted, usage), &mut self.used);
        used.buffers = used.buffers + usage.buffers - old.buffers;
        used.watches = used.watches + usage.watches - old.watches;
        used.fixed = used.fixed + usage.fixed - old.fixed;
    }

    pub(super) fn buffers_and_watches(&self) -> usize {
        self.used.buffers + self.used.watches
    }

    /// Whether the watches leave too little for buffers.
    pub(super) fn has_too_many_watches(&self) -> bool {
        self.used.watches > self.limit / 4 * 3
    }

    /// The value for [`Relay::set_allowance`](crate::machine::Relay::set_allowance).
    pub(super) fn allowance(&self, clients: usize) -> usize {
        // The other half is for the least allowances, and for freed memory that the allocator has not returned yet.
        let budget = self.limit.saturating_sub(self.used.watches + self.used.fixed) / 2;
        let least = (budget / 8 / clients.max(1)).clamp(LEAST_ALLOWANCE.0, LEAST_ALLOWANCE.1);
        (budget.saturating_sub(self.used.buffers) / 4).max(least)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_fill_all_their_buffers_stay_within_the_limit() {
        for clients in [1, 120, 2_000] {
            let mut memory = Memory::new(64 << 20);
            for _ in 0..clients {
                let buffers = 4 * memory.allowance(clients);
                memory.update(&mut Usage::default(), Usage { buffers, ..Usage::default() });
            }
            assert!(PROGRAM_BYTES + memory.buffers_and_watches() <= 64 << 20, "{clients}");
        }
    }
}

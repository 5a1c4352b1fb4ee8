//! The memory that a run has allocated: that of its servers and their disks, its clients and its checkers.

use alloc_metrics::{MetricAlloc, thread_metrics};
use tikv_jemallocator::Jemalloc;

/// The server's allocator, with a count of the bytes of each thread.
#[global_allocator]
static ALLOCATOR: MetricAlloc<Jemalloc> = MetricAlloc::new(Jemalloc);

/// Returns the bytes that this thread has allocated, less those that it has freed. Each run has its own thread.
pub(crate) fn allocated() -> i64 {
    thread_metrics().allocated_bytes as i64
}

//! Information about the ensemble that is not part of the replicated state.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ostler_fairness::Sharing;
use ostler_types::ServerId;
use ostler_types::time::Millis;
use parking_lot::Mutex;

use crate::service::{Degradation, ServiceView};

/// The scheduling delay is a moving average over about this many samples.
const SCHEDULING_SAMPLES: u64 = 16;
/// A sample counts for at most twice the average plus the first value, and at most the second, so that one stall has little effect.
const SAMPLE_LIMITS_US: (u64, u64) = (100_000, 400_000);

/// The memory of another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub(crate) server: Option<ServerId>,
    /// The bytes that the tree and the writes in flight may take together, or `None` without a report.
    pub(crate) bytes: Option<u64>,
}

/// The memory that all frontends of this server have reserved for large multis.
#[derive(Debug, Default)]
pub(crate) struct MultiBytes {
    pub(crate) decoding: Arc<AtomicU64>,
    /// For those that are submitted, and not yet applied.
    pub(crate) waiting: Arc<AtomicU64>,
}

/// The load and the capabilities of all servers. The core and the frontends of a server must share one instance.
#[derive(Debug, Default)]
pub struct EnsembleView {
    sharing: Sharing,
    least_capacity: Mutex<Option<Capacity>>,
    multi_bytes: MultiBytes,
    degradation: Mutex<Option<Degradation>>,
    service: Mutex<Arc<ServiceView>>,
    scheduling_delay_us: AtomicU64,
}

impl EnsembleView {
    /// The load of clients and tenants.
    pub fn sharing(&self) -> &Sharing {
        &self.sharing
    }

    /// Returns the measurements of all members. The core replaces them once a second.
    pub fn service(&self) -> Arc<ServiceView> {
        self.service.lock().clone()
    }

    pub(crate) fn set_service(&self, view: Arc<ServiceView>) {
        *self.service.lock() = view;
    }

    /// Records by how much a sleep of random length was exceeded. Only one thread may call this, about twice a second.
    pub fn record_scheduling_delay(&self, delay: std::time::Duration) {
        let average_us = self.scheduling_delay_us.load(Ordering::Relaxed);
        let limit_us = (2 * average_us + SAMPLE_LIMITS_US.0).min(SAMPLE_LIMITS_US.1);
        let sum_us = average_us * (SCHEDULING_SAMPLES - 1) + delay.as_micros().min(limit_us.into()) as u64;
        self.scheduling_delay_us.store(sum_us / SCHEDULING_SAMPLES, Ordering::Relaxed);
    }

    pub(crate) fn scheduling_delay(&self) -> Millis {
        Millis(self.scheduling_delay_us.load(Ordering::Relaxed) / 1_000)
    }

    pub(crate) fn degradation(&self) -> Option<Degradation> {
        *self.degradation.lock()
    }

    pub fn set_degradation(&self, degradation: Option<Degradation>) {
        *self.degradation.lock() = degradation;
    }

    /// Returns the smallest of the other members, or one that has not reported.
    pub(crate) fn least_capacity(&self) -> Option<Capacity> {
        *self.least_capacity.lock()
    }

    pub(crate) fn multi_bytes(&self) -> &MultiBytes {
        &self.multi_bytes
    }

    pub(crate) fn set_least_capacity(&self, capacity: Option<Capacity>) {
        *self.least_capacity.lock() = capacity;
    }
}

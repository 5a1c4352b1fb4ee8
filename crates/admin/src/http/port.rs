//! The routes and the limits that all connections of a port share.

use std::sync::Arc;
use std::time::Duration;

use super::body_budget::BodyBudget;
use super::connection_slots::ConnectionSlots;
use super::{Https, Routes};

/// Connection limits of a port.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum concurrent connections. Further connections wait in the listen backlog.
    pub(crate) connections: usize,
    /// Idle timeout of a connection, suspended while its client waits for a response. Also the timeout for reading a
    /// request head.
    pub(crate) idle_timeout: Duration,
    /// Whether HTTP keep-alive is enabled.
    pub(crate) keep_alive: bool,
}

pub(super) struct Port {
    pub(super) routes: Routes,
    pub(super) limits: Limits,
    /// `None` if the port accepts only plain HTTP.
    pub(super) https: Option<Arc<Https>>,
    pub(super) slots: Arc<ConnectionSlots>,
    pub(super) replies: Arc<BodyBudget>,
    pub(super) requests: Arc<BodyBudget>,
}

//! The simulated network: links between servers (`links`) and client connections (`sockets`). Both behave like TCP:
//! ordered and delayed, and possibly slow, reset or silently blocked.

mod links;
mod replies;
mod send_queue;
mod sockets;

pub(crate) use links::{Links, NewLink};
pub(crate) use sockets::{Route, Socket};

use crate::Micros;

/// Range of the latency of a frame.
const DELAY_US: (Micros, Micros) = (50, 600);

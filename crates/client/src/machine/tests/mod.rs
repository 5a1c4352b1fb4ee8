//! The machine against simulated servers.

mod doubts;
mod features;
mod logins;
mod model;
mod promises;
mod read_ordering;
mod replay;
mod scripts;
mod successions;

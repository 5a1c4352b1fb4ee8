//! The machine against simulated servers.

mod doubts;
mod features;
mod logins;
mod model;
mod overtaken;
mod promises;
mod scripts;
mod successions;

//! The session rules of Ostler as small models, searched exhaustively.
//!
//! Session rules interact: a write is forwarded again while its duplicate is still on an old link, an expiry is decided
//! just before the client reconnects, a server restarts while its earlier messages are in flight. Each model is small
//! enough to explore *every* interleaving. The rules of the design (`docs/internals/invariants.md`) are switches: with
//! all of them every property holds; without one, [`search()`] finds the shortest counterexample. To learn the purpose
//! of a rule, switch it off and read the trace:
//!
//! ```
//! use ostler_model::forwarding::{Bounds, Forwarding, Property, Rules};
//! use ostler_model::search;
//!
//! let rules = Rules { expire_names_generation: false, ..Rules::ALL };
//! let bounds = Bounds { connections: 2, connection_losses: 1, expiries: 1, ..Bounds::NO_FAULTS };
//! let report = search(&Forwarding { rules, bounds }, 1_000_000);
//! report.assert_breaks(Property::NoWrongKill);
//! println!("{report}");
//! ```
//!
//! | model | invariants | world |
//! |---|---|---|
//! | [`lagging_disk`] | 1, 1a | logs in memory and on disk, power cuts, snapshots, backups, the replacement of a voter |
//! | [`identity`] | 4e | three hosts and a copy; restores, recoveries and rollbacks; partitions and restarts |
//! | [`identity::copy`] | 4e | a copy of three disks; any wrong lines, edits, partitions and restarts |
//! | [`identity::moved`] | 4e | a member that moves and the disk that it leaves behind; writable or read-only files; crashes |
//! | [`forwarding`] | 5, 6 | a client's writes, two servers, links, leaders |
//! | [`boot`] | 5b | runs of one server, the sessions they create |
//! | [`lease`] | 8a to 8d | a client, its server, the leader and its successor, time |
//! | [`timeout`] | 8e | a client that pauses and resumes, two servers, slow commits, elections |
//! | [`epoch`] | 10a | zxids on two servers, one of which restores a snapshot |
//!
//! `Rules` is a struct of switches. `Bounds` limits the number of faults of each kind. `Property` lists the properties
//! that must hold. Liveness is checked too: from every state a settled one must be reachable without another fault.
//! The tests search small bounds; `cargo run -p ostler-model --release --example deep` larger ones.
//!
//! Not modelled: several sessions, watches, sessions during changes of membership, drifting clocks, the in-doubt
//! record (5d).
//!
//! A model shares no code with the server. It defines the rules; the tests of `engine` and `tree` check that the server
//! keeps them.

pub mod boot;
pub mod epoch;
pub mod forwarding;
pub mod identity;
pub mod lagging_disk;
pub mod lease;
mod list;
mod search;
pub mod timeout;

pub use search::{Model, Report, Verdict, search};

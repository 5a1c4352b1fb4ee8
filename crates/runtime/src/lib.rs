//! The threads of a running server. They perform the I/O for the decisions of `ostler_engine`.
//!
//! `ARCHITECTURE.md` shows those on the path of a request.
//!
//! | other threads | purpose |
//! |---|---|
//! | `ostler-tls-N` | client TLS handshakes, at low priority; one per I/O thread. The I/O threads encrypt established connections |
//! | `ostler-files` | reloads stores and passwords, and checks the next start |
//! | `ostler-peers-tls` | peer TLS handshakes; `ostler-peers` takes over established connections |
//! | `ostler-names-N` | resolves client host names, if enabled |
//! | `ostler-login-N` | Kerberos login steps, which may block on files or the network |
//! | `ostler-catch-up` | reads the log for followers that are behind the entries in memory |
//! | `ostler-restore` | temporary; load a snapshot on all cores |
//! | `ostler-archive` | requests and reads snapshots that the super user downloads |
//! | `ostler-backup`, `ostler-backup-log` | upload and verify snapshots; upload the log |
//! | `ostler-dump` | answers `dump`, `wchs`, `rqld` and `ydld`, which may wait for seconds |
//! | `ostler-watches` | streams `wchc`, `wchp` and `wcha`, which it reads from the I/O threads in short steps |
//! | `ostler-search` | temporary; replays the log to find the deletion of a znode, at low priority |
//! | `ostler-http`, `ostler-ask` | serve HTTP and the local socket on tokio; query the other threads for it |
//! | `ostler-observe`, `ostler-history`, `ostler-journal` | keep the event history: observe this server and sample the charts; copy the peers' journals and follow lost sessions; save the journal |
//! | `ostler-memory` | monitors free memory and decides whether the tree may grow |
//! | `ostler-notify`, `ostler-supervise` | under systemd: feed its watchdog and send the status; check that the core and the I/O threads respond |
//! | `ostler-quit` | logs the state on SIGQUIT |
//! | `ostler-records` | saves the flight recorder |
//! | `ostler-audit` | writes the audit log |
//! | `ostler-membership`, `ostler-lines` | write membership changes to the configuration files; record the `server.N` lines and conflicts in `dataDir` |
//! | `ostler-core` | runs the core's timers and long work |
//! | `ostler-stand-in` | takes over the connections of a worker that is writing the log to a slow disk |
//!
//! An idle server wakes up for little more than the leader's heartbeats and the reports that renew its lease, ten times a second. An I/O
//! thread without connections backs off to once a minute. The leader of sessions runs every 50 ms, and an I/O thread with connections every
//! 100 ms, so that they can measure a stall.
//!
//! A panic aborts the process, except in a [side task](ostler_platform::side_task).

pub mod audit;
pub mod backups;
pub mod bootstrap;
pub mod client_io;
pub mod combiner;
pub mod core;
pub mod disk;
pub mod faults;
pub mod limits;
pub mod messages;
pub mod session_log;
pub mod stats;
pub mod tls_stream;

//! Polls the role and epoch of each server on its own thread, so that a stopped server delays no fault.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::server::srvr;
use crate::timeline::Timeline;

/// ZooKeeper starts a thread for each command, so frequent polls would load it.
const INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Status {
    pub leads: bool,
    pub epoch: u64,
}

/// Returns `None` if the server does not serve.
pub fn status(address: SocketAddr) -> Option<Status> {
    let reply = srvr(address, TIMEOUT).ok()?;
    let field = |label| reply.lines().find_map(|line| line.strip_prefix(label));
    let epoch = u64::from_str_radix(field("Zxid: 0x")?, 16).ok()? >> 32;
    Some(Status { leads: matches!(field("Mode: ")?, "leader" | "standalone"), epoch })
}

/// The latest status of each server. Dropping it ends the threads.
pub struct Monitor(Arc<Mutex<Vec<Option<Status>>>>);

impl Monitor {
    pub fn start(addresses: &[SocketAddr], timeline: &Timeline) -> Monitor {
        let latest = Arc::new(Mutex::new(vec![None; addresses.len()]));
        for (at, &address) in addresses.iter().enumerate() {
            let (latest, timeline) = (Arc::downgrade(&latest), timeline.clone());
            std::thread::spawn(move || {
                loop {
                    let now = status(address);
                    let Some(shared) = latest.upgrade() else { return };
                    if std::mem::replace(&mut shared.lock().expect("lock poisoned")[at], now) != now {
                        let text = now.map_or("does not serve".into(), |Status { leads, epoch }| {
                            format!("{} in epoch {epoch}", if leads { "leads" } else { "follows" })
                        });
                        timeline.record(format!("server {} {text}", at + 1));
                    }
                    drop(shared);
                    std::thread::sleep(INTERVAL);
                }
            });
        }
        Monitor(latest)
    }

    /// Returns the index of the leader with the highest epoch.
    pub fn leader(&self) -> Option<usize> {
        let latest = self.0.lock().expect("lock poisoned");
        let leaders =
            latest.iter().zip(0..).filter_map(|(status, at)| Some((status.filter(|s| s.leads)?.epoch, at)));
        leaders.max().map(|(_, at)| at)
    }

    pub fn not_serving(&self) -> u64 {
        self.0.lock().expect("lock poisoned").iter().filter(|status| status.is_none()).count() as u64
    }
}

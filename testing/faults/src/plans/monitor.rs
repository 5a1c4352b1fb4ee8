//! Polls the role, epoch and diagnosis of each server on its own thread, so that a stopped server delays no fault.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::diagnosis::{Statement, UNREACHABLE, claim};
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
    read_status(&srvr(address, TIMEOUT).ok()?)
}

fn read_status(reply: &str) -> Option<Status> {
    let field = |label| reply.lines().find_map(|line| line.strip_prefix(label));
    let epoch = u64::from_str_radix(field("Zxid: 0x")?, 16).ok()? >> 32;
    Some(Status { leads: matches!(field("Mode: ")?, "leader" | "standalone"), epoch })
}

fn read_statements(reply: Option<&str>) -> Vec<String> {
    let Some(reply) = reply else { return vec![UNREACHABLE.to_owned()] };
    let lines = reply.lines().filter_map(|line| line.split_once(": "));
    lines
        .filter(|(label, _)| ["Trouble", "Warning", "Reason"].contains(label))
        .map(|(_, text)| claim(text).to_owned())
        .collect()
}

/// The latest status of each server, and all their statements. Dropping it ends the threads.
pub struct Monitor(Arc<Mutex<Vec<Option<Status>>>>, Arc<Mutex<Vec<Statement>>>);

impl Monitor {
    pub fn start(addresses: &[SocketAddr], timeline: &Timeline) -> Monitor {
        let latest = Arc::new(Mutex::new(vec![None; addresses.len()]));
        let statements = Arc::new(Mutex::new(Vec::new()));
        for (at, &address) in addresses.iter().enumerate() {
            let (latest, timeline) = (Arc::downgrade(&latest), timeline.clone());
            let statements = statements.clone();
            std::thread::spawn(move || {
                let mut before = Vec::new();
                loop {
                    let reply = srvr(address, TIMEOUT).ok();
                    let (now, texts) =
                        (reply.as_deref().and_then(read_status), read_statements(reply.as_deref()));
                    let Some(shared) = latest.upgrade() else { return };
                    if std::mem::replace(&mut shared.lock().expect("lock poisoned")[at], now) != now {
                        let text = now.map_or("does not serve".into(), |Status { leads, epoch }| {
                            format!("{} in epoch {epoch}", if leads { "leads" } else { "follows" })
                        });
                        timeline.record(format!("server {} {text}", at + 1));
                    }
                    drop(shared);
                    for text in texts.iter().cloned() {
                        if !before.contains(&text) {
                            timeline.record(format!("server {} states: {text}", at + 1));
                        }
                        let statement = Statement { at: timeline.elapsed(), server: at + 1, text };
                        statements.lock().expect("lock poisoned").push(statement);
                    }
                    before = texts;
                    std::thread::sleep(INTERVAL);
                }
            });
        }
        Monitor(latest, statements)
    }

    pub fn statements(&self) -> Vec<Statement> {
        self.1.lock().expect("lock poisoned").clone()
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

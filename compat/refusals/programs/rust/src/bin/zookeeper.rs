//! The caller for the crate `zookeeper`.

use std::sync::{Arc, Once};
use std::time::Duration;

use ostler_compat_callers::{Result, Session, serve};
use zookeeper::{Acl, CreateMode, ZkError, ZkState, ZooKeeper};

struct Caller(ZooKeeper);

impl Session for Caller {
    fn open(
        servers: &str,
        timeout: Duration,
        report: impl Fn(&str) + Clone + Send + 'static,
    ) -> Result<Self> {
        let client = ZooKeeper::connect(servers, timeout, |_| ()).map_err(code)?;
        let first_report = Arc::new(Once::new());
        client.add_listener({
            let (report, first_report) = (report.clone(), first_report.clone());
            move |state| {
                first_report.call_once(|| ());
                report(match state {
                    ZkState::Connected => "connected",
                    ZkState::Closed => "expired",
                    _ => "disconnected",
                });
            }
        });
        // The handshake may have ended before the listener was added.
        if client.exists("/", false).is_ok() {
            first_report.call_once(|| report("connected"));
        }
        Ok(Caller(client))
    }

    fn ephemeral(&self, path: &str, data: Vec<u8>) -> Result<String> {
        self.0.create(path, data, Acl::open_unsafe().clone(), CreateMode::Ephemeral).map_err(code)
    }

    fn owner(&self, path: &str) -> Result<(i64, usize)> {
        self.0.get_data(path, true).map(|(data, stat)| (stat.ephemeral_owner, data.len())).map_err(code)
    }

    fn delete(&self, path: &str) -> Result<()> {
        self.0.delete(path, None).map_err(code)
    }
}

fn code(error: ZkError) -> String {
    (error as i32).to_string()
}

fn main() {
    serve::<Caller>()
}

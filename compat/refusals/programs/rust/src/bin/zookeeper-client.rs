//! The caller for the crate `zookeeper-client`, with its default timing.

use std::sync::LazyLock;
use std::time::Duration;

use ostler_compat_callers::{Result, Session, serve};
use tokio::runtime::Runtime;
use zookeeper_client::{Acls, Client, CreateMode, Error, SessionState};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("threads can be started"));

struct Caller(Client);

impl Session for Caller {
    fn open(
        servers: &str,
        timeout: Duration,
        report: impl Fn(&str) + Clone + Send + 'static,
    ) -> Result<Self> {
        let client = wait(Client::connector().with_session_timeout(timeout).connect(servers))?;
        let mut watcher = client.state_watcher();
        RUNTIME.spawn(async move {
            let mut state = watcher.state();
            while !state.is_terminated() {
                report(if state == SessionState::SyncConnected { "connected" } else { "disconnected" });
                state = watcher.changed().await;
            }
            report("expired");
        });
        Ok(Caller(client))
    }

    fn ephemeral(&self, path: &str, data: Vec<u8>) -> Result<String> {
        // The crate does not return the path.
        let options = CreateMode::Ephemeral.with_acls(Acls::anyone_all());
        wait(self.0.create(path, &data, &options)).map(|_| path.into())
    }

    fn owner(&self, path: &str) -> Result<(i64, usize)> {
        let (data, stat, watcher) = wait(self.0.get_and_watch_data(path))?;
        // Dropping the watcher would remove the watch.
        RUNTIME.spawn(watcher.changed());
        Ok((stat.ephemeral_owner, data.len()))
    }

    fn delete(&self, path: &str) -> Result<()> {
        wait(self.0.delete(path, None))
    }
}

fn wait<T>(call: impl Future<Output = std::result::Result<T, Error>>) -> Result<T> {
    RUNTIME.block_on(call).map_err(|error| match error {
        Error::ConnectionLoss => "-4".into(),
        Error::UnmarshalError { .. } => "-5".into(),
        Error::NoNode => "-101".into(),
        Error::NodeExists => "-110".into(),
        other => other.to_string(),
    })
}

fn main() {
    serve::<Caller>()
}

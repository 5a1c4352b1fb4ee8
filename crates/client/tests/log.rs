//! The client's log output. This test runs in its own process, because `tracing` caches disabled call sites
//! process-wide.

use std::io;
use std::sync::{Arc, Mutex};

use ostler_client::SessionId;

/// A buffer for the log.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn log_lines_name_the_session_and_the_server() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(move || writer.clone()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    ostler_doctest::trouble(async |client, trouble| {
        let first = client.status().borrow().session.unwrap().id;
        trouble.cut();
        client.exists("/").await?;
        trouble.simulate_suspend();
        let is_next = |id: SessionId| id != first && id != SessionId::NONE;
        let mut status = client.status();
        let status =
            status.wait_for(|status| status.session.is_some_and(|session| is_next(session.id))).await?;
        let (next, server) = (status.session.unwrap().id, status.server.clone().unwrap());

        let log = String::from_utf8(log.0.lock().unwrap().clone())?;
        for (session, said, times) in [
            (first, "Connected", 2),
            (first, "Disconnected cause=", 2),
            (next, "opened a new session to replace the expired one", 1),
        ] {
            let span = format!("client{{session={session} server={server}}}: ");
            let lines = log.lines().filter(|line| line.contains(&span) && line.contains(said));
            assert_eq!(lines.count(), times, "{span}{said}: {log}");
        }
        Ok(())
    });
}

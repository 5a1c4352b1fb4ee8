//! A transport that keeps a client from reconnecting until the test allows it.

use ostler_client::{Client, Connecting, Options, ServerAddress, Tcp, Transport};
use tokio::sync::watch;

/// Connection attempts wait while the gate is closed. It does not affect established connections.
#[derive(Clone)]
pub struct Gate(watch::Sender<bool>);

impl Gate {
    /// Connects a client through a new, open gate.
    pub async fn connect(servers: &str, options: Options) -> (Client, Gate) {
        let gate = Gate(watch::Sender::new(true));
        (options.transport(gate.clone()).connect(servers).await.unwrap(), gate)
    }

    pub fn close(&self) {
        self.0.send_replace(false);
    }

    pub fn open(&self) {
        self.0.send_replace(true);
    }
}

impl Transport for Gate {
    fn connect(&self, server: &ServerAddress) -> Connecting {
        let (mut is_open, server) = (self.0.subscribe(), server.clone());
        Box::pin(async move {
            is_open.wait_for(|is_open| *is_open).await.expect("the client holds the gate");
            Tcp.connect(&server).await
        })
    }
}

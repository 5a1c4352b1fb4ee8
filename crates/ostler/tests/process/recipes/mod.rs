//! `ostler-recipes` on real servers.

mod caches;
mod elections;
mod fencing;
mod in_doubt;
mod locks;
mod others;

use std::time::Duration;

use ostler_client::{Backoff, Client, Options};

use crate::member_servers::Ensemble;

const SETTINGS: &str = "tickTime=200\nminSessionTimeout=500\nmaxSessionTimeout=30000";
/// The timeout of a session that a test lets expire. Until then it must survive the pauses of a busy machine.
const HASTY: Duration = Duration::from_secs(3);

/// Starts one server with short session timeouts that keeps its port across restarts.
fn server() -> Ensemble {
    let mut server = Ensemble::new(1);
    server.configure(1, &[(1, "participant")], SETTINGS);
    server.start(1);
    server
}

fn options() -> Options {
    Options::new().backoff(Backoff { first: Duration::from_millis(10), most: Duration::from_millis(100) })
}

async fn connect(server: &Ensemble, options: Options) -> Client {
    options.connect(&server.address(1).to_string()).await.unwrap()
}

/// Polls until `condition` holds.
async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let asked = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(crate::server::WAIT_TIMEOUT, asked)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}

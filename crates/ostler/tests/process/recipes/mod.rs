//! `ostler-recipes` on real servers.

mod caches;
mod elections;
mod fencing;
mod in_doubt;
mod locks;
mod others;

use std::time::Duration;

use ostler_client::{Backoff, Client, Options};

use crate::ensemble::Ensemble;

const SETTINGS: &str = "tickTime=200\nminSessionTimeout=500";
/// The timeout of a session that a test lets expire. Until then it must survive the pauses of a busy machine.
const HASTY: Duration = Duration::from_secs(3);

/// Starts one server with short session timeouts that keeps its port across restarts.
fn server() -> Ensemble {
    Ensemble::single(SETTINGS)
}

fn options() -> Options {
    Options::new().backoff(Backoff { first: Duration::from_millis(10), most: Duration::from_millis(100) })
}

async fn connect(server: &Ensemble, options: Options) -> Client {
    options.connect(&server.address(1).to_string()).await.unwrap()
}

//! Runs the examples in the documentation of `client` and `recipes`. A hidden line in each example calls it:
//!
//! ```text
//! /// ```
//! /// # ostler_doctest::run(async |client| {
//! /// client.create("/app", b"", CreateMode::Persistent).await?;
//! /// # Ok(()) });
//! /// ```
//! ```

mod core;
mod trouble;

use std::error::Error;
use std::time::Duration;

use ostler_client::connection::{self, Event};
use ostler_client::{Client, Options};
use ostler_server::Server;
use ostler_server::config::{self, Overrides};
use tokio::sync::mpsc;

pub use core::{StubCaller, config, machine};
pub use trouble::Trouble;

/// Timeout for one example.
const EXAMPLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs an example with the connection string of a new, empty server.
///
/// # Panics
/// If the example fails.
pub fn serve(example: impl AsyncFnOnce(&str) -> Result<(), Box<dyn Error>>) {
    serve_users("", example);
}

/// As [`serve`]; the user `ann` can log in by SASL with the password `her password`.
///
/// # Panics
/// If the example fails.
pub fn with_users(example: impl AsyncFnOnce(&str) -> Result<(), Box<dyn Error>>) {
    serve_users("Server { DigestLoginModule required user_ann=\"her password\"; };", example);
}

/// `users` is the content of a JAAS file. If it is empty, SASL login is disabled.
fn serve_users(users: &str, example: impl AsyncFnOnce(&str) -> Result<(), Box<dyn Error>>) {
    let data_dir = tempfile::tempdir().expect("failed to create the data directory");
    let mut settings = format!(
        "dataDir={}\nadmin.enableServer=false\nclientPort=0\nclientPortAddress=127.0.0.1\nextendedTypesEnabled=true\npreAllocSize=1024\n",
        data_dir.path().display()
    );
    if !users.is_empty() {
        let file = data_dir.path().join("jaas.conf");
        std::fs::write(&file, users).expect("failed to write the JAAS file");
        settings += &format!("ostler.jaasFile={}\n", file.display());
    }
    let loaded = config::parse("zoo.cfg", settings.as_bytes(), &Overrides::default());
    let server = Server::start(loaded.expect("invalid settings").config).expect("failed to start the server");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let result = runtime.expect("failed to create the runtime").block_on(async {
        tokio::time::timeout(EXAMPLE_TIMEOUT, example(&server.address().to_string())).await
    });
    server.stop();
    result.expect("the example timed out").expect("the example failed");
}

/// Runs an example with a client of a new, empty server.
///
/// # Panics
/// If the example fails.
pub fn run(example: impl AsyncFnOnce(Client) -> Result<(), Box<dyn Error>>) {
    serve(async |servers| {
        let client = Client::connect(servers).await?;
        example(client.clone()).await?;
        client.close().await?;
        Ok(())
    });
}

/// Runs an example with one connection, and with the watch events that arrive on it.
///
/// # Panics
/// If the example fails.
pub fn connection(
    example: impl AsyncFnOnce(connection::Client, mpsc::UnboundedReceiver<Event>) -> Result<(), Box<dyn Error>>,
) {
    serve(async |servers| {
        let (client, events) = connection::Client::connect(servers, &Default::default()).await?;
        example(client, events).await
    });
}

/// Runs an example with fault injection. The client continues in a new session if its session expires.
///
/// # Panics
/// If the example fails.
pub fn trouble(example: impl AsyncFnOnce(Client, Trouble) -> Result<(), Box<dyn Error>>) {
    serve(async |servers| {
        let trouble = Trouble::default();
        let client = trouble.for_client(Options::new().successor(true)).connect(servers).await?;
        example(client.clone(), trouble).await?;
        // The client may be disconnected at this point.
        let _ = client.close().await;
        Ok(())
    });
}

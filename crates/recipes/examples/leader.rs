//! Takes part in a leader election and does work while it is the leader.
//!
//! ```text
//! cargo run -p ostler-recipes --example leader -- 127.0.0.1:2181 /leader alice
//! ```
//!
//! Start several instances and stop the leader. After Ctrl-C the next one takes over immediately; after `kill -9`, once
//! the session has timed out. Or pause the leader with `kill -STOP` and resume it with `kill -CONT` after that timeout:
//! its next write is rejected.

use std::time::Duration;

use ostler_client::{CreateMode, Options};
use ostler_recipes::{Election, Error, Held};

/// Writes its name once a second.
async fn lead(term: &Held, name: &str) -> Result<(), Error> {
    loop {
        let entry = term.multi().create("/led-by-", name.as_bytes(), CreateMode::PersistentSequential);
        match entry.commit().await {
            Ok(_) => println!("{name} leads, with token {}", term.token()),
            Err(Error::Client(error)) => println!("{error}"),
            Err(lost) => return Err(lost),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [connect, path, name] = &arguments[..] else {
        return Err("usage: leader HOST:PORT[,...] PATH NAME".into());
    };
    let options = Options::new().session_timeout(Duration::from_secs(6)).successor(true);
    let client = options.connect(connect).await?;
    let election = Election::new(&client, path).id(name.as_str());
    let terms = async {
        loop {
            println!("{name} is ready to lead");
            let term = election.campaign().await?;
            match term.while_held(lead(&term, name)).await {
                Err(how) | Ok(Err(Error::Lost(how))) => println!("{name} leads no more: {how}"),
                Ok(done) => return done,
            }
        }
    };
    tokio::select! {
        ended = terms => ended?,
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    Ok(client.close().await?)
}

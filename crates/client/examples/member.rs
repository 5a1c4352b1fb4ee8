//! Joins a group with an ephemeral znode, and prints the names of all members whenever they change.
//!
//! ```text
//! cargo run -p ostler-client --example member -- 127.0.0.1:2181 /group alice
//! ```
//!
//! If the servers are stopped for longer than the session timeout, the program reports its losses and rejoins when they
//! are back.

use std::time::Duration;

use ostler_client::{Options, Succession};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [servers, group, name] = &arguments[..] else {
        return Err("usage: member SERVERS GROUP NAME".into());
    };
    let client = Options::new()
        .session_timeout(Duration::from_secs(6))
        .successor(true)
        .on_succession(|lost: &Succession| {
            println!("a new session after {:.1?}: {:?}", lost.away, lost.ephemerals)
        })
        .connect(servers)
        .await?;
    client.ensure_path(group).await?;
    let (registration, _) = client.create_registered(&format!("{group}/{name}"), b"", None).await?;
    println!("{} is there", registration.path());

    let mut status = client.status();
    loop {
        let (mut members, _, changed) = client.get_children_and_watch(group).await?;
        members.sort();
        println!("members: {}", members.join(" "));
        tokio::pin!(changed);
        loop {
            tokio::select! {
                event = &mut changed => {
                    event?;
                    break;
                }
                known = status.changed() => {
                    known?;
                    println!("{:?}", status.borrow_and_update().state);
                }
                stop = tokio::signal::ctrl_c() => {
                    stop?;
                    client.close().await?;
                    return Ok(());
                }
            }
        }
    }
}

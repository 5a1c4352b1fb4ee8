//! The connection is lost after the server has created a znode and before the client gets the reply.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ostler_recipes::{Election, Lock};
use ostler_wire::OpCode;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::{connect, options, server, until};
use crate::server::block_on;

/// A proxy that cuts the connection between a create and its reply, a configurable number of times.
struct Cutter {
    address: SocketAddr,
    cuts: Arc<AtomicUsize>,
}

impl Cutter {
    async fn start(server: SocketAddr) -> Cutter {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let cuts = Arc::new(AtomicUsize::new(0));
        tokio::spawn({
            let cuts = cuts.clone();
            async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(pass_on(client, server, cuts.clone()));
                }
            }
        });
        Cutter { address, cuts }
    }
}

async fn frame(from: &mut TcpStream) -> Option<Vec<u8>> {
    let length = from.read_u32().await.ok()?;
    let mut frame = length.to_be_bytes().to_vec();
    frame.resize(4 + length as usize, 0);
    from.read_exact(&mut frame[4..]).await.ok()?;
    Some(frame)
}

/// Relays one request at a time, and the server's frames up to its reply.
async fn pass_on(mut client: TcpStream, server: SocketAddr, cuts: Arc<AtomicUsize>) -> Option<()> {
    let mut server = TcpStream::connect(server).await.ok()?;
    let (mut from_client, mut from_server) = ([0], [0]);
    let mut is_greeting = true;
    loop {
        // Unlike `readable`, this waits until data is really available.
        tokio::select! {
            bytes = client.peek(&mut from_client) => drop(bytes.ok()?),
            bytes = server.peek(&mut from_server) => {
                bytes.ok()?;
                // An event.
                let frame = frame(&mut server).await?;
                client.write_all(&frame).await.ok()?;
                continue;
            }
        }
        let request = frame(&mut client).await?;
        server.write_all(&request).await.ok()?;
        let op = i32::from_be_bytes(request[8..12].try_into().unwrap());
        loop {
            let reply = frame(&mut server).await?;
            let is_event = !is_greeting && reply[4..8] == (-1_i32).to_be_bytes();
            let is_cut = !is_greeting && !is_event && op == OpCode::Create2 as i32;
            if is_cut
                && cuts.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |cuts| cuts.checked_sub(1)).is_ok()
            {
                return None;
            }
            client.write_all(&reply).await.ok()?;
            if !is_event {
                break;
            }
        }
        is_greeting = false;
    }
}

#[test]
fn a_znode_whose_creation_was_in_doubt_is_found_again() {
    let server = server();
    block_on(async {
        let cutter = Cutter::start(server.address(1)).await;
        let observer = connect(&server, options()).await;
        observer.ensure_path("/lock").await.unwrap();
        let client = options().connect(&cutter.address.to_string()).await.unwrap();
        let lock = Lock::new(&client, "/lock");
        let see = Lock::new(&observer, "/lock");

        cutter.cuts.store(1, Ordering::SeqCst);
        let held = lock.acquire().await.unwrap();
        assert_eq!(cutter.cuts.load(Ordering::SeqCst), 0, "it was cut");
        let there = see.contenders().await.unwrap();
        assert_eq!(there.iter().map(|one| one.path.as_str()).collect::<Vec<_>>(), [held.path()]);
        let (_, stat) = observer.get_data(held.path()).await.unwrap();
        assert_eq!(held.token(), stat.czxid.0);

        // If the attempt is cancelled at that moment, its znode is removed although the client never received the name.
        cutter.cuts.store(1, Ordering::SeqCst);
        let waiting = tokio::spawn({
            let lock = lock.clone();
            async move { lock.acquire().await.map(drop) }
        });
        until("it is cut", async || cutter.cuts.load(Ordering::SeqCst) == 0).await;
        waiting.abort();
        until("only the holder is left", async || see.contenders().await.unwrap().len() == 1).await;
        held.release().await.unwrap();
        assert_eq!(see.contenders().await.unwrap(), []);
        assert!(Election::new(&observer, "/lock").leader().await.unwrap().is_none());
    });
}

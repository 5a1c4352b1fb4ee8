//! A network with latency: a TCP relay that delays all data, without limiting the bandwidth.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

use clap::Parser;

/// As in `benches/lib/slow_network.c`.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const READ_BYTES: usize = 64 << 10;

/// Relays connections from ports of 127.0.0.2 to the same ports of 127.0.0.1.
#[derive(Parser)]
struct Arguments {
    /// Ports to relay.
    ports: Vec<u16>,
    /// Time to add, half of it in each direction.
    #[arg(long)]
    round_trip_ms: u64,
}

fn main() -> io::Result<()> {
    let arguments = Arguments::parse();
    let delay = Duration::from_millis(arguments.round_trip_ms) / 2;
    for port in arguments.ports {
        let listener = TcpListener::bind((HOST, port))?;
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                // If the server is not running yet, the client sees its connection close.
                let _ = relay(client, port, delay);
            }
        });
    }
    println!("listening on {HOST}");
    loop {
        thread::park();
    }
}

fn relay(client: TcpStream, port: u16, delay: Duration) -> io::Result<()> {
    let server = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    forward(client.try_clone()?, server.try_clone()?, delay)?;
    forward(server, client, delay)
}

/// Reading has its own thread, so that the delays of successive messages overlap.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (sender, in_flight) = channel();
    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..count].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in in_flight {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&bytes)?;
        }
        to.shutdown(Shutdown::Write)
    });
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_and_its_end_arrive_after_the_delay_in_both_directions() {
        let delay = Duration::from_millis(20);
        let [front, back] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let client = TcpStream::connect(front.local_addr().unwrap()).unwrap();
        relay(front.accept().unwrap().0, back.local_addr().unwrap().port(), delay).unwrap();
        let (server, _) = back.accept().unwrap();
        for (mut from, to) in [(&client, &server), (&server, &client)] {
            let sent = Instant::now();
            from.write_all(b"abc").unwrap();
            from.shutdown(Shutdown::Write).unwrap();
            assert_eq!(io::read_to_string(to).unwrap(), "abc");
            assert!(sent.elapsed() >= delay);
        }
    }
}

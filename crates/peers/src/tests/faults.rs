//! Faults: invalid clients, corrupt bytes and servers that stop reading.

use std::io::Read;
use std::net::Shutdown;

use super::super::frame::{FRAME_HEADER, frame_header};
use super::super::hello::{Greeting, MAGIC};
use super::super::proof::{Transcript, append_hello_proofs};
use super::*;

fn greeting(greeting: &Greeting) -> Vec<u8> {
    let payload = greeting.encode();
    [&MAGIC[..], &frame_header(&payload), &payload].concat()
}

fn hello(from: u8, to: u8) -> Hello {
    Hello {
        from: myself(from),
        versions: PROTOCOL,
        to_server_id: to.into(),
        purpose: Purpose::Link,
        software: "a test".to_owned(),
    }
}

/// Reads one handshake message, as specified in the protocol document.
fn read_greeting(stream: &mut TcpStream) -> Greeting {
    let mut start = [0; 8 + FRAME_HEADER];
    stream.read_exact(&mut start).unwrap();
    assert_eq!(&start[..8], b"OSTLRPER");
    let mut payload = vec![0; u32::from_le_bytes(start[8..12].try_into().unwrap()) as usize];
    stream.read_exact(&mut payload).unwrap();
    Greeting::decode(&payload).unwrap()
}

/// Returns server 1, and a server 2 that it has found and that does not dial.
fn with_second_found() -> (Server, Server) {
    let (mut one, two) = (Server::new(1), Server::new(2));
    one.peers.set_targets(vec![two.target()]);
    one.wait_up(2);
    (one, two)
}

/// Returns a connection to `server` with a completed handshake as server 2.
fn link_to(server: &Server) -> TcpStream {
    let (stream, answer) = introduce(server, hello(2, server.server_id));
    let is_welcome = matches!(answer, Greeting::Answer { version, standing: PeerStatus::Member, .. } if version == PROTOCOL.newest);
    assert!(is_welcome, "{answer:?}");
    stream
}

fn introduce(server: &Server, hello: Hello) -> (TcpStream, Greeting) {
    let mut stream = connect(server);
    stream.write_all(&greeting(&Greeting::Hello(hello))).unwrap();
    let answer = read_greeting(&mut stream);
    (stream, answer)
}

#[test]
fn a_new_connection_of_an_admitted_process_replaces_the_servers_last_one() {
    let one = Server::new(1);
    let as_run = |incarnation| {
        let from = Myself { incarnation, ..myself(2) };
        introduce(&one, Hello { from, ..hello(2, 1) })
    };
    let let_in = |answer: &Greeting| matches!(answer, Greeting::Answer { .. });
    let (first, answer) = as_run(1);
    assert!(let_in(&answer));
    let (second, answer) = as_run(2);
    assert!(let_in(&answer));
    wait_closed(first);
    // Its connection is lost without being noticed here.
    let (_again, answer) = as_run(2);
    assert!(let_in(&answer), "{answer:?}");
    wait_closed(second);
}

/// Sends a Hello as server 2 with proofs of `secrets`, runs `meanwhile`, and sends an empty third message.
fn is_closed_after(server: &Server, secrets: &[Secret], meanwhile: impl FnOnce()) {
    let mut said = Greeting::Hello(hello(2, 1)).encode();
    append_hello_proofs(&mut said, secrets).unwrap();
    let mut stream = connect(server);
    stream.write_all(&[&MAGIC[..], &frame_header(&said), &said].concat()).unwrap();
    assert!(matches!(read_greeting(&mut stream), Greeting::Answer { standing: PeerStatus::Member, .. }));
    meanwhile();
    let last = Transcript::no_confirmation();
    // On a busy machine the handshake may have timed out.
    let _ = stream.write_all(&[&frame_header(&last)[..], &last].concat());
    wait_closed(stream);
}

#[test]
fn a_pending_link_closes_when_the_identity_changes() {
    let one = Server::new(1);
    is_closed_after(&one, &[], || {
        one.peers.set_myself(Myself { cluster_id: Some(0xc2), ..myself(1) });
        while !matches!(introduce(&one, hello(3, 1)).1, Greeting::Refusal(_)) {}
    });
}

#[test]
fn a_pending_link_closes_when_its_server_is_removed() {
    struct Changing(Mutex<PeerStatus>);
    impl KnownServers for Changing {
        fn standing(&self, _: &Hello) -> Result<PeerStatus, Refusal> {
            Ok(self.0.lock().unwrap().clone())
        }
    }
    let known = Arc::new(Changing(Mutex::new(PeerStatus::Member)));
    let one = Server::asking(PeerSettings::default(), myself(1), known.clone());
    is_closed_after(&one, &[], || *known.0.lock().unwrap() = PeerStatus::NotMember { index: 7 });
}

#[test]
fn a_hello_that_is_only_repeated_gets_no_link() {
    let one = Server::with(with_a_secret(), myself(1), PeerStatus::Member);
    is_closed_after(&one, &with_a_secret().secrets.configured, || {});
}

#[test]
fn a_server_that_answers_wrongly_gets_no_link_and_is_dialed_ever_less_often() {
    let (log, listener, since) =
        (Log::start(), TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap(), Instant::now());
    let one = Server::new(1);
    one.peers.set_targets(vec![target(2, listener.local_addr().unwrap())]);
    for _ in 0..6 {
        wait_closed(accept_with(&listener, 2, PROTOCOL.newest - 1));
    }
    // Pauses of 10, 20 and 40 ms, less their jitter.
    assert!(since.elapsed() >= Duration::from_millis(52));
    assert!(log.count("the peer chose version") > 0 && one.events.try_recv().is_err(), "{}", log.text());
}

fn connect(server: &Server) -> TcpStream {
    let stream = TcpStream::connect(server.address()).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream
}

/// Waits until the other side has closed the connection.
pub(super) fn wait_closed(mut stream: TcpStream) {
    let end = stream.read_to_end(&mut Vec::new());
    let given_up = end.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock);
    // A reset also counts: the server closed with unread input.
    assert!(!given_up, "the connection stays open");
}

/// Accepts server `from`'s link, as server `to`.
fn accept_link(listener: &TcpListener, to: u8) -> TcpStream {
    accept_with(listener, to, PROTOCOL.newest)
}

fn accept_with(listener: &TcpListener, to: u8, version: u16) -> TcpStream {
    let mut stream = accept(listener);
    let Greeting::Hello(theirs) = read_greeting(&mut stream) else { panic!("a server begins with a Hello") };
    let (hello, standing) = (hello(to, theirs.from.server_id.get() as u8), PeerStatus::Member);
    let answer = Greeting::Answer { hello, version, standing };
    stream.write_all(&greeting(&answer)).unwrap();
    stream
}

#[test]
fn corrupt_frames_close_the_link_and_are_logged_once() {
    let log = Log::start();
    let (mut one, _two) = with_second_found();
    for _ in 0..3 {
        let mut stream = link_to(&one);
        let good = [&frame_header(b"good")[..], b"good"].concat();
        let mut bad = good.clone();
        bad[FRAME_HEADER] ^= 1;
        stream.write_all(&[good.clone(), bad, good].concat()).unwrap();
        wait_closed(stream);
        // Frames before the corruption are delivered, later ones are not.
        assert_eq!(one.wait_frames(2, 1), ["good"]);
    }
    let told = "received corrupt data from a server, closing the connection: a frame of 4 bytes does not match its \
                checksum; if this recurs, check for faulty memory or network hardware between the two server=2";
    assert_eq!(log.count(told), 1, "{}", log.text());
    assert_eq!(log.count("accepted again"), 1, "{}", log.text());
}

#[test]
fn impossible_lengths_end_the_link_before_any_payload_comes() {
    let log = Log::start();
    let (one, _two) = with_second_found();
    for (length, text) in [(0u32, "0"), (u32::MAX, "4294967295"), (MAX_FRAME_BYTES as u32 + 1, "67174401")] {
        let mut stream = link_to(&one);
        stream.write_all(&[length.to_le_bytes(), [0; 4]].concat()).unwrap();
        wait_closed(stream);
        log.wait(&format!("invalid frame length {text} (expected 1 to 67174400 bytes)"));
    }
}

#[test]
fn invalid_handshakes_are_rejected() {
    let log = Log::start();
    let one = Server::new(1);
    let mut damaged = greeting(&Greeting::Hello(hello(2, 1)));
    *damaged.last_mut().unwrap() ^= 1;
    let mut long = MAGIC.to_vec();
    long.extend_from_slice(&[0, 0, 16, 0, 0, 0, 0, 0]);
    let senseless = [&MAGIC[..], &frame_header(b"\x09what"), b"\x09what"].concat();
    let answer =
        Greeting::Answer { hello: hello(2, 1), version: PROTOCOL.newest, standing: PeerStatus::Member };
    for (bytes, told) in [
        (&b"GET / HTTP/1.1\r\n\r\n"[..], "the peer does not use Ostler's peer protocol"),
        (&damaged, "the handshake message is corrupt: a frame of"),
        (&long, "the handshake message is corrupt: invalid frame length 1048576 (expected 1 to 65536 bytes)"),
        (&senseless, "the handshake message is invalid: it is neither a Hello nor a refusal"),
        (&greeting(&answer), "the peer sent an unexpected handshake message"),
    ] {
        let mut stream = TcpStream::connect(one.address()).unwrap();
        stream.write_all(bytes).unwrap();
        wait_closed(stream);
        log.wait(&format!("closed a connection to the quorum port: {told}"));
    }
    // A silent connection times out.
    wait_closed(TcpStream::connect(one.address()).unwrap());
    log.wait("the handshake timed out after two seconds");
    link_to(&one);
}

#[test]
fn idle_connections_do_not_lock_out_servers() {
    let log = Log::start();
    let (one, mut two) = (Server::new(1), Server::new(2));
    let crowd: Vec<_> = (0..100).map(|_| TcpStream::connect(one.address()).unwrap()).collect();
    log.wait("too many connections to the quorum port without a handshake");
    two.peers.set_targets(vec![one.target()]);
    two.wait_up(1);
    drop(crowd);
}

#[test]
fn a_server_that_takes_nothing_has_its_frames_dropped_or_its_link_broken() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let settings = PeerSettings { queue_bytes: 1 << 20, ..PeerSettings::default() };
    let mut one = Server::with(settings, myself(1), PeerStatus::Member);
    one.peers.set_targets(vec![target(2, listener.local_addr().unwrap())]);
    let slow = accept_link(&listener, 2);
    one.wait_up(2);
    let two = myself(2).node_id;
    let frame = Bytes::from(vec![1; 100 << 10]);
    let send = |delivery| one.peers.send(two, vec![frame.clone()], delivery);
    // More than the kernel takes, so it stays in the queue.
    assert_eq!(one.peers.send(two, vec![vec![1; 32 << 20].into()], Delivery::MayDrop), Sent::Queued);
    // All or nothing.
    assert_eq!(one.peers.send(two, vec!["a".into(), frame.clone()], Delivery::MayDrop), Sent::Full);
    assert!(one.events.try_recv().is_err(), "a dropped frame leaves the link as it is");
    assert_eq!(send(Delivery::OrBreak), Sent::Full);
    assert_eq!(send(Delivery::MayDrop), Sent::NoLink, "nothing passes what could not be queued");
    one.wait_down(2);
    // If the link has stalled, the listener also holds the closed connections that were meant to resume it.
    let is_open = |stream: &TcpStream| matches!(stream.peek(&mut [0]), Ok(1));
    let again = std::iter::repeat_with(|| accept_link(&listener, 2)).find(is_open);
    one.wait_up(2);
    assert_eq!(one.peers.links.queued(two), 0);
    drop((slow, again));
}

#[test]
fn a_receiver_that_is_not_done_stops_the_flow() {
    let (one, mut two) = pair();
    let frame = Bytes::from(vec![1; 32 << 20]);
    let mut credits = Vec::new();
    let mut sent = 0;
    let began = Instant::now();
    // The send queue, the receive buffer and the socket buffers fill up.
    loop {
        assert!(began.elapsed() < TEST_TIMEOUT, "{sent} frames were sent, and {} have come", credits.len());
        match one.peers.send(two.node_id(), vec![frame.clone()], Delivery::MayDrop) {
            Sent::Queued => sent += 1,
            // The sender may still count the fourth frame when that has arrived.
            Sent::Full if credits.len() >= 4 && sent > 4 => break,
            Sent::Full => {}
            Sent::NoLink => panic!("the link is up"),
        }
        while let Ok(event) = two.events.try_recv() {
            if let PeerEvent::Frames { frames, credit, .. } = event
                && !frames.is_empty()
            {
                assert_eq!(frames.len(), 1);
                credits.push(credit);
            }
        }
    }
    assert_eq!(credits.len(), 4, "the receiver has room for four");
    let mut got = credits.len();
    drop(credits);
    while got < sent {
        got += two.wait_frames(1, 1).len();
    }
}

#[test]
fn a_cut_link_reconnects_without_a_gone_event() {
    let log = Log::start();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let mut one = Server::new(1);
    one.peers.set_targets(vec![target(2, listener.local_addr().unwrap())]);
    for _ in 0..5 {
        let link = accept_link(&listener, 2);
        one.wait_up(2);
        drop(link);
        one.wait_down(2);
    }
    let link = accept_link(&listener, 2);
    one.wait_up(2);
    assert!(one.passed.is_empty() && one.events.try_recv().is_err());
    assert_eq!(log.count("peer connection lost: closed by the peer server=2"), 1);
    // An acknowledgement without a request is a protocol error.
    (&link).write_all(&[&frame_header(&[1])[..], &[1]].concat()).unwrap();
    one.wait_down(2);
    log.wait("peer connection lost: the peer sent an invalid acknowledgement");
    // The process ends: first its connections, then its listener.
    let link = accept_link(&listener, 2);
    one.wait_up(2);
    link.shutdown(Shutdown::Both).unwrap();
    one.wait_down(2);
    drop(accept(&listener));
    drop(listener);
    one.wait_gone(2);
}

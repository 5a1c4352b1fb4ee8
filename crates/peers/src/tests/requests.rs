//! Requests between servers, and their responses.

use std::net::Shutdown;

use super::faults::wait_closed;
use super::stalls::relay;
use super::*;

const SOON: Duration = Duration::from_secs(5);

/// Returns two linked servers, the first with this request handler.
fn answered(answering: impl Fn(Bytes) -> Vec<u8> + Send + Sync + 'static) -> (Server, Server) {
    let (one, two) = pair();
    one.peers.answer_with(Arc::new(answering));
    (one, two)
}

#[test]
fn answers_come_to_threads_and_to_tasks() {
    let (_one, two) = answered(|question| question.repeat(10_000));
    assert_eq!(two.peers.connected(), [1.into()]);
    assert_eq!(two.peers.ask(1.into(), b"", SOON).wait(), Ok(Vec::new()));
    let long = b"a question of some length, so that the answer has several parts";
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let answer = runtime.block_on(two.peers.ask(1.into(), long, SOON));
    assert_eq!(answer, Ok(long.repeat(10_000)));
}

#[test]
fn a_server_that_cannot_be_asked_is_named_with_the_reason() {
    let two = Server::new(2);
    assert_eq!(two.peers.ask(1.into(), b"?", SOON).wait(), Err(AskError::NotConnected(1.into())));
    let question = vec![b'?'; MAX_QUESTION_BYTES + 1];
    assert_eq!(two.peers.ask(1.into(), &question, SOON).wait(), Err(AskError::LongQuestion));
}

#[test]
fn a_server_reports_why_it_has_no_response() {
    let (one, two) = pair();
    let ask = || two.peers.ask(1.into(), b"?", SOON).wait().unwrap_err().to_string();
    assert_eq!(ask(), "request to server 1 failed: it is still starting");
    one.peers.answer_with(Arc::new(|_| vec![0; MAX_ANSWER_BYTES + 1]));
    assert_eq!(ask(), "request to server 1 failed: its response exceeds 16 MiB");
    one.peers.answer_with(Arc::new(|_| vec![0; MAX_ANSWER_BYTES]));
    assert_eq!(
        two.peers.ask(1.into(), b"?", TEST_TIMEOUT).wait().map(|answer| answer.len()),
        Ok(MAX_ANSWER_BYTES)
    );
}

#[test]
fn slow_responses_delay_only_their_requester() {
    let (ask_on, held) = std::sync::mpsc::channel::<()>();
    let held = Mutex::new(held);
    let (mut one, two) = answered(move |_| {
        // Until the test is over.
        let _ = held.lock().unwrap().recv();
        Vec::new()
    });
    let asked: Vec<_> =
        (0..2 * QUESTIONS).map(|_| two.peers.ask(1.into(), b"?", Duration::from_millis(50))).collect();
    for asked in asked {
        assert_eq!(asked.wait(), Err(AskError::Late(1.into())));
    }
    assert_eq!(two.send(&one, b"a heartbeat"), Sent::Queued);
    assert_eq!(one.wait_frames(2, 1), ["a heartbeat"]);
    drop(ask_on);
}

/// A server whose connections to a second server, which echoes requests, are relayed one by one.
struct Relayed {
    asking: Server,
    answering: Server,
    listener: TcpListener,
    link: [TcpStream; 2],
}

impl Relayed {
    fn new() -> Relayed {
        let (meets, met) = std::sync::mpsc::channel();
        let mut asking = Server::with(with_a_secret(), myself(1), PeerStatus::Member);
        let answering = Server::asking(with_a_secret(), myself(2), Arc::new(Meeting(meets)));
        answering.peers.answer_with(Arc::new(|question| question.to_vec()));
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        answering.peers.set_targets(vec![asking.target()]);
        asking.peers.set_targets(vec![target(2, listener.local_addr().unwrap())]);
        let link = relay(&listener, answering.address(), u64::MAX);
        asking.wait_up(2);
        // The link stays idle. After a late acknowledgement it would open a connection, as a request does.
        assert_eq!(met.recv_timeout(TEST_TIMEOUT), Ok(1.into()));
        Relayed { asking, answering, listener, link }
    }

    /// Makes a request that must open a connection, and returns the sockets of its relay.
    fn ask_on_a_new_connection(&self) -> [TcpStream; 2] {
        let asked = self.asking.peers.ask(2.into(), b"new", SOON);
        let sockets = relay(&self.listener, self.answering.address(), u64::MAX);
        assert_eq!(asked.wait(), Ok(b"new".to_vec()));
        sockets
    }
}

#[test]
fn a_connection_carries_further_requests_and_is_replaced_once_it_is_closed() {
    let servers = Relayed::new();
    let [first, _] = servers.ask_on_a_new_connection();
    for question in [&b"second"[..], b"", b"fourth"] {
        assert_eq!(servers.asking.peers.ask(2.into(), question, SOON).wait(), Ok(question.to_vec()));
    }
    first.shutdown(Shutdown::Both).unwrap();
    servers.ask_on_a_new_connection();
}

#[test]
fn a_kept_connection_is_not_served_after_its_server_has_lost_the_link() {
    let servers = Relayed::new();
    let _kept = servers.ask_on_a_new_connection();
    // The relay does not pass on the close, so the asking server keeps its link and its connection.
    servers.answering.peers.set_targets(Vec::new());
    wait_closed(servers.link[1].try_clone().unwrap());
    let answer = servers.asking.peers.ask(2.into(), b"?", Duration::from_millis(300)).wait();
    assert_eq!(answer, Err(AskError::Late(2.into())));
}

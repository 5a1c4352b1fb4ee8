//! Requests between servers, and their responses.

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
    let older = PeerSettings { versions: Versions { oldest: 1, newest: 3 }, ..PeerSettings::default() };
    let (old, mut two) = (Server::with(older, myself(1), PeerStatus::Member), Server::new(2));
    assert_eq!(two.peers.ask(1.into(), b"?", SOON).wait(), Err(AskError::NotConnected(1.into())));
    two.peers.set_targets(vec![old.target()]);
    two.wait_up(1);
    assert_eq!(two.peers.ask(1.into(), b"?", SOON).wait(), Err(AskError::Older(1.into())));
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

//! Tests of consensus between a few nodes, without network or disk I/O.

mod elections;
mod flow;
mod followers;

use super::*;
use MessageType::{MsgAppend, MsgAppendResponse, MsgHeartbeat, MsgHeartbeatResponse};

fn alone() -> Nodes {
    Nodes { voters: vec![NodeId(1)], learners: vec![] }
}

fn of(voters: &[u64]) -> Nodes {
    Nodes { voters: node_ids(voters), learners: vec![] }
}

/// Delivers messages between `nodes` until none remain. Every round is immediately durable and applied. Messages to
/// other nodes are dropped.
fn exchange(nodes: &mut [Replicator]) {
    exchange_with(nodes, None);
}

/// Like `exchange`, but nothing becomes durable on the node `stuck`. Returns the number of entries sent to that node.
fn exchange_with(nodes: &mut [Replicator], stuck: Option<NodeId>) -> usize {
    exchange_through(nodes, stuck, |_| true)
}

/// Like `exchange_with`, but delivers only the messages that `passes` accepts.
fn exchange_through(
    nodes: &mut [Replicator],
    stuck: Option<NodeId>,
    mut passes: impl FnMut(&mut Message) -> bool,
) -> usize {
    let (mut is_busy, mut sent) = (true, 0);
    while std::mem::take(&mut is_busy) {
        for at in 0..nodes.len() {
            while let Some(mut output) = nodes[at].poll() {
                is_busy = true;
                if Some(nodes[at].node_id()) == stuck {
                    sent += output.append.len();
                    output.persisted_messages.clear();
                } else {
                    nodes[at].persisted(output.number);
                }
                for entry in &output.committed {
                    if entry.kind == EntryKind::Membership {
                        nodes[at].apply_membership(entry).unwrap();
                    }
                    nodes[at].applied(entry.index);
                }
                for mut message in output.messages.into_iter().chain(output.persisted_messages) {
                    if passes(&mut message.0)
                        && let Some(to) = nodes.iter_mut().find(|node| node.node_id() == message.to())
                    {
                        to.receive(message).unwrap();
                    }
                }
            }
        }
    }
    sent
}

/// Returns `voters` voters, with the first as leader.
fn led_by_first(voters: u64) -> Vec<Replicator> {
    let ids: Vec<u64> = (1..=voters).collect();
    let new = |&id| Replicator::new(Settings::new(NodeId(id)), Recovered::default(), &of(&ids)).unwrap();
    let mut nodes: Vec<Replicator> = ids.iter().map(new).collect();
    nodes[0].campaign();
    exchange(&mut nodes);
    assert!(nodes[0].has_committed_in_term());
    nodes
}

fn write(leader: &mut Replicator) -> LogIndex {
    leader.propose(vec![Bytes::from_static(b"x")]).unwrap().1
}

#[test]
fn commit_is_broadcast_and_only_older_releases_respond() {
    for has_older in [false, true] {
        let mut nodes = led_by_first(3);
        let index = write(&mut nodes[0]);
        let mut seen = Vec::new();
        exchange_through(&mut nodes, None, |message| {
            seen.push((message.to, message.get_msg_type(), message.entries.len()));
            if has_older {
                // Simulates an older release, which ignores the context.
                message.context.clear();
            }
            true
        });
        seen.sort_by_key(|&(to, kind, entries)| (to, kind as u8, entries));
        let mut expected = vec![(1, MsgAppendResponse, 0); if has_older { 4 } else { 2 }];
        expected.extend([2, 3].iter().flat_map(|&to| [(to, MsgAppend, 0), (to, MsgAppend, 1)]));
        assert_eq!(seen, expected);
        assert!(nodes.iter().all(|node| node.committed() == index));
    }
}

#[test]
fn commit_is_piggybacked_on_outgoing_entries() {
    let mut nodes = led_by_first(3);
    let first = write(&mut nodes[0]);
    let mut response = None;
    exchange_through(&mut nodes, None, |message| {
        let is_answer = message.get_msg_type() == MsgAppendResponse;
        if is_answer {
            response = Some(message.clone());
        }
        !is_answer
    });
    // The append is created before the commit, so it has the old commit index.
    write(&mut nodes[0]);
    nodes[0].receive(PeerMessage(response.unwrap())).unwrap();
    let round = nodes[0].poll().unwrap();
    let told: Vec<_> =
        round.messages.iter().map(|message| (message.0.entries.len(), message.0.commit)).collect();
    assert_eq!(told, [(1, first.0); 2]);
}

#[test]
fn lost_response_is_recovered_after_the_next_heartbeat() {
    let mut nodes = led_by_first(2);
    let index = write(&mut nodes[0]);
    exchange_through(&mut nodes, None, |message| message.get_msg_type() != MsgAppendResponse);
    assert!(nodes[0].committed() < index);
    for _ in 0..Settings::new(NodeId(1)).heartbeat_ticks {
        nodes[0].tick();
    }
    exchange(&mut nodes);
    assert!(nodes.iter().all(|node| node.committed() == index));
}

#[test]
fn commit_notice_gets_a_response_on_a_mismatch() {
    let mut node = led_by_first(2).remove(1);
    let (LogIndex(last), Term(log_term)) = node.last();
    let mut answers_to = |index, term| {
        let mut notice =
            Message { from: 1, to: 2, term, log_term, index, commit: index, ..Default::default() };
        notice.set_msg_type(MsgAppend);
        notice.context = Bytes::from_static(&[1]);
        node.receive(PeerMessage(notice)).unwrap();
        let Some(round) = node.poll() else { return Vec::new() };
        node.persisted(round.number);
        round
            .messages
            .iter()
            .chain(&round.persisted_messages)
            .map(|response| (response.0.reject, response.0.term))
            .collect()
    };
    let term = log_term;
    assert!(answers_to(last, term).is_empty());
    assert_eq!(answers_to(last + 1, term), [(true, term)], "an entry is missing");
    assert!(answers_to(last, term + 1).is_empty());
    assert_eq!(answers_to(last, term), [(false, term + 1)], "the leader is deposed");
}

#[test]
fn pending_snapshot_prevents_campaigns_and_is_applied_when_durable() {
    let mut node = Replicator::new(Settings::new(NodeId(2)), Recovered::default(), &of(&[1, 2])).unwrap();
    let offer = SnapshotOffer {
        index: LogIndex(50),
        term: Term(3),
        voters: vec![NodeId(1), NodeId(2)],
        learners: vec![],
        ticket: Bytes::new(),
    };
    let mut message = Message { to: 2, from: 1, term: 3, ..Default::default() };
    message.set_msg_type(MessageType::MsgSnapshot);
    message.set_snapshot(message::snapshot(&offer));
    node.receive(PeerMessage(message)).unwrap();
    let output = node.poll().unwrap();
    assert_eq!(output.install, Some((LogIndex(50), Term(3))));
    // The leader fails, or transfers leadership to this node, before the snapshot is durable.
    let mut take_over = Message { to: 2, from: 1, term: 3, ..Default::default() };
    take_over.set_msg_type(MessageType::MsgTimeoutNow);
    node.receive(PeerMessage(take_over)).unwrap();
    node.leader_exited();
    node.campaign();
    (0..100).for_each(|_| node.tick());
    assert_eq!(node.term(), Term(3));
    node.persisted(output.number);
    assert_eq!(node.node.raft.raft_log.applied(), 50);
    node.campaign();
    let asked: Vec<NodeId> = std::iter::from_fn(|| node.poll())
        .flat_map(|output| output.messages.into_iter().chain(output.persisted_messages))
        .filter(|message| message.0.get_msg_type() == MessageType::MsgRequestPreVote)
        .map(|message| message.to())
        .collect();
    assert_eq!(asked, [NodeId(1)]);
}

#[test]
fn replication_resumes_after_a_lost_snapshot_response() {
    let membership = Nodes { voters: vec![NodeId(1)], learners: vec![NodeId(2)] };
    let new = |id| {
        let settings = Settings { keep_bytes: 0, ..Settings::new(NodeId(id)) };
        Replicator::new(settings, Recovered::default(), &membership).unwrap()
    };
    let (mut leader, mut learner) = (new(1), new(2));
    let (leader, learner) = (&mut leader, &mut learner);
    let send = |leader: &mut Replicator, learner: &mut Replicator, answers: bool| {
        for _ in 0..50 {
            leader.tick();
            while let Some(output) = leader.poll() {
                leader.persisted(output.number);
                output.committed.iter().for_each(|entry| leader.applied(entry.index));
                for message in output.messages.into_iter().chain(output.persisted_messages) {
                    learner.receive(message).unwrap();
                }
            }
            while let Some(output) = learner.poll() {
                learner.persisted(output.number);
                for message in output.messages.into_iter().chain(output.persisted_messages) {
                    let is_answer = message.0.get_msg_type() == MessageType::MsgAppendResponse;
                    if answers || !is_answer {
                        leader.receive(message).unwrap();
                    }
                }
            }
        }
    };
    leader.campaign();
    // The response is lost.
    settle(leader);
    let (term, index) = leader.propose(vec![Bytes::from_static(b"x")]).unwrap();
    settle(leader);
    leader.applied(index);
    let (voters, learners) = (vec![NodeId(1)], vec![NodeId(2)]);
    leader.offer_snapshot(SnapshotOffer { index, term, voters, learners, ticket: Bytes::new() });
    send(leader, learner, false);
    assert_eq!(learner.node.raft.raft_log.applied(), index.0);
    send(leader, learner, true);
    assert!(leader.progress()[0].in_snapshot);
    leader.has_applied(NodeId(2), LogIndex(index.0 - 1));
    assert!(leader.progress()[0].in_snapshot, "not this one");
    leader.has_applied(NodeId(2), index);
    send(leader, learner, true);
    assert_eq!(leader.progress()[0].matched, index);
}

#[test]
fn removed_leader_steps_down() {
    let mut nodes: Vec<Replicator> = (1..=2)
        .map(|id| Replicator::new(Settings::new(NodeId(id)), Recovered::default(), &of(&[1, 2])).unwrap())
        .collect();
    nodes[0].campaign();
    exchange(&mut nodes);
    assert!(nodes[0].may_propose());
    let change = MembershipEntry { step: Step::Remove, node: NodeId(1), context: Bytes::new() };
    nodes[0].propose_membership(&change).unwrap();
    exchange(&mut nodes);
    assert_eq!(nodes[0].membership().voters, [NodeId(2)]);
    assert!(!nodes[0].is_leader(), "a removed leader steps down");
    nodes[1].leader_exited();
    nodes[1].campaign();
    exchange(&mut nodes);
    assert!(nodes[1].may_propose());
}

#[test]
fn leader_that_contradicts_committed_entries_is_rejected() {
    let entries =
        (1..=3).map(|index| LogEntry { term: Term(1), index: LogIndex(index), ..Default::default() });
    let hard_state = HardState { term: 1, vote: NodeId::NONE, commit: 3 };
    let recovered = Recovered { hard_state, entries: entries.collect(), ..Default::default() };
    let mut node = Replicator::new(Settings::new(NodeId(1)), recovered, &of(&[1, 2])).unwrap();
    let mut append = Message { from: 2, to: 1, term: 2, index: 2, log_term: 1, ..Default::default() };
    append.set_msg_type(MessageType::MsgAppend);
    assert_eq!(node.receive(PeerMessage(append.clone())), Ok(()));
    append.entries.push(Entry { index: 3, term: 2, ..Default::default() });
    let contradicted = HistoryError::Diverged { index: LogIndex(3), ours: Term(1), theirs: Term(2) };
    assert_eq!(node.receive(PeerMessage(append.clone())), Err(contradicted));
    // Messages from an earlier term are ignored.
    append.term = 1;
    assert_eq!(node.receive(PeerMessage(append)), Ok(()));
}

#[test]
fn response_beyond_the_leaders_log_is_ignored() {
    let mut nodes: Vec<Replicator> = (1..=2)
        .map(|id| Replicator::new(Settings::new(NodeId(id)), Recovered::default(), &of(&[1, 2])).unwrap())
        .collect();
    nodes[0].campaign();
    exchange(&mut nodes);
    let last = nodes[0].last().0;
    let mut response =
        Message { from: 2, to: 1, term: nodes[0].term().0, index: last.0 + 5, ..Default::default() };
    response.set_msg_type(MessageType::MsgAppendResponse);
    nodes[0].receive(PeerMessage(response)).unwrap();
    assert_eq!(nodes[0].progress()[0].matched, last);
}

fn kinds(messages: &[PeerMessage]) -> Vec<MessageType> {
    messages.iter().map(|message| message.0.get_msg_type()).collect()
}

#[test]
fn sole_voter_sends_nothing_before_its_term_is_durable() {
    let membership = Nodes { voters: vec![NodeId(1)], learners: vec![NodeId(2)] };
    let mut leader = Replicator::new(Settings::new(NodeId(1)), Recovered::default(), &membership).unwrap();
    leader.campaign();
    assert!(leader.is_leader());
    let term = leader.poll().unwrap();
    assert_eq!(term.hard_state.unwrap().term, 1);
    assert_eq!((kinds(&term.messages), kinds(&term.persisted_messages)), (vec![], vec![MsgAppend]));
    // Later entries are held back too.
    leader.send_heartbeats();
    let next = leader.poll().unwrap();
    assert_eq!((kinds(&next.messages), kinds(&next.persisted_messages)), (vec![], vec![MsgHeartbeat]));
    leader.persisted(term.number);
    // Entries of a durable term need not wait.
    settle(&mut leader);
    let mut response = Message { from: 2, to: 1, term: 1, index: 1, ..Default::default() };
    response.set_msg_type(MessageType::MsgAppendResponse);
    leader.receive(PeerMessage(response)).unwrap();
    settle(&mut leader);
    leader.propose(vec![Bytes::from_static(b"x")]).unwrap();
    let write = leader.poll().unwrap();
    assert!(write.must_sync);
    assert_eq!((kinds(&write.messages), kinds(&write.persisted_messages)), (vec![MsgAppend], vec![]));
}

#[test]
fn a_sole_voter_stands_for_election_when_its_log_is_durable() {
    let mut node = Replicator::new(Settings::new(NodeId(1)), Recovered::default(), &alone()).unwrap();
    let mut append = Message { from: 2, to: 1, term: 1, ..Default::default() };
    append.set_msg_type(MessageType::MsgAppend);
    append.entries.push(Entry { index: 1, term: 1, ..Default::default() });
    node.receive(PeerMessage(append)).unwrap();
    let round = node.poll().unwrap();
    node.campaign();
    (0..100).for_each(|_| node.tick());
    assert!(!node.is_leader());
    node.persisted(round.number);
    node.campaign();
    assert!(node.is_leader());
}

#[test]
fn a_heartbeat_is_answered_while_entries_wait_for_the_disk_but_not_a_new_term() {
    let mut node = Replicator::new(Settings::new(NodeId(2)), Recovered::default(), &of(&[1, 2])).unwrap();
    let message = |kind| {
        let mut message = Message { from: 1, to: 2, term: 1, ..Default::default() };
        message.set_msg_type(kind);
        message
    };
    node.receive(PeerMessage(message(MsgHeartbeat))).unwrap();
    let term = node.poll().unwrap();
    assert_eq!((term.messages.len(), kinds(&term.persisted_messages)), (0, vec![MsgHeartbeatResponse]));
    node.persisted(term.number);
    let mut append = message(MsgAppend);
    append.entries.push(Entry { index: 1, term: 1, ..Default::default() });
    append.commit = 1;
    node.receive(PeerMessage(append)).unwrap();
    node.receive(PeerMessage(message(MsgHeartbeat))).unwrap();
    let write = node.poll().unwrap();
    assert_eq!(kinds(&write.messages), [MsgHeartbeatResponse]);
    assert_eq!(write.messages[0].0.commit, 0, "its disk has nothing yet");
    assert_eq!(kinds(&write.persisted_messages), [MsgAppendResponse]);
}

#[test]
fn votes_that_take_longer_than_an_election_are_waited_for_the_next_time() {
    let mut nodes: Vec<Replicator> = (1..=2)
        .map(|id| Replicator::new(Settings::new(NodeId(id)), Recovered::default(), &of(&[1, 2])).unwrap())
        .collect();
    // Each message is delayed by 1.2 s. No other node campaigns.
    const DELAY_TICKS: u64 = 24;
    let mut on_their_way = std::collections::VecDeque::new();
    let mut is_over = false;
    for tick in 0..1_000 {
        nodes[0].tick();
        while let Some((_, message)) = on_their_way.pop_front_if(|(due, _)| *due <= tick) {
            let message: PeerMessage = message;
            nodes[message.to().0 as usize - 1].receive(message).unwrap();
        }
        for node in &mut nodes {
            while let Some(output) = node.poll() {
                node.persisted(output.number);
                let messages = output.messages.into_iter().chain(output.persisted_messages);
                on_their_way.extend(messages.map(|message| (tick + DELAY_TICKS, message)));
            }
        }
        is_over |= nodes[0].has_committed_in_term();
        assert!(!is_over || nodes[0].is_leader(), "it stays");
    }
    assert!(is_over);
}

#[test]
fn first_node_to_time_out_becomes_leader() {
    for seed in 0..20 {
        let new = |id| {
            let settings = Settings { seed, ..Settings::new(NodeId(id)) };
            Replicator::new(settings, Recovered::default(), &of(&[1, 2, 3])).unwrap()
        };
        let mut nodes = [new(1), new(2), new(3)];
        nodes[0].campaign();
        exchange(&mut nodes);
        assert!(nodes[0].is_leader());
        let left = &mut nodes[1..];
        let mut ticks = 0;
        while !left.iter().any(Replicator::is_leader) {
            ticks += 1;
            for at in 0..left.len() {
                left[at].tick();
                exchange(left);
            }
        }
        assert!(ticks < 2 * Settings::new(NodeId(1)).election_ticks, "{ticks} ticks with seed {seed}");
    }
}

#[test]
fn simultaneous_campaigns_elect_one_leader() {
    let mut nodes = led_by_first(3).split_off(1);
    let term = nodes[0].term();
    for node in &mut nodes {
        node.leader_exited();
        node.campaign();
    }
    exchange(&mut nodes);
    assert!(nodes.iter().any(Replicator::is_leader));
    assert_eq!(nodes[0].term().0, term.0 + 1);
}

#[test]
fn entries_sent_to_a_follower_with_a_stalled_disk_are_bounded() {
    let mut nodes: Vec<Replicator> = (1..=3)
        .map(|id| Replicator::new(Settings::new(NodeId(id)), Recovered::default(), &of(&[1, 2, 3])).unwrap())
        .collect();
    nodes[0].campaign();
    exchange(&mut nodes);
    nodes[2].settings.backlog_bytes = 100_000;
    let mut sent_in = |ticks: usize| -> usize {
        (0..ticks)
            .map(|_| {
                nodes[0].propose(vec![Bytes::from_static(b"x")]).unwrap();
                nodes.iter_mut().for_each(Replicator::tick);
                exchange_with(&mut nodes, Some(NodeId(3)))
            })
            .sum()
    };
    assert!(sent_in(1_000) > 0);
    assert_eq!(sent_in(1_000), 0);
}

/// Runs until nothing is left to do, making every round durable at once.
fn settle(replicator: &mut Replicator) -> (Vec<LogEntry>, Vec<LogEntry>, HardState) {
    let (mut appended, mut committed, mut hard_state) = (vec![], vec![], HardState::default());
    while let Some(output) = replicator.poll() {
        appended.extend(output.append);
        hard_state = output.hard_state.unwrap_or(hard_state);
        committed.extend(output.committed);
        replicator.persisted(output.number);
    }
    (appended, committed, hard_state)
}

#[test]
fn nothing_commits_before_it_is_durable() {
    let mut replicator = Replicator::new(Settings::new(NodeId(1)), Recovered::default(), &alone()).unwrap();
    replicator.campaign();
    settle(&mut replicator);
    let (term, index) = replicator.propose(vec![Bytes::from_static(b"x")]).unwrap();
    let output = replicator.poll().unwrap();
    assert_eq!((output.append.len(), output.must_sync), (1, true));
    assert_eq!(output.append[0].index, index);
    assert!(output.committed.is_empty());
    assert!(replicator.poll().is_none());
    replicator.persisted(output.number);
    let (_, committed, _) = settle(&mut replicator);
    assert_eq!(committed, [LogEntry { term, index, data: Bytes::from_static(b"x"), ..Default::default() }]);
}

#[test]
fn a_restart_hands_out_every_entry_after_the_snapshot_in_a_newer_term() {
    let mut first = Replicator::new(Settings::new(NodeId(1)), Recovered::default(), &alone()).unwrap();
    first.campaign();
    let (mut entries, _, _) = settle(&mut first);
    first.propose(vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")]).unwrap();
    let (more, _, hard_state) = settle(&mut first);
    entries.extend(more);
    let old_term = first.term();

    // The last hard state may trail the log. Entries that were durable then can still be committed now.
    let hard_state = HardState { commit: 1, ..hard_state };
    let recovered = Recovered { applied: (0, 0), hard_state, entries };
    let mut second = Replicator::new(Settings::new(NodeId(1)), recovered, &alone()).unwrap();
    second.campaign();
    let (_, committed, _) = settle(&mut second);
    assert!(second.term() > old_term);
    let data: Vec<_> = committed.iter().map(|e| &e.data[..]).collect();
    assert_eq!(data, [&b""[..], b"a", b"b", b""]);
}

#[test]
fn recovery_continues_from_a_snapshot() {
    let recovered = Recovered {
        applied: (10, 3),
        hard_state: HardState { term: 3, vote: NodeId(1), commit: 9 },
        entries: vec![LogEntry {
            term: Term(3),
            index: LogIndex(11),
            data: Bytes::from_static(b"k"),
            ..Default::default()
        }],
    };
    let mut replicator = Replicator::new(Settings::new(NodeId(1)), recovered, &alone()).unwrap();
    replicator.campaign();
    let (_, committed, _) = settle(&mut replicator);
    let indexes: Vec<_> = committed.iter().map(|e| e.index.0).collect();
    assert_eq!(indexes, [11, 12]);
    replicator.applied(LogIndex(12));
    replicator.propose(vec![Bytes::from_static(b"z")]).unwrap();
    assert_eq!(settle(&mut replicator).1[0].index, LogIndex(13));
}

#[test]
fn the_commit_index_alone_is_no_work_for_the_disk() {
    let mut replicator = Replicator::new(Settings::new(NodeId(1)), Recovered::default(), &alone()).unwrap();
    replicator.campaign();
    settle(&mut replicator);
    replicator.propose(vec![Bytes::from_static(b"a")]).unwrap();
    let write = replicator.poll().unwrap();
    assert!(write.needs_disk());
    replicator.persisted(write.number);
    let commit = replicator.poll().unwrap();
    assert_eq!((commit.committed.len(), commit.needs_disk()), (1, false));
    replicator.persisted(commit.number);
    // It is written with the next entries.
    replicator.propose(vec![Bytes::from_static(b"b")]).unwrap();
    let next = replicator.poll().unwrap();
    assert_eq!(next.hard_state.unwrap().commit, commit.committed[0].index.0);
}

#[test]
fn a_log_that_does_not_continue_its_snapshot_is_refused() {
    let entry = LogEntry { term: Term(3), index: LogIndex(12), ..Default::default() };
    let recovered = Recovered { applied: (10, 3), entries: vec![entry], ..Default::default() };
    let Err(error) = Replicator::new(Settings::new(NodeId(1)), recovered, &alone()) else {
        panic!("must be refused")
    };
    assert!(error.to_string().contains("11"), "{error}");

    let hard_state = HardState { term: 3, vote: NodeId(1), commit: 20 };
    let recovered = Recovered { applied: (10, 3), hard_state, entries: vec![] };
    assert!(Replicator::new(Settings::new(NodeId(1)), recovered, &alone()).is_err());
}

/// Returns a node with an empty log.
fn fresh(id: u64, membership: &Nodes) -> Replicator {
    Replicator::new(Settings::new(NodeId(id)), Recovered::default(), membership).unwrap()
}

/// Returns a message without payload.
fn bare(kind: MessageType, from: u64, to: u64, term: u64) -> Message {
    Message { msg_type: kind, from, to, term, ..Default::default() }
}

/// Returns a node's outgoing messages, making every round durable.
fn outgoing_messages(node: &mut Replicator) -> Vec<PeerMessage> {
    let mut messages = Vec::new();
    while let Some(output) = node.poll() {
        node.persisted(output.number);
        messages.extend(output.messages.into_iter().chain(output.persisted_messages));
    }
    messages
}

#[test]
fn every_kind_of_write_needs_the_disk() {
    let nothing = Output::default;
    assert!(Output { must_sync: true, ..nothing() }.needs_disk());
    assert!(Output { append: vec![LogEntry::default()], ..nothing() }.needs_disk());
    assert!(Output { hard_state: Some(HardState::default()), ..nothing() }.needs_disk());
    assert!(Output { install: Some((LogIndex(1), Term(1))), ..nothing() }.needs_disk());
}

#[test]
fn a_round_has_sixteen_megabytes_to_apply_at_most() {
    let mut node = led_by_first(1).remove(0);
    let (_, first) = node.propose(vec![Bytes::from(vec![0; 6 << 20]); 3]).unwrap();
    let write = node.poll().unwrap();
    assert_eq!(node.durable().0, first.0 - 1);
    node.persisted(write.number);
    assert_eq!(node.durable().0, first.0 + 2);
    assert_eq!([(); 2].map(|()| node.poll().unwrap().committed.len()), [2, 1]);
}

#[test]
fn a_node_is_alone_without_other_voters_and_without_learners() {
    assert!(fresh(1, &alone()).is_alone());
    assert!(!fresh(2, &alone()).is_alone());
    assert!(!fresh(1, &of(&[1, 2])).is_alone());
    assert!(!fresh(1, &Nodes { learners: vec![NodeId(2)], ..alone() }).is_alone());
}

#[test]
fn a_change_of_the_membership_leaves_the_leader_in_place_and_is_known_everywhere() {
    let mut nodes = led_by_first(3);
    let change = MembershipEntry { step: Step::AddLearner, node: NodeId(3), context: Bytes::new() };
    assert_eq!(nodes[1].propose_membership(&change), Err(ProposeError::NotLeader));
    nodes[0].propose_membership(&change).unwrap();
    exchange(&mut nodes);
    for node in &nodes {
        assert_eq!(node.membership(), Nodes { learners: vec![NodeId(3)], ..of(&[1, 2]) });
        assert_eq!(node.leader(), Some(NodeId(1)));
    }
}

#[test]
fn leadership_is_confirmed_by_a_majority_and_only_to_the_leader() {
    let mut nodes = led_by_first(2);
    assert!(!nodes[1].has_committed_in_term());
    nodes[1].confirm_leadership(6);
    assert!(nodes[1].poll().is_none());
    nodes[0].confirm_leadership(7);
    let asking = nodes[0].poll().unwrap();
    assert_eq!(asking.confirmed, []);
    asking.messages.into_iter().for_each(|message| nodes[1].receive(message).unwrap());
    outgoing_messages(&mut nodes[1]).into_iter().for_each(|message| nodes[0].receive(message).unwrap());
    assert_eq!(nodes[0].poll().unwrap().confirmed, [(7, nodes[0].committed())]);
}

#[test]
fn heartbeat_detects_lost_acknowledged_entries() {
    let mut node = led_by_first(2).remove(1);
    let (last, Term(term)) = node.last();
    let mut hears =
        |kind, term, commit| node.receive(PeerMessage(Message { commit, ..bare(kind, 1, 2, term) }));
    assert_eq!(hears(MsgHeartbeat, term, last.0), Ok(()));
    let lost = LostLog { acknowledged: LogIndex(last.0 + 1), last };
    assert_eq!(hears(MsgHeartbeat, term, last.0 + 1), Err(lost.into()));
    assert_eq!(
        hears(MsgAppend, term + 1, last.0 + 1),
        Ok(()),
        "an append's commit index may exceed the local log"
    );
    assert_eq!(hears(MsgHeartbeat, term, last.0 + 1), Ok(()), "that leader's entries may have been replaced");
}

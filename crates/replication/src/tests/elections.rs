//! Tests of when a node campaigns and when a leader steps down.

use super::*;
use MessageType::{MsgRequestPreVote, MsgTimeoutNow};

const ELECTION_TICKS: usize = 8;

/// Returns the number of ticks until an isolated node requests pre-votes.
fn ticks_until_pre_vote(node: &mut Replicator) -> usize {
    let asks = |_: &usize| {
        node.tick();
        kinds(&outgoing_messages(node)).contains(&MsgRequestPreVote)
    };
    (1..1_000).find(asks).expect("no pre-vote request")
}

/// Lengthens the election tick to two ticks.
fn slow_down(node: &mut Replicator) {
    let since = node.ticks();
    (0..ELECTION_TICKS).for_each(|_| _ = node.timing.tick(ELECTION_TICKS));
    node.record_round_trip(since);
    assert_eq!(node.election_tick(), 2);
}

/// The simulator's recorded seeds reproduce their runs only while these timeouts are unchanged.
#[test]
fn timeouts_follow_from_seed_node_and_term() {
    let timeout = |seed, id, term| {
        let settings = Settings { seed, election_ticks: 1_000_003, ..Settings::new(NodeId(id)) };
        let recovered =
            Recovered { hard_state: HardState { term, ..Default::default() }, ..Default::default() };
        Replicator::new(settings, recovered, &of(&[1, 2])).unwrap().node.raft.randomized_election_timeout()
    };
    let seed = 0x0123_4567_89ab_cdef;
    assert_eq!(
        [timeout(seed, 1, 1), timeout(seed, 2, 1), timeout(seed, 1, 2), timeout(7, 1, 1)],
        [1_202_656, 1_965_117, 1_745_929, 1_965_145]
    );
}

#[test]
fn a_change_of_role_leaves_the_timeout_to_the_seed() {
    const TICKS: usize = 1_000;
    let new = |recovered| {
        let settings = Settings { election_ticks: TICKS, ..Settings::new(NodeId(1)) };
        Replicator::new(settings, recovered, &alone()).unwrap()
    };
    let changes: [fn(&mut Replicator); 5] = [
        Replicator::campaign,
        Replicator::leader_exited,
        |node| {
            while !node.is_leader() {
                node.tick();
            }
        },
        |node| node.receive(PeerMessage(bare(MsgHeartbeat, 2, 1, 5))).unwrap(),
        |node| {
            node.campaign();
            for (step, id) in [(Step::AddVoter, 2), (Step::Remove, 1)] {
                let data = MembershipEntry { step, node: NodeId(id), context: Bytes::new() }.encode();
                node.apply_membership(&LogEntry { data, ..Default::default() }).unwrap();
            }
        },
    ];
    for (at, change) in changes.into_iter().enumerate() {
        let mut node = new(Recovered::default());
        change(&mut node);
        let hard_state = HardState { term: node.term().0, ..Default::default() };
        let restarted = new(Recovered { hard_state, ..Default::default() });
        let [timeout, expected] = [node, restarted].map(|node| node.node.raft.randomized_election_timeout());
        assert_eq!(timeout, expected, "change {at}");
    }
}

#[test]
fn elections_are_slower_where_the_disk_is_slow() {
    let mut node = fresh(2, &of(&[1, 2]));
    node.receive(PeerMessage(bare(MessageType::MsgRequestVote, 1, 2, 1))).unwrap();
    let vote = node.poll().unwrap();
    (0..3 * ELECTION_TICKS).for_each(|_| node.tick());
    node.persisted(vote.number);
    assert_eq!(node.election_tick(), 6, "a vote takes two fsyncs");
}

#[test]
fn elections_are_slower_where_answers_take_long() {
    let (mut near, mut far) = (fresh(1, &of(&[1, 2])), fresh(1, &of(&[1, 2])));
    slow_down(&mut far);
    let ticks = ticks_until_pre_vote(&mut near);
    assert!((ELECTION_TICKS..2 * ELECTION_TICKS).contains(&ticks), "{ticks}");
    assert_eq!(near.ticks(), ticks as u64);
    assert_eq!(ticks_until_pre_vote(&mut far), 2 * ticks);
}

#[test]
fn isolated_leader_steps_down_after_the_extended_timeout_and_keeps_its_heartbeat_rate() {
    for slowness in [1, 2] {
        let mut leader = led_by_first(2).remove(0);
        if slowness == 2 {
            slow_down(&mut leader);
        }
        let mut beats = 0;
        let has_given_up = |_: &usize| {
            leader.tick();
            beats +=
                kinds(&outgoing_messages(&mut leader)).iter().filter(|&&kind| kind == MsgHeartbeat).count();
            !leader.is_leader()
        };
        // During the first timeout the follower still counts as active.
        let ticks = (1..1_000).find(has_given_up).unwrap();
        assert!((2 * ELECTION_TICKS - 2..=2 * ELECTION_TICKS).contains(&(ticks / slowness)), "{ticks}");
        assert_eq!(beats, (ticks - 1) / 2);
    }
}

#[test]
fn a_vote_is_written_and_synced_before_it_is_sent() {
    let mut node = fresh(2, &of(&[1, 2, 3]));
    node.receive(PeerMessage(bare(MessageType::MsgRequestVote, 1, 2, 1))).unwrap();
    let vote = node.poll().unwrap();
    assert_eq!(
        (vote.hard_state, vote.must_sync),
        (Some(HardState { term: 1, vote: NodeId(1), commit: 0 }), true)
    );
    assert_eq!(kinds(&vote.messages), []);
    assert_eq!(kinds(&vote.persisted_messages), [MessageType::MsgRequestVoteResponse]);
}

#[test]
fn term_recovered_from_the_last_entry_is_synced_before_use() {
    for (written, must_be_written) in [(1, true), (2, false)] {
        let hard_state = HardState { term: written, vote: NodeId(3), commit: 0 };
        let entries = vec![LogEntry { term: Term(2), index: LogIndex(1), ..Default::default() }];
        let recovered = Recovered { hard_state, entries, ..Default::default() };
        let mut node = Replicator::new(Settings::new(NodeId(2)), recovered, &of(&[1, 2, 3])).unwrap();
        node.receive(PeerMessage(bare(MsgHeartbeat, 1, 2, 2))).unwrap();
        let round = node.poll().unwrap();
        let term = must_be_written.then_some(HardState { term: 2, ..Default::default() });
        assert_eq!((round.hard_state, round.must_sync), (term, must_be_written));
        let answers = if must_be_written { round.persisted_messages } else { round.messages };
        assert_eq!(kinds(&answers), [MsgHeartbeatResponse]);
    }
}

#[test]
fn only_the_time_since_a_node_asked_for_votes_makes_its_elections_slower() {
    let mut node = fresh(1, &of(&[1, 2]));
    node.campaign();
    outgoing_messages(&mut node);
    node.receive(PeerMessage(bare(MessageType::MsgRequestPreVoteResponse, 2, 1, 1))).unwrap();
    (0..100).for_each(|_| _ = node.timing.tick(ELECTION_TICKS));
    assert_eq!(kinds(&outgoing_messages(&mut node)), [MessageType::MsgRequestVote]);
    (0..ELECTION_TICKS).for_each(|_| _ = node.timing.tick(ELECTION_TICKS));
    node.receive(PeerMessage(bare(MessageType::MsgRequestVoteResponse, 2, 1, 1))).unwrap();
    assert_eq!(node.election_tick(), 2);
}

#[test]
fn election_timer_pauses_until_a_vote_is_durable() {
    let mut node = fresh(2, &of(&[1, 2, 3]));
    node.receive(PeerMessage(bare(MessageType::MsgRequestVote, 1, 2, 1))).unwrap();
    let vote = node.poll().unwrap();
    (0..100).for_each(|_| node.tick());
    node.persisted(vote.number - 1);
    assert!(node.poll().is_none() && !node.is_persisted());
    node.persisted(vote.number);
    assert!(node.is_persisted());
    assert!(ticks_until_pre_vote(&mut node) >= ELECTION_TICKS);
}

#[test]
fn pre_vote_does_not_wait_for_the_disk() {
    let mut node = fresh(1, &of(&[1, 2]));
    node.campaign();
    assert_eq!(kinds(&node.poll().unwrap().messages), [MsgRequestPreVote]);
}

#[test]
fn a_leader_that_hands_over_takes_no_proposals_and_the_other_one_leads_at_once() {
    let mut nodes = led_by_first(3);
    assert!(!nodes[1].may_propose());
    assert_eq!(nodes[1].propose(vec![Bytes::new()]), Err(ProposeError::NotLeader));
    nodes[0].transfer_leadership(NodeId(2));
    assert!(!nodes[0].may_propose());
    assert_eq!(nodes[0].propose(vec![Bytes::new()]), Err(ProposeError::Dropped));
    exchange(&mut nodes);
    assert!(nodes.iter().all(|node| node.leader() == Some(NodeId(2))));
}

#[test]
fn a_sole_voter_does_not_take_over_before_its_log_is_durable() {
    let mut node = fresh(1, &alone());
    let mut append = bare(MsgAppend, 2, 1, 1);
    append.entries.push(Entry { index: 1, term: 1, ..Default::default() });
    node.receive(PeerMessage(append)).unwrap();
    node.receive(PeerMessage(bare(MsgTimeoutNow, 2, 1, 1))).unwrap();
    assert_eq!(node.leader(), Some(NodeId(2)));
    node.leader_exited();
    assert_eq!(node.leader(), None);
}

#[test]
fn a_new_leader_has_committed_nothing_in_its_term() {
    let mut nodes = [1, 2].map(|id| fresh(id, &of(&[1, 2])));
    nodes[0].campaign();
    exchange_through(&mut nodes, None, |message| message.get_msg_type() != MsgAppend);
    assert!(nodes[0].is_leader() && !nodes[0].has_committed_in_term());
}

/// Returns node 2 of three after a leader failure, and the number of ticks until it would campaign.
fn without_leader() -> (Replicator, usize) {
    let [node, mut twin] = [(); 2].map(|()| {
        let mut node = led_by_first(3).remove(1);
        node.leader_exited();
        node
    });
    (node, ticks_until_pre_vote(&mut twin))
}

/// Delivers a pre-vote request from `other`, whose log is either as long as this node's or empty.
fn receive_pre_vote(node: &mut Replicator, other: u64, has_all: bool) {
    let (LogIndex(index), Term(log_term)) = if has_all { node.last() } else { Default::default() };
    let question = Message { index, log_term, ..bare(MsgRequestPreVote, other, 2, node.term().0 + 1) };
    node.receive(PeerMessage(question)).unwrap();
}

#[test]
fn a_node_that_has_promised_its_vote_waits_for_the_other_one_once_in_a_term() {
    let (mut node, timeout) = without_leader();
    for _ in 0..2 {
        (0..3).for_each(|_| node.tick());
        receive_pre_vote(&mut node, 3, true);
    }
    assert_eq!(ticks_until_pre_vote(&mut node), timeout - 3);
}

#[test]
fn a_node_that_has_refused_its_vote_does_not_wait() {
    let (mut node, timeout) = without_leader();
    (0..3).for_each(|_| node.tick());
    receive_pre_vote(&mut node, 3, false);
    assert_eq!(ticks_until_pre_vote(&mut node), timeout - 3);
}

#[test]
fn lower_id_yields_on_simultaneous_pre_votes() {
    for (other, state) in [(1, StateRole::PreCandidate), (3, StateRole::Follower)] {
        let (mut node, _) = without_leader();
        node.campaign();
        receive_pre_vote(&mut node, other, true);
        assert_eq!(node.node.raft.state, state);
    }
}

#[test]
fn a_quiet_tick_sends_nothing() {
    let mut nodes = led_by_first(3);
    let mut quiet_ticks = |node: usize| {
        let is_quiet = |_: &usize| {
            let is_quiet = nodes[node].is_next_tick_quiet();
            nodes[node].tick();
            assert!(outgoing_messages(&mut nodes[node]).is_empty() || !is_quiet);
            is_quiet
        };
        (0..4 * ELECTION_TICKS).filter(is_quiet).count()
    };
    assert_eq!(quiet_ticks(1), ELECTION_TICKS - 1, "until the shortest election timeout");
    assert_eq!(quiet_ticks(0), ELECTION_TICKS, "every other one, until the leader steps down");
}

#[test]
fn a_log_without_its_commit_index_elects_no_leader_among_voters_that_are_two_changes_old() {
    // Nodes 4 and 5 were promoted. Node 1 has both entries without their commit index, and node 2 has neither.
    let promotion = |index, node| LogEntry {
        term: Term(1),
        index: LogIndex(index),
        kind: EntryKind::Membership,
        data: MembershipEntry { step: Step::AddVoter, node: NodeId(node), context: Bytes::new() }.encode(),
    };
    let torn = Recovered { entries: vec![promotion(1, 4), promotion(2, 5)], ..Recovered::default() };
    let start = |(id, log)| Replicator::new(Settings::new(NodeId(id)), log, &of(&[1, 2, 3])).unwrap();
    let mut nodes = [(1, torn), (2, Recovered::default())].map(start);
    assert_eq!(nodes[0].committed(), LogIndex(1), "the last change may be uncommitted");
    for _ in 0..100 {
        nodes.iter_mut().for_each(Replicator::tick);
        exchange(&mut nodes);
        assert!(nodes.iter().all(|node| !node.is_leader()));
    }
}

#[test]
fn an_unapplied_membership_change_prevents_another_and_a_campaign() {
    let add = |node| MembershipEntry { step: Step::AddLearner, node: NodeId(node), context: Bytes::new() };
    let mut leader = led_by_first(3).remove(0);
    [4, 5].into_iter().for_each(|node| leader.propose_membership(&add(node)).unwrap());
    let entries = leader.poll().unwrap().append;
    assert!(entries.iter().map(|entry| entry.kind).eq([EntryKind::Membership, EntryKind::Normal]));

    let hard_state = HardState { term: 1, vote: NodeId(1), commit: 2 };
    let on_disk = Recovered { applied: (1, 1), hard_state, entries };
    let mut node = Replicator::new(Settings::new(NodeId(2)), on_disk, &of(&[1, 2, 3])).unwrap();
    node.campaign();
    assert_eq!(node.node.raft.state, StateRole::Follower);
}

/// Returns the number of ticks for which an isolated node keeps its leader, if its next two fsyncs take this long.
fn ticks_with_leader(node: &mut Replicator, fsync_ticks: [u64; 2]) -> u64 {
    let mut fsync_ticks = fsync_ticks.into_iter();
    let mut rounds = std::collections::VecDeque::new();
    let has_none = |&tick: &u64| {
        node.tick();
        while let Some(output) = node.poll() {
            rounds.push_back((
                output.number,
                tick + if output.must_sync { fsync_ticks.next().unwrap() } else { 0 },
            ));
        }
        while let Some((round, _)) = rounds.pop_front_if(|(_, due)| *due <= tick) {
            node.persisted(round);
        }
        node.leader().is_none()
    };
    (1..1_000).find(has_none).expect("it waits for ever")
}

#[test]
fn a_silence_that_is_shorter_than_an_election_ends_no_term() {
    for (fsync_ticks, expected) in [
        ([0, 0], 8..=17),
        ([10, 10], 42..=52),
        ([40, 40], 192..=202),
        ([60, 60], 192..=202),
        ([40, 0], 46..=57),
    ] {
        for mut node in led_by_first(3) {
            let ticks = ticks_with_leader(&mut node, fsync_ticks);
            assert!(expected.contains(&ticks), "{}, fsyncs of {fsync_ticks:?}: {ticks}", node.node_id());
        }
    }
}

#[test]
fn a_follower_backs_off_only_after_an_election_in_which_it_has_voted() {
    for has_voted in [true, false] {
        let start =
            |id| Replicator::new(Settings::new(NodeId(id)), Recovered::default(), &of(&[1, 2, 3])).unwrap();
        let mut nodes = [1, 2, 3].map(start);
        let update =
            |node: &mut Replicator| node.update_backoff(BackoffLimits { wait: 12, duration: 100 }, || ());
        nodes[0].campaign();
        exchange(&mut nodes);
        while nodes[2].leader().is_some() {
            nodes[2].tick();
            assert_eq!(update(&mut nodes[2]), None);
        }
        nodes[0].transfer_leadership(NodeId(2));
        exchange_through(&mut nodes, None, |message| {
            has_voted || message.to != 3 || message.get_msg_type() != MessageType::MsgRequestVote
        });
        assert_eq!(nodes[2].leader(), Some(NodeId(2)));
        assert_eq!(update(&mut nodes[2]), has_voted.then_some(2));
    }
}

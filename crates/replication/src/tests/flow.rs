//! Tests of slow disks and narrow links.

use super::*;

const LARGE: usize = 100_000;

fn applied(node: &Replicator) -> LogIndex {
    LogIndex(node.node.raft.raft_log.applied)
}

/// Writes `count` entries one at a time while the disk of `stuck` completes nothing.
fn write_with(nodes: &mut [Replicator], stuck: u64, count: usize) -> LogIndex {
    let leader = nodes.iter().position(Replicator::is_leader).unwrap();
    for _ in 0..count {
        write(&mut nodes[leader]);
        exchange_with(nodes, Some(NodeId(stuck)));
    }
    nodes[leader].last().0
}

fn write_large(leader: &mut Replicator) {
    leader.propose(vec![vec![0; LARGE].into()]).unwrap();
}

/// Delivers all messages except the appends to node 3, which are added to `link`.
fn exchange_behind(nodes: &mut [Replicator], link: &mut Vec<Message>) {
    exchange_through(nodes, None, |message| {
        let is_delayed = message.to == 3 && message.get_msg_type() == MessageType::MsgAppend;
        link.extend(is_delayed.then(|| message.clone()));
        !is_delayed
    });
}

/// Brings node 3 up to date over a link on which ten heartbeats overtake each append. Returns the number of entries sent.
fn catch_up_slowly(nodes: &mut [Replicator], mut link: Vec<Message>) -> usize {
    let mut sent = 0;
    for _ in 0..10 {
        for _ in 0..10 {
            nodes[0].send_heartbeats();
            exchange_behind(nodes, &mut link);
        }
        for message in std::mem::take(&mut link) {
            sent += message.entries.len();
            nodes[2].receive(PeerMessage(message)).unwrap();
            exchange_behind(nodes, &mut link);
        }
    }
    assert_eq!(applied(&nodes[2]), nodes[0].last().0);
    sent
}

#[test]
fn every_node_applies_what_a_majority_has_persisted() {
    for stuck in 1..=3 {
        let mut nodes = led_by_first(3);
        let before = nodes[0].last().0;
        let last = write_with(&mut nodes, stuck, 3 * MAX_INFLIGHT_MESSAGES);
        assert!(nodes.iter().all(|node| applied(node) == last));
        let slow = &mut nodes[stuck as usize - 1];
        assert_eq!(slow.durable(), before);
        slow.persisted(u64::MAX);
        assert_eq!(slow.durable(), last);
        assert!(
            std::iter::from_fn(|| slow.poll()).all(|output| output.committed.is_empty()),
            "applied twice"
        );
    }
}

#[test]
fn entries_in_memory_count_for_no_commit() {
    for stuck in 1..=2 {
        let mut nodes = led_by_first(3);
        let before = nodes[0].committed();
        let last = write_with(&mut nodes[..2], stuck, 3 * MAX_INFLIGHT_MESSAGES);
        assert_eq!((nodes[1].last().0, nodes[0].committed(), applied(&nodes[1])), (last, before, before));
    }
}

#[test]
fn a_follower_with_a_stalled_disk_follows_a_new_leader() {
    let mut nodes = led_by_first(3);
    write_with(&mut nodes, 1, 5);
    nodes[0].transfer_leadership(NodeId(2));
    exchange_with(&mut nodes, Some(NodeId(1)));
    assert!(nodes[1].is_leader());
    // One append is lost, too.
    write(&mut nodes[1]);
    exchange(&mut nodes[1..]);
    nodes[1].send_heartbeats();
    assert_eq!(exchange_with(&mut nodes, Some(NodeId(1))), 1);
    let last = write_with(&mut nodes, 1, 3 * MAX_INFLIGHT_MESSAGES);
    assert_eq!(applied(&nodes[0]), last);
}

#[test]
fn a_full_backlog_takes_at_most_one_more_window() {
    let mut nodes = led_by_first(3);
    nodes[2].settings.backlog_bytes = 10 * LARGE;
    let mut taken = 0;
    for _ in 0..3 * MAX_INFLIGHT_MESSAGES {
        write_large(&mut nodes[0]);
        nodes[0].send_heartbeats();
        taken += exchange_with(&mut nodes, Some(NodeId(3)));
    }
    assert!(nodes[2].is_backlog_full() && taken <= 10 + MAX_INFLIGHT_MESSAGES, "{taken}");
    assert_eq!(applied(&nodes[2]).0 - nodes[2].durable().0, 9);
    nodes[2].persisted(u64::MAX);
    nodes[0].send_heartbeats();
    exchange(&mut nodes);
    assert_eq!(applied(&nodes[2]), nodes[0].last().0);
}

#[test]
fn entries_stay_in_memory_until_they_can_be_read_from_the_disk() {
    let mut nodes = led_by_first(3);
    nodes[0].settings.keep_bytes = 0;
    write_with(&mut nodes, 1, 5);
    assert_eq!(nodes[0].node.store().first(), nodes[0].durable().0 + 1);
}

#[test]
fn a_catch_up_sends_each_entry_once() {
    for missed in [1, 20, 100] {
        let mut nodes = led_by_first(3);
        for _ in 0..missed {
            write_large(&mut nodes[0]);
            exchange(&mut nodes[..2]);
        }
        assert_eq!(catch_up_slowly(&mut nodes, Vec::new()), missed);
    }
}

#[test]
fn a_full_queue_repeats_only_the_entry_that_it_dropped() {
    let (mut nodes, mut link) = (led_by_first(3), Vec::new());
    for _ in 0..20 {
        write_large(&mut nodes[0]);
        exchange_behind(&mut nodes, &mut link);
    }
    write_large(&mut nodes[0]);
    exchange(&mut nodes[..2]);
    nodes[0].unreachable(NodeId(3));
    assert_eq!(catch_up_slowly(&mut nodes, link), 21);
}

#[test]
fn a_long_message_causes_no_election() {
    let mut nodes = led_by_first(3);
    for _ in 0..100 {
        for (node, from) in [(0, 2), (1, 1), (2, 2)] {
            nodes[node].receiving(NodeId(from));
            nodes[node].tick();
            exchange(&mut nodes[node..=node]);
        }
    }
    let leaders: Vec<_> = nodes.iter().map(Replicator::leader).collect();
    assert_eq!(leaders, [Some(NodeId(1)), Some(NodeId(1)), None], "only the leader's bytes count");
}

#[test]
fn late_appends_of_a_deposed_leader_do_not_postpone_the_election() {
    let mut nodes = led_by_first(3);
    let mut links = Vec::new();
    for _ in 0..MAX_INFLIGHT_MESSAGES {
        write(&mut nodes[0]);
        exchange_through(&mut nodes, None, |message| {
            links.push(message.clone());
            false
        });
    }
    while nodes[0].is_leader() {
        nodes[0].tick();
        exchange(&mut nodes[..1]);
    }
    let term = nodes[0].term();
    // One append reaches each follower in every tick, for less than three election timeouts.
    for appends in links.chunks(2).take(3 * Settings::new(NodeId(1)).election_ticks) {
        for append in appends {
            nodes[append.to as usize - 1].receive(PeerMessage(append.clone())).unwrap();
        }
        nodes.iter_mut().for_each(Replicator::tick);
        exchange(&mut nodes);
    }
    assert!(nodes.iter().any(|node| node.is_leader() && node.term() > term));
}

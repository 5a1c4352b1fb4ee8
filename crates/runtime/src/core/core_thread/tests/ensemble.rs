//! Tests of the core's interaction with other servers.

use std::num::NonZeroU64;

use ostler_config::MemoryLimit;
use ostler_peers::KnownServers as _;

use super::*;
use crate::limits::memory::MemoryWatch;
use crate::stats::Number;

fn down(server: u8) -> CoreEvent {
    CoreEvent::Peer(PeerEvent::Down { server_id: server.into(), node_id: node(server).0 })
}

/// Requests a leadership transfer at time `now`.
fn hand_over(server: &mut Server, now: MonoTime) -> Receiver<()> {
    let (reply, done) = sync_channel(2);
    server.core.handle(CoreEvent::HandOver(reply), now);
    done
}

#[test]
fn a_session_is_counted_as_ended_by_the_leader_and_as_expired_by_the_server_that_held_it() {
    let mut ensemble = Ensemble::serving();
    ensemble.servers.iter_mut().for_each(Server::tick);
    for cause in [EndCause::Killed, EndCause::Expired, EndCause::Expired] {
        ensemble.servers[1].enqueue(new_session());
        ensemble.until("the session", |servers| servers.iter().all(|server| server.sessions().len() == 1));
        let requests = end(ensemble.servers[1].sessions()[0], cause);
        ensemble.servers[0].enqueue(CoreEvent::Frontend(requests));
        ensemble.until("its end", |servers| servers.iter().all(|server| server.sessions().is_empty()));
    }
    for (server, (ended, expired)) in ensemble.servers.iter().zip([(2, 0u64), (0, 2), (0, 0)]) {
        let (stats, counts) = (&server.core.stats, server.core.stats.counts());
        assert_eq!(counts.sessions_expired(), ended);
        assert!(counts.expired().contains(&("unknown".to_owned(), Number::from(expired))), "{counts:?}");
        assert_eq!((counts.elections_started, stats.elections.distribution().count), (1, 1));
        assert!(stats.propagation.distribution().count > 0);
    }
}

#[test]
fn a_leader_that_stops_waits_until_another_leads() {
    let mut ensemble = Ensemble::serving();
    let done = hand_over(&mut ensemble.servers[0], clock::now() + Millis(NEVER));
    ensemble.until("the answer", |_| done.try_recv().is_ok());
    assert!(!ensemble.servers[0].status().is_leader);
    ensemble.until("another leader", |servers| servers[1..].iter().any(|server| server.status().is_leader));
    assert!(done.try_recv().is_err(), "it is said once");
}

#[test]
fn a_leader_that_stops_does_not_wait_long_for_silent_servers_and_not_at_all_without_links() {
    let mut ensemble = Ensemble::serving();
    let (leader, now) = (&mut ensemble.servers[0], clock::now());
    let done = hand_over(leader, now);
    for (after, is_done) in [(HAND_OVER_MS - Millis(1), false), (HAND_OVER_MS, true)] {
        leader.core.hand_over(now + after);
        assert_eq!(done.try_recv().is_ok(), is_done);
    }
    let done = hand_over(leader, now + Millis(NEVER));
    leader.enqueue(down(2));
    leader.deliver(down(3));
    assert!(done.try_recv().is_ok() && leader.status().is_leader);
}

#[test]
fn a_leader_is_dropped_at_once_if_its_process_exits_but_not_for_a_broken_link() {
    let mut ensemble = Ensemble::serving();
    let follower = &mut ensemble.servers[1];
    let gone = CoreEvent::Peer(PeerEvent::Gone { server_id: 1.into(), node_id: node(1).0 });
    for (event, leader) in [(down(1), Some(node(1))), (gone, None)] {
        follower.core.handle(event, clock::now());
        assert_eq!(follower.status().leader, leader);
    }
}

#[test]
fn writes_do_not_take_a_new_link_before_the_core_knows_of_it_and_are_passed_on_when_it_does() {
    let mut ensemble = Ensemble::serving();
    let follower = &mut ensemble.servers[1];
    let link = follower.core.links[&node(1)];
    follower.deliver(link_to_leader(u64::MAX, PeerStatus::Member));
    follower.deliver(new_session());
    // Frames arrive in the order in which they were sent.
    let (peers, _) = follower.core.peers.as_ref().unwrap();
    peers.send(node(1).0, vec![PeerFrame::Memory { is_short: true }.encode()], Delivery::MayDrop);
    ensemble.until("the later frame", |servers| servers[0].core.core.short_of_memory().is_some());
    let leader = ensemble.servers[0].status();
    assert!(leader.last == leader.applied && ensemble.servers[0].sessions().is_empty());

    ensemble.servers[1].enqueue(down(1));
    ensemble.servers[1].enqueue(link_to_leader(link, PeerStatus::Member));
    ensemble.until("the session", |servers| servers[1].sessions().len() == 1);
}

#[test]
fn a_server_learns_from_a_new_link_that_it_was_removed() {
    let mut ensemble = Ensemble::serving();
    let follower = &mut ensemble.servers[1];
    for (standing, is_removed) in [(PeerStatus::Member, false), (PeerStatus::NotMember { index: 99 }, true)] {
        follower.core.handle(link_to_leader(1, standing), clock::now());
        assert_eq!(follower.status().removed, is_removed);
    }
}

#[test]
fn the_tree_grows_nowhere_while_one_voter_is_short_of_memory() {
    let mut ensemble = Ensemble::serving();
    let (short, limit) = (&ensemble.servers[1].core, MemoryLimit::AtMost(NonZeroU64::new(1 << 20).unwrap()));
    MemoryWatch::new(limit, short.state.clone(), short.resources.clone()).unwrap();
    ensemble.until("the others to know", |servers| {
        [0, 2].iter().all(|&at| servers[at].core.resources.memory().elsewhere() == Some(2.into()))
    });
}

#[test]
fn neither_a_caller_nor_an_applied_membership_changes_the_dial_targets() {
    let mut ensemble = Ensemble::serving();
    let (follower, caller) = (&mut ensemble.servers[1], TcpListener::bind("127.0.0.1:0").unwrap());
    let (_, address_book) = follower.core.peers.clone().unwrap();
    address_book.met(&hello(4, &format!("self={}:9,version=ffff,listed", caller.local_addr().unwrap())));
    let smaller = follower.bootstrapped_by(&[1, 2]);
    *follower.core.state.write() = smaller;
    follower.tick();
    assert_eq!(address_book.dialed(), [1, 3].map(ServerId::from));
}

//! Tests of fatal errors, and of whether the next start may use the data.

use ostler_datadir::lost_data;
use ostler_platform::process::{EXIT_DATA, EXIT_FAILURE, exit_code};

use super::*;

impl Server {
    /// Reconfigures the server as if it had started with three server lines.
    fn configure_with_others(&mut self) {
        self.config.ensemble = Some(config_of(2, &["a:1:9", "b:1:9", "c:1:9"]));
        self.core.rejoin = Rejoin::new(&self.config).unwrap();
    }

    fn has_discarded_its_data(&self) -> bool {
        lost_data::find(&self.config.data.data_dir).unwrap().is_some_and(|lost| lost.is_void)
    }
}

/// Returns server 3 of this ensemble in its state at bootstrap, without links.
fn old_copy(ensemble: &Ensemble) -> Server {
    let state = ensemble.servers[2].bootstrapped_by(&[1, 2, 3]);
    let mut old = Server::new(3, state, (1..=3).map(node).collect(), CoreSender::new(), None);
    old.configure_with_others();
    old
}

#[test]
fn a_diverged_server_exits_and_discards_its_data_if_it_has_peers() {
    let mut server = Server::serving();
    for (code, is_given_up) in [(EXIT_DATA, false), (EXIT_FAILURE, true)] {
        let news = CoreNotice::Diverged { index: LogIndex(1), ours: 1, expected: 2 };
        assert_eq!(exit_code(|| server.core.handle_news(news)), Some(code));
        assert_eq!(server.has_discarded_its_data(), is_given_up);
        server.configure_with_others();
    }
}

#[test]
fn a_server_that_lost_acknowledged_entries_discards_its_data() {
    let mut ensemble = Ensemble::serving();
    ensemble.until("the leader to know", |servers| {
        servers[0].status().peers.iter().all(|peer| peer.matched > LogIndex(1))
    });
    let mut old = old_copy(&ensemble);
    std::mem::swap(&mut old.core.events, &mut ensemble.servers[2].core.events);
    std::mem::swap(&mut old, &mut ensemble.servers[2]);
    assert_eq!(exit_code(|| ensemble.until("its end", |_| false)), Some(EXIT_FAILURE));
    assert!(ensemble.servers[2].has_discarded_its_data());
}

#[test]
fn an_entry_that_cannot_be_applied_ends_the_server_and_its_data_stays() {
    let mut server = Server::serving();
    server.configure_with_others();
    let mut commands = end(SessionId(1), EndCause::Killed).commands.take_bytes().to_vec();
    commands.iter_mut().rev().take(12).for_each(|byte| *byte = 0xff);
    let frame = PeerFrame::Forward {
        term: server.status().term,
        commands: commands.into(),
        tickets: Default::default(),
    };
    server.core.core.frame(node(2), frame.encode(), clock::now()).unwrap();
    assert_eq!(exit_code(|| server.settle()), Some(EXIT_DATA));
    assert!(!server.has_discarded_its_data());
}

#[test]
fn a_bootstrapped_server_discards_its_data_if_most_peers_are_in_another_cluster() {
    let mut bootstrapped = old_copy(&Ensemble::serving());
    let elsewhere = |id: u8| CoreEvent::Peer(PeerEvent::Elsewhere { server_id: id.into(), cluster_id: 9 });
    for event in [elsewhere(1), link_to_leader(1, PeerStatus::Member), elsewhere(2)] {
        bootstrapped.core.handle(event, clock::now());
    }
    assert_eq!(exit_code(|| bootstrapped.core.handle(elsewhere(1), clock::now())), Some(EXIT_FAILURE));
    assert!(bootstrapped.has_discarded_its_data());
}

#[test]
fn a_server_that_is_removed_ends_only_if_an_earlier_start_has_asked_for_its_replacement() {
    let mut server = Server::serving();
    for code in [None, Some(EXIT_FAILURE)] {
        server.configure_with_others();
        assert_eq!(exit_code(|| server.core.handle_news(CoreNotice::Removed)), code);
        assert_eq!(server.has_discarded_its_data(), code.is_some());
        lost_data::mark(&server.config.data.data_dir, false, "a bit flipped").unwrap();
    }
}

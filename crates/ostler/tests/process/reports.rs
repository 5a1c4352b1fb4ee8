//! Four-letter words of an ensemble's servers, with ZooKeeper's names.

use ostler_client::connection::ConnectOptions;
use ostler_types::{CreateMode, open_acl};

use crate::ensemble::Ensemble;
use crate::http;
use crate::server::{block_on, wait_for};

fn figure(ensemble: &Ensemble, id: u8, key: &str) -> Option<String> {
    let text = ensemble.word(id, "mntr");
    text.lines().find_map(|line| Some(line.strip_prefix(key)?.strip_prefix('\t')?.to_owned()))
}

fn number(ensemble: &Ensemble, id: u8, key: &str) -> i64 {
    let figure = figure(ensemble, id, key).unwrap_or_else(|| panic!("{key}"));
    figure.parse().unwrap_or_else(|_| panic!("{key} {figure}"))
}

#[test]
fn a_leader_and_a_follower_show_zookeepers_metrics() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    let leader = ensemble.leader(&[1, 2, 3]);
    let follower = 1 + leader % 3;
    block_on(async {
        let client = ensemble.client(follower).await;
        client.create("/n", b"v", &open_acl(), CreateMode::Persistent).await.unwrap();
        client.get_children("/", true).await.unwrap();
        assert_eq!(number(&ensemble, follower, "zk_watch_count"), 1, "a watch for children");
        let session = format!("\n{}\t{}ms\n", client.session().id, client.session().timeout.as_millis());
        let dump = ensemble.word(follower, "dump");
        assert!(
            dump.starts_with("SessionTracker dump:\nGlobal Sessions(1):") && dump.contains(&session),
            "{dump}"
        );
        assert!(ensemble.word(leader, "dump").starts_with("SessionTracker dump:\nSession Sets (1)/(1):"));
    });
    wait_for("both to be in step", || number(&ensemble, leader, "zk_synced_followers") == 2);
    for (key, least) in [
        ("zk_looking_count", 1),
        ("zk_cnt_election_time", 1),
        ("zk_leader_uptime", 1),
        ("zk_last_proposal_size", 1),
        ("zk_pending_syncs", 0),
        ("zk_synced_non_voting_followers", 0),
    ] {
        assert!(number(&ensemble, leader, key) >= least, "{key}");
    }
    assert!(ensemble.word(leader, "srvr").contains("\nProposal sizes last/min/max: "));
    assert!(!ensemble.word(follower, "srvr").contains("Proposal"));
    assert_eq!(figure(&ensemble, leader, "zk_peer_state").as_deref(), Some("leading - broadcast"));
    assert_eq!(figure(&ensemble, follower, "zk_peer_state").as_deref(), Some("following - broadcast"));
}

#[test]
fn an_emptied_follower_is_synced_only_when_the_other_one_can_be_stopped() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    let leader = ensemble.leader(&[1, 2, 3]);
    let (emptied, other) = (1 + leader % 3, 1 + (leader + 1) % 3);
    ensemble.stop(emptied);
    wait_for("the stop to be noticed", || number(&ensemble, leader, "zk_synced_followers") == 1);
    assert_eq!(number(&ensemble, leader, "zk_ostler_tolerated_failures"), 0);
    ensemble.wipe(emptied);
    ensemble.start(emptied);
    wait_for("both followers", || number(&ensemble, leader, "zk_synced_followers") == 2);
    ensemble.kill(other);
    block_on(async {
        let client = ensemble.client(leader).await;
        client.create("/n", b"v", &open_acl(), CreateMode::Persistent).await.unwrap();
    });
}

#[test]
fn a_leader_counts_syncs_and_sessions_that_resume_elsewhere() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form(&[1, 2, 3], "");
    let leader = ensemble.leader(&[1, 2, 3]);
    let follower = 1 + leader % 3;
    ensemble.stop(follower);
    let before = number(&ensemble, leader, "zk_diff_count");
    ensemble.start(follower);
    ensemble.wait_for_mode(follower, &["follower"]);
    wait_for("a sync from the log", || number(&ensemble, leader, "zk_diff_count") > before);
    block_on(async {
        let first = ensemble.client(follower).await;
        let options = ConnectOptions { resume: Some(first.session().clone()), ..ConnectOptions::default() };
        let _at_leader = ensemble.connect(leader, options.clone()).await;
        let _at_follower = ensemble.connect(follower, options).await;
        wait_for("a revalidation", || number(&ensemble, leader, "zk_revalidate_count") > 0);
    });
    assert_eq!([leader, follower].map(|id| number(&ensemble, id, "zk_revalidate_count")), [1, 0]);
}

#[test]
fn a_member_without_a_majority_is_not_called_standalone() {
    let mut ensemble = Ensemble::new(3);
    let members = [1, 2, 3].map(|id| (id, "participant"));
    let provider = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider";
    for id in 1..=3 {
        let port = ensemble.spare_address(id).port();
        let settings = format!(
            "metricsProvider.className={provider}\nmetricsProvider.httpHost=127.0.0.1\nmetricsProvider.httpPort={port}"
        );
        ensemble.configure(id, &members, &settings);
        ensemble.start(id);
    }
    ensemble.wait_for_mode(1, &["leader", "follower"]);
    ensemble.kill(2);
    ensemble.kill(3);
    wait_for("the metrics", || {
        let text = http::get(ensemble.spare_address(1), "/metrics", "").unwrap().body;
        assert!(!text.contains("server_state=\"standalone\""), "{text}");
        text.contains("ostler_server_state{server_state=\"looking\"} 1")
    });
}

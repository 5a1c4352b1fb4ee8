//! Leader election and succession.

use ostler_client::Version;
use ostler_recipes::{Election, ElectionLayout, Term};

use super::{HASTY, connect, options, server};
use crate::server::{block_on, until};

#[test]
fn the_next_candidate_leads_when_the_leader_leaves() {
    let server = server();
    block_on(async {
        let client = connect(&server, options()).await;
        for layout in [ElectionLayout::CuratorLatch, ElectionLayout::CuratorSelector, ElectionLayout::Kazoo] {
            let election = Election::new(&client, "/leader").layout(layout);
            assert!(election.leader().await.unwrap().is_none());
            let mut candidates = Vec::new();
            for id in ["a", "b", "c"] {
                candidates.push(election.clone().id(id).join());
                let count = candidates.len();
                until("it stands", async || election.candidates().await.unwrap().len() == count).await;
            }
            let mut last = 0;
            for id in ["a", "b", "c"] {
                let mut first = candidates.remove(0);
                let fence = first.elected().await.unwrap();
                assert!(fence.token() > last);
                last = fence.token();
                assert_eq!(election.leader().await.unwrap().unwrap().data, id.as_bytes());
                assert!(first.leading().is_some());
                assert!(candidates.iter().all(|other| other.leading().is_none()));
                let mut term = first.term();
                drop(first);
                term.wait_for(|term| matches!(term, Term::Waiting)).await.unwrap();
                fence.lost().await;
            }
            assert_eq!(election.candidates().await.unwrap(), []);
        }
    });
}

#[test]
fn a_candidate_stands_again_after_it_was_deposed_and_in_the_next_session() {
    let mut server = server();
    block_on(async {
        let client = connect(&server, options().session_timeout(HASTY).successor(true)).await;
        let mut candidate = Election::new(&client, "/leader").join();
        let first = candidate.elected().await.unwrap();
        client.delete(first.path(), Version::Any).await.unwrap();
        first.lost().await;
        let mut term = candidate.term();
        let leads_after =
            |token| move |term: &Term| matches!(term, Term::Leading(now) if now.token() > token);
        term.wait_for(leads_after(first.token())).await.unwrap();
        let second = candidate.elected().await.unwrap();

        server.kill(1);
        second.lost().await;
        term.wait_for(|term| matches!(term, Term::Waiting)).await.unwrap();
        assert!(candidate.leading().is_none());
        server.start(1);
        term.wait_for(leads_after(second.token())).await.unwrap();
        client.close().await.unwrap();
        term.wait_for(|term| matches!(term, Term::Over(_))).await.unwrap();
        assert!(candidate.elected().await.is_err());
    });
}

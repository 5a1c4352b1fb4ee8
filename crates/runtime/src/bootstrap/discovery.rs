//! Waits until this server belongs to a cluster, and says what it waits for. [`ostler_node::Nursery`] has the rules.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use ostler_config::EnsembleConfig;
use ostler_node::{Birth, Caller, Home, LostData, Nursery, Past, Standing};
use ostler_peers::{Hello, PeerEvent};
use ostler_platform::clock;
use ostler_platform::random::random_id;
use ostler_platform::startup::WaitsFor;

use crate::messages::CoreEvent;

/// Time between two looks at the operator's files, and at what is being waited for.
const LOOK: Duration = Duration::from_millis(200);
/// What is being waited for is told when it has been the same for this long: servers are rarely started all at once.
const SETTLED: Duration = Duration::from_secs(1);
/// And told again after this long.
const REMIND: Duration = Duration::from_secs(60);

/// Introduces this server to the others until it is born. `events` has nothing but what the peers say. What is being
/// waited for is logged and kept in `waits_for`; `announce` changes what the others are told, which is its
/// [`introduction`](ostler_node::introduction) until then. `None` if somebody has brought other data meanwhile.
///
/// # Errors
/// There is nobody to hear from any more: the server is stopping.
pub fn wait(
    (node, past): (u64, &Past),
    config: &EnsembleConfig,
    home: &Home,
    events: &Receiver<CoreEvent>,
    waits_for: &WaitsFor,
    announce: impl Fn(String),
) -> Result<Option<Birth>, RecvTimeoutError> {
    let me = (config.server_id, node);
    let mut nursery = Nursery::new(me, config.servers.clone(), past.clone(), clock::now());
    let mut reason = Reason::tell_first(nursery.reason());
    let (mut looked, mut said) = (Instant::now(), String::new());
    loop {
        waits_for.lock().clone_from(&reason.text);
        let joined = match events.recv_timeout(LOOK) {
            Ok(CoreEvent::Peer(PeerEvent::Heard { hello, standing, .. })) => {
                // Only a member knows what this server is.
                let standing = standing.filter(|standing| *standing != Standing::Unborn);
                nursery.heard(caller(hello), standing, clock::now())
            }
            Ok(_) | Err(RecvTimeoutError::Timeout) => None,
            Err(error @ RecvTimeoutError::Disconnected) => return Err(error),
        };
        if looked.elapsed() >= LOOK {
            looked = Instant::now();
            // Whoever brings data, as `ostler recover` does, removes the mark.
            if matches!(past, Past::Lost(_)) && !LostData::is_marked(&*home.disk, &home.data_dir) {
                return Ok(None);
            }
            nursery.look(clock::now(), home.has_word());
            let introduction = nursery.introduction();
            if said != introduction {
                announce(introduction.clone());
                said = introduction;
            }
        }
        if let Some(birth) = joined.or_else(|| nursery.found(&mut random_id)) {
            if matches!(birth, Birth::Founded(..)) {
                // Founding takes long with much data, and the others see here that it is under way.
                announce(nursery.introduction());
            }
            return Ok(Some(birth));
        }
        reason.tell(nursery.reason(), Instant::now());
    }
}

fn caller(hello: Hello) -> Caller {
    let from = hello.from;
    Caller { server: from.server_id, node: from.node_id, cluster_id: from.cluster_id, says: from.members }
}

/// What is being waited for, and what the log says of it.
struct Reason {
    text: String,
    since: Instant,
    /// When it was told, if it was.
    told: Option<Instant>,
}

impl Reason {
    fn tell_first(text: String) -> Reason {
        tracing::info!("{text}");
        Reason { text, since: Instant::now(), told: Some(Instant::now()) }
    }

    fn tell(&mut self, text: String, now: Instant) {
        if self.text != text {
            *self = Reason { text, since: now, told: None };
        }
        if self.told.map_or(now - self.since >= SETTLED, |told| now - told >= REMIND) {
            tracing::warn!("{}", self.text);
            self.told = Some(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::path::Path;
    use std::sync::Arc;
    use std::sync::mpsc::channel;

    use ostler_peers::testing::hello;
    use ostler_platform::testing::Log;
    use ostler_storage::{Disk as _, Identity, LogOptions, SimDisk};

    use super::*;
    use crate::core::peer_addresses::tests::config_of;

    const LINES: [&str; 3] = ["a:1:9", "b:1:9", "c:1:9"];

    fn heard(server: u8, cluster_id: Option<u64>, standing: Option<Standing>) -> CoreEvent {
        let says = ostler_node::introduction(&config_of(server, &LINES).servers, server.into(), &Past::New);
        let mut hello = hello(server, &says);
        hello.from.cluster_id = cluster_id;
        CoreEvent::Peer(PeerEvent::Heard { hello, standing, is_trusted: true })
    }

    fn home() -> Home {
        let (disk, dir) = (SimDisk::new(1), Path::new("/d"));
        disk.create_dir_all(dir).unwrap();
        let log = LogOptions::with_segment_bytes(4096);
        Home { disk: Arc::new(disk), data_dir: dir.to_owned(), data_log_dir: dir.to_owned(), log }
    }

    /// What becomes of server 1, which is new and hears this before it is stopped, and what it announces last.
    fn born(events: Vec<CoreEvent>) -> (Option<Birth>, String) {
        let (sender, receiver) = channel();
        events.into_iter().for_each(|event| sender.send(event).unwrap());
        drop(sender);
        let (said, waits_for) = (RefCell::new(String::new()), WaitsFor::default());
        let announce = |text| *said.borrow_mut() = text;
        let birth = wait((101, &Past::New), &config_of(1, &LINES), &home(), &receiver, &waits_for, announce);
        assert!(waits_for.lock().starts_with("this server is empty"), "{waits_for:?}");
        (birth.ok().map(Option::unwrap), said.take())
    }

    #[test]
    fn a_server_joins_only_when_it_is_called_a_member() {
        let unknown = || heard(2, Some(7), Some(Standing::Unknown));
        assert_eq!(born(vec![unknown(), heard(2, Some(7), None)]).0, None);
        let (birth, _) = born(vec![unknown(), heard(2, Some(7), Some(Standing::Member))]);
        assert_eq!(birth, Some(Birth::Joined(Identity { cluster_id: 7, node_id: 101 })));
    }

    #[test]
    fn a_server_founds_when_all_have_come_and_says_so_before() {
        assert_eq!(born(vec![heard(2, None, None)]).0, None);
        let (birth, said) = born(vec![heard(2, None, None), heard(3, None, Some(Standing::Unborn))]);
        let Some(Birth::Founded(_, members)) = birth else { panic!("{birth:?}") };
        assert_eq!(Vec::from_iter(members.values().map(|member| member.node.unwrap().0)), [101, 102, 103]);
        assert!(said.ends_with(",first=1"), "{said}");
    }

    #[test]
    fn a_server_that_has_lost_its_data_says_so_and_waits_no_longer_when_the_mark_is_gone() {
        let (home, (_sender, events)) = (home(), channel());
        LostData::mark(&*home.disk, &home.data_dir, (true, "a bit flipped"), &mut random_id).unwrap();
        let (past, said) = (Past::Lost("a bit flipped".to_owned()), RefCell::new(String::new()));
        let announce = |text| {
            *said.borrow_mut() = text;
            LostData::forget(&*home.disk, &home.data_dir).unwrap();
        };
        let birth = wait((101, &past), &config_of(1, &LINES), &home, &events, &WaitsFor::default(), announce);
        assert_eq!(birth, Ok(None));
        assert!(said.borrow().ends_with(",lost"), "{said:?}");
    }

    #[test]
    fn the_others_hear_of_an_operators_word_and_he_hears_who_is_still_missing() {
        let (home, (sender, events), waits_for) = (home(), channel(), WaitsFor::default());
        home.disk.create_dir_all(&home.data_dir.join(ostler_node::WORD)).unwrap();
        sender.send(heard(2, None, None)).unwrap();
        let (sender, said) = (RefCell::new(Some(sender)), RefCell::new(String::new()));
        let announce = |text| {
            *said.borrow_mut() = text;
            sender.take();
        };
        wait((101, &Past::New), &config_of(1, &LINES), &home, &events, &waits_for, announce).unwrap_err();
        assert!(said.borrow().ends_with(",new"), "{said:?}");
        let reason = waits_for.lock();
        assert!(reason.contains("server 3 ("), "{reason}");
    }

    #[test]
    fn what_is_waited_for_is_told_when_it_has_settled_and_then_now_and_again() {
        let (log, mut reason, mut now) =
            (Log::start(), Reason::tell_first("for all".to_owned()), Instant::now());
        for (after, told) in [(SETTLED, 0), (SETTLED / 2, 0), (SETTLED / 2, 1), (SETTLED, 1), (REMIND, 2)] {
            now += after;
            reason.tell("for one".to_owned(), now);
            assert_eq!(log.count("for one"), told);
        }
    }
}

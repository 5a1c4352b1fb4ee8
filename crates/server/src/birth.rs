//! Waits until this server belongs to a cluster, and says what it waits for. [`ostler_node::Nursery`] has the rules.

use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use ostler_node::{Birth, Caller, Home, LostData, Nursery, Past, Standing};

use crate::clock;
use crate::config::EnsembleConfig;
use crate::core_thread::CoreEvent;
use crate::peers::{Hello, PeerEvent};
use crate::recovery::random_id;
use crate::turn_away::WaitsFor;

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
pub(crate) fn wait(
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
        reason.tell(nursery.reason());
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

    fn tell(&mut self, text: String) {
        if self.text != text {
            *self = Reason { text, since: Instant::now(), told: None };
        }
        if self.told.map_or(self.since.elapsed() >= SETTLED, |told| told.elapsed() >= REMIND) {
            tracing::warn!("{}", self.text);
            self.told = Some(Instant::now());
        }
    }
}

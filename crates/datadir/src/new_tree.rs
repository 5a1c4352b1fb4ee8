//! The initial state of a new server or ensemble.

use std::collections::BTreeMap;

use ostler_config::DataConfig;
use ostler_platform::clock;
use ostler_platform::random::random_id;
use ostler_tree::{Importer, Member, Stamp, State};
use ostler_types::{Acl, Perms, ServerId, Zxid};

/// The built-in znodes that are open to every client by default.
const OPEN: [&str; 3] = ["/", "/zookeeper", "/zookeeper/quota"];

/// An empty tree with these members. `ostler.rootOwners` is part of the first snapshot, so the tree is never open.
pub fn state(members: BTreeMap<ServerId, Member>, config: &DataConfig) -> State {
    if config.root_owners.is_empty() {
        return ostler_node::initial_state(members, random_id(), clock::wall_ms());
    }
    let acl: Vec<Acl> = config.root_owners.iter().map(|user| Acl::new(Perms::ALL, "sasl", user)).collect();
    let mut importer = Importer::of_new_server(random_id());
    for path in OPEN {
        importer.set_acl(path, Some(acl.clone()), 0);
    }
    let stamp = Stamp { zxid: Zxid::ZERO, time_ms: clock::wall_ms() };
    let mut state = importer.finish(stamp).expect("the built-in znodes make a tree").state;
    state.reset_membership(members);
    state
}

use std::path::PathBuf;

use ostler_storage::Identity;

use super::*;

struct Server {
    spare_bytes: u64,
    is_polled: bool,
}

impl Host for Server {
    fn leaves_memory(&self) {}

    fn has_memory_for(&self, bytes: u64) -> bool {
        bytes <= self.spare_bytes
    }

    fn proceeds(&self, _: i64) -> bool {
        self.is_polled
    }
}

fn files() -> LocalFiles {
    let identity = Identity { cluster_id: 1, node_id: 1 };
    LocalFiles { data_dir: PathBuf::new(), data_log_dir: PathBuf::new(), identity, committed: 0 }
}

#[test]
fn a_second_tree_needs_a_waiting_client_and_as_much_memory_as_the_live_one() {
    let question = Question { live_bytes: 100 << 20, ..Question::new("/app", &State::new()) };
    let load = |spare_bytes, is_polled| {
        Search::new(&question, &files(), &Server { spare_bytes, is_polled }, (Zxid::ZERO, 0))
            .load(&Base::Local(Start::Empty))
    };
    assert!(load(200 << 20, true).is_ok());
    assert!(matches!(load(100 << 20, true), Err(Stop::NoMemory)));
    assert!(matches!(load(200 << 20, false), Err(Stop::Abandoned)));
}

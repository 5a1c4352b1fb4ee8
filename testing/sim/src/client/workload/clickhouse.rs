//! Simulated ClickHouse servers. They register their name on each connection, and are killed and restarted (decision
//! 13).

use ostler_wire::Request;
use ostler_wire::keeper::MAX_REQUEST_SIZE;

use super::{Purpose, create};
use crate::world::World;

/// Ancestors of the name znodes.
pub(super) const BASE_ZNODES: [&str; 2] = ["/sessions", "/sessions/zookeeper"];

impl World {
    /// Writes the client's name znode. There are only two names, so two running clients sometimes share one.
    pub(super) fn register_name(&mut self, client: usize) {
        let path = format!("{}/0d4e8ab2-19a3-4c0d-8f6b-{:012}", BASE_ZNODES[1], client / 2 % 2);
        self.request(
            client,
            Purpose::Limit,
            &Request::GetData { path: MAX_REQUEST_SIZE.into(), watch: false },
        );
        let set = Request::SetData { path: path.as_str().into(), data: Some(&[]), version: -1 };
        self.request(client, Purpose::Write(None), &set);
        self.request(client, Purpose::Write(None), &Request::Create(create(&path, &[], 0)));
    }

    /// Kills and restarts the client's process, which forgets its session.
    pub(in crate::client) fn start_again(&mut self, client: usize, socket: usize) {
        self.note(format_args!("c{client} is killed, and starts again"));
        self.hang_up(client, socket);
        let state = &mut self.clients[client];
        (state.session, state.last_zxid) = (None, 0);
        state.table.clear();
    }
}

//! Reconfig requests.

use ostler_wire::Request;

use super::Purpose;
use crate::server_lines::line;
use crate::world::World;

impl World {
    /// Sends a reconfig that adds, changes or removes servers: usually one, sometimes several, or the complete new
    /// membership.
    pub(crate) fn reconfigure(&mut self, client: usize) {
        let mut ids: Vec<usize> = (1..=self.servers.len()).collect();
        let names_all = self.random.chance(15);
        let changes = if names_all { ids.len() } else { self.random.pick(&[1, 1, 1, 2, 3]).min(ids.len()) };
        let (mut joining, mut leaving) = (Vec::new(), Vec::new());
        for _ in 0..changes {
            let id = ids.swap_remove(self.random.below(ids.len() as u64) as usize);
            match self.random.below(if names_all { 4 } else { 5 }) {
                0..2 => joining.push(format!("server.{id}=127.0.0.{id}:2888:3888;2181")),
                2 => joining.push(format!("server.{id}=127.0.0.{id}:2888:3888:observer;2181")),
                _ => leaving.push(id.to_string()),
            }
        }
        let list = |items: Vec<String>| (!items.is_empty()).then(|| items.join(",").into());
        // Another change may be applied first.
        let config_id = if self.random.chance(30) { self.promises.model.members.version } else { -1 };
        let request = if names_all {
            Request::Reconfig { joining: None, leaving: None, new_members: list(joining), config_id }
        } else {
            Request::Reconfig { joining: list(joining), leaving: list(leaving), new_members: None, config_id }
        };
        self.send_reconfig(client, &request);
    }

    /// Sends a reconfig that makes these servers voters, or observers.
    pub(crate) fn change_roles(&mut self, client: usize, servers: &[usize], votes: bool) {
        let ids = servers.iter().map(|&server| self.servers[server].id);
        let lines: Vec<String> = ids.map(|id| format!("server.{id}={}", line(id, votes))).collect();
        let joining = Some(lines.join(",").into());
        self.send_reconfig(
            client,
            &Request::Reconfig { joining, leaving: None, new_members: None, config_id: -1 },
        );
    }

    fn send_reconfig(&mut self, client: usize, request: &Request<'_>) {
        self.note(format_args!("c{client} asks for {request:?}"));
        self.request(client, Purpose::Reconfigure, request);
    }
}

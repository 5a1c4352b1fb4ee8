//! Clients of [scripted scenarios](crate::script), which send only heartbeats and the script's requests.

use ostler_wire::Request;

use super::idlers::Idler;
use super::workload::{EPHEMERAL, create};
use super::{Client, Purpose};
use crate::Random;
use crate::world::World;

impl Client {
    pub(crate) fn scripted(number: usize, servers: &[usize], timeout_ms: u32, random: &mut Random) -> Client {
        Client {
            timeout_ms,
            servers: servers.to_vec(),
            is_scripted: true,
            idler: Some(Idler::default()),
            is_linearizable: false,
            may_read_only: false,
            keeper: None,
            ..Client::new(number, random)
        }
    }
}

impl World {
    pub(crate) fn create_ephemeral(&mut self, client: usize, path: &str) {
        let tag = self.next_mark(client);
        self.request(
            client,
            Purpose::Write(Some(tag)),
            &Request::Create(create(path, tag.text().as_bytes(), EPHEMERAL)),
        );
    }

    pub(crate) fn set_data(&mut self, client: usize, path: &str) {
        let tag = self.next_mark(client);
        let text = tag.text();
        let request = Request::SetData { path: path.into(), data: Some(text.as_bytes()), version: -1 };
        self.request(client, Purpose::Write(Some(tag)), &request);
    }
}

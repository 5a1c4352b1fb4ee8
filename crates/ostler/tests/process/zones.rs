//! The layouts of docs/manual/zones.md, with the configurations from that page.

use std::collections::BTreeMap;

use ostler_client::connection::{Client, ConnectOptions};
use ostler_types::{CreateMode, open_acl};
use rustix::process::Signal;

use crate::ensemble::Ensemble;
use crate::server::{block_on, wait_for};

const PAGE: &str = include_str!("../../../../docs/manual/zones.md");

/// A running ensemble, and its servers by zone.
struct Layout {
    ensemble: Ensemble,
    zones: BTreeMap<&'static str, Vec<u8>>,
}

impl Layout {
    /// Starts the servers of a section. Its first block has their lines, and its second the zone of one of them.
    fn start(heading: &str) -> Layout {
        let section = PAGE.split("\n## ").find(|section| section.starts_with(heading)).unwrap();
        let blocks: Vec<_> = section.split("```").skip(1).step_by(2).map(str::trim).collect();
        let mut ensemble = Ensemble::new(blocks[0].lines().count() as u8);
        let (mut zones, mut lines) = (BTreeMap::<_, Vec<_>>::new(), String::new());
        for (id, line) in (1..).zip(blocks[0].lines()) {
            let host = line.split(['=', ':']).nth(1).unwrap();
            zones.entry(host.split('.').nth(1).unwrap()).or_default().push(id);
            let local = ensemble.spec(id, "");
            let (peers, clients) = local.split_once(":;").unwrap();
            let line =
                line.replace(&format!("{host}:2888:3888"), peers).replace(";2181", &format!(";{clients}\n"));
            assert!(line.contains(peers) && line.contains(clients), "{line}");
            lines += &line;
        }
        let (setting, example) = blocks[1].split_once('=').unwrap();
        assert!(zones.contains_key(example));
        for (zone, ids) in &zones {
            for &id in ids {
                ensemble.write_config(id, &format!("{lines}{setting}={zone}"));
                ensemble.start(id);
            }
        }
        Layout { ensemble, zones }
    }

    fn lose(&mut self, zone: &str) {
        self.zones[zone].iter().for_each(|&id| self.ensemble.kill(id));
    }

    fn restore(&mut self, zone: &str) {
        self.zones[zone].iter().for_each(|&id| self.ensemble.start(id));
    }
}

async fn create(client: &Client, path: &str, mode: CreateMode) {
    client.create(path, b"", &open_acl(), mode).await.unwrap();
}

#[test]
fn the_loss_of_any_zone_keeps_the_quorum_and_the_sessions() {
    let mut layout = Layout::start("Three zones");
    let zones: Vec<_> = layout.zones.iter().map(|(&zone, ids)| (zone, ids[0])).collect();
    assert_eq!(zones.len(), 3);
    block_on(async {
        for (&(zone, id), &(_, other)) in zones.iter().zip(zones.iter().cycle().skip(1)) {
            let (client, path) = (layout.ensemble.client(id).await, format!("/{zone}"));
            let named = client.get_data("/keeper/availability_zone", false).await.unwrap().0;
            assert_eq!(named.unwrap(), zone.as_bytes());
            create(&client, &path, CreateMode::Ephemeral).await;

            layout.lose(zone);
            let options =
                ConnectOptions { resume: Some(client.session().clone()), ..ConnectOptions::default() };
            let resumed = layout.ensemble.connect(other, options).await;
            assert_eq!(resumed.set_data(&path, b"kept", 0).await.unwrap().version, 1);
            layout.restore(zone);
        }
    });
}

#[test]
fn a_site_of_observers_reads_locally_forwards_writes_and_is_not_needed() {
    let mut layout = Layout::start("A second site with observers");
    let observers = layout.zones["site-2"].clone();
    observers.iter().for_each(|&id| layout.ensemble.wait_for_mode(id, &["observer"]));
    block_on(async {
        let (main, distant) = (layout.ensemble.client(1).await, layout.ensemble.client(observers[0]).await);
        create(&distant, "/forwarded", CreateMode::Persistent).await;
        main.sync("/").await.unwrap();
        main.get_data("/forwarded", false).await.unwrap();

        (1..=3).for_each(|id| layout.ensemble.signal(id, Signal::STOP));
        distant.get_data("/forwarded", false).await.unwrap();
        wait_for("the observers to stop serving", || {
            observers.iter().all(|&id| layout.ensemble.mode(id).is_none())
        });
        (1..=3).for_each(|id| layout.ensemble.signal(id, Signal::CONT));
        observers.iter().for_each(|&id| layout.ensemble.wait_for_mode(id, &["observer"]));

        layout.lose("site-2");
        layout.lose("zone-c");
        create(&layout.ensemble.client(1).await, "/meanwhile", CreateMode::Persistent).await;

        layout.restore("site-2");
        let distant = layout.ensemble.client(observers[1]).await;
        distant.sync("/").await.unwrap();
        distant.get_data("/meanwhile", false).await.unwrap();
    });
}

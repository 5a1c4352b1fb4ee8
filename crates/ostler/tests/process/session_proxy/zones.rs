//! `ostler proxy --zone`.

use super::placement::work_until_on;
use super::{SessionProxy, server_of};
use crate::ensemble::Ensemble;
use crate::server::{Server, block_on, run, text, wait_for};

const WARNING: &str = "no server that has answered is in the proxy's zone";

#[test]
fn sessions_use_the_zone_whenever_its_server_serves() {
    let mut ensemble = Ensemble::new(3);
    ensemble.form_with(&[1, 2, 3], |id| format!("ostler.availabilityZone=zone-{id}"));
    // The zone's server has to be discovered.
    let proxy = SessionProxy::start([ensemble.address(2)], &["--zone", "zone-1"]);
    proxy.wait_for_servers(3);
    let connections = |zone: &str| proxy.metric(&format!("zone_connections{{zone=\"{zone}\"}}"));
    block_on(async {
        let mut clients = Vec::new();
        for _ in 0..12 {
            clients.push(proxy.connect().await.0);
        }
        work_until_on(1, &clients, &ensemble).await;
        ensemble.kill(1);
        for client in &clients {
            client.sync("/").await.unwrap();
            server_of(client, &ensemble, &[2, 3]);
        }
        #[cfg(target_os = "linux")]
        super::reloads::reload(&proxy);
        ensemble.start(1);
        work_until_on(1, &clients, &ensemble).await;
        wait_for("the metric", || ["zone-1", "zone-2", "zone-3"].map(connections) == [12, 0, 0]);
        assert_eq!(proxy.metric("closes_total"), 0);
    });
    let log = proxy.process.log();
    let (_, since_found) = log.split_once("the servers of this zone are preferred").unwrap();
    assert!(!since_found.contains(WARNING));
}

#[test]
fn an_unknown_zone_causes_one_warning_with_the_known_ones() {
    let dir = tempfile::tempdir().unwrap();
    let settings = "ostler.availabilityZone=north\nenforce.auth.enabled=true\nenforce.auth.schemes=digest";
    let server = Server::start(dir.path(), settings);
    let [unknown, empty] =
        ["south", ""].map(|zone| SessionProxy::ready(&[server.address], &["--zone", zone]));
    unknown.process.wait_for_log(r#"known_zones=["north"]"#);
    // The proxies look for their zone again before they report this.
    server.kill();
    for (proxy, warnings) in [(unknown, 1), (empty, 0)] {
        proxy.process.wait_for_log("the server is unreachable");
        assert_eq!(proxy.process.log().matches(WARNING).count(), warnings);
    }
}

#[test]
fn a_name_that_no_server_can_send_is_refused() {
    for zone in ["a\nb", &"a".repeat(256)] {
        let output = run(&["proxy", "--zone", zone, "127.0.0.1:1"]);
        assert_eq!(output.status.code(), Some(2));
        assert!(text(&output.stderr).contains("at most 255 bytes"));
    }
}

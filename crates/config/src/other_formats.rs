//! Recognizes the configuration files of other programs, for which a list of missing settings would mislead.

use ostler_values::{properties, text};

const CLICKHOUSE: &str = "this is a configuration of ClickHouse or ClickHouse Keeper, but Ostler reads ZooKeeper's \
    zoo.cfg. Write one with dataDir, with clientPort for Keeper's tcp_port, and with a line server.ID=HOST:2888:3888 \
    for each server in raft_configuration. `ostler import-zookeeper` copies Keeper's data; see docs/manual/migration.md";
const XML: &str = "this is an XML file, but Ostler reads ZooKeeper's zoo.cfg, which has lines such as \
    dataDir=/var/lib/ostler and clientPort=2181; see docs/reference/settings.md";

/// Returns the cause and the remedy if `bytes` are no `zoo.cfg`.
pub(crate) fn recognize(bytes: &[u8]) -> Option<&'static str> {
    let entries = properties::parse(bytes);
    let has = |key| entries.iter().flatten().any(|entry| entry.key == key);
    if has("dataDir") || has("clientPort") {
        return None;
    }
    let text = text::decode(bytes);
    let is_xml = text.trim_start().starts_with('<');
    let has_tag = ["<clickhouse", "<yandex", "<keeper_server"].iter().any(|tag| text.contains(tag));
    // A key of a YAML file is also a key of a properties file.
    if is_xml && has_tag || has("keeper_server") { Some(CLICKHOUSE) } else { is_xml.then_some(XML) }
}

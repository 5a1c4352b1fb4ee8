//! The leader's warning about feature levels that wait for a member.

use ostler_diagnosis::health::listed;
use ostler_diagnosis::health::note::{Kind, Note};
use ostler_engine::MissingLevels;
use ostler_tree::Settings;

pub(super) fn note(MissingLevels { levels, servers }: &MissingLevels) -> Note {
    let features = levels.iter().map(|&level| format!("level {level} ({})", feature(level))).collect();
    let names = listed(servers.iter().map(ToString::to_string).collect());
    let servers = if servers.len() == 1 { format!("server {names}") } else { format!("servers {names}") };
    Note::new(
        Kind::FeatureLevel,
        format!("the ensemble lacks feature {}, and waits for {servers}", listed(features)),
        format!("run {servers} with the leader's release, or change the members with `ostler reconfig`"),
    )
}

fn feature(level: u32) -> &'static str {
    match level {
        Settings::CERTIFICATES => "x509 and sasl ACLs, ClickHouse Keeper's writes, restores of subtrees",
        Settings::LARGE_REMOVALS => "large recursive deletes",
        Settings::EXPIRY_EVIDENCE => "the causes of expiries",
        Settings::TENANTS => "tenants",
        Settings::PRECISE_AGES => "precise ages of TTL znodes",
        Settings::BOUNDED_COUNTERS => {
            "bounded counters, without which writes near the end of a counter fail early"
        }
        _ => "new kinds of log entries",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_note_names_the_features_and_the_servers() {
        let note = note(&MissingLevels { levels: vec![4, 5], servers: vec![2.into(), 3.into()] });
        assert_eq!(
            note.to_string(),
            "the ensemble lacks feature level 4 (the causes of expiries) and level 5 (tenants), and waits for servers 2 and 3; \
             run servers 2 and 3 with the leader's release, or change the members with `ostler reconfig`"
        );
    }
}

//! Checks that Ostler's limit on open files admits ZooKeeper's clients. The two processes may have different limits.

use ostler_config::{ListenAddress, ServerConfig};
use ostler_server::descriptors;

use super::{Finding, Severity};
use crate::zookeeper::sockets;

/// Compares this process's limit with the clients of this host, and with the `sessions` of all `servers`.
pub fn check(config: &ServerConfig, sessions: usize, servers: usize) -> Option<Finding> {
    let limit = usize::try_from(ostler_platform::open_files::limit()?).ok()?;
    let ports: Vec<ListenAddress> =
        config.listen.client.iter().chain(&config.listen.secure).cloned().collect();
    // The cut spreads the clients evenly, except those that know only this host.
    let clients = sockets::at(&ports).connected.len().max(sessions.div_ceil(servers.max(1)));
    compare(config, limit, clients, sessions)
}

fn compare(config: &ServerConfig, limit: usize, clients: usize, sessions: usize) -> Option<Finding> {
    let enough = descriptors::needed(config, clients.max(sessions));
    let (severity, consequence) = if limit < descriptors::needed(config, clients) {
        (
            Severity::Risk,
            format!("the {clients} clients of this server, so some could not reconnect after a cut"),
        )
    } else if limit < enough {
        (Severity::Note, format!("all {sessions} sessions, which matters when other servers are down"))
    } else {
        return None;
    };
    let text = format!(
        "Ostler's limit of {limit} open files is too low for {consequence}; {} to at least {enough}, and restart Ostler",
        descriptors::REMEDY
    );
    Some((severity, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_that_locks_out_clients_is_a_risk_and_the_suggested_one_is_enough() {
        let config = ostler_config::standalone_default(&Default::default()).unwrap().config;
        let enough = descriptors::needed(&config, 700);
        let (severity, text) = compare(&config, 512, 700, 700).unwrap();
        assert!(severity == Severity::Risk && text.contains(&format!("at least {enough}")), "{text}");
        assert_eq!(compare(&config, 700, 700, 0).unwrap().0, Severity::Risk, "the server needs some itself");
        assert_eq!(compare(&config, 512, 234, 700).unwrap().0, Severity::Note);
        assert_eq!(compare(&config, enough, 700, 700), None);
    }
}

//! `conf` and `dirs`: the effective settings and the data directories.

use ostler_config::ServerConfig;
use ostler_types::member::PeerAddress;

use crate::reports::DataSizes;

/// Formats the response to `conf`. `ports` are the bound plaintext and TLS ports, which the operating system may have
/// chosen. `membership` is the data of `/zookeeper/config`, appended on a member of an ensemble.
pub fn conf(config: &ServerConfig, ports: [Option<u16>; 2], data: &DataSizes, membership: &str) -> String {
    let [client_port, secure_port] = ports.map(|port| port.map_or(-1, i32::from));
    let or = |limit: Option<std::num::NonZeroU32>, none| limit.map_or(none, |limit| i64::from(limit.get()));
    let mut text = format!(
        "clientPort={client_port}\nsecureClientPort={secure_port}\ndataDir={}\ndataDirSize={}\ndataLogDir={}\ndataLogSize={}\n\
         tickTime={}\nmaxClientCnxns={}\nminSessionTimeout={}\nmaxSessionTimeout={}\nclientPortListenBacklog={}\n\
         serverId={}\n",
        data.snapshot_dir.display(),
        data.snapshot_bytes,
        data.log_dir.display(),
        data.log_bytes,
        config.sessions.tick_ms,
        or(config.listen.max_connections_per_address, 0),
        config.sessions.timeouts.min_ms(),
        config.sessions.timeouts.max_ms(),
        or(config.listen.backlog, -1),
        config.ensemble.as_ref().map_or(0, |ensemble| ensemble.server_id.get()),
    );
    if let Some(ensemble) = &config.ensemble {
        let this = ensemble.this();
        let ports = |port: fn(&PeerAddress) -> u16| {
            this.addresses.iter().map(|address| port(address).to_string()).collect::<Vec<_>>().join("|")
        };
        // ZooKeeper's initLimit has no counterpart, and syncLimit is optional.
        text += &format!(
            "electionAlg=3\nelectionPort={}\nquorumPort={}\npeerType={}\nmembership: \n{membership}",
            ports(|address| address.election_port),
            ports(|address| address.quorum_port),
            u8::from(!this.votes()),
        );
    }
    text
}

/// Formats the response to `dirs`.
pub fn dirs(data: &DataSizes) -> String {
    format!("datadir_size: {}\nlogdir_size: {}\n", data.snapshot_bytes, data.log_bytes)
}

#[cfg(test)]
mod tests {
    use ostler_config::{Overrides, parse};

    use super::*;

    #[test]
    fn conf_and_dirs_are_zookeepers() {
        let file = b"dataDir=/d\nclientPort=0\ntickTime=2000\n";
        let config = parse("zoo.cfg", file, &Overrides::default()).unwrap().config;
        let data = DataSizes {
            snapshot_dir: "/d/ostler".into(),
            snapshot_bytes: 457,
            log_dir: "/l/ostler".into(),
            log_bytes: 67_109_358,
        };
        assert_eq!(
            conf(&config, [Some(21821), None], &data, ""),
            "clientPort=21821\nsecureClientPort=-1\ndataDir=/d/ostler\ndataDirSize=457\ndataLogDir=/l/ostler\n\
             dataLogSize=67109358\ntickTime=2000\nmaxClientCnxns=60\nminSessionTimeout=4000\n\
             maxSessionTimeout=40000\nclientPortListenBacklog=-1\nserverId=0\n"
        );
        let file = b"dataDir=/d\nreconfigEnabled=true\nserver.7=a:1:2:participant;3\n";
        let config = parse("zoo.cfg", file, &Overrides::default()).unwrap().config;
        let text = conf(&config, [Some(3), None], &data, "server.7=a:1:2:participant;0.0.0.0:3\nversion=0");
        let (_, text) = text.split_once("clientPortListenBacklog=-1\n").unwrap();
        assert_eq!(
            text,
            "serverId=7\nelectionAlg=3\nelectionPort=2\nquorumPort=1\npeerType=0\nmembership: \n\
             server.7=a:1:2:participant;0.0.0.0:3\nversion=0"
        );
        assert_eq!(dirs(&data), "datadir_size: 457\nlogdir_size: 67109358\n");
    }
}

//! Startup of an ensemble member: opens the peer port and obtains data that belongs to a cluster.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::num::NonZeroU32;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::Receiver;

use ostler_config::{EnsembleConfig, ServerConfig};
use ostler_datadir::member::Member;
use ostler_datadir::recovery::{self, Recovered, RecoveryError};
use ostler_datadir::{autocreate, new_tree, take_over};
use ostler_engine::address_book::Policy;
use ostler_engine::identity::SoleVoter;
use ostler_node::{BootstrapOutcome, DataDirState, DataError, PriorData, StartupState, Uninitialized};
use ostler_peers::{Myself, PROTOCOL, PeerSettings, PeerTls, Peers, Secret, Secrets, Versions};
use ostler_platform::listen::{self, PortUse};
use ostler_platform::startup::StartupStatus;
use ostler_platform::tls::{Audience, Certificates};
use ostler_replication::Nodes;
use ostler_storage::Identity;
use ostler_types::member::ServerSpec;
use ostler_types::{NodeId, Zxid};

use crate::bootstrap::start_files::name_refusal;
use crate::bootstrap::{discovery, quorum_logins};
use crate::combiner::CoreSender;
use crate::core::peer_addresses::PeerAddressBook;
use crate::core::server_lines::{admits_prospects, has_configured_secret};
use crate::limits::memory::{Memory, Purpose, Sizes};
use crate::messages::CoreEvent;
use ostler_datadir::recovery::RecoveryLimits;

/// The feature levels this release can apply (`Settings::feature_level`).
const FEATURES: Versions = Versions { oldest: 1, newest: 1 };

/// The server could not open its data or reach its ensemble.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error(transparent)]
    Listen(#[from] listen::ListenError),
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    #[error(transparent)]
    Secret(#[from] ostler_peers::SecretError),
    #[error(transparent)]
    QuorumLogins(#[from] quorum_logins::QuorumLoginsError),
    #[error(transparent)]
    PeerTls(ostler_tls::TlsError),
    #[error(transparent)]
    System(#[from] std::io::Error),
}

/// The recovered data and peer links that a server starts with.
pub struct Opened {
    pub recovered: Recovered,
    /// Links to the other servers; `None` if the server can have no peers.
    pub peers: Option<(Arc<Peers>, Arc<PeerAddressBook>)>,
    /// Voters and learners at the snapshot that the state was restored from.
    pub membership: Nodes,
    /// The line under which the others reach a server that starts from its backup. Its own may be only a listen address.
    pub public_line: Option<ServerSpec>,
}

/// Opens the peer port, if the server can have peers, and the data directory. A server without data first bootstraps or
/// joins a cluster. A standalone server opens a peer port only if its data lists other members.
pub fn open(
    config: &ServerConfig,
    sender: &CoreSender,
    events: &Receiver<CoreEvent>,
    waits_for: &StartupStatus,
    certificates: &Arc<Certificates>,
) -> Result<Opened, BootstrapError> {
    autocreate::check_directories(&config.data)?;
    let memory = Memory::before_start(config.memory_limit);
    let permit = memory.permit(Purpose::Recovery);
    let limits = RecoveryLimits {
        history: Sizes::history_limits(config),
        memory: &|bytes| permit.take(bytes).is_ok(),
    };
    match (open_within(config, (sender, events), waits_for, certificates, limits), memory.measure()) {
        (
            Err(BootstrapError::Recovery(RecoveryError::Data(DataError::NoMemory {
                footprint: Some(bytes),
            }))),
            Some(usage),
        ) => {
            let [footprint, limit, needed] =
                [bytes, usage.limit, usage.limit_for(bytes)].map(|bytes| bytes.div_ceil(1 << 20));
            Err(RecoveryError::NoMemory { footprint, whose: usage.whose.to_string(), limit, needed }.into())
        }
        (opened, _) => opened.inspect(|_| autocreate::remove_marker(&config.data)),
    }
}

fn open_within(
    config: &ServerConfig,
    (sender, events): (&CoreSender, &Receiver<CoreEvent>),
    waits_for: &StartupStatus,
    certificates: &Arc<Certificates>,
    limits: RecoveryLimits<'_>,
) -> Result<Opened, BootstrapError> {
    let (directory, _) = recovery::directories(&config.data);
    let home = recovery::data_paths(&config.data);
    if let Some(ensemble) = config.ensemble.as_ref().filter(|ensemble| ensemble.servers.len() > 1) {
        let member = Member::new(&config.data, ensemble.server_id, waits_for);
        let mut member = member.with_limits(limits).with_other_voters(ensemble.has_other_voters());
        return match member.start()? {
            StartupState::Uninitialized(uninitialized) => initialize(
                config,
                ensemble,
                (member, Candidate::Empty(uninitialized)),
                (sender, events),
                waits_for,
                certificates,
            ),
            StartupState::Data(recovered) => {
                match home.unused_backup(&recovered.data).map_err(RecoveryError::from)? {
                    Some(backup) if ensemble.has_other_voters() => {
                        let restored = Candidate::Restored(Box::new(recovered), backup);
                        initialize(
                            config,
                            ensemble,
                            (member, restored),
                            (sender, events),
                            waits_for,
                            certificates,
                        )
                    }
                    _ => resume(config, ensemble, &directory, sender, certificates, recovered),
                }
            }
        };
    }
    let data_dir = take_over::open_standalone(&config.data, waits_for, limits.memory)?;
    let mut uninitialized = home.uninitialized_node(&data_dir).map_err(RecoveryError::from)?;
    let is_empty = uninitialized.is_some() || data_dir.is_fresh().map_err(RecoveryError::from)?;
    if is_empty && !autocreate::allows_empty_tree(&config.data) {
        return Err(RecoveryError::NoDatabase(config.data.data_dir.clone()).into());
    }
    if is_empty && !config.data.root_owners.is_empty() {
        let state = Box::new(new_tree::state(BTreeMap::new(), &config.data));
        recovery::bootstrap_standalone(&data_dir, uninitialized.take(), state, &config.data)?;
    }
    if config.is_standalone() {
        if uninitialized.is_some() {
            home.mark_initialized(&directory).map_err(RecoveryError::from)?;
        }
        let recovered = recovery::recover_within(data_dir, recovery::new_identity(), &config.data, limits)?;
        if !recovered.data.has_others().map_err(RecoveryError::from)? {
            let membership = recovered.data.membership(false);
            return Ok(Opened { recovered, peers: None, membership, public_line: None });
        }
        let Some(ensemble) = &config.ensemble else {
            return Err(RecoveryError::NoServerLines(directory).into());
        };
        return resume(config, ensemble, &directory, sender, certificates, recovered);
    }
    let ensemble = config.ensemble.as_ref().expect("a server without server lines is a standalone one");
    if let Some(node) = uninitialized {
        let uninitialized =
            Uninitialized { node, prior_data: PriorData::New, dir_state: DataDirState::Empty(data_dir) };
        let member = Member::new(&config.data, ensemble.server_id, waits_for).with_limits(limits);
        return initialize(
            config,
            ensemble,
            (member, Candidate::Empty(uninitialized)),
            (sender, events),
            waits_for,
            certificates,
        );
    }
    home.remove_new_ensemble_file().map_err(RecoveryError::from)?;
    let recovered = recovery::recover_within(data_dir, recovery::new_identity(), &config.data, limits)?;
    resume(config, ensemble, &directory, sender, certificates, recovered)
}

/// Like [`open`], for data that the caller has already recovered.
pub fn open_recovered(
    config: &ServerConfig,
    sender: &CoreSender,
    certificates: &Arc<Certificates>,
    recovered: Recovered,
) -> Result<Opened, BootstrapError> {
    match config.ensemble.as_ref().filter(|_| !config.is_standalone()) {
        Some(ensemble) => {
            resume(config, ensemble, &recovery::directories(&config.data).0, sender, certificates, recovered)
        }
        None => Ok(Opened {
            membership: recovered.data.membership(false),
            recovered,
            peers: None,
            public_line: None,
        }),
    }
}

/// A server that belongs to no cluster yet.
enum Candidate {
    Empty(Uninitialized),
    /// It has the backup with this last zxid.
    Restored(Box<Recovered>, Zxid),
}

/// Waits until this server belongs to a cluster, and initializes its data directory.
fn initialize(
    config: &ServerConfig,
    ensemble: &EnsembleConfig,
    (mut member, candidate): (Member<'_>, Candidate),
    (sender, events): (&CoreSender, &Receiver<CoreEvent>),
    waits_for: &StartupStatus,
    certificates: &Arc<Certificates>,
) -> Result<Opened, BootstrapError> {
    let (node, prior_data) = match &candidate {
        Candidate::Empty(uninitialized) => (uninitialized.node, uninitialized.prior_data.clone()),
        // One restored directory may have been copied to all hosts.
        Candidate::Restored(_, backup) => {
            (NodeId(ostler_platform::random::random_id()), PriorData::Restored(*backup))
        }
    };
    let home = recovery::data_paths(&config.data);
    let (directory, _) = recovery::directories(&config.data);
    let introduction = LocalIdentity { ensemble, incarnation: ostler_platform::random::random_id() };
    let mut says = ostler_node::announcement(&ensemble.servers, ensemble.server_id, &prior_data);
    let allows_empty_tree = || autocreate::allows_empty_tree(&config.data);
    if !allows_empty_tree() {
        says += &format!(",{}", ostler_node::EXPECTS_DATA_ITEM);
    }
    let myself = introduction.of(None, node, (0, 0), says);
    let address_book = Arc::new(PeerAddressBook::new(ensemble.clone(), policy(config)));
    let peers = start_peers(config, ensemble, &directory, (myself, &address_book), sender, certificates)?;
    address_book.update_peers(&peers);
    let ended =
        |_| RecoveryError::from(DataError::Inconsistent("stopped before joining a cluster".to_owned()));
    let announce = |text| peers.set_members(text);
    let outcome = discovery::wait(
        (node, &prior_data),
        ensemble,
        (&home, allows_empty_tree),
        events,
        waits_for,
        announce,
    )
    .map_err(ended)?;
    waits_for.lock().clear();
    let (volume, mut public_line) = (member.volume.take(), None);
    let recovered = match outcome.map(|outcome| (outcome, candidate)) {
        Some((BootstrapOutcome::Bootstrapped(identity, members), Candidate::Empty(uninitialized))) => {
            let recovered = match volume {
                Some(volume) => volume
                    .bootstrap(members, |state| member.initialize(uninitialized, identity, Some(state)))?,
                None => {
                    let state = new_tree::state(members, &config.data);
                    member.initialize(uninitialized, identity, Some(Box::new(state)))?
                }
            };
            tracing::info!(cluster = format_args!("{:016x}", identity.cluster_id), "bootstrapped a cluster");
            recovered
        }
        Some((BootstrapOutcome::Restored(line), Candidate::Restored(restored, _))) => {
            public_line = Some(line);
            tracing::info!("the ensemble starts from the backup on this server");
            *restored
        }
        Some((BootstrapOutcome::Joined(identity), Candidate::Restored(restored, backup))) => {
            tracing::warn!(
                cluster = format_args!("{:016x}", identity.cluster_id),
                "joined a cluster that another server has started: its data replaces the restored backup up to zxid {backup}"
            );
            member.replace_backup(*restored, identity)?
        }
        Some((BootstrapOutcome::Bootstrapped(..) | BootstrapOutcome::Restored(_), _)) => {
            unreachable!("a server starts a cluster only from the data that it has announced")
        }
        Some((BootstrapOutcome::Joined(identity), Candidate::Empty(uninitialized))) => {
            // The cluster's data is at least as new as the local ZooKeeper files.
            drop(volume);
            // The server finds out whether it is a member only from the log.
            if has_configured_secret(config) && uninitialized.prior_data == PriorData::New {
                home.set_prospective(true).map_err(RecoveryError::from)?;
            }
            tracing::info!(cluster = format_args!("{:016x}", identity.cluster_id), "joined a cluster");
            member.initialize(uninitialized, identity, None)?
        }
        None => ostler_platform::process::fatal(
            ostler_platform::process::EXIT_FAILURE,
            format_args!("the data was replaced or the lost-data marker was removed: restart this server"),
        ),
    };
    take_over::fence_and_record(&config.data)?;
    peers.set_myself(introduction.of_data(&recovered.data, &address_book));
    let membership = recovered.data.membership(ensemble.servers.len() > 1);
    Ok(Opened { recovered, peers: Some((Arc::new(peers), address_book)), membership, public_line })
}

/// Resumes as a member of the cluster that the data belongs to.
fn resume(
    config: &ServerConfig,
    ensemble: &EnsembleConfig,
    directory: &Path,
    sender: &CoreSender,
    certificates: &Arc<Certificates>,
    recovered: Recovered,
) -> Result<Opened, BootstrapError> {
    let introduction = LocalIdentity { ensemble, incarnation: ostler_platform::random::random_id() };
    let sole_voter = recovered
        .data
        .is_sole_voter()
        .then(|| SoleVoter::new(NodeId(recovered.data.identity.node_id), &recovered.data.state));
    let address_book =
        Arc::new(PeerAddressBook::new(ensemble.clone(), Policy { sole_voter, ..policy(config) }));
    let myself = introduction.of_data(&recovered.data, &address_book);
    let peers = start_peers(config, ensemble, directory, (myself, &address_book), sender, certificates)?;
    let membership = recovered.data.membership(ensemble.servers.len() > 1);
    Ok(Opened { recovered, peers: Some((Arc::new(peers), address_book)), membership, public_line: None })
}

/// The identity that this process presents to its peers.
struct LocalIdentity<'a> {
    ensemble: &'a EnsembleConfig,
    incarnation: u64,
}

impl LocalIdentity<'_> {
    fn of(
        &self,
        identity: Option<Identity>,
        node_id: NodeId,
        (last_index, last_term): (u64, u64),
        members: String,
    ) -> Myself {
        Myself {
            cluster_id: identity.map(|identity| identity.cluster_id),
            node_id: node_id.0,
            server_id: self.ensemble.server_id,
            incarnation: self.incarnation,
            last_index,
            last_term,
            features: FEATURES,
            members,
        }
    }

    fn of_data(&self, recovered: &ostler_node::Recovered, address_book: &PeerAddressBook) -> Myself {
        let (identity, members) = (recovered.identity, address_book.introduce(recovered));
        self.of(Some(identity), NodeId(identity.node_id), recovered.last(), members)
    }
}

fn policy(config: &ServerConfig) -> Policy {
    Policy {
        has_reconfig: config.reconfig_enabled,
        admits_prospects: admits_prospects(config),
        from_any_address: config.quorum.from_any_address.clone(),
        sole_voter: None,
    }
}

/// Opens the quorum ports. Of several addresses, one is enough: the transport opens the others when they appear.
fn bind_quorum_ports(
    config: &ServerConfig,
    ensemble: &EnsembleConfig,
) -> Result<Vec<TcpListener>, listen::ListenError> {
    let bind = |address, attempts| listen::bind(PortUse::Servers, address, ostler_peers::BACKLOG, attempts);
    let (addresses, mut listeners) = (ensemble.quorum_listen(), Vec::new());
    if addresses.len() > 1 {
        for address in &addresses {
            match bind(address, Some(NonZeroU32::MIN)) {
                Err(error) if error.is_missing_address() => {}
                bound => listeners.extend(bound?),
            }
        }
    }
    if listeners.is_empty() { bind(&addresses[0], config.listen.bind_attempts) } else { Ok(listeners) }
}

fn start_peers(
    config: &ServerConfig,
    ensemble: &EnsembleConfig,
    directory: &Path,
    (myself, address_book): (Myself, &Arc<PeerAddressBook>),
    sender: &CoreSender,
    certificates: &Arc<Certificates>,
) -> Result<Peers, BootstrapError> {
    let settings = peer_settings(config, directory, certificates)?;
    if let Some(keys) = certificates.get(Audience::Servers)
        && let Some(cause) =
            name_refusal(config, &keys.current().stores, &ensemble.servers[&ensemble.server_id])
    {
        // The own line may be a listen address, so only the other servers decide.
        tracing::error!("{cause}");
    }
    // Bind only now: deriving secrets from passwords takes a while, and peers would wait for a reply.
    let listeners = bind_quorum_ports(config, ensemble)?;
    let on_event = {
        let sender = sender.clone();
        move |event| {
            // The core stops only when the process exits.
            let _ = sender.enqueue(CoreEvent::Peer(event));
            sender.run_inline(None);
        }
    };
    let peers = Peers::start(settings, listeners, myself, address_book.clone(), on_event)?;
    if ensemble.quorum_listen().len() > 1 {
        peers.listen_also(ensemble.quorum_listen());
    }
    Ok(peers)
}

pub(super) fn configured_secrets(config: &ServerConfig) -> Result<Vec<Secret>, BootstrapError> {
    Ok(match (&config.quorum.secret_file, &config.quorum.logins) {
        (Some(file), _) => Secret::read_all(file)?,
        (None, Some(logins)) => quorum_logins::secrets(logins)?,
        (None, None) => Vec::new(),
    })
}

/// Loads the secrets and certificates for peer connections. A generated secret is kept in `directory`.
pub fn peer_settings(
    config: &ServerConfig,
    directory: &Path,
    certificates: &Arc<Certificates>,
) -> Result<PeerSettings, BootstrapError> {
    // An empty server that shows a secret would not be sent the generated one on a connection that it offers.
    let is_member =
        ostler_storage::stored_identity(&ostler_storage::RealDisk, directory).is_ok_and(|it| it.is_some());
    let secrets = Secrets {
        configured: configured_secrets(config)?,
        optional: if is_member { quorum_logins::optional_secrets(&config.quorum) } else { Vec::new() },
        directory: Some(directory.to_owned()),
    };
    let versions = config.peer_versions.as_ref();
    Ok(PeerSettings {
        versions: versions
            .map_or(PROTOCOL, |range| Versions { oldest: *range.start(), newest: *range.end() }),
        queue_bytes: Sizes::new(config).queue,
        snapshot_bytes_per_second: config.snapshot_bytes_per_second,
        secrets,
        tls: PeerTls::load(&config.quorum, certificates.clone()).map_err(BootstrapError::PeerTls)?,
        ..PeerSettings::default()
    })
}

#[cfg(test)]
mod tests {
    use ostler_config::Overrides;
    use ostler_node::NEW_ENSEMBLE_FILE;
    use ostler_platform::testing::TEST_TIMEOUT;
    use ostler_testkit::ports::Ports;
    use tempfile::TempDir;

    use super::*;

    /// The directories and ports of servers 1 and 2.
    struct Two([TempDir; 2], Ports);

    impl Two {
        fn new() -> Two {
            Two([(); 2].map(|()| tempfile::tempdir().unwrap()), Ports::reserve(4).unwrap())
        }

        /// Returns the configuration of server `id`, with `lines` server lines.
        fn config(&self, id: u8, lines: usize, settings: &str) -> ServerConfig {
            let Two(dirs, ports) = self;
            let line = |at| format!("server.{}=127.0.0.1:{}:{}\n", at + 1, ports[at], ports[at + 2]);
            let text = format!(
                "clientPort=0\npreAllocSize=64\n{}{settings}",
                String::from_iter((0..lines).map(line))
            );
            let data_dir = Some(dirs[usize::from(id) - 1].path().to_owned());
            let overrides =
                Overrides { data_dir, server_id: (lines > 0).then(|| id.into()), ..Overrides::default() };
            ostler_config::parse("test.cfg", text.as_bytes(), &overrides).unwrap().config
        }
    }

    fn opened(config: &ServerConfig) -> Result<Opened, BootstrapError> {
        let (sender, events) = CoreSender::new();
        open(config, &sender, &events, &StartupStatus::default(), &Arc::default())
    }

    fn own_node(opened: &Opened) -> NodeId {
        NodeId(opened.recovered.data.identity.node_id)
    }

    #[test]
    fn one_server_bootstraps_and_the_other_joins_and_neither_starts_alone() {
        let (two, (opens, open)) = (Two::new(), std::sync::mpsc::channel());
        for id in [1, 2] {
            let (config, opens) = (two.config(id, 2, ""), opens.clone());
            std::thread::spawn(move || drop(opens.send(opened(&config).unwrap())));
        }
        let Opened { recovered, peers, membership, .. } = open.recv_timeout(TEST_TIMEOUT).unwrap();
        let (peers, address_book) = peers.unwrap();
        let state = recovered.data.state;
        address_book.set_state(Arc::new(state.into()));
        let joined = open.recv_timeout(TEST_TIMEOUT).unwrap();
        assert!(membership.voters.len() == 2 && membership.voters.contains(&own_node(&joined)));
        assert_eq!(joined.membership.voters, [], "only the leader can tell");
        for peers in [peers, joined.peers.unwrap().0] {
            Arc::into_inner(peers).unwrap().stop();
        }
        drop((joined.recovered, recovered.data.data_dir, recovered.data.log, recovered.data.snapshots));

        assert_eq!(opened(&two.config(2, 2, "")).unwrap().membership.voters, []);
        let without_lines = opened(&two.config(1, 0, ""));
        assert!(matches!(without_lines, Err(BootstrapError::Recovery(RecoveryError::NoServerLines(_)))));
        let with_one_line = opened(&two.config(1, 1, "")).unwrap();
        assert!(with_one_line.peers.is_some() && with_one_line.membership == membership);
    }

    #[test]
    fn a_server_with_one_line_decides_alone_and_has_a_port_for_others_if_it_may_grow() {
        for (may_grow, was_uninitialized) in [(false, false), (false, true), (true, false), (true, true)] {
            let two = Two::new();
            let config = two.config(1, 1, &format!("reconfigEnabled={may_grow}"));
            let (home, word) =
                (recovery::data_paths(&config.data), config.data.data_dir.join(NEW_ENSEMBLE_FILE));
            std::fs::write(&word, "").unwrap();
            if was_uninitialized {
                home.mark_uninitialized(&home.open().unwrap(), NodeId(7)).unwrap();
            }
            let opened = opened(&config).unwrap();
            assert_eq!(opened.membership.voters, [own_node(&opened)]);
            assert_eq!([opened.peers.is_some(), !word.exists()], [may_grow; 2]);
            assert_eq!(own_node(&opened) == NodeId(7), may_grow && was_uninitialized);
            assert!(!opened.recovered.data.data_dir.snapshot_dir().join("unborn").exists());
        }
    }

    #[test]
    fn zookeeper_files_are_ignored_after_bootstrap() {
        let (two, waits_for, (sender, events)) = (Two::new(), StartupStatus::default(), CoreSender::new());
        let mut config = two.config(1, 1, "reconfigEnabled=true");
        config.data.take_over_zookeeper = true;
        let (home, old) = (recovery::data_paths(&config.data), config.data.data_dir.join("version-2"));
        let data_dir = home.open().unwrap();
        home.mark_uninitialized(&data_dir, NodeId(7)).unwrap();
        std::fs::create_dir(&old).unwrap();
        std::fs::write(old.join("log.1"), "").unwrap();
        let uninitialized = Uninitialized {
            node: NodeId(7),
            prior_data: PriorData::New,
            dir_state: DataDirState::Empty(data_dir),
        };
        let (ensemble, member) =
            (config.ensemble.as_ref().unwrap(), Member::new(&config.data, 1.into(), &waits_for));
        initialize(
            &config,
            ensemble,
            (member, Candidate::Empty(uninitialized)),
            (&sender, &events),
            &waits_for,
            &Arc::default(),
        )
        .unwrap();
        assert!(matches!(
            take_over::inspect(&config.data, &waits_for, &|_| true),
            Ok(take_over::ZooKeeperData::TakenBefore(_))
        ));
    }

    #[test]
    fn peer_settings_follow_the_configuration() {
        let two = Two::new();
        let (dir, secret) = (two.0[0].path(), two.0[0].path().join("secret"));
        std::fs::write(&secret, "s".repeat(40)).unwrap();
        let lines = format!(
            "ostler.test.peerVersions=12..13\nostler.snapshotBytesPerSecond=7\nmemoryLimit=64M\nquorum.secretFile={}",
            secret.display()
        );
        let mut config = two.config(1, 2, &lines);
        let settings = peer_settings(&config, dir, &Arc::default()).unwrap();
        assert_eq!(settings.versions, Versions { oldest: 12, newest: 13 });
        assert_eq!((settings.queue_bytes, settings.snapshot_bytes_per_second.unwrap().get()), (4 << 20, 7));
        assert_eq!(
            (settings.secrets.configured.len(), settings.secrets.directory.as_deref()),
            (1, Some(dir))
        );
        // Without keys.
        (config.quorum.has_tls, config.quorum.tls) = (true, Some(Default::default()));
        assert!(matches!(peer_settings(&config, dir, &Arc::default()), Err(BootstrapError::PeerTls(_))));
    }
}

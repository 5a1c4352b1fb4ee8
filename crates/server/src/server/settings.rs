//! Converts the configuration into the settings of the `engine` components.

use std::collections::BTreeMap;
use std::sync::Arc;

use ostler_config::{ServerConfig, Word};
use ostler_datadir::recovery::RecoveryError;
use ostler_engine::{
    Authenticator, Authors, CHILDREN_AT_ONCE, CleanerSettings, CoreSettings, ExpirySettings,
    FrontendSettings, Mac, PlacementSettings, ProxySupport, RecorderSettings, ReplicaSettings,
};
use ostler_peers::SharedSecrets;
use ostler_runtime::client_io::logins::auth_settings;
use ostler_runtime::limits::memory::Sizes;
use ostler_storage::Identity;
use ostler_tree::{Member, Settings};
use ostler_types::member::ServerSpec;
use ostler_types::time::Millis;
use ostler_types::{NodeId, ServerId};
use ostler_wire::{Limits, keeper};

use super::shared::Shared;

/// A standalone server's id, as in ZooKeeper: the top byte of its session ids.
const STANDALONE_ID: u8 = 1;

pub(super) fn frontend_settings(config: &ServerConfig, shared: &Shared) -> FrontendSettings {
    let requests = &config.requests;
    let max_frame = requests.max_frame_bytes.get() as usize;
    let timeouts = config.sessions.timeouts;
    let sizes = Sizes::new(config);
    FrontendSettings {
        server: server_id(config),
        max_frame,
        // ClickHouse applies the announced limit of long reads to all requests.
        max_keeper_multi: if requests.is_max_frame_set {
            0
        } else {
            keeper::MAX_MULTI_BYTES.min(sizes.long_reads)
        },
        limits: Limits { max_field_bytes: max_frame.saturating_add(requests.extra_bytes.get() as usize) },
        session_timeout_ms: timeouts.min_ms()..=timeouts.max_ms(),
        outstanding_limit: (requests.max_outstanding.get() as usize / sizes.workers).max(1),
        held_limit: sizes.held,
        unsent_limit: sizes.unsent,
        sessionless_timeout_ms: Millis::from_duration(config.listen.sessionless_timeout),
        auth: ostler_engine::AuthSettings {
            failed_resumes: shared.access.failed_resumes.clone(),
            ..auth_settings(config, shared.access.logins.clone())
        },
        admission: shared.resources.clone(),
        lease: shared.lease.clone(),
        ensemble: shared.ensemble.clone(),
        migration: shared.migration.clone(),
        takes_trace_mask: config.words.allows(Word::Stmk),
        availability_zone: config.availability_zone.as_deref().map(Into::into),
        detects_clickhouse_restarts: config.sessions.detects_clickhouse_restarts,
        read_only_mode: config.read_only_mode,
        recorder: shared.recorder.clone(),
        audit: shared.audit(),
        children_at_once: CHILDREN_AT_ONCE,
        read_memory: shared.read_memory.clone(),
        generate_secret: Box::new(|| {
            let mut secret = [0; 16];
            // Sessions need secrets, so the server cannot run without randomness.
            getrandom::fill(&mut secret).expect("the operating system has random numbers");
            secret
        }),
    }
}

pub(super) fn proxy_support(identity: Identity, secrets: Option<SharedSecrets>) -> Arc<ProxySupport> {
    // The cluster id seeds the log's checksums, so clients get only a hash of it.
    let hash = ostler_engine::hash_secret(&u128::from(identity.cluster_id).to_be_bytes());
    let ensemble = u64::from_be_bytes(*hash.first_chunk().expect("a hash has 32 bytes")) | 1;
    ProxySupport::new(ensemble, secrets.map(|secrets| Box::new(TicketSecrets(secrets)) as _))
}

struct TicketSecrets(SharedSecrets);

impl Authenticator for TicketSecrets {
    fn macs(&self, message: &[u8]) -> Vec<Mac> {
        self.0.authenticate(message)
    }

    fn wall_ms(&self) -> i64 {
        ostler_platform::clock::wall_ms()
    }
}

pub(super) fn recorder_settings(config: &ServerConfig) -> RecorderSettings {
    let records = &config.sessions.records;
    RecorderSettings {
        server: server_id(config),
        ended: records.ended,
        ended_ms: records.ended_for.as_millis() as i64,
    }
}

pub(super) fn authors(config: &ServerConfig) -> Authors {
    let random = || u128::from(ostler_platform::random::random_id());
    Authors {
        need_admin: !config.data.change_history.has_public_authors,
        verified: Arc::new(auth_settings(config, None).named_digests().into()),
        key: (random() << 64 | random()).to_le_bytes(),
    }
}

pub(super) fn replica_settings(config: &ServerConfig, shared: &Shared) -> ReplicaSettings {
    ReplicaSettings {
        server: server_id(config),
        nonce: ostler_platform::random::random_id(),
        snap_count: config.data.snapshot_after_transactions.get().into(),
        snap_bytes: config.data.snapshot_after_log_bytes.map(|bytes| bytes.get()),
        recorder: shared.recorder.clone(),
        audit: shared.audit(),
    }
}

pub(super) fn core_settings(
    config: &ServerConfig,
    shared: &Shared,
    node_id: NodeId,
    adopts_all_lines: bool,
) -> CoreSettings {
    let tree = &config.tree;
    CoreSettings {
        address_book: None,
        replicated: Settings {
            skip_acl: tree.skip_acl,
            enforce_quota: tree.enforce_quota,
            extended_types_enabled: tree.ttl_nodes,
            digest_enabled: tree.digest,
            reconfig_enabled: config.reconfig_enabled,
            standalone_enabled: config.standalone_enabled,
            container_max_never_used_ms: tree
                .cleaner
                .max_never_used
                .map_or(0, |interval| interval.as_millis() as i64),
            feature_level: Settings::NEWEST_LEVEL,
        },
        cleaner: CleanerSettings {
            interval_ms: Millis::from_duration(tree.cleaner.check_interval),
            per_minute: tree.cleaner.max_per_minute.get(),
        },
        expiry: ExpirySettings {
            per_second: config.sessions.expiry.per_second,
            jitter_percent: config.sessions.expiry.jitter_percent,
            alarm_percent: config.sessions.expiry.alarm_percent,
        },
        own_members: own_members(config, node_id),
        adopts_all_lines,
        is_standalone: config.ensemble.is_none(),
        queue_bytes: Sizes::new(config).queue,
        ensemble: shared.ensemble.clone(),
        placement: PlacementSettings {
            priority: config.placement.priority,
            avoids_bad_leader: config.placement.avoids_bad_leader,
            zone: config.availability_zone.clone(),
            cpu_limit: ostler_runtime::limits::cpu::cpu_limit(),
            slow_request: Millis::from_duration(config.placement.slow_request),
            is_drained: ostler_datadir::recovery::data_paths(&config.data).is_drained().unwrap_or_else(
                |error| {
                    tracing::warn!(%error, "cannot tell whether this server was drained; it accepts clients");
                    false
                },
            ),
        },
    }
}

/// Returns the configured members. Only this server has a node.
fn own_members(config: &ServerConfig, node_id: NodeId) -> BTreeMap<ServerId, Member> {
    let Some(ensemble) = &config.ensemble else { return BTreeMap::new() };
    let member = |(&id, spec): (&ServerId, &ServerSpec)| {
        (id, Member { node: (id == ensemble.server_id).then_some(node_id), spec: spec.clone() })
    };
    ensemble.servers.iter().map(member).collect()
}

/// Whether a single server adds the other servers of its lines by itself: always, unless `reconfig` has removed them or is adding them.
pub(super) fn adopts_all_lines(
    config: &ServerConfig,
    data: &ostler_node::Recovered,
) -> Result<bool, RecoveryError> {
    if config.ensemble.as_ref().is_some_and(|ensemble| ensemble.has_pending_lines()) {
        return Ok(false);
    }
    // The file has a later version than the data if the disk was rolled back to before the others were added.
    let members = data.state.membership();
    let is_outdated = |version| members.members.len() == 1 && version > members.version;
    let may_add_voters = config.reconfig_enabled
        && config.ensemble.as_ref().is_some_and(|it| it.has_other_voters() && !is_outdated(it.version));
    Ok(!ostler_datadir::recovery::data_paths(&config.data).is_only_member(may_add_voters)?)
}

/// Returns the server id that peers and clients see.
pub(super) fn server_id(config: &ServerConfig) -> ServerId {
    config.ensemble.as_ref().map_or(STANDALONE_ID.into(), |ensemble| ensemble.server_id)
}

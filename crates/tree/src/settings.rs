//! Settings that affect apply. They are replicated state (invariant 4a): a server's configuration file changes them
//! only through a logged command.

/// The settings that [`Command::Configure`](crate::Command::Configure) replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `skipACL`: every ACL check succeeds.
    pub skip_acl: bool,
    /// `zookeeper.enforceQuota`: a write over a hard quota fails.
    pub enforce_quota: bool,
    /// `zookeeper.extendedTypesEnabled`: TTL znodes can be created.
    pub extended_types_enabled: bool,
    /// `zookeeper.digest.enabled`: the history behind the `hash` word is kept.
    pub digest_enabled: bool,
    /// `reconfigEnabled`: without it reconfig answers ReconfigDisabled.
    pub reconfig_enabled: bool,
    /// `standaloneEnabled`: a reconfig must leave two voters, without it one.
    pub standalone_enabled: bool,
    /// `znode.container.maxNeverUsedIntervalMs`: a container that never had a child may be cleaned after this
    /// many milliseconds; 0 never.
    pub container_max_never_used_ms: i64,
    /// The version of the apply rules that every member supports (4b). Level [2](Self::CERTIFICATES) adds `x509` and
    /// `sasl` identities, ClickHouse Keeper's writes, and subtree restore.
    pub feature_level: u32,
}

impl Settings {
    /// The feature level from which the names in clients' certificates, and the users of SASL logins, are identities.
    pub const CERTIFICATES: u32 = 2;
    /// The feature level from which there are [`KeeperOperation`](crate::KeeperOperation)s.
    pub const KEEPER: u32 = 2;
    /// The feature level from which the log may hold [`RestoreStep`](crate::RestoreStep).
    pub const RESTORE_SUBTREE: u32 = 2;
    /// The feature level from which a recursive delete may exceed [`MAX_UNDOABLE_REMOVALS`](crate::MAX_UNDOABLE_REMOVALS).
    pub const LARGE_REMOVALS: u32 = 3;
    /// The feature level from which the log carries the cause of each expiry.
    pub const EXPIRY_EVIDENCE: u32 = 4;
    /// The feature level from which there are [`Tenant`](crate::Tenant)s.
    pub const TENANTS: u32 = 5;
    /// The feature level from which the log may hold [`Command::FollowLines`](crate::Command::FollowLines). It is set only with the
    /// first such command, so that other ensembles stay readable by release 0.3.
    pub const EDITED_LINES: u32 = 6;
    /// The feature level from which the ages of znodes are exact to a few milliseconds. It is set only if the cleaner scans often
    /// enough for that to matter, so that other ensembles stay readable by release 0.4.
    pub const PRECISE_AGES: u32 = 7;
    /// The feature level from which sequence numbers end instead of wrapping, and versions skip -1. It is set only if a counter is
    /// [high](crate::State::has_high_counters), so that other ensembles stay readable by release 0.5.
    pub const BOUNDED_COUNTERS: u32 = 8;
    /// The feature level from which the log may hold [`Command::Relocate`](crate::Command::Relocate). It is set only with the first such
    /// command, so that other ensembles stay readable by release 0.6.
    pub const RELOCATIONS: u32 = 9;
    /// The highest feature level that this release can apply. Logs and snapshots with a higher one are rejected.
    pub const NEWEST_LEVEL: u32 = Settings::RELOCATIONS;

    pub(crate) fn has_tenants(&self) -> bool {
        self.feature_level >= Settings::TENANTS
    }
}

impl Default for Settings {
    /// ZooKeeper's defaults.
    fn default() -> Self {
        Settings {
            skip_acl: false,
            enforce_quota: false,
            extended_types_enabled: false,
            digest_enabled: true,
            reconfig_enabled: false,
            standalone_enabled: true,
            container_max_never_used_ms: 0,
            feature_level: 1,
        }
    }
}

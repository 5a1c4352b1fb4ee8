//! Prints a configuration with ZooKeeper's setting names.

use std::time::Duration;

use ostler_tls::{ClientAuth, Password, StoreFile, TlsSettings};
use ostler_tree::acl::AclList;
use ostler_types::member::Role;
use serde_json::{Map, Value, json};

use crate::model::*;
use crate::problem::Note;

impl Loaded {
    /// Returns the effective settings under ZooKeeper's names and the notes, without secrets. This is the output of
    /// `ostler serve --print-config`.
    pub fn to_json(&self) -> Value {
        let mut settings: Map<_, _> =
            settings(&self.config).into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        if let Some(ensemble) = self.config.ensemble.as_ref().filter(|_| !self.config.is_standalone()) {
            let lines = ensemble.servers.iter();
            settings.extend(lines.map(|(id, spec)| (format!("server.{id}"), json!(spec.to_string()))));
        }
        let notes: Vec<_> = self.notes.iter().map(Note::to_string).collect();
        json!({ "settings": settings, "notes": notes })
    }
}

/// Returns the effective settings by name. Every struct is destructured, so that a new field cannot be forgotten.
pub fn settings(config: &ServerConfig) -> Vec<(&'static str, Value)> {
    let ServerConfig {
        listen,
        data,
        sessions,
        requests,
        tree,
        auth,
        tls,
        audit,
        backup,
        metrics,
        given: _,
        file: _,
        admin,
        words,
        read_only_mode,
        availability_zone,
        placement: crate::PlacementConfig { priority, avoids_bad_leader, slow_request, words: leader_words },
        reconfig_enabled,
        standalone_enabled,
        ensemble,
        elections,
        snapshot_bytes_per_second,
        memory_limit,
        io_threads,
        quorum,
        peer_versions,
        cache_entries,
    } = config;
    let mut all = listen_settings(listen);
    all.extend(data_settings(data));
    let SessionConfig { tick_ms, timeouts, expiry, records, is_migration_trial, detects_clickhouse_restarts } =
        sessions;
    all.push(("tickTime", json!(tick_ms)));
    all.push(("minSessionTimeout", json!(timeouts.min_ms())));
    all.push(("maxSessionTimeout", json!(timeouts.max_ms())));
    let sync_limit = timeouts.sync_limit().map(|limit| limit.as_millis() as u64 / u64::from(tick_ms.get()));
    all.push(("syncLimit", json!(sync_limit)));
    let RequestLimits {
        max_frame_bytes,
        is_max_frame_set: _,
        extra_bytes,
        max_outstanding,
        sends_exact_errors,
    } = requests;
    all.push(("jute.maxbuffer", json!(max_frame_bytes)));
    all.push(("jute.maxbuffer.extrasize", json!(extra_bytes)));
    all.push(("globalOutstandingLimit", json!(max_outstanding)));
    all.extend(tree_settings(tree));
    all.extend(auth_settings(auth));
    all.extend(tls_settings(tls.as_ref()));
    all.extend(audit_settings(audit.as_ref()));
    all.extend(backup_settings(backup.as_ref()));
    all.extend(metrics_settings(metrics));
    all.extend(admin_settings(admin.as_ref()));
    let words =
        leader_words.iter().fold(words.to_string(), |list, word| format!("{list}, {}", word.as_str()));
    all.push(("4lw.commands.whitelist", json!(words)));
    all.push(("readonlymode.enabled", json!(read_only_mode)));
    all.push(("ostler.availabilityZone", json!(availability_zone)));
    all.push(("ostler.detectClickHouseRestarts", json!(detects_clickhouse_restarts)));
    all.push(("ostler.leaderPriority", json!(priority)));
    all.push(("ostler.avoidBadLeader", json!(avoids_bad_leader)));
    all.push(("ostler.slowRequestTime", json!(slow_request.as_millis() as u64)));
    all.push(("reconfigEnabled", json!(reconfig_enabled)));
    all.push(("standaloneEnabled", json!(standalone_enabled)));
    all.extend(ensemble_settings(ensemble.as_ref().filter(|_| !config.is_standalone())));
    let ElectionTiming { tick, election_ticks, heartbeat_ticks } = elections;
    all.push(("ostler.tickMs", millis(*tick)));
    all.push(("ostler.electionTicks", json!(election_ticks)));
    all.push(("ostler.heartbeatTicks", json!(heartbeat_ticks)));
    let rate = snapshot_bytes_per_second.map_or(0, |rate| rate.get());
    all.push(("ostler.snapshotBytesPerSecond", json!(rate)));
    let memory_limit = match memory_limit {
        MemoryLimit::Found => Value::Null,
        MemoryLimit::AtMost(bytes) => json!(bytes),
        MemoryLimit::None => json!(0),
    };
    all.push(("ostler.memoryLimit", memory_limit));
    all.push(("ostler.ioThreads", or_zero(*io_threads)));
    all.push(("ostler.exactErrors", json!(sends_exact_errors)));
    all.push(("ostler.migrationTrial", json!(is_migration_trial)));
    let ExpiryConfig { per_second, jitter_percent, alarm_percent } = expiry;
    all.push(("ostler.sessionExpiriesPerSecond", or_zero(*per_second)));
    all.push(("ostler.sessionTimeoutJitterPercent", json!(jitter_percent)));
    all.push(("ostler.sessionExpiryAlarmPercent", json!(alarm_percent)));
    let RecordsConfig { admins, ended, ended_for } = records;
    let admins = AclList::from(admins.clone()).masked();
    let admins: Vec<String> = admins.iter().map(|acl| format!("{}:{}", acl.id.scheme, acl.id.id)).collect();
    all.push(("ostler.admins", json!((!admins.is_empty()).then(|| admins.join(",")))));
    all.push(("ostler.endedSessionsKept", json!(ended)));
    all.push(("ostler.endedSessionsKeptHours", json!(ended_for.as_secs() / 3_600)));
    all.extend(quorum_settings(quorum));
    let versions = peer_versions.as_ref().map(|range| format!("{}..{}", range.start(), range.end()));
    all.push(("ostler.test.cacheEntries", json!(cache_entries.map_or(0, usize::from))));
    all.push(("ostler.test.peerVersions", json!(versions)));
    all
}

/// Excludes the server lines, whose names are not static.
fn ensemble_settings(ensemble: Option<&EnsembleConfig>) -> Vec<(&'static str, Value)> {
    let Some(ensemble) = ensemble else {
        return vec![
            ("quorumListenOnAllIPs", json!(false)),
            ("dynamicConfigFile", Value::Null),
            ("multiAddress.enabled", json!(false)),
            ("peerType", json!(Role::Participant.to_string())),
        ];
    };
    let EnsembleConfig { server_id, servers, listen_on_all, config_file: _, dynamic_file, version } =
        ensemble;
    let several_addresses = servers.values().any(|spec| spec.addresses.len() > 1);
    vec![
        ("myid", json!(server_id.get())),
        ("quorumListenOnAllIPs", json!(listen_on_all)),
        ("dynamicConfigFile", json!(dynamic_file)),
        ("version", json!(format!("{:x}", version.0))),
        ("multiAddress.enabled", json!(several_addresses)),
        ("peerType", json!(ensemble.this().role.to_string())),
    ]
}

fn listen_settings(listen: &ListenConfig) -> Vec<(&'static str, Value)> {
    let ListenConfig {
        client,
        linearizable,
        secure,
        backlog,
        tcp_keep_alive,
        max_connections_per_address,
        max_connections,
        sessionless_timeout,
        throttle,
        bind_attempts,
    } = listen;
    let mut all = vec![
        ("clientPort", json!(client.as_ref().map(|address| address.port))),
        ("clientPortAddress", json!(client.as_ref().and_then(|address| address.host.as_ref()))),
        ("secureClientPort", json!(secure.as_ref().map(|address| address.port))),
        ("secureClientPortAddress", json!(secure.as_ref().and_then(|address| address.host.as_ref()))),
        ("linearizableClientPort", json!(linearizable.as_ref().map(|address| address.port))),
        ("clientPortListenBacklog", backlog.map_or(json!(-1), |backlog| json!(backlog))),
        ("clientTcpKeepAlive", json!(tcp_keep_alive)),
        ("maxClientCnxns", or_zero(*max_connections_per_address)),
        ("maxCnxns", or_zero(*max_connections)),
        ("nio.sessionlessCnxnTimeout", millis(*sessionless_timeout)),
        ("electionPortBindRetry", or_zero(*bind_attempts)),
        ("connection_throttle_tokens", or_zero(throttle.map(|throttle| throttle.tokens))),
    ];
    if let Some(throttle) = throttle {
        let ConnectionThrottle { tokens: _, fill_interval, fill_count, new_session_cost, renew_session_cost } =
            throttle;
        let weighted = new_session_cost.get() > 1 || renew_session_cost.get() > 1;
        all.push(("connection_throttle_fill_time", millis(*fill_interval)));
        all.push(("connection_throttle_fill_count", json!(fill_count)));
        all.push(("connection_throttle_weight_enabled", json!(weighted)));
        all.push(("connection_throttle_global_session_weight", json!(new_session_cost)));
        all.push(("connection_throttle_renew_session_weight", json!(renew_session_cost)));
    }
    all
}

fn data_settings(data: &DataConfig) -> Vec<(&'static str, Value)> {
    let DataConfig {
        data_dir,
        data_log_dir,
        create_missing,
        create_database,
        take_over_zookeeper,
        take_over_log_dir,
        move_port_offset,
        root_owners,
        segment_bytes,
        snapshot_after_transactions,
        snapshot_after_log_bytes,
        purge_retain,
        purge_interval,
        fsync_warning,
        change_history,
    } = data;
    vec![
        ("dataDir", json!(data_dir)),
        ("dataLogDir", json!(data_log_dir)),
        ("datadir.autocreate", json!(create_missing)),
        ("db.autocreate", json!(create_database)),
        ("takeOverZooKeeper", json!(take_over_zookeeper)),
        ("ostler.takeOverLogDir", json!(take_over_log_dir.as_ref().unwrap_or(data_log_dir))),
        ("ostler.move.portOffset", json!(move_port_offset)),
        ("ostler.rootOwners", json!((!root_owners.is_empty()).then(|| root_owners.join(",")))),
        ("preAllocSize", json!(segment_bytes.get() >> 10)),
        ("snapCount", json!(snapshot_after_transactions)),
        ("snapSizeLimitInKb", json!(snapshot_after_log_bytes.map_or(0, |bytes| bytes.get() >> 10))),
        ("autopurge.snapRetainCount", json!(purge_retain)),
        ("autopurge.purgeInterval", hours(purge_interval.unwrap_or_default())),
        ("fsync.warningthresholdms", millis(*fsync_warning)),
        ("ostler.changeHistorySize", json!(change_history.bytes)),
        ("ostler.changeHistoryHours", json!(change_history.age.as_secs() / 3_600)),
        ("ostler.changeHistoryPublicAuthors", json!(change_history.has_public_authors)),
    ]
}

fn tree_settings(tree: &TreeRules) -> Vec<(&'static str, Value)> {
    let TreeRules { skip_acl, enforce_quota, ttl_nodes, digest, cleaner } = tree;
    let CleanerConfig { check_interval, max_per_minute, max_never_used } = cleaner;
    vec![
        ("skipACL", json!(if *skip_acl { "yes" } else { "no" })),
        ("enforceQuota", json!(enforce_quota)),
        ("extendedTypesEnabled", json!(ttl_nodes)),
        ("digest.enabled", json!(digest)),
        ("znode.container.checkIntervalMs", millis(*check_interval)),
        ("znode.container.maxPerMinute", json!(max_per_minute)),
        ("znode.container.maxNeverUsedIntervalMs", millis(max_never_used.unwrap_or_default())),
    ]
}

fn auth_settings(auth: &AuthConfig) -> Vec<(&'static str, Value)> {
    let AuthConfig { digest, sasl, required, is_behind_proxy, owner_is_super: _ } = auth;
    let mut all = vec![("DigestAuthenticationProvider.enabled", json!(digest.is_some()))];
    if let Some(DigestAuth { algorithm, super_digest }) = digest {
        let shown = super_digest.as_ref().map(|_| "(hidden)");
        all.push(("DigestAuthenticationProvider.digestAlg", json!(algorithm.name())));
        all.push(("DigestAuthenticationProvider.superDigest", json!(shown)));
    }
    all.extend(sasl_settings(sasl.as_ref()));
    all.push(("IPAuthenticationProvider.usexforwardedfor", json!(is_behind_proxy)));
    all.push(("sessionRequireClientSASLAuth", json!(*required == ["sasl"])));
    all.push(("enforce.auth.enabled", json!(!required.is_empty())));
    all.push(("enforce.auth.schemes", json!((!required.is_empty()).then(|| required.join(",")))));
    all
}

fn tls_settings(tls: Option<&ClientTls>) -> Vec<(&'static str, Value)> {
    let Some(ClientTls {
        is_unified,
        settings,
        checks_client_names,
        looks_names_up,
        super_user,
        max_handshakes,
        drops_early,
    }) = tls
    else {
        return vec![("client.portUnification", json!(false))];
    };
    const NAMES: StoreNames = [
        "ssl.keyStore.location",
        "ssl.keyStore.password",
        "ssl.keyStore.passwordPath",
        "ssl.trustStore.location",
        "ssl.trustStore.password",
        "ssl.trustStore.passwordPath",
        "ssl.clientAuth",
        "ssl.enabledProtocols",
        "ssl.protocol",
        "ssl.ciphersuites",
        "ostler.ssl.crlFile",
    ];
    let mut all = store_settings(settings, NAMES);
    all.extend([
        ("client.portUnification", json!(is_unified)),
        ("netty.server.outstandingHandshake.limit", max_handshakes.map_or(json!(-1), |limit| json!(limit))),
        ("netty.server.earlyDropSecureConnectionHandshakes", json!(drops_early)),
        ("ssl.hostnameVerification", json!(settings.verify_server_name)),
        ("ssl.clientHostnameVerification", json!(checks_client_names)),
        ("ssl.allowReverseDnsLookup", json!(looks_names_up)),
        ("X509AuthenticationProvider.superUser", json!(super_user)),
    ]);
    all
}

fn quorum_settings(quorum: &QuorumSecurity) -> Vec<(&'static str, Value)> {
    const NAMES: StoreNames = [
        "ssl.quorum.keyStore.location",
        "ssl.quorum.keyStore.password",
        "ssl.quorum.keyStore.passwordPath",
        "ssl.quorum.trustStore.location",
        "ssl.quorum.trustStore.password",
        "ssl.quorum.trustStore.passwordPath",
        "ssl.quorum.clientAuth",
        "ssl.quorum.enabledProtocols",
        "ssl.quorum.protocol",
        "ssl.quorum.ciphersuites",
        "ostler.ssl.quorum.crlFile",
    ];
    let QuorumSecurity {
        secret_file,
        logins,
        optional_logins,
        has_tls,
        is_unified,
        tls,
        names,
        from_any_address,
    } = quorum;
    let ids: Vec<_> = from_any_address.iter().map(ToString::to_string).collect();
    let NameChecks { connecting, accepting, looks_up } = names;
    let mut all = store_settings(tls.as_ref().unwrap_or(&TlsSettings::default()), NAMES);
    all.extend([
        ("quorum.secretFile", json!(secret_file)),
        ("quorum.acceptFromAnyAddress", json!((!ids.is_empty()).then(|| ids.join(",")))),
        ("quorum.auth.enableSasl", json!(logins.is_some() || optional_logins.is_some())),
        ("quorum.auth.learnerRequireSasl", json!(logins.is_some())),
        ("quorum.auth.serverRequireSasl", json!(logins.is_some())),
        (
            "quorum.auth.learner.saslLoginContext",
            json!(logins.as_ref().map_or("QuorumLearner", |logins| &logins.learner)),
        ),
        (
            "quorum.auth.server.saslLoginContext",
            json!(logins.as_ref().map_or("QuorumServer", |logins| &logins.server)),
        ),
        ("sslQuorum", json!(has_tls)),
        ("portUnification", json!(is_unified)),
        ("ssl.quorum.hostnameVerification", json!(connecting)),
        ("ssl.quorum.clientHostnameVerification", json!(accepting)),
        ("ssl.quorum.allowReverseDnsLookup", json!(looks_up)),
    ]);
    all
}

/// Setting names for [`store_settings`].
type StoreNames = [&'static str; 11];

/// Stores, protocols and whether clients need a certificate.
fn store_settings(settings: &TlsSettings, names: StoreNames) -> Vec<(&'static str, Value)> {
    let TlsSettings {
        key_store,
        trust_store,
        revoked,
        protocols,
        cipher_suites,
        client_auth,
        verify_server_name: _,
    } = settings;
    let store = |store: &Option<StoreFile>| {
        let path = store.as_ref().map(|store| store.path.clone());
        let (password, file) = match store.as_ref().map(|store| &store.password) {
            Some(Password::Text(_)) => (Some("(hidden)"), None),
            Some(Password::File(path)) => (None, Some(path.clone())),
            Some(Password::Empty) | None => (None, None),
        };
        [json!(path), json!(password), json!(file)]
    };
    let [key_path, key_password, key_password_path] = store(key_store);
    let [trust_path, trust_password, trust_password_path] = store(trust_store);
    let list = |names: &[String]| json!((!names.is_empty()).then(|| names.join(",")));
    let values = [
        key_path,
        key_password,
        key_password_path,
        trust_path,
        trust_password,
        trust_password_path,
        json!(format!("{client_auth:?}").to_lowercase()),
        list(protocols),
        Value::Null,
        list(cipher_suites),
        json!(revoked),
    ];
    names.into_iter().zip(values).collect()
}

/// Lists all super users under `superUser`.
fn sasl_settings(sasl: Option<&SaslConfig>) -> Vec<(&'static str, Value)> {
    let Some(SaslConfig {
        jaas_file,
        jvm_flags: _,
        section,
        super_password,
        super_users,
        auth_to_local,
        removes_host,
        removes_realm,
        keeps_failed,
    }) = sasl
    else {
        return vec![
            ("ostler.jaasFile", Value::Null),
            ("sasl.serverconfig", json!("Server")),
            ("SASLAuthenticationProvider.superPassword", Value::Null),
            ("superUser", Value::Null),
            ("security.auth_to_local", json!("DEFAULT")),
            ("kerberos.removeHostFromPrincipal", json!(false)),
            ("kerberos.removeRealmFromPrincipal", json!(false)),
            ("allowSaslFailedClients", json!(false)),
        ];
    };
    vec![
        ("ostler.jaasFile", json!(jaas_file)),
        ("sasl.serverconfig", json!(section)),
        ("SASLAuthenticationProvider.superPassword", json!(super_password.as_ref().map(|_| "(hidden)"))),
        ("superUser", json!((!super_users.is_empty()).then(|| super_users.join(",")))),
        ("security.auth_to_local", json!(auth_to_local.as_deref().unwrap_or("DEFAULT"))),
        ("kerberos.removeHostFromPrincipal", json!(removes_host)),
        ("kerberos.removeRealmFromPrincipal", json!(removes_realm)),
        ("allowSaslFailedClients", json!(keeps_failed)),
    ]
}

fn audit_settings(audit: Option<&AuditConfig>) -> Vec<(&'static str, Value)> {
    let Some(AuditConfig { file, file_bytes, files, format }) = audit else {
        return vec![("audit.enable", json!(false))];
    };
    vec![
        ("audit.enable", json!(true)),
        ("ostler.audit.file", json!(file)),
        ("ostler.audit.fileBytes", json!(file_bytes)),
        ("ostler.audit.files", json!(files)),
        ("ostler.audit.format", json!(format.name())),
    ]
}

fn backup_settings(backup: Option<&BackupConfig>) -> Vec<(&'static str, Value)> {
    let Some(BackupConfig { to, settings: _, interval, keep, log_interval }) = backup else {
        return vec![("ostler.backup.to", Value::Null)];
    };
    vec![
        ("ostler.backup.to", json!(to.to_string())),
        ("ostler.backup.interval", hours(*interval)),
        ("ostler.backup.keep", hours(*keep)),
        ("ostler.backup.logSeconds", json!(log_interval.as_secs())),
    ]
}

fn metrics_settings(metrics: &MetricsConfig) -> Vec<(&'static str, Value)> {
    let MetricsConfig { prometheus } = metrics;
    let Some(PrometheusEndpoint { listen, process }) = prometheus else {
        return vec![("metricsProvider.className", json!(MetricsConfig::NO_PROVIDER))];
    };
    vec![
        ("metricsProvider.className", json!(MetricsConfig::PROMETHEUS_PROVIDER)),
        ("metricsProvider.httpHost", json!(listen.host)),
        ("metricsProvider.httpPort", json!(listen.port)),
        ("metricsProvider.exportJvmInfo", json!(process)),
    ]
}

fn admin_settings(admin: Option<&AdminConfig>) -> Vec<(&'static str, Value)> {
    let Some(AdminConfig {
        listen,
        or_any_port: _,
        tls,
        idle_timeout,
        command_url,
        snapshots_enabled,
        snapshot_interval,
        anonymous_znodes,
    }) = admin
    else {
        return vec![("admin.enableServer", json!(false))];
    };
    vec![
        ("admin.enableServer", json!(true)),
        ("admin.serverAddress", json!(listen.host.as_deref().unwrap_or("0.0.0.0"))),
        ("admin.serverPort", json!(listen.port)),
        ("admin.idleTimeout", millis(*idle_timeout)),
        ("admin.forceHttps", json!(tls.as_ref().is_some_and(|tls| tls.is_forced))),
        ("admin.portUnification", json!(tls.as_ref().is_some_and(|tls| !tls.is_forced))),
        (
            "admin.needClientAuth",
            json!(tls.as_ref().is_some_and(|tls| tls.settings.client_auth == ClientAuth::Need)),
        ),
        ("admin.commandURL", json!(command_url)),
        ("admin.snapshot.enabled", json!(snapshots_enabled)),
        ("admin.rateLimiterIntervalInMS", millis(*snapshot_interval)),
        ("ostler.http.anonymousZnodes", json!(anonymous_znodes)),
    ]
}

fn or_zero(limit: Option<std::num::NonZeroU32>) -> Value {
    json!(limit.map_or(0, |limit| limit.get()))
}

/// Formats a duration as whole hours, or else as milliseconds with a unit.
fn hours(duration: Duration) -> Value {
    let ms = duration.as_millis();
    if ms.is_multiple_of(3_600_000) { json!(ms as u64 / 3_600_000) } else { json!(format!("{ms}ms")) }
}

fn millis(duration: Duration) -> Value {
    json!(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
}

//! Builds a [`ServerConfig`] from the settings: applies defaults, and checks ranges and consistency.

mod admin;
mod audit;
mod backup;
mod ensemble;
mod quorum;
mod sasl;
mod tls;

use std::num::{NonZeroU32, NonZeroU64, NonZeroUsize};
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ostler_tls::ClientAuth;
use ostler_tree::acl;
use ostler_types::Perms;
use ostler_types::member::{ClientAddress, is_everywhere};
use ostler_values::{common_mistakes, size};

pub(crate) use self::ensemble::ResolveContext;
use crate::model::*;
use crate::reader::{Reader, printable, stray_data_hint};
use crate::{LeaderWord, ListenAddress, Whitelist, Word};

pub(crate) const INT: RangeInclusive<i64> = i32::MIN as i64..=i32::MAX as i64;
const POSITIVE: RangeInclusive<i64> = 1..=i32::MAX as i64;
const NOT_NEGATIVE: RangeInclusive<i64> = 0..=i32::MAX as i64;
const PERCENT: RangeInclusive<i64> = 0..=100;

/// Maximum request size: a request and its overhead must fit into one log entry.
const MAX_FRAME_BYTES: i64 = (ostler_storage::MAX_ENTRY_BYTES - (2 << 20)) as i64;
/// Maximum segment size that the log format allows, in KiB.
const MAX_SEGMENT_KIB: i64 = 1 << 20;
/// The smallest log segment, in KiB.
const MIN_SEGMENT_KIB: i64 = 64;

/// The address that an empty host resolves to, as in Java.
const LOOPBACK: &str = "127.0.0.1";

/// Reads every honoured setting. If the configuration is invalid, the reader has recorded problems and the result may
/// be `None`.
pub(crate) fn resolve(reader: &mut Reader, context: &ResolveContext<'_>) -> Option<ServerConfig> {
    let reconfig_enabled = reader.switch("reconfigEnabled");
    let standalone_enabled = reader.switch("standaloneEnabled");
    let ensemble = ensemble::resolve(reader, context, standalone_enabled && !reconfig_enabled);
    let client = client_address(reader, ensemble.as_ref().map(Option::as_ref)).ok();
    let read_only_mode = reader.system_switch("readonlymode.enabled");
    let secure = secure_address(reader);
    let has_plaintext_port = client.as_ref().is_some_and(Option::is_some);
    let tls = tls::resolve(reader, secure.as_ref().is_ok_and(Option::is_some), has_plaintext_port);
    let listen = listen(reader, client, secure.ok().map(|address| address.filter(|_| tls.is_some())));
    let data = data(reader);
    let sessions = sessions(reader);
    let requests = requests(reader);
    let tree = tree(reader);
    let (digest, sasl) = (digest_auth(reader), sasl::resolve(reader));
    let has_x509 = tls.as_ref().is_some_and(|tls| tls.settings.client_auth != ClientAuth::None);
    let required = sasl::required(reader, [digest.is_some(), sasl.is_some(), has_x509]);
    let is_behind_proxy = reader.system_switch("IPAuthenticationProvider.usexforwardedfor");
    let auth = AuthConfig { digest, sasl, required, is_behind_proxy, owner_is_super: false };
    let metrics = metrics(reader);
    let audit = audit::resolve(reader, data.as_ref().map(|data| &*data.data_dir));
    let backup = backup::resolve(reader, data.as_ref().map(|data| &*data.data_dir));
    let (words, leader_words) = whitelist(reader, read_only_mode);
    let placement = crate::PlacementConfig {
        priority: reader.number("ostler.leaderPriority", NOT_NEGATIVE) as u32,
        avoids_bad_leader: reader.switch("ostler.avoidBadLeader"),
        slow_request: millis(reader.number("ostler.slowRequestTime", 10..=3_600_000)),
        words: leader_words,
    };
    let elections = elections(reader);
    let availability_zone = reader.text("ostler.availabilityZone").filter(|zone| !zone.is_empty());
    let snapshot_rate = reader.number("ostler.snapshotBytesPerSecond", 0..=i64::MAX).unsigned_abs();
    let memory_limit = memory_limit(reader);
    let io_threads = NonZeroU32::new(reader.number("ostler.ioThreads", 0..=256) as u32);
    let quorum = quorum::resolve(reader);
    let peer_versions = peer_versions(reader);
    let cache_entries = NonZeroUsize::new(reader.number("ostler.test.cacheEntries", 0..=200) as usize);
    let ensemble = ensemble.ok()?;
    let sessions = sessions?;
    let (listen, metrics) = (listen?, metrics?);
    let admin = admin::resolve(
        reader,
        &listen,
        &metrics,
        ensemble.as_ref(),
        !auth.required.is_empty(),
        quorum.tls.as_ref(),
    );
    if ensemble.as_ref().is_some_and(|ensemble| ensemble.servers.len() > 1) {
        warn_of_short_sessions(reader, sessions.timeouts, elections);
    }
    Some(ServerConfig {
        listen,
        data: data?,
        sessions,
        requests,
        tree,
        auth,
        tls,
        audit,
        backup,
        metrics,
        given: reader.shown(),
        file: None,
        admin,
        words,
        read_only_mode,
        availability_zone,
        placement,
        reconfig_enabled,
        standalone_enabled,
        ensemble,
        elections,
        snapshot_bytes_per_second: NonZeroU64::new(snapshot_rate),
        memory_limit,
        io_threads,
        quorum,
        peer_versions,
        cache_entries,
    })
}

/// Returns those of `dataDir` and the client addresses that are valid, under their names.
pub(crate) fn addresses(reader: &mut Reader, context: &ResolveContext<'_>) -> serde_json::Value {
    let ensemble = ensemble::resolve(reader, context, true).ok().flatten();
    let [client, secure] = [client_address(reader, Ok(ensemble.as_ref())), secure_address(reader)]
        .map(|address| address.ok().flatten());
    serde_json::json!({
        "dataDir": directory(reader, "dataDir"),
        "clientPort": client.as_ref().map(|address| address.port),
        "clientPortAddress": client.and_then(|address| address.host),
        "secureClientPort": secure.as_ref().map(|address| address.port),
        "secureClientPortAddress": secure.and_then(|address| address.host),
    })
}

/// Marks an error that is already recorded, so that follow-up errors are suppressed.
#[derive(Debug)]
pub(crate) struct Reported;

/// Resolves the client address from `clientPort` and `clientPortAddress`, or from this server's `server.N` line. It is
/// optional if there is a secure port.
fn client_address(
    reader: &mut Reader,
    ensemble: Result<Option<&EnsembleConfig>, &Reported>,
) -> Result<Option<ListenAddress>, Reported> {
    let host = host(reader, "clientPortAddress");
    let port = match reader.optional_number("clientPort", 0..=65535) {
        None if reader.text("clientPort").is_some() => return Err(Reported),
        port => port.map(|port| port as u16),
    };
    let line = ensemble.map_err(|_| Reported)?.and_then(|ensemble| ensemble.this().client.clone());
    let line = line.filter(|_| !reader.is_from_command_line("clientPort"));
    let member = line.map(|ClientAddress { host, port }| ListenAddress {
        host: host.filter(|host| !is_everywhere(host)),
        port,
    });
    let host = host?;
    match (port, member) {
        (Some(port), None) => Ok(Some(ListenAddress { host, port })),
        (Some(port), Some(line)) => {
            // The wildcard address matches any host.
            let same_host = host.is_none() || line.host.is_none() || host == line.host;
            if port != line.port || !same_host {
                let text = format!("clientPort and the server line disagree: the server line has {line}");
                reader.problem("clientPort", text);
            }
            Ok(Some(ListenAddress { host: host.or(line.host), port }))
        }
        (None, Some(line)) if host.is_none() || line.host.is_none() || host == line.host => {
            Ok(Some(ListenAddress { host: host.or(line.host), port: line.port }))
        }
        (None, _) if host.is_some() => {
            reader.problem("clientPortAddress", "clientPortAddress is set but clientPort is not".to_owned());
            Err(Reported)
        }
        (None, _) if reader.text("secureClientPort").is_some() => Ok(None),
        (None, _) => {
            reader.missing(
                "clientPort",
                "clients cannot connect without it; add a line such as clientPort=2181",
            );
            Err(Reported)
        }
    }
}

/// `secureClientPort` and `secureClientPortAddress`, if there is such a port.
fn secure_address(reader: &mut Reader) -> Result<Option<ListenAddress>, Reported> {
    let (port_name, host_name) = ("secureClientPort", "secureClientPortAddress");
    let host = host(reader, host_name)?;
    match reader.optional_number(port_name, 0..=65535) {
        Some(port) => Ok(Some(ListenAddress { host, port: port as u16 })),
        None if reader.text(port_name).is_some() => Err(Reported),
        None if reader.text(host_name).is_some() => {
            reader.problem(host_name, format!("{host_name} is set but {port_name} is not"));
            Err(Reported)
        }
        None => Ok(None),
    }
}

/// Reads a host, stripping the brackets of an IPv6 address. Returns `None` if it is unset or means all interfaces.
fn host(reader: &mut Reader, name: &'static str) -> Result<Option<String>, Reported> {
    let Some(text) = reader.text(name) else { return Ok(None) };
    if text.is_empty() {
        let text = format!(
            "{name} is empty, which means {LOOPBACK}, as in ZooKeeper: remote clients cannot connect; \
             remove the line to listen on every interface"
        );
        reader.note(name, text);
        return Ok(Some(LOOPBACK.to_owned()));
    }
    let bare = text.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(&text);
    if bare.is_empty() || bare.contains(|c: char| c.is_whitespace() || "/[]".contains(c)) {
        reader.invalid(name, &text, "a host name or an address");
        return Err(Reported);
    }
    Ok((!is_everywhere(bare)).then(|| bare.to_owned()))
}

fn listen(
    reader: &mut Reader,
    client: Option<Option<ListenAddress>>,
    secure: Option<Option<ListenAddress>>,
) -> Option<ListenConfig> {
    let backlog = limit(reader.number("clientPortListenBacklog", INT));
    let tcp_keep_alive = reader.system_switch("clientTcpKeepAlive");
    let max_connections_per_address = limit(reader.number("maxClientCnxns", INT));
    let max_connections = limit(reader.system_number("maxCnxns", INT));
    let sessionless_timeout = millis(reader.system_number("nio.sessionlessCnxnTimeout", POSITIVE));
    let throttle = throttle(reader);
    let bind_attempts = limit(reader.system_number("electionPortBindRetry", NOT_NEGATIVE));
    let linearizable_port = reader.optional_number("linearizableClientPort", 0..=65535);
    let (client, secure) = (client?, secure?);
    let host = client.as_ref().and_then(|client| client.host.clone());
    let linearizable = linearizable_port.map(|port| ListenAddress { host, port: port as u16 });
    let port_of = |address: &Option<ListenAddress>| address.as_ref().map(|address| address.port);
    // Two random ports are for tests.
    if port_of(&client) == Some(0) && port_of(&secure).is_some_and(|port| port != 0) {
        let text = "clientPort=0 would accept plaintext clients on a random port, although ZooKeeper up to 3.8 opens none; remove clientPort to \
                    accept only TLS, or give it a number";
        reader.problem("clientPort", text.to_owned());
    }
    let client_port = port_of(&client).filter(|&port| port != 0);
    for (name, port) in
        [("linearizableClientPort", port_of(&linearizable)), ("secureClientPort", port_of(&secure))]
    {
        if let Some(port) = port.filter(|&port| Some(port) == client_port) {
            reader.problem(name, format!("{name}={port} is the client port; choose a different port"));
        }
    }
    Some(ListenConfig {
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
    })
}

fn throttle(reader: &mut Reader) -> Option<ConnectionThrottle> {
    let tokens = reader.system_number("connection_throttle_tokens", NOT_NEGATIVE);
    let fill_interval = millis(reader.system_number("connection_throttle_fill_time", POSITIVE));
    let fill_count = positive(reader.system_number("connection_throttle_fill_count", POSITIVE));
    let weighted = reader.system_switch("connection_throttle_weight_enabled");
    let new = positive(reader.system_number("connection_throttle_global_session_weight", POSITIVE));
    let renew = positive(reader.system_number("connection_throttle_renew_session_weight", POSITIVE));
    let tokens = limit(tokens)?;
    let cost = |weight| if weighted { weight } else { NonZeroU32::MIN };
    let throttle = ConnectionThrottle {
        tokens,
        fill_interval,
        fill_count,
        new_session_cost: cost(new),
        renew_session_cost: cost(renew),
    };
    let (needed, most) = (u64::from(cost(renew).get()), throttle.capacity());
    if needed > most {
        let text = format!(
            "connection_throttle_tokens={tokens}: no client could reconnect to its session, which costs \
             {needed} tokens (connection_throttle_renew_session_weight) while the bucket holds {most}"
        );
        reader.problem("connection_throttle_tokens", text);
    }
    Some(throttle)
}

fn data(reader: &mut Reader) -> Option<DataConfig> {
    let data_dir = directory(reader, "dataDir");
    if data_dir.is_none() {
        reader.missing(
            "dataDir",
            "expected dataDir=/path/to/data, the directory for the server's persistent data",
        );
    }
    // Two paths to the same directory must not be locked twice.
    let data_log_dir = directory(reader, "dataLogDir")
        .filter(|log| !data_dir.as_deref().is_some_and(|data| is_same(data, log)));
    let data_log_dir = data_log_dir.or_else(|| data_dir.clone());
    let create_missing = reader.system_switch("datadir.autocreate");
    let create_database = reader.system_switch("db.autocreate");
    let take_over_zookeeper = reader.switch("takeOverZooKeeper");
    let take_over_log_dir = directory(reader, "ostler.takeOverLogDir");
    let move_port_offset = reader.number("ostler.move.portOffset", -65_534..=65_534) as i32;
    if move_port_offset == 0 {
        reader.invalid(
            "ostler.move.portOffset",
            "0",
            "a number other than 0, since ZooKeeper uses the quorum port",
        );
    }
    let owners = reader.text("ostler.rootOwners").unwrap_or_default();
    let root_owners =
        owners.split(',').map(str::trim).filter(|user| !user.is_empty()).map(str::to_owned).collect();
    let segment_bytes = segment_bytes(reader);
    let snap_count = reader.system_number("snapCount", INT);
    let snap_count = reader.at_least("snapCount", snap_count, 2);
    let snap_kib = reader.system_number("snapSizeLimitInKb", i64::MIN..=i64::MAX >> 10);
    let retain = reader.number("autopurge.snapRetainCount", INT);
    let retain = reader.at_least("autopurge.snapRetainCount", retain, 3);
    let purge_interval = reader.hours("autopurge.purgeInterval");
    let fsync_warning = millis(reader.system_number("fsync.warningthresholdms", NOT_NEGATIVE));
    let change_history = change_history(reader);
    Some(DataConfig {
        data_dir: data_dir?,
        data_log_dir: data_log_dir?,
        create_missing,
        create_database,
        take_over_zookeeper,
        take_over_log_dir,
        move_port_offset,
        root_owners,
        segment_bytes,
        snapshot_after_transactions: positive(snap_count),
        snapshot_after_log_bytes: u64::try_from(snap_kib).ok().and_then(|kib| NonZeroU64::new(kib << 10)),
        purge_retain: positive(retain),
        purge_interval: (!purge_interval.is_zero()).then_some(purge_interval),
        fsync_warning,
        change_history,
    })
}

fn is_same(one: &Path, other: &Path) -> bool {
    let inode = |path: &Path| std::fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    inode(one).is_some_and(|found| inode(other) == Some(found))
}

fn directory(reader: &mut Reader, name: &'static str) -> Option<PathBuf> {
    let path = reader.text(name).filter(|path| !path.is_empty())?;
    if path.contains('\0') {
        reader.invalid(name, &path, "a path without a NUL character");
    } else if let Some(mistake) = common_mistakes::path(&path) {
        let behind = stray_data_hint(name, &path);
        reader.problem(name, format!("{name}={}: {mistake}{behind}", printable(&path)));
    }
    Some(PathBuf::from(path))
}

fn segment_bytes(reader: &mut Reader) -> NonZeroU64 {
    let mut kib = reader.system_number("preAllocSize", i64::MIN..=i64::MAX);
    if kib <= 0 {
        kib = 65536;
        let text = "preAllocSize cannot disable preallocation, because the log consists of fixed-size segments; \
             the default is used";
        reader.note("preAllocSize", text.to_owned());
    }
    let kib = reader.at_least("preAllocSize", kib, MIN_SEGMENT_KIB);
    let kib = reader.at_most("preAllocSize", kib, MAX_SEGMENT_KIB);
    // Segments are made of whole pages.
    let kib = (kib + 3) / 4 * 4;
    NonZeroU64::new(kib.unsigned_abs() << 10).expect("at_least returns no less than MIN_SEGMENT_KIB")
}

fn sessions(reader: &mut Reader) -> Option<SessionConfig> {
    let tick = reader.number("tickTime", POSITIVE);
    let min = session_timeout(reader, "minSessionTimeout", 2, tick);
    let max = session_timeout(reader, "maxSessionTimeout", 20, tick);
    let sync_limit = sync_limit(reader, tick);
    let timeouts = min.zip(max).and_then(|(min, max)| {
        if min > max {
            let text = format!(
                "minSessionTimeout {min} ms is above maxSessionTimeout {max} ms (the defaults are 2 and \
                 20 times tickTime)"
            );
            let name = if reader.text("minSessionTimeout").is_some() {
                "minSessionTimeout"
            } else {
                "maxSessionTimeout"
            };
            reader.problem(name, text);
        }
        let mut timeouts = SessionTimeouts::new(min, max)?;
        timeouts.sync_limit = sync_limit;
        Some(timeouts)
    });
    let expiry = ExpiryConfig {
        per_second: limit(reader.number("ostler.sessionExpiriesPerSecond", NOT_NEGATIVE)),
        jitter_percent: reader.number("ostler.sessionTimeoutJitterPercent", PERCENT) as u32,
        alarm_percent: reader.number("ostler.sessionExpiryAlarmPercent", PERCENT) as u32,
    };
    let records = records(reader);
    let is_migration_trial = reader.switch("ostler.migrationTrial");
    let detects_clickhouse_restarts = reader.switch("ostler.detectClickHouseRestarts");
    Some(SessionConfig {
        tick_ms: positive(tick),
        timeouts: timeouts?,
        expiry,
        records,
        is_migration_trial,
        detects_clickhouse_restarts,
    })
}

/// An invalid value is no error, because releases before 0.4.0 accept any.
fn sync_limit(reader: &mut Reader, tick_ms: i64) -> Option<Duration> {
    let ticks = reader.text("syncLimit")?.parse().ok().filter(|ticks| POSITIVE.contains(ticks));
    if ticks.is_none() {
        reader.note("syncLimit", "syncLimit is ignored: expected a positive number of ticks".to_owned());
    }
    ticks.map(|ticks: i64| millis(ticks * tick_ms))
}

fn records(reader: &mut Reader) -> RecordsConfig {
    let name = "ostler.admins";
    let text = reader.text(name).unwrap_or_default();
    let mut admins = Vec::new();
    for entry in
        ostler_types::split_acl_entries(&text).into_iter().map(str::trim).filter(|entry| !entry.is_empty())
    {
        match acl::parse_entry(entry, Perms::ADMIN) {
            Some(admin) => admins.push(admin),
            None => reader.invalid(
                name,
                entry,
                "digest:USER:HASH, sasl:USER, x509:NAME, ip:ADDRESS, ip:ADDRESS/BITS or world:anyone",
            ),
        }
    }
    let hours = reader.number("ostler.endedSessionsKeptHours", 1..=8_760);
    RecordsConfig {
        admins,
        ended: reader.number("ostler.endedSessionsKept", 1..=100_000) as usize,
        ended_for: Duration::from_secs(3_600 * hours as u64),
    }
}

fn session_timeout(reader: &mut Reader, name: &'static str, ticks: i64, tick_ms: i64) -> Option<u32> {
    let ms = match reader.optional_number(name, INT) {
        None | Some(-1) => ticks * tick_ms,
        Some(ms) => ms,
    };
    if !POSITIVE.contains(&ms) {
        reader.problem(
            name,
            format!("{name} is {ms} ms: expected 1 to {} ms, or -1 for the default", i32::MAX),
        );
        return None;
    }
    u32::try_from(ms).ok()
}

/// Reads the election and heartbeat timing, which is independent of `tickTime`.
fn elections(reader: &mut Reader) -> ElectionTiming {
    let tick = reader.number("ostler.tickMs", 1..=10_000);
    let election = reader.number("ostler.electionTicks", 2..=1_000);
    let heartbeat = reader.number("ostler.heartbeatTicks", 1..=500);
    if heartbeat * 2 > election {
        let text = format!(
            "ostler.heartbeatTicks={heartbeat} lets one lost heartbeat trigger an election: expected at \
             most half of ostler.electionTicks, which is {election}"
        );
        let name = "ostler.heartbeatTicks";
        let name = if reader.text(name).is_some() { name } else { "ostler.electionTicks" };
        reader.problem(name, text);
    }
    ElectionTiming {
        tick: millis(tick),
        election_ticks: positive(election),
        heartbeat_ticks: positive(heartbeat),
    }
}

/// Warns if sessions may not outlast an election. Without a leader, a session is served for only a third of its
/// timeout.
fn warn_of_short_sessions(reader: &mut Reader, timeouts: SessionTimeouts, elections: ElectionTiming) {
    let election_ms = elections.longest_election().as_millis() as u64;
    let third_ms = u64::from(timeouts.min_ms()) / 3;
    if third_ms < election_ms {
        let set = reader.text("minSessionTimeout").is_some();
        let text = format!(
            "the minimum session timeout of {} ms is too short to outlast every election: a third of it, \
             {third_ms} ms, is less than the {election_ms} ms an election may take, so such a client may \
             be disconnected; set minSessionTimeout={}",
            timeouts.min_ms(),
            election_ms * 3
        );
        reader.note(if set { "minSessionTimeout" } else { "tickTime" }, text);
    }
}

fn memory_limit(reader: &mut Reader) -> MemoryLimit {
    /// Minimum memory that a server needs to start.
    const LEAST: u64 = 32 << 20;
    let name = "ostler.memoryLimit";
    let Some(text) = reader.text(name) else { return MemoryLimit::Found };
    match size::parse(&text, 1).ok() {
        Some(0) => MemoryLimit::None,
        Some(bytes) if bytes >= LEAST => {
            NonZeroU64::new(bytes).map_or(MemoryLimit::None, MemoryLimit::AtMost)
        }
        _ => {
            reader.invalid(
                name,
                &text,
                "a number of bytes, or with a unit, as in 512M or 2G; at least 32M, or 0 for no limit",
            );
            MemoryLimit::Found
        }
    }
}

fn change_history(reader: &mut Reader) -> ChangeHistoryConfig {
    /// The history stores offsets in 32 bits.
    const MOST: u64 = 1 << 30;
    let name = "ostler.changeHistorySize";
    let bytes = reader.text(name).and_then(|text| {
        let bytes = size::parse(&text, 1).ok().filter(|&bytes| bytes <= MOST);
        if bytes.is_none() {
            reader.invalid(
                name,
                &text,
                "a number of bytes, or with a unit, as in 64M; at most 1G, or 0 for no history",
            );
        }
        bytes.map(|bytes| bytes as usize)
    });
    let hours = reader.number("ostler.changeHistoryHours", 1..=8_760);
    let has_public_authors = reader.system_switch("ostler.changeHistoryPublicAuthors");
    ChangeHistoryConfig { bytes, age: Duration::from_secs(3_600 * hours as u64), has_public_authors }
}

fn peer_versions(reader: &mut Reader) -> Option<RangeInclusive<u16>> {
    let name = "ostler.test.peerVersions";
    let text = reader.text(name)?;
    let range =
        text.split_once("..").and_then(|(oldest, newest)| Some(oldest.parse().ok()?..=newest.parse().ok()?));
    let range = range.filter(|range| !range.is_empty());
    if range.is_none() {
        reader.invalid(name, &text, "OLDEST..NEWEST, two version numbers from 0 to 65535");
    }
    range
}

fn requests(reader: &mut Reader) -> RequestLimits {
    let max_frame = reader.system_number("jute.maxbuffer", POSITIVE);
    let max_frame = reader.at_most("jute.maxbuffer", max_frame, MAX_FRAME_BYTES);
    let extra = reader.optional_system_number("jute.maxbuffer.extrasize", INT);
    let extra = extra.map(|extra| reader.at_least("jute.maxbuffer.extrasize", extra, 1024));
    RequestLimits {
        max_frame_bytes: positive(max_frame),
        is_max_frame_set: reader.text("jute.maxbuffer").is_some(),
        extra_bytes: positive(extra.unwrap_or(max_frame).max(1024)),
        max_outstanding: positive(reader.system_number("globalOutstandingLimit", POSITIVE)),
        sends_exact_errors: reader.switch("ostler.exactErrors"),
    }
}

fn tree(reader: &mut Reader) -> TreeRules {
    let never_used = reader.system_number("znode.container.maxNeverUsedIntervalMs", 0..=i64::MAX);
    TreeRules {
        skip_acl: reader.yes("skipACL"),
        enforce_quota: reader.system_switch("enforceQuota"),
        ttl_nodes: reader.system_switch("extendedTypesEnabled"),
        digest: reader.system_switch("digest.enabled"),
        cleaner: CleanerConfig {
            check_interval: millis(reader.system_number("znode.container.checkIntervalMs", POSITIVE)),
            max_per_minute: positive(reader.system_number("znode.container.maxPerMinute", POSITIVE)),
            max_never_used: (never_used > 0).then(|| millis(never_used)),
        },
    }
}

fn digest_auth(reader: &mut Reader) -> Option<DigestAuth> {
    let enabled = reader.system_switch("DigestAuthenticationProvider.enabled");
    let algorithm = match reader.text("DigestAuthenticationProvider.digestAlg") {
        None => DigestAlgorithm::Sha1,
        Some(name) => DigestAlgorithm::from_name(&name).unwrap_or_else(|| {
            let known = DigestAlgorithm::ALL.map(DigestAlgorithm::name).join(", ");
            reader.invalid("DigestAuthenticationProvider.digestAlg", &name, format!("one of {known}"));
            DigestAlgorithm::Sha1
        }),
    };
    let name = "DigestAuthenticationProvider.superDigest";
    let super_digest = reader.text(name).and_then(|text| {
        let digest = SuperDigest::new(&text);
        if digest.is_none() {
            reader.invalid(name, &text, "user:base64 of the hash of user:password");
        }
        digest
    });
    enabled.then_some(DigestAuth { algorithm, super_digest })
}

fn metrics(reader: &mut Reader) -> Option<MetricsConfig> {
    let name = "metricsProvider.className";
    let class = reader.text(name).unwrap_or_else(|| MetricsConfig::NO_PROVIDER.to_owned());
    let host = host(reader, "metricsProvider.httpHost");
    let port = reader.number("metricsProvider.httpPort", 0..=65535) as u16;
    let process = reader.system_switch("metricsProvider.exportJvmInfo");
    let listen = ListenAddress { host: host.ok()?, port };
    match class.as_str() {
        MetricsConfig::PROMETHEUS_PROVIDER => {
            return Some(MetricsConfig { prometheus: Some(PrometheusEndpoint { listen, process }) });
        }
        MetricsConfig::NO_PROVIDER => {}
        MetricsConfig::NULL_PROVIDER => {
            reader.note(name, format!("{name}={class}: the mntr command still shows metrics"));
        }
        _ => {
            let known = [
                MetricsConfig::NO_PROVIDER,
                MetricsConfig::NULL_PROVIDER,
                MetricsConfig::PROMETHEUS_PROVIDER,
            ];
            reader.invalid(name, &class, format!("one of {}", known.join(", ")));
        }
    }
    for name in ["metricsProvider.httpHost", "metricsProvider.httpPort", "metricsProvider.exportJvmInfo"] {
        if reader.text(name).is_some() {
            let class = MetricsConfig::PROMETHEUS_PROVIDER;
            reader.note(
                name,
                format!("{name} is for metricsProvider.className={class} and has no effect without it"),
            );
        }
    }
    Some(MetricsConfig { prometheus: None })
}

/// Returns the configured words plus those that `FourLetterCommands.isEnabled` always adds for ZooKeeper's own scripts
/// and servers: `srvr`, and `isro` in read-only mode.
fn whitelist(reader: &mut Reader, read_only_mode: bool) -> (Whitelist, Vec<LeaderWord>) {
    let name = "4lw.commands.whitelist";
    let mut words = vec![Word::Srvr];
    words.extend(read_only_mode.then_some(Word::Isro));
    let list = reader.text(name).unwrap_or_default();
    let items = || list.split(',').map(str::trim).filter(|item| !item.is_empty());
    let leader_words = items().filter_map(|item| LeaderWord::from_bytes(item.as_bytes())).collect();
    let mut others = Vec::new();
    for item in items().filter(|item| LeaderWord::from_bytes(item.as_bytes()).is_none()) {
        let bytes = <[u8; 4]>::try_from(item.as_bytes()).ok();
        match bytes.and_then(Word::from_bytes) {
            Some(word) => words.push(word),
            None if item == "*" => return (Whitelist::all(), leader_words),
            None => others.push(format!("`{}`", printable(item))),
        }
    }
    match others.as_slice() {
        [] => {}
        [one] => reader.note(name, format!("{name}: {one} is not a four-letter word")),
        _ => reader.note(name, format!("{name}: {} are not four-letter words", others.join(", "))),
    }
    (words.into_iter().collect(), leader_words)
}

/// Converts a limit; 0 or less means no limit.
pub fn limit(number: i64) -> Option<NonZeroU32> {
    u32::try_from(number).ok().and_then(NonZeroU32::new)
}

/// Converts a number whose range the reader has checked. An invalid one is already reported and yields 1.
fn positive(number: i64) -> NonZeroU32 {
    limit(number).unwrap_or(NonZeroU32::MIN)
}

fn millis(number: i64) -> Duration {
    Duration::from_millis(number.max(0).unsigned_abs())
}

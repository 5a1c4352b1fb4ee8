//! Tests of parsing: resulting settings, errors and notes.

use std::collections::BTreeSet;
use std::num::{NonZeroU32, NonZeroU64};
use std::time::Duration;

use proptest::prelude::*;
use serde_json::json;

use crate::reader::{Origin, RawSetting, Reader};
use crate::*;
use crate::{Whitelist, Word};

const MINIMAL: &str = "dataDir=/d\nclientPort=2181\n";

fn read(text: &str) -> Result<Loaded, ConfigError> {
    parse("zoo.cfg", text.as_bytes(), &Overrides::default())
}

/// A minimal file with `lines` added must be accepted.
#[track_caller]
fn with(lines: &str) -> Loaded {
    read(&format!("{MINIMAL}{lines}")).unwrap_or_else(|error| panic!("{error}"))
}

#[track_caller]
fn complaint(text: &str) -> String {
    read(text).expect_err("this should not be accepted").to_string()
}

/// Returns the errors for a minimal file plus one line, without the heading.
#[track_caller]
fn complaint_about(line: &str) -> String {
    let text = complaint(&format!("{MINIMAL}{line}"));
    text.strip_prefix("zoo.cfg: 1 problem\n  ").unwrap_or_else(|| panic!("{text}")).to_owned()
}

fn notes(loaded: &Loaded) -> Vec<String> {
    loaded.notes.iter().map(Note::to_string).collect()
}

#[test]
fn a_file_gets_zookeepers_defaults() {
    let config = with("").config;
    assert_eq!(config.listen.client.as_ref().unwrap().to_string(), "*:2181");
    assert_eq!(config.listen.max_connections_per_address.map(|n| n.get()), Some(60));
    assert_eq!(config.listen.max_connections, None);
    assert_eq!(config.listen.backlog, None);
    assert_eq!(config.listen.throttle, None);
    assert_eq!(config.sessions.timeouts, SessionTimeouts::new(6000, 60_000).unwrap());
    assert_eq!(config.data.data_log_dir, config.data.data_dir);
    assert_eq!(config.data.segment_bytes.get(), 64 << 20);
    assert_eq!(config.data.snapshot_after_log_bytes.map(|n| n.get()), Some(4 << 30));
    assert_eq!(config.data.purge_interval, None);
    assert_eq!(config.requests.max_frame_bytes.get(), 0xfffff);
    assert_eq!(config.requests.extra_bytes.get(), 0xfffff);
    assert_eq!(config.words, [Word::Srvr].into_iter().collect::<Whitelist>());
    assert!(!config.tree.ttl_nodes);
    assert!(config.tree.digest && !config.tree.skip_acl);
    assert_eq!(config.tree.cleaner.check_interval, Duration::from_secs(60));
    assert_eq!(config.auth.digest.unwrap().algorithm, DigestAlgorithm::Sha1);
}

#[test]
fn without_a_file_it_serves_this_machine() {
    let loaded = standalone_default(&Overrides::default()).unwrap();
    let config = loaded.config;
    assert!(loaded.notes.is_empty());
    assert_eq!(config.listen.client.as_ref().unwrap().to_string(), "127.0.0.1:2181");
    assert_eq!(config.data.data_dir, Path::new("./ostler-data"));
    assert_eq!(config.listen.max_connections_per_address, None);
    assert_eq!(config.words, Whitelist::all());
}

#[test]
fn command_line_options_win() {
    let overrides = Overrides {
        data_dir: Some("/other".into()),
        listen: ListenAddress::parse("[::1]:0"),
        ..Overrides::default()
    };
    let check = |loaded: Loaded| {
        assert_eq!(loaded.config.data.data_dir, Path::new("/other"));
        assert_eq!(loaded.config.listen.client.as_ref().unwrap().to_string(), "[::1]:0");
    };
    check(standalone_default(&overrides).unwrap());
    check(parse("zoo.cfg", MINIMAL.as_bytes(), &overrides).unwrap());
    check(parse("zoo.cfg", b"server.1=a:1:2;2181\n", &overrides).unwrap());
    check(parse("zoo.cfg", b"", &overrides).unwrap());
    let everywhere = Overrides { listen: ListenAddress::parse("*:1"), ..Overrides::default() };
    assert_eq!(
        standalone_default(&everywhere).unwrap().config.listen.client.as_ref().unwrap().to_string(),
        "*:1"
    );
}

#[test]
fn zookeepers_arguments_are_a_configuration_too() {
    let read = |arguments: &[&str]| from_arguments(arguments, &Overrides::default());
    let config = read(&["2181", "/d"]).unwrap().config;
    assert_eq!((config.sessions.tick_ms.get(), config.listen.max_connections_per_address), (3000, None));
    let config = read(&["2181", "/d", "2000", "7"]).unwrap().config;
    assert_eq!(config.sessions.timeouts.min_ms(), 4000);
    assert_eq!(config.listen.max_connections_per_address.map(|n| n.get()), Some(7));
    assert!(read(&["2181"]).is_err() && read(&["1", "/d", "3", "4", "5"]).is_err());
    assert_eq!(
        read(&["x", "/d", "0"]).unwrap_err().to_string(),
        "command line: 2 problems\n  \
         command line: clientPort=x: expected a whole number from 0 to 65535 (port)\n  \
         command line: tickTime=0: expected a whole number from 1 to 2147483647 (ms)"
    );
}

#[test]
fn the_docker_image_file_works_unmodified() {
    let loaded = read(
        "dataDir=/data\ndataLogDir=/datalog\ntickTime=2000\ninitLimit=5\nsyncLimit=2\nautopurge.snapRetainCount=3\n\
         autopurge.purgeInterval=0\nmaxClientCnxns=60\nstandaloneEnabled=true\nadmin.enableServer=true\n\
         server.1=localhost:2888:3888;2181\n",
    )
    .unwrap();
    assert_eq!(loaded.config.listen.client.as_ref().unwrap().to_string(), "*:2181");
    assert!(loaded.config.is_standalone());
    assert_eq!(notes(&loaded), [""; 0]);
}

#[test]
fn one_directory_under_two_names_has_data_and_log() {
    let dir = tempfile::tempdir().unwrap();
    let (data, log) = (dir.path().join("data"), dir.path().join("datalog"));
    std::fs::create_dir(&data).unwrap();
    std::os::unix::fs::symlink(&data, &log).unwrap();
    let text = format!("dataDir={}\ndataLogDir={}\nclientPort=2181\n", data.display(), log.display());
    assert_eq!(read(&text).unwrap().config.data.data_log_dir, data);
}

#[test]
fn settings_are_read_into_their_fields() {
    let config = with(
        "dataLogDir=/log\nclientPortAddress=[::1]\nmaxCnxns=9\njute.maxbuffer=0x400000\nskipACL=yes\n\
         zookeeper.extendedTypesEnabled=True\nemulate353TTLNodes=false\nautopurge.purgeInterval=24\n\
         4lw.commands.whitelist= ruok , mntr,\nsnapSizeLimitInKb=-1\nDigestAuthenticationProvider.digestAlg=sha-256\n\
         zookeeper.DigestAuthenticationProvider.superDigest=super:abc=\nconnection_throttle_tokens=10\n\
         connection_throttle_weight_enabled=true\nznode.container.maxNeverUsedIntervalMs=5\nmaxSessionTimeout=-1\n",
    )
    .config;
    assert_eq!(config.data.data_log_dir, Path::new("/log"));
    assert_eq!(config.listen.client.as_ref().unwrap().host.as_deref(), Some("::1"));
    assert_eq!(config.listen.max_connections.map(|n| n.get()), Some(9));
    assert_eq!(config.requests.max_frame_bytes.get(), 4 << 20);
    assert_eq!(config.requests.extra_bytes.get(), 4 << 20);
    assert!(config.tree.skip_acl);
    assert!(config.tree.ttl_nodes);
    assert_eq!(config.data.purge_interval, Some(Duration::from_secs(86_400)));
    assert_eq!(config.words, [Word::Ruok, Word::Mntr, Word::Srvr].into_iter().collect::<Whitelist>());
    assert_eq!(config.data.snapshot_after_log_bytes, None);
    let digest = config.auth.digest.unwrap();
    assert_eq!(digest.algorithm, DigestAlgorithm::Sha256);
    assert_eq!(digest.super_digest.unwrap().all(), ["super:abc="]);
    let throttle = config.listen.throttle.unwrap();
    assert_eq!((throttle.new_session_cost.get(), throttle.renew_session_cost.get()), (3, 2));
    assert_eq!(config.tree.cleaner.max_never_used, Some(Duration::from_millis(5)));
    assert_eq!(with("DigestAuthenticationProvider.enabled=false").config.auth.digest, None);
    let words = |mode: &str| with(mode).config.words.to_string();
    assert_eq!(words("readonlymode.enabled=true"), "isro, srvr");
    assert_eq!(words("readonlymode.enabled=true\n4lw.commands.whitelist=ruok"), "isro, ruok, srvr");
    assert_eq!(words("4lw.commands.whitelist=ruok, *"), "*");
    assert_eq!(words("4lw.commands.whitelist="), "srvr");
}

#[test]
fn sizes_and_durations_take_units() {
    for (with_unit, plain) in [
        ("tickTime=2s", "tickTime=2000"),
        ("maxSessionTimeout=1.5m", "maxSessionTimeout=90000"),
        ("ostler.changeHistoryHours=2d", "ostler.changeHistoryHours=48"),
        ("ostler.snapshotBytesPerSecond=1Gi", "ostler.snapshotBytesPerSecond=1073741824"),
        ("ostler.memoryLimit=0.5GiB", "ostler.memoryLimit=536870912"),
        ("autopurge.purgeInterval=120M", "autopurge.purgeInterval=2"),
        ("autopurge.purgeInterval=-1h", "autopurge.purgeInterval=0"),
    ] {
        let [with_unit, plain] = [with_unit, plain].map(|line| settings(with(line)));
        assert_eq!(with_unit, plain);
    }
    for wrong in ["tickTime=1.5ms", "clientPort=2k", "autopurge.purgeInterval=1ns"] {
        assert!(complaint_about(wrong).contains("expected"), "{wrong}");
    }
}

#[test]
fn a_unit_that_zookeeper_ignores_has_no_effect() {
    let loaded = with("jute.maxbuffer=4M");
    assert_eq!(loaded.config.requests.max_frame_bytes.get(), 1_048_575);
    assert!(notes(&loaded)[0].ends_with("this setting takes no unit; write 4194304"), "{:?}", notes(&loaded));
}

#[test]
fn all_mistakes_of_a_file_are_reported_together() {
    assert_eq!(
        complaint(
            "# a file with much wrong in it\n\
             tickTime=2G\n\
             clientPort = 70000\n\
             datadir=/d\n\
             electionAlg=0\n\
             jute.maxbuffer=0\n\
             standaloneEnabled=on\n\
             sslQuorum=true\n\
             ssl.quorum.keyStore.password=hunter2\n\
             x=\\u00\n\
             maxSessionTimeout=1000\n\
             minSessionTimeout=5000\n\
             dataLogDir=\"/l\"\n"
        ),
        "zoo.cfg: 10 problems\n  \
         zoo.cfg:2: tickTime=2G: expected a whole number from 1 to 2147483647 (ms)\n  \
         zoo.cfg:3: clientPort=70000: expected a whole number from 0 to 65535 (port)\n  \
         zoo.cfg:4: datadir: unknown setting; did you mean dataDir?\n  \
         zoo.cfg:5: electionAlg=0 is refused: ZooKeeper itself no longer supports another election \
         algorithm; remove it\n  \
         zoo.cfg:6: jute.maxbuffer=0: expected a whole number from 1 to 2147483647 (bytes)\n  \
         zoo.cfg:7: standaloneEnabled=on: expected true or false\n  \
         zoo.cfg:8: sslQuorum needs ssl.quorum.keyStore.location, the file with the server's key and \
         certificates\n  \
         zoo.cfg:10: a \\u must be followed by four hexadecimal digits; write \\\\u for a backslash and a \
         u\n  \
         zoo.cfg:12: minSessionTimeout 5000 ms is above maxSessionTimeout 1000 ms (the defaults are 2 and \
         20 times tickTime)\n  \
         zoo.cfg:13: dataLogDir=\"/l\": quotes are part of a value in this file; remove them"
    );
}

#[test]
fn contradictions_are_errors() {
    for (lines, expected) in [
        ("clientPortAddress=a", "zoo.cfg:1: clientPortAddress is set but clientPort is not"),
        (
            "",
            "zoo.cfg: clientPort is missing: clients cannot connect without it; add a line such as \
         clientPort=2181",
        ),
        (
            "clientPort=1\nserver.1=a:1:2;3",
            "zoo.cfg:1: clientPort and the server line disagree: the server line has *:3",
        ),
        (
            "clientPort=3\nclientPortAddress=b\nserver.1=a:1:2;c:3",
            "zoo.cfg:1: clientPort and the server line disagree: the server line has c:3",
        ),
        (
            "clientPort=1\nminSessionTimeout=60001",
            "zoo.cfg:2: minSessionTimeout 60001 ms is above maxSessionTimeout 60000 ms (the defaults are 2 and 20 times \
             tickTime)",
        ),
        (
            "clientPort=1\ntickTime=2000000000\nminSessionTimeout=5",
            "zoo.cfg: maxSessionTimeout is 40000000000 ms: expected 1 to 2147483647 ms, or -1 for the default",
        ),
        (
            "clientPort=1\nconnection_throttle_tokens=2\nconnection_throttle_weight_enabled=true\n\
             connection_throttle_renew_session_weight=7",
            "zoo.cfg:2: connection_throttle_tokens=2: no client could reconnect to its session, which costs 7 \
             tokens (connection_throttle_renew_session_weight) while the bucket holds 6",
        ),
    ] {
        let text = complaint(&format!("{lines}\ndataDir=/d"));
        assert_eq!(text, format!("zoo.cfg: 1 problem\n  {expected}"), "{lines}");
    }
}

#[test]
fn what_would_weaken_safety_is_refused_and_its_harmless_value_is_not() {
    for line in [
        "ssl.keyStore.type=BCFKS",
        "ssl.ocsp=true",
        "ssl.authProvider=ours",
        "ssl.quorum.ocsp=true",
        "ssl.quorum.whatever=1",
        "ssl.whatever=1",
        "enforce.auth.whatever=true",
        "authProvider.1=org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        "emulate353TTLNodes=true",
    ] {
        assert!(complaint_about(line).contains(" is refused: "), "{line}");
    }
    for line in [
        "sslQuorum=false",
        "portUnification=False",
        "quorum.auth.enableSasl=false",
        "enforce.auth.enabled=false",
        "sessionRequireClientSASLAuth=false",
        "authProvider.1=org.apache.zookeeper.server.auth.DigestAuthenticationProvider",
        "audit.enable=false",
        "forceSync=yes",
        "forceSync=false",
        "emulate353TTLNodes=false",
        "ssl.crl=false",
    ] {
        let loaded = with(line);
        assert_eq!(settings(loaded.clone()), settings(with("")), "{line}");
        assert_eq!(notes(&loaded), [""; 0], "{line}");
    }
}

#[test]
fn switching_fsync_off_has_no_effect() {
    let loaded = with("zookeeper.forceSync=no");
    assert_eq!(settings(loaded.clone()), settings(with("")));
    assert!(notes(&loaded)[0].contains("forceSync has no effect: every write is synced"));
}

#[test]
fn adjusted_and_replaced_settings_leave_a_note() {
    let loaded = with(
        "snapCount=1\nautopurge.snapRetainCount=1\npreAllocSize=0\npreAllocSize=1\nzookeeper.snapCount=7\n\
         4lw.commands.whitelist=kill, config\njute.maxbuffer.extrasize=1",
    );
    assert_eq!(
        notes(&loaded),
        [
            "zoo.cfg:4: autopurge.snapRetainCount=1 is treated as 3, the minimum",
            "zoo.cfg:6: preAllocSize overrides the value on line 5",
            "zoo.cfg:6: preAllocSize=1 is treated as 64, the minimum",
            "zoo.cfg:7: snapCount overrides the value on line 3",
            "zoo.cfg:8: 4lw.commands.whitelist: `kill`, `config` are not four-letter words",
            "zoo.cfg:9: jute.maxbuffer.extrasize=1 is treated as 1024, the minimum",
        ]
    );
    assert_eq!(loaded.config.data.snapshot_after_transactions.get(), 7);
    assert_eq!(loaded.config.data.segment_bytes.get(), 64 << 10);
    let off = with("preAllocSize=-1");
    assert_eq!((off.config.data.segment_bytes.get(), off.notes.len()), (64 << 20, 1));
}

const PROMETHEUS: &str =
    "metricsProvider.className=org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider\n";

#[test]
fn metrics_are_published_if_asked_for() {
    let endpoint = |lines: &str| with(&format!("{PROMETHEUS}{lines}")).config.metrics.prometheus.unwrap();
    let default = endpoint("");
    assert_eq!((default.listen.to_string().as_str(), default.process), ("*:7000", true));
    let given = endpoint(
        "metricsProvider.httpHost=[::1]\nmetricsProvider.httpPort=0\nmetricsProvider.exportJvmInfo=false\n",
    );
    assert_eq!((given.listen.to_string().as_str(), given.process), ("[::1]:0", false));

    let unused = with("metricsProvider.httpPort=1\nmetricsProvider.numWorkerThreads=2\n");
    assert_eq!(unused.config.metrics.prometheus, None);
    assert_eq!(
        notes(&unused),
        [
            "zoo.cfg:3: metricsProvider.httpPort is for metricsProvider.className=\
             org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider and has no effect without it",
            "zoo.cfg:4: metricsProvider.numWorkerThreads has no effect: metrics are recorded inline, \
             without a sample queue or worker threads",
        ]
    );
    let null = with("metricsProvider.className=org.apache.zookeeper.metrics.impl.NullMetricsProvider");
    assert_eq!((null.config.metrics.prometheus, null.notes.len()), (None, 1));

    let other = complaint_about("metricsProvider.className=com.example.Metrics");
    assert!(
        other.contains("className=com.example.Metrics: expected one of org.apache.zookeeper.metrics.impl.")
    );
    for (line, said) in [
        ("metricsProvider.httpPort=65536", "expected a whole number from 0 to 65535 (port)"),
        ("metricsProvider.httpHost=a/b", "expected a host name or an address"),
        ("metricsProvider.httpsPort=7443", "is refused: the metrics port does not support TLS"),
        ("metricsProvider.ssl.keyStore.location=/k", "is refused: the metrics port does not support TLS"),
    ] {
        assert!(complaint_about(line).contains(said), "{}", complaint_about(line));
    }
}

#[test]
fn non_configuration_files_are_refused() {
    let missing = read_file(Path::new("/nonexistent/zoo.cfg"), &Overrides::default()).unwrap_err();
    assert!(matches!(missing, ConfigError::Unreadable { .. }), "{missing}");
    assert!(missing.to_string().starts_with("cannot read the configuration file /nonexistent/zoo.cfg: "));
    let endless = read_file(Path::new("/dev/zero"), &Overrides::default()).unwrap_err();
    assert!(matches!(endless, ConfigError::Unreadable { .. }), "{endless}");
    assert!(endless.to_string().contains("larger than 1048576 bytes"), "{endless}");
    let letters = complaint(&"x\n".repeat(1000));
    assert!(letters.starts_with("zoo.cfg: 2 problems\n  zoo.cfg: clientPort is missing: "), "{letters}");
    let escapes = complaint(&"x=\\u1\n".repeat(1000));
    assert!(escapes.starts_with("zoo.cfg: 1002 problems\n"), "{escapes}");
    assert!(escapes.ends_with("\n  ... and 902 more"), "{escapes}");
}

#[test]
fn files_of_other_programs_are_named() {
    for (file, expected) in [
        ("<clickhouse>\n  <keeper_server>\n    <tcp_port>9181</tcp_port>\n", "ClickHouse Keeper"),
        ("\u{feff}<?xml version=\"1.0\"?>\r\n<!-- a -->\r\n<yandex></yandex>", "ClickHouse Keeper"),
        ("logger:\n  level: trace\nkeeper_server:\n  tcp_port: 9181\n", "ClickHouse Keeper"),
        ("<configuration>\n</configuration>\n", "an XML file"),
    ] {
        let text = complaint(file);
        assert!(text.starts_with("zoo.cfg: 1 problem\n") && text.contains(expected), "{text}");
    }
    assert!(read("<stray>\n# <clickhouse>\ndataDir=/d\nclientPort=2181\n").is_ok());
}

/// Returns the effective settings.
fn settings(loaded: Loaded) -> ServerConfig {
    ServerConfig { given: String::new(), ..loaded.config }
}

#[test]
fn unknown_settings_are_ignored_with_a_warning_each() {
    let loaded = with("adminPort=9990\njaasLoginRenew=3600000\nmaxClientConns=7");
    assert_eq!(settings(loaded.clone()), settings(with("")));
    assert_eq!(
        notes(&loaded),
        [
            "zoo.cfg:3: adminPort: unknown setting, ignored",
            "zoo.cfg:4: jaasLoginRenew: unknown setting, ignored",
            "zoo.cfg:5: maxClientConns: unknown setting, ignored; did you mean maxClientCnxns?",
        ]
    );
    let many = with(&"x\n".repeat(1000)).notes;
    assert_eq!(many.len(), 101);
    assert_eq!(many[100].to_string(), "zoo.cfg: 900 more settings are unknown and ignored");
}

#[test]
fn settings_without_effect_are_noted_once_for_each_reason_and_only_if_they_ask_for_something() {
    let loaded = with(
        "maxBatchSize=9\nflushDelay=10\nsnapshot.compression.method=gz\nmaxWriteQueuePollTime=5\ninitLimit=5\n\
         syncLimit=2\nleaderServes=yes\nadmin.enableServer=False\nadmin.serverPort=0\ncommitLogCount=500\n",
    );
    assert_eq!(
        notes(&loaded),
        [
            "zoo.cfg:3: maxBatchSize, flushDelay (line 4) and maxWriteQueuePollTime (line 6) have no effect: group commit \
             is automatic: all writes that are queued when the disk becomes idle share one fsync",
            "zoo.cfg:5: snapshot.compression.method has no effect: snapshots are always compressed (zstd)",
        ]
    );
}

#[test]
fn values_are_read_as_zookeeper_reads_them() {
    let loaded = with(
        "skipACL=true\nenforceQuota=yes\nextendedTypesEnabled=TRUE\nsnapCount=100,000\nautopurge.purgeInterval=30m\n\
         digest.enabled=False\nclientTcpKeepAlive=0\nelectionPortBindRetry=0",
    );
    let config = &loaded.config;
    assert!(
        !config.tree.skip_acl && !config.tree.enforce_quota && config.tree.ttl_nodes && !config.tree.digest
    );
    assert_eq!(config.data.snapshot_after_transactions.get(), 100_000);
    assert_eq!(config.data.purge_interval, Some(Duration::from_secs(1_800)));
    assert_eq!(
        (config.listen.bind_attempts, with("").config.listen.bind_attempts),
        (None, NonZeroU32::new(3))
    );
    assert_eq!(loaded.to_json()["settings"]["autopurge.purgeInterval"], "1800000ms");
    assert_eq!(
        notes(&loaded),
        [
            "zoo.cfg:3: skipACL=true is treated as no, as in ZooKeeper: only yes enables it",
            "zoo.cfg:4: enforceQuota=yes is treated as false, as in ZooKeeper: only true enables it",
            "zoo.cfg:6: snapCount=100,000 is treated as 100000, as in ZooKeeper: not a number",
            "zoo.cfg:9: clientTcpKeepAlive=0 is treated as false, as in ZooKeeper: only true enables it",
        ]
    );
}

#[test]
fn the_size_of_the_change_history_has_units_and_a_maximum() {
    let bytes = |line: &str| with(line).config.data.change_history.bytes;
    assert_eq!(bytes(""), None);
    assert_eq!(bytes("ostler.changeHistorySize=0"), Some(0));
    assert_eq!(bytes("ostler.changeHistorySize=64M"), Some(64 << 20));
    for wrong in ["2G", "-1", "much"] {
        let told = complaint(&format!("dataDir=/d\nclientPort=1\nostler.changeHistorySize={wrong}"));
        assert!(told.contains("at most 1G"), "{told}");
    }
}

#[test]
fn the_memory_limit_has_units_and_a_least_value() {
    let limit = |line: &str| with(line).config.memory_limit;
    assert_eq!(limit(""), MemoryLimit::Found);
    assert_eq!(limit("memoryLimit=0"), MemoryLimit::None);
    assert_eq!(limit("ostler.memoryLimit=64M"), MemoryLimit::AtMost(NonZeroU64::new(64 << 20).unwrap()));
    for wrong in ["16M", "much"] {
        let told = complaint(&format!("dataDir=/d\nclientPort=1\nmemoryLimit={wrong}"));
        assert!(told.contains(&format!("memoryLimit={wrong}: expected a number of bytes")), "{told}");
    }
}

#[test]
fn quotes_and_comments_in_values_cause_one_error() {
    for (lines, expected) in [
        (
            "dataDir=\"/var/lib/zookeeper\"\nclientPort=1",
            "zoo.cfg:1: dataDir=\"/var/lib/zookeeper\": quotes are part of a value in this file; remove them",
        ),
        (
            "dataDir=/d\nclientPort=1\ntickTime=2000 # two seconds",
            "zoo.cfg:3: tickTime=2000 # two seconds: a comment must be on its own line, starting with #",
        ),
        (
            "dataDir=~/data\nclientPort=1",
            "zoo.cfg:1: dataDir=~/data: ~ is not expanded and would name a subdirectory of the current \
             directory; use the full path",
        ),
    ] {
        assert_eq!(complaint(lines), format!("zoo.cfg: 1 problem\n  {expected}"));
    }
}

#[test]
fn a_file_may_be_saved_in_utf16() {
    let bytes: Vec<u8> = format!("\u{feff}{MINIMAL}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let loaded = parse("zoo.cfg", &bytes, &Overrides::default()).unwrap();
    assert_eq!(loaded.config, with("").config);
}

#[test]
fn client_addresses_are_those_of_zookeeper() {
    let client = |lines: &str| {
        let loaded = read(&format!("dataDir=/d\n{lines}")).unwrap_or_else(|error| panic!("{lines}: {error}"));
        loaded.config.listen.client.as_ref().unwrap().to_string()
    };
    assert_eq!(client("clientPort=1\nclientPortAddress="), "127.0.0.1:1");
    assert_eq!(client("clientPortAddress=\nserver.1=a:1:2;3"), "127.0.0.1:3");
    for everywhere in ["0.0.0.0", "::", "[::]", "0:0:0:0:0:0:0:0"] {
        assert_eq!(client(&format!("clientPort=1\nclientPortAddress={everywhere}")), "*:1");
        assert_eq!(
            client(&format!("clientPort=3\nclientPortAddress={everywhere}\nserver.1=a:1:2;h:3")),
            "h:3"
        );
    }
    for everywhere in ["0.0.0.0", "[::]"] {
        assert_eq!(
            client(&format!("clientPort=3\nclientPortAddress=h\nserver.1=a:1:2;{everywhere}:3")),
            "h:3"
        );
    }
}

#[test]
fn every_honoured_setting_is_read_and_no_other() {
    let given = [("dataDir", "/d"), ("clientPort", "1")];
    let given = given.map(|(key, value)| RawSetting::new(Origin::BuiltIn, key, value)).into();
    let mut reader = Reader::new("zoo.cfg", given, Vec::new());
    let read: ReadFile<'_> = &|_| unreachable!("there are no server lines");
    resolve::resolve(&mut reader, &ResolveContext { read, config_file: None, server_id: None }).unwrap();
    let honoured: BTreeSet<_> = sections()
        .flat_map(|(_, rows)| rows)
        .filter(|row| row.class == Class::Honoured)
        .map(|row| row.name)
        .collect();
    assert_eq!(*reader.rows_read(), honoured);
}

/// The defaults in the table are the real ones, and all settings in use can be printed.
#[test]
fn the_summary_shows_every_honoured_setting_with_its_default() {
    let throttled = with("connection_throttle_tokens=9\nconnection_throttle_weight_enabled=true").to_json();
    let measured = with(PROMETHEUS).to_json();
    let secured =
        "secureClientPort=1\nssl.keyStore.location=/k\nssl.trustStore.location=/t\naudit.enable=true";
    let secured = with(secured).to_json();
    let saved = with("ostler.backup.to=/b").to_json();
    let plain = with("").to_json();
    for row in sections().flat_map(|(_, rows)| rows) {
        if row.class != Class::Honoured || row.prefix().is_some() {
            continue;
        }
        let setting = |summary: &serde_json::Value| summary["settings"].get(row.name).cloned();
        let anywhere = [&throttled, &measured, &secured, &saved].into_iter().find_map(setting);
        assert!(anywhere.is_some(), "{} is not printed", row.name);
        let by_default = match row.name {
            name if name.starts_with("metricsProvider.http") => &measured,
            name if name.starts_with("ssl.q") => &plain,
            name if name.starts_with("ostler.backup.") => &saved,
            name if ["ssl.", "netty.", "ostler.audit."].iter().any(|start| name.starts_with(start)) => {
                &secured
            }
            _ => &plain,
        };
        let Some(value) = setting(by_default).filter(|_| !row.default.starts_with('(')) else { continue };
        let shown = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let expected = if row.name == "snapSizeLimitInKb" { "4194304" } else { row.default };
        assert_eq!(shown, expected, "{}", row.name);
    }
    let secret = with("DigestAuthenticationProvider.superDigest=super:xyzzy").to_json();
    assert_eq!(secret["settings"]["DigestAuthenticationProvider.superDigest"], json!("(hidden)"));
    assert!(!secret.to_string().contains("xyzzy"));
    let admins = with("ostler.admins=digest:ann:xyzzy").to_json();
    assert_eq!(admins["settings"]["ostler.admins"], json!("digest:ann:x"));
}

/// Generates files from table keys, numbers and random text.
fn line() -> impl Strategy<Value = String> {
    let names: Vec<_> = sections().flat_map(|(_, rows)| rows).map(|row| row.name.replace('*', "1")).collect();
    let value = prop_oneof![
        "-?[0-9]{1,20}",
        "(true|false|yes|no|\\*|0x[0-9a-f]{1,9})",
        "[a-z]{1,3}:[0-9]{1,5}:[0-9]{1,5};[0-9]{1,5}",
        "\\PC{0,10}",
    ];
    (prop::sample::select(names), value).prop_map(|(name, value)| format!("{name}={value}\n"))
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..120)) {
        let _ = parse("zoo.cfg", &bytes, &Overrides::default());
    }

    /// Parsing yields either described problems or a configuration that satisfies its invariants.
    #[test]
    fn arbitrary_settings_are_read_or_complained_about(lines in prop::collection::vec(line(), 0..6)) {
        match read(&format!("{MINIMAL}{}", lines.concat())) {
            Err(ConfigError::Invalid { problems, .. }) => prop_assert!(!problems.is_empty()),
            Err(other) => prop_assert!(false, "{other}"),
            Ok(loaded) => {
                let config = &loaded.config;
                prop_assert!(config.sessions.timeouts.min_ms() <= config.sessions.timeouts.max_ms());
                prop_assert!(config.data.segment_bytes.get() >= 64 << 10);
                prop_assert!(loaded.to_json()["settings"]["dataDir"].is_string());
            }
        }
    }
}

//! The client port, sessions, limits and throttling.

use super::{Setting, honoured, no_effect};

const BACK_PRESSURE: &str = "requests are limited by back-pressure: a socket is not read while its requests are queued, and no \
     request is dropped";
const BOUNDED: &str = "jute.maxbuffer limits a request, and back-pressure limits all requests in flight";
const NO_BLUE: &str = "connections are dropped only when the token bucket is empty, never at random";
const RUNTIME: &str = "Ostler sizes its network threads and buffers automatically";
const JVM: &str = "there is no JVM; if Ostler itself stalls, session deadlines are extended by the length \
 of the stall";
const GLOBAL: &str =
    "sessions are always global, which is the stronger guarantee; only read-only mode has local sessions";
const JAVA_CLIENT: &str = "only ZooKeeper's Java client reads this setting";

pub(super) const SETTINGS: &[Setting] = &[
    honoured(
        "clientPort",
        "(required with a file)",
        "port",
        "Sets the port for plaintext client connections. Optional if `secureClientPort` is set. 0 selects \
         a free port and logs it.",
    ),
    honoured(
        "clientPortAddress",
        "(all interfaces)",
        "host",
        "Sets the address of the client port. `0.0.0.0` and `::` mean all IPv4 and IPv6 interfaces, an \
         empty value means loopback (as in ZooKeeper), and a host name means all of its addresses. The \
         address and port can also follow the `;` in this server's `server.N` line; if both are set, they \
         must match.",
    ),
    honoured(
        "clientPortListenBacklog",
        "-1",
        "connections",
        "Sets the maximum number of connections waiting to be accepted. 0 or less selects 4096.",
    ),
    honoured("clientTcpKeepAlive", "false", "true/false", "Enables TCP keep-alive on client connections."),
    honoured(
        "tickTime",
        "3000",
        "ms",
        "Sets the unit of the default session timeouts and of `syncLimit`. It does not affect session \
         expiry, which has millisecond precision, or elections, which use `ostler.tickMs`.",
    ),
    honoured(
        "minSessionTimeout",
        "(2 * tickTime)",
        "ms",
        "Sets the minimum session timeout granted to clients. -1 selects the default. The server warns at \
         startup if an election can take longer than a third of this value.",
    ),
    honoured(
        "maxSessionTimeout",
        "(20 * tickTime)",
        "ms",
        "Sets the maximum session timeout granted to clients. -1 selects the default.",
    ),
    no_effect(
        "localSessionsEnabled",
        "false",
        "true/false",
        "Enables sessions that exist on one server only.",
        GLOBAL,
    ),
    no_effect(
        "localSessionsUpgradingEnabled",
        "false",
        "true/false",
        "Upgrades a local session to a global one when needed.",
        GLOBAL,
    ),
    honoured(
        "maxClientCnxns",
        "60",
        "connections",
        "Sets the maximum number of connections per client IP address. 0 or less disables the limit.",
    ),
    honoured(
        "maxCnxns",
        "0",
        "connections",
        "Sets the maximum total number of client connections. 0 or less disables the limit.",
    ),
    honoured(
        "jute.maxbuffer",
        "1048575",
        "bytes",
        "Sets the maximum request size. A larger request fails with BADARGUMENTS, and the connection \
         stays open. Unless this is set, a multi of ClickHouse may have up to 16 MiB.",
    ),
    honoured(
        "jute.maxbuffer.extrasize",
        "(= jute.maxbuffer)",
        "bytes",
        "Sets the amount by which one string or buffer in a message may exceed `jute.maxbuffer`. Values \
         below 1024 are treated as 1024.",
    ),
    honoured(
        "globalOutstandingLimit",
        "1000",
        "requests",
        "Sets the number of requests in flight at which the server stops reading from clients. One \
         request per connection is always read.",
    ),
    no_effect("request_throttle_max_requests", "0", "requests", "Limits concurrent requests.", BACK_PRESSURE),
    no_effect(
        "request_throttle_stall_time",
        "100",
        "ms",
        "Sets the delay of a throttled request.",
        BACK_PRESSURE,
    ),
    no_effect(
        "request_throttle_drop_stale",
        "true",
        "true/false",
        "Drops throttled requests of closed connections.",
        BACK_PRESSURE,
    ),
    no_effect(
        "request_throttler.shutdownTimeout",
        "10000",
        "ms",
        "Sets the throttler's shutdown timeout.",
        BACK_PRESSURE,
    ),
    no_effect(
        "request_stale_connection_check",
        "true",
        "true/false",
        "Treats requests of closed connections as stale.",
        BACK_PRESSURE,
    ),
    no_effect(
        "request_stale_latency_check",
        "false",
        "true/false",
        "Treats requests older than their session timeout as stale.",
        BACK_PRESSURE,
    ),
    no_effect(
        "throttled_op_wait_time",
        "0",
        "ms",
        "Sets the queue time after which a request fails with THROTTLEDOP.",
        BACK_PRESSURE,
    ),
    no_effect(
        "largeRequestMaxBytes",
        "104857600",
        "bytes",
        "Limits the total size of large requests in flight.",
        BOUNDED,
    ),
    no_effect(
        "largeRequestThreshold",
        "-1",
        "bytes",
        "Sets the size from which a request is large.",
        BOUNDED,
    ),
    honoured(
        "connection_throttle_tokens",
        "0",
        "tokens",
        "Sets the size of the token bucket that throttles new connections. Each handshake takes a token; \
         if none is left, the connection is closed. 0 disables throttling.",
    ),
    honoured("connection_throttle_fill_time", "1", "ms", "Sets the refill interval of the token bucket."),
    honoured("connection_throttle_fill_count", "1", "tokens", "Sets the number of tokens added per refill."),
    no_effect(
        "connection_throttle_freeze_time",
        "-1",
        "ms",
        "Sets the interval at which the drop probability is adjusted.",
        NO_BLUE,
    ),
    no_effect(
        "connection_throttle_drop_increase",
        "0.02",
        "probability",
        "Sets the increase of the drop probability when the bucket is empty.",
        NO_BLUE,
    ),
    no_effect(
        "connection_throttle_drop_decrease",
        "0.002",
        "probability",
        "Sets the decrease of the drop probability when tokens are available.",
        NO_BLUE,
    ),
    no_effect(
        "connection_throttle_decrease_ratio",
        "0",
        "ratio",
        "Sets the fill ratio at which the drop probability decreases.",
        NO_BLUE,
    ),
    honoured(
        "connection_throttle_weight_enabled",
        "false",
        "true/false",
        "Charges each handshake the weight of a new or reconnecting session instead of one token. \
         `connection_throttle_tokens` and `connection_throttle_fill_count` are then multiplied by \
         `connection_throttle_global_session_weight`.",
    ),
    honoured(
        "connection_throttle_global_session_weight",
        "3",
        "tokens",
        "Sets the cost of creating a session.",
    ),
    no_effect(
        "connection_throttle_local_session_weight",
        "1",
        "tokens",
        "Sets the cost of creating a local session.",
        GLOBAL,
    ),
    honoured(
        "connection_throttle_renew_session_weight",
        "2",
        "tokens",
        "Sets the cost of reconnecting to an existing session.",
    ),
    no_effect(
        "serverCnxnFactory",
        "org.apache.zookeeper.server.NIOServerCnxnFactory",
        "class",
        "Selects the network implementation.",
        RUNTIME,
    ),
    no_effect(
        "nio.numSelectorThreads",
        "(by cores)",
        "threads",
        "Sets the number of selector threads.",
        RUNTIME,
    ),
    no_effect("nio.numWorkerThreads", "(2 * cores)", "threads", "Sets the number of I/O threads.", RUNTIME),
    no_effect("nio.directBufferBytes", "65536", "bytes", "Sets the size of network buffers.", RUNTIME),
    no_effect("nio.shutdownTimeout", "5000", "ms", "Sets the shutdown timeout of network threads.", RUNTIME),
    honoured(
        "nio.sessionlessCnxnTimeout",
        "10000",
        "ms",
        "Closes a connection that has not established a session within this time.",
    ),
    no_effect(
        "netty.advancedFlowControl.enabled",
        "false",
        "true/false",
        "Stops reading while requests are queued.",
        BACK_PRESSURE,
    ),
    no_effect(
        "intBufferStartingSizeBytes",
        "1024",
        "bytes",
        "Sets the initial size of serialization buffers.",
        RUNTIME,
    ),
    honoured(
        "4lw.commands.whitelist",
        "srvr",
        "words",
        "Lists the enabled four-letter words, separated by commas. `srvr` is always enabled, and `*` \
         enables all except `rqld` and `ydld`, which move the leader.",
    ),
    no_effect("jvm.pause.monitor", "false", "true/false", "Logs JVM pauses.", JVM),
    no_effect("jvm.pause.info-threshold.ms", "1000", "ms", "Sets the minimum pause that is logged.", JVM),
    no_effect(
        "jvm.pause.warn-threshold.ms",
        "10000",
        "ms",
        "Sets the minimum pause that causes a warning.",
        JVM,
    ),
    no_effect("jvm.pause.sleep.time.ms", "500", "ms", "Sets the interval between checks for pauses.", JVM),
    no_effect("sasl.client", "true", "true/false", "Enables SASL in the client.", JAVA_CLIENT),
    no_effect("sasl.clientconfig", "Client", "text", "Sets the client's JAAS section.", JAVA_CLIENT),
    no_effect("sasl.client.username", "zookeeper", "text", "Sets the server's Kerberos user.", JAVA_CLIENT),
    no_effect(
        "sasl.client.canonicalize.hostname",
        "true",
        "true/false",
        "Canonicalizes the host in the server's Kerberos principal.",
        JAVA_CLIENT,
    ),
    no_effect("server.principal", "(none)", "text", "Sets the server's Kerberos principal.", JAVA_CLIENT),
    no_effect("server.realm", "(none)", "text", "Sets the server's Kerberos realm.", JAVA_CLIENT),
    no_effect(
        "disableAutoWatchReset",
        "false",
        "true/false",
        "Stops the client from restoring watches after a reconnect.",
        JAVA_CLIENT,
    ),
    no_effect(
        "clientCnxnSocket",
        "(NIO)",
        "class",
        "Selects the client's network implementation.",
        JAVA_CLIENT,
    ),
    no_effect("client.secure", "false", "true/false", "Enables TLS in the client.", JAVA_CLIENT),
    no_effect("request.timeout", "0", "ms", "Sets the client's request timeout.", JAVA_CLIENT),
];

//! Authentication, the admin server, metrics and audit.

use super::{Refusal, Setting, honoured, no_effect, refused};

const QUORUM_SECRET: &str = "servers prove to each other that they know a secret, on which they agree by themselves or which \
                             `quorum.secretFile` names, and need no SASL for it";
const KERBEROS_LIBRARY: &str = "the Kerberos library of the system reads krb5.conf and the key file by itself, and needs no logins of its own";
const NO_SAMPLE_QUEUE: &str =
    "figures are counted where they arise; there is no queue of samples and nobody to work it off";
const OTHER_PROVIDER: &str = "PrometheusMetricsProvider has no such setting here";

const NO_METRICS_TLS: Refusal = Refusal {
    why: "there is no TLS for metrics: they would go in plain text, or not be served at all",
    instead: "remove it and let a TLS proxy on this machine forward to metricsProvider.httpPort on 127.0.0.1",
};
const NO_SUCH_RULE: Refusal = Refusal {
    why: "ZooKeeper has no such setting, and clients that should be turned away may be served",
    instead: "correct its name, or remove it",
};
const BUILT_IN_ONLY: Refusal = Refusal {
    why: "only the providers world, auth, digest, ip, x509 and sasl exist; nodes protected by others could not be \
          reached, or clients that should be checked would not be",
    instead: "remove it, and use digest, sasl or ip ACLs",
};

pub(super) const SETTINGS: &[Setting] = &[
    refused(
        "authProvider.*",
        "(none)",
        "class",
        "one more authentication provider; DigestAuthenticationProvider, IPAuthenticationProvider and X509AuthenticationProvider are accepted, and SASLAuthenticationProvider with `ostler.jaasFile`",
        &[
            "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
            "org.apache.zookeeper.server.auth.DigestAuthenticationProvider",
            "org.apache.zookeeper.server.auth.IPAuthenticationProvider",
            "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        ],
        BUILT_IN_ONLY,
    ),
    honoured("DigestAuthenticationProvider.enabled", "true", "true/false", "the digest scheme"),
    honoured(
        "DigestAuthenticationProvider.digestAlg",
        "SHA1",
        "hash",
        "of `user:password`: SHA1, SHA-224, SHA-256, SHA-384 or SHA-512",
    ),
    honoured(
        "DigestAuthenticationProvider.superDigest",
        "(none)",
        "user:base64",
        "digest of the super user, who passes every ACL",
    ),
    honoured(
        "IPAuthenticationProvider.usexforwardedfor",
        "false",
        "true/false",
        "clients of the admin HTTP server come through a proxy: their address is the last one in `X-Forwarded-For`",
    ),
    honoured(
        "SASLAuthenticationProvider.superPassword",
        "(none)",
        "secret",
        "password of the SASL user `super`, instead of the one in `ostler.jaasFile`",
    ),
    honoured("superUser", "(none)", "text", "SASL user who is the super user"),
    honoured("superUser.*", "(none)", "text", "more of them, as in `superUser.1`"),
    no_effect(
        "letAnySaslUserDoX",
        "(none)",
        "text",
        "the SASL user whose ACL entries mean every SASL user",
        "an ACL entry means the user it names and no other; give each user an entry",
    ),
    refused(
        "ensembleAuthName",
        "(none)",
        "text",
        "names of this ensemble, to turn away clients of another",
        &[],
        BUILT_IN_ONLY,
    ),
    honoured(
        "allowSaslFailedClients",
        "false",
        "true/false",
        "a client whose SASL login fails is served without a user, instead of being closed",
    ),
    honoured(
        "sessionRequireClientSASLAuth",
        "false",
        "true/false",
        "only clients that have logged in by SASL are served; replaces the next two",
    ),
    honoured(
        "enforce.auth.enabled",
        "false",
        "true/false",
        "only clients with an identity of one of the next setting's schemes are served",
    ),
    honoured(
        "enforce.auth.schemes",
        "(none)",
        "schemes",
        "`sasl`, `x509`, `digest` or `ip`, or several of them with commas",
    ),
    refused("enforce.auth.*", "(none)", "text", "any other setting of this group", &[], NO_SUCH_RULE),
    honoured("sasl.serverconfig", "Server", "text", "the section of `ostler.jaasFile` with the users"),
    honoured(
        "kerberos.removeHostFromPrincipal",
        "false",
        "true/false",
        "with [Kerberos](security.md#kerberos), `app/host1@EXAMPLE.COM` is the user `app@EXAMPLE.COM`",
    ),
    honoured(
        "kerberos.removeRealmFromPrincipal",
        "false",
        "true/false",
        "likewise, `ann@EXAMPLE.COM` is `ann`",
    ),
    honoured(
        "security.auth_to_local",
        "DEFAULT",
        "rules",
        "rules for such names in Hadoop's syntax; who fits none cannot log in",
    ),
    no_effect(
        "kerberos.canonicalizeHostNames",
        "false",
        "true/false",
        "names of servers for SASL between them",
        QUORUM_SECRET,
    ),
    no_effect("kerberos.minReLoginTimeMs", "60000", "ms", "Kerberos logins", KERBEROS_LIBRARY),
    no_effect("requireKerberosConfig", "(none)", "true/false", "Kerberos configuration", KERBEROS_LIBRARY),
    no_effect("kinit", "/usr/bin/kinit", "path", "Kerberos program", KERBEROS_LIBRARY),
    honoured(
        "quorum.auth.enableSasl",
        "false",
        "true/false",
        "servers prove to each other that they know a name and password in `ostler.jaasFile`, if the next two are true as well. \
         [Between servers](security.md#between-servers) tells more",
    ),
    honoured("quorum.auth.learnerRequireSasl", "false", "true/false", "must be true for the next one"),
    honoured(
        "quorum.auth.serverRequireSasl",
        "false",
        "true/false",
        "take only servers that know such a name and password",
    ),
    honoured(
        "quorum.auth.learner.saslLoginContext",
        "QuorumLearner",
        "text",
        "the section of `ostler.jaasFile` with this server's name and password",
    ),
    honoured(
        "quorum.auth.server.saslLoginContext",
        "QuorumServer",
        "text",
        "the section with those of all servers that may connect",
    ),
    no_effect(
        "quorum.auth.kerberos.servicePrincipal",
        "zkquorum/localhost",
        "text",
        "Kerberos principal between servers",
        QUORUM_SECRET,
    ),
    no_effect("quorum.auth.*", "(none)", "text", "any other setting of this group", QUORUM_SECRET),
    honoured(
        "admin.enableServer",
        "true",
        "true/false",
        "the admin HTTP server; every value but `false` means `true`",
    ),
    honoured(
        "admin.serverAddress",
        "0.0.0.0",
        "host",
        "its address. Without it, only this machine reaches the port if only this machine reaches `clientPort`, clients need TLS or a login, or there is no configuration file",
    ),
    honoured(
        "admin.serverPort",
        "8080",
        "port",
        "its port; 0 takes any free port and logs it. A server whose port is taken warns, and serves its clients without it",
    ),
    honoured("admin.idleTimeout", "30000", "ms", "a connection on which nothing moves for so long is closed"),
    honoured("admin.commandURL", "/commands", "path", "where its commands are"),
    no_effect(
        "admin.httpVersion",
        "11",
        "number",
        "its HTTP version",
        "the admin HTTP server speaks HTTP/1.1",
    )
    .met(&["11"]),
    honoured(
        "admin.portUnification",
        "false",
        "true/false",
        "its port takes HTTPS as well as HTTP, with the key and trust stores of `ssl.quorum.*`",
    ),
    honoured("admin.forceHttps", "false", "true/false", "its port takes HTTPS alone; wins over the former"),
    honoured("admin.needClientAuth", "false", "true/false", "over HTTPS, clients must show a certificate"),
    honoured(
        "admin.rateLimiterIntervalInMS",
        "300000",
        "ms",
        "time from one `snapshot` command to the next; one that comes earlier is refused",
    ),
    honoured("admin.snapshot.enabled", "true", "true/false", "the command `snapshot`"),
    no_effect(
        "admin.restore.enabled",
        "true",
        "true/false",
        "the command `restore`",
        "a running server takes no snapshot back: `ostler snapshot restore` makes a data directory of one",
    )
    .met(&["true", "false"]),
    no_effect(
        "admin.*",
        "(none)",
        "text",
        "any other setting of the admin server",
        "ZooKeeper has no such setting",
    )
    .met(&[]),
    honoured(
        "metricsProvider.className",
        "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider",
        "class",
        "where metrics are published besides `mntr`: nowhere by default, on an HTTP port with `org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider`",
    ),
    honoured(
        "metricsProvider.httpHost",
        "(all interfaces)",
        "host",
        "address of that port. Plain HTTP: anybody who reaches it can read the metrics",
    ),
    honoured("metricsProvider.httpPort", "7000", "port", "that port; `/metrics` is served there"),
    honoured(
        "metricsProvider.exportJvmInfo",
        "true",
        "true/false",
        "there, also figures of the process (`process_*`: CPU time, memory, descriptors, start). There is no JVM, hence no `jvm_*`",
    ),
    no_effect(
        "metricsProvider.numWorkerThreads",
        "1",
        "threads",
        "threads that record metrics",
        NO_SAMPLE_QUEUE,
    ),
    no_effect(
        "metricsProvider.maxQueueSize",
        "1000000",
        "samples",
        "queue of metrics to record",
        NO_SAMPLE_QUEUE,
    ),
    no_effect(
        "metricsProvider.workerShutdownTimeoutMs",
        "1000",
        "ms",
        "wait for those threads at stop",
        NO_SAMPLE_QUEUE,
    ),
    refused(
        "metricsProvider.httpsPort",
        "(none)",
        "port",
        "the same over HTTPS, in newer ZooKeepers",
        &[],
        NO_METRICS_TLS,
    ),
    refused(
        "metricsProvider.ssl.*",
        "(none)",
        "text",
        "keys and certificates of that port",
        &[],
        NO_METRICS_TLS,
    ),
    no_effect("metricsProvider.*", "(none)", "text", "any other setting of that class", OTHER_PROVIDER),
    honoured(
        "audit.enable",
        "false",
        "true/false",
        "the [audit log](security.md#the-audit-log): who changed what, and who could not log in",
    ),
    no_effect(
        "audit.impl.class",
        "org.apache.zookeeper.audit.Slf4jAuditLogger",
        "class",
        "implementation of the audit log",
        "the audit log has the lines of Slf4jAuditLogger, in files of its own (ostler.audit.file)",
    ),
    no_effect("jmx.log4j.disable", "false", "true/false", "log settings through JMX", "there is no JMX"),
];

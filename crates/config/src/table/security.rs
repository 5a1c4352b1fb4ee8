//! Authentication, the admin server, metrics and audit.

use super::{Refusal, Setting, honoured, no_effect, refused};

const QUORUM_SECRET: &str = "servers authenticate with a shared secret, which they generate or read from \
 `quorum.secretFile`, and do not need SASL";
const KERBEROS_LIBRARY: &str =
    "the system's Kerberos library reads krb5.conf and the keytab directly, and needs no login";
const NO_SAMPLE_QUEUE: &str = "metrics are recorded inline, without a sample queue or worker threads";
const OTHER_PROVIDER: &str = "Ostler's Prometheus endpoint has no such setting";

const NO_METRICS_TLS: Refusal = Refusal {
    why: "the metrics port does not support TLS, so metrics would be sent unencrypted or not at all",
    instead: "remove it and let a TLS proxy on this machine forward to metricsProvider.httpPort on 127.0.0.1",
};
const NO_SUCH_RULE: Refusal = Refusal {
    why: "ZooKeeper has no such setting, and ignoring it could admit clients that should be refused",
    instead: "correct its name, or remove it",
};
const BUILT_IN_ONLY: Refusal = Refusal {
    why: "only the providers world, auth, digest, ip, x509 and sasl exist; znodes protected by another \
     provider would be inaccessible, or its checks would be skipped",
    instead: "remove it, and use digest, sasl or ip ACLs",
};

pub(super) const SETTINGS: &[Setting] = &[
    refused(
        "authProvider.*",
        "(none)",
        "class",
        "Adds an authentication provider. DigestAuthenticationProvider, IPAuthenticationProvider and \
         X509AuthenticationProvider are accepted, as is SASLAuthenticationProvider with `ostler.jaasFile`.",
        &[
            "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
            "org.apache.zookeeper.server.auth.DigestAuthenticationProvider",
            "org.apache.zookeeper.server.auth.IPAuthenticationProvider",
            "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        ],
        BUILT_IN_ONLY,
    ),
    honoured(
        "DigestAuthenticationProvider.enabled",
        "true",
        "true/false",
        "Enables the `digest` authentication scheme.",
    ),
    honoured(
        "DigestAuthenticationProvider.digestAlg",
        "SHA1",
        "hash",
        "Selects the hash algorithm for `user:password`: SHA1, MD5, or one of the SHA-2 and SHA-3 families, such as SHA-256 or \
         SHA3-512.",
    ),
    honoured(
        "DigestAuthenticationProvider.superDigest",
        "(none)",
        "user:base64",
        "Sets the digest of the super user, who bypasses all ACLs. Separate several with commas.",
    ),
    honoured(
        "IPAuthenticationProvider.usexforwardedfor",
        "false",
        "true/false",
        "Makes the admin HTTP server use the last address in `X-Forwarded-For` as the client's address. \
         For use behind a proxy.",
    ),
    honoured(
        "SASLAuthenticationProvider.superPassword",
        "(none)",
        "secret",
        "Sets the password of the SASL user `super`. Overrides the password in `ostler.jaasFile`.",
    ),
    honoured("superUser", "(none)", "text", "Grants super user rights to this SASL user."),
    honoured(
        "superUser.*",
        "(none)",
        "text",
        "Grants super user rights to further SASL users, as in `superUser.1`.",
    ),
    no_effect(
        "letAnySaslUserDoX",
        "(none)",
        "text",
        "Names a SASL user whose ACL entries apply to every SASL user.",
        "an ACL entry applies only to the user it names; give each user an entry",
    ),
    refused(
        "ensembleAuthName",
        "(none)",
        "text",
        "Names this ensemble, so that clients of another one are refused.",
        &[],
        BUILT_IN_ONLY,
    ),
    honoured(
        "allowSaslFailedClients",
        "false",
        "true/false",
        "Keeps a client's connection open, unauthenticated, after a failed SASL login.",
    ),
    honoured(
        "sessionRequireClientSASLAuth",
        "false",
        "true/false",
        "Serves only clients that have authenticated with SASL. Overrides `enforce.auth.enabled` and \
         `enforce.auth.schemes`.",
    ),
    honoured(
        "enforce.auth.enabled",
        "false",
        "true/false",
        "Serves only clients that have authenticated with a scheme in `enforce.auth.schemes`.",
    ),
    honoured(
        "enforce.auth.schemes",
        "(none)",
        "schemes",
        "Lists the schemes that satisfy `enforce.auth.enabled`, separated by commas: `sasl`, `x509`, \
         `digest` or `ip`.",
    ),
    refused(
        "enforce.auth.*",
        "(none)",
        "text",
        "Matches any other setting with this prefix.",
        &[],
        NO_SUCH_RULE,
    ),
    honoured(
        "sasl.serverconfig",
        "Server",
        "text",
        "Names the section of `ostler.jaasFile` that lists the users.",
    ),
    honoured(
        "kerberos.removeHostFromPrincipal",
        "false",
        "true/false",
        "Removes the host from [Kerberos](../manual/security.md#kerberos) principals, so that \
         `app/host1@EXAMPLE.COM` becomes the user `app@EXAMPLE.COM`.",
    ),
    honoured(
        "kerberos.removeRealmFromPrincipal",
        "false",
        "true/false",
        "Removes the realm from Kerberos principals, so that `ann@EXAMPLE.COM` becomes the user `ann`.",
    ),
    honoured(
        "security.auth_to_local",
        "DEFAULT",
        "rules",
        "Sets the rules that map Kerberos principals to user names, in Hadoop's syntax. A principal that \
         matches no rule cannot log in.",
    ),
    no_effect(
        "kerberos.canonicalizeHostNames",
        "false",
        "true/false",
        "Canonicalizes host names for SASL between servers.",
        QUORUM_SECRET,
    ),
    no_effect(
        "kerberos.minReLoginTimeMs",
        "60000",
        "ms",
        "Sets the minimum interval between Kerberos logins.",
        KERBEROS_LIBRARY,
    ),
    no_effect(
        "requireKerberosConfig",
        "(none)",
        "true/false",
        "Requires a Kerberos configuration.",
        KERBEROS_LIBRARY,
    ),
    no_effect(
        "kinit",
        "/usr/bin/kinit",
        "path",
        "Specifies the path of the `kinit` program.",
        KERBEROS_LIBRARY,
    ),
    honoured(
        "quorum.auth.enableSasl",
        "false",
        "true/false",
        "Authenticates servers to each other with a user name and password from `ostler.jaasFile`. Takes \
         effect only if the next two settings are also true. See [between \
         servers](security.md#between-servers).",
    ),
    honoured(
        "quorum.auth.learnerRequireSasl",
        "false",
        "true/false",
        "Must be true if `quorum.auth.serverRequireSasl` is true.",
    ),
    honoured(
        "quorum.auth.serverRequireSasl",
        "false",
        "true/false",
        "Accepts only servers that authenticate with a valid user name and password.",
    ),
    honoured(
        "quorum.auth.learner.saslLoginContext",
        "QuorumLearner",
        "text",
        "Names the section of `ostler.jaasFile` with this server's user name and password.",
    ),
    honoured(
        "quorum.auth.server.saslLoginContext",
        "QuorumServer",
        "text",
        "Names the section of `ostler.jaasFile` with the credentials of all servers that may connect.",
    ),
    no_effect(
        "quorum.auth.kerberos.servicePrincipal",
        "zkquorum/localhost",
        "text",
        "Sets the Kerberos principal for connections between servers.",
        QUORUM_SECRET,
    ),
    no_effect(
        "quorum.auth.*",
        "(none)",
        "text",
        "Matches any other setting with this prefix.",
        QUORUM_SECRET,
    ),
    honoured("admin.enableServer", "true", "true/false", "Enables the admin HTTP server."),
    honoured(
        "admin.serverAddress",
        "0.0.0.0",
        "host",
        "Sets the address of the admin HTTP server. If unset, the server listens only on loopback when \
         `clientPort` does, when clients need TLS or a login, or when there is no configuration file.",
    ),
    honoured(
        "admin.serverPort",
        "8080",
        "port",
        "Sets the port of the admin HTTP server. 0 selects a free port and logs it. If the port is in \
         use, the server logs a warning and runs without the admin HTTP server.",
    ),
    honoured(
        "admin.idleTimeout",
        "30000",
        "ms",
        "Closes an admin HTTP connection that has been idle for this long.",
    ),
    honoured("admin.commandURL", "/commands", "path", "Sets the URL path of the admin commands."),
    no_effect(
        "admin.httpVersion",
        "11",
        "number",
        "Selects the admin server's HTTP version.",
        "the admin HTTP server always uses HTTP/1.1",
    )
    .no_op_values(&["11"]),
    honoured(
        "admin.portUnification",
        "false",
        "true/false",
        "Accepts both HTTPS and HTTP on the admin port, using the key and trust stores of `ssl.quorum.*`.",
    ),
    honoured(
        "admin.forceHttps",
        "false",
        "true/false",
        "Accepts only HTTPS on the admin port. Overrides `admin.portUnification`.",
    ),
    honoured(
        "admin.needClientAuth",
        "false",
        "true/false",
        "Requires HTTPS clients of the admin port to present a certificate. Without HTTPS, the port stays closed.",
    ),
    honoured(
        "admin.rateLimiterIntervalInMS",
        "300000",
        "ms",
        "Sets the minimum interval between `snapshot` commands. An earlier command is refused.",
    ),
    honoured("admin.snapshot.enabled", "true", "true/false", "Enables the `snapshot` admin command."),
    no_effect(
        "admin.restore.enabled",
        "true",
        "true/false",
        "Enables the `restore` admin command.",
        "a running server cannot restore a snapshot; use `ostler snapshot restore` to create a data \
         directory from one",
    )
    .no_op_values(&["true", "false"]),
    no_effect(
        "admin.*",
        "(none)",
        "text",
        "Matches any other setting with this prefix.",
        "ZooKeeper has no such setting",
    )
    .no_op_values(&[]),
    honoured(
        "metricsProvider.className",
        "org.apache.zookeeper.metrics.impl.DefaultMetricsProvider",
        "class",
        "Selects where metrics are published besides `mntr`. The default adds nothing; \
         `org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider` opens an HTTP port for \
         Prometheus.",
    ),
    honoured(
        "metricsProvider.httpHost",
        "(all interfaces)",
        "host",
        "Sets the address of the Prometheus port. It uses plain HTTP, and any client that can reach it \
         can read the metrics.",
    ),
    honoured(
        "metricsProvider.httpPort",
        "7000",
        "port",
        "Sets the Prometheus port, which serves `/metrics`.",
    ),
    honoured(
        "metricsProvider.exportJvmInfo",
        "true",
        "true/false",
        "Includes process metrics (`process_*`: CPU time, memory, file descriptors, start time) on the \
         Prometheus port. There are no `jvm_*` metrics.",
    ),
    no_effect(
        "metricsProvider.numWorkerThreads",
        "1",
        "threads",
        "Sets the number of threads that record metrics.",
        NO_SAMPLE_QUEUE,
    ),
    no_effect(
        "metricsProvider.maxQueueSize",
        "1000000",
        "samples",
        "Sets the size of the sample queue.",
        NO_SAMPLE_QUEUE,
    ),
    no_effect(
        "metricsProvider.workerShutdownTimeoutMs",
        "1000",
        "ms",
        "Sets the shutdown timeout of the metrics threads.",
        NO_SAMPLE_QUEUE,
    ),
    refused(
        "metricsProvider.httpsPort",
        "(none)",
        "port",
        "Sets the HTTPS port for metrics in newer ZooKeeper versions.",
        &[],
        NO_METRICS_TLS,
    ),
    refused(
        "metricsProvider.ssl.*",
        "(none)",
        "text",
        "Configures TLS for the metrics port.",
        &[],
        NO_METRICS_TLS,
    ),
    no_effect(
        "metricsProvider.*",
        "(none)",
        "text",
        "Matches any other setting with this prefix.",
        OTHER_PROVIDER,
    ),
    honoured(
        "audit.enable",
        "false",
        "true/false",
        "Enables the [audit log](security.md#the-audit-log), which records changes with their authors, \
         and failed logins.",
    ),
    no_effect(
        "audit.impl.class",
        "org.apache.zookeeper.audit.Slf4jAuditLogger",
        "class",
        "Selects the audit log implementation.",
        "the audit log uses the format of Slf4jAuditLogger and is written to its own files \
         (ostler.audit.file)",
    ),
    no_effect(
        "jmx.log4j.disable",
        "false",
        "true/false",
        "Disables log configuration through JMX.",
        "Ostler has neither JMX nor Log4j",
    ),
];

//! TLS between servers.

use super::tls::{NO_BCFKS, NO_DOWNLOADS, UNKNOWN};
use super::{Refusal, Setting, honoured, no_effect, refused};

const NOT_READ: &str = "neither ZooKeeper nor Ostler uses it for connections between servers";

const NO_CLASSES: Refusal = Refusal {
    why: "Java classes cannot be loaded, so servers would have no keys",
    instead: "remove it and set ssl.quorum.keyStore.location and ssl.quorum.trustStore.location",
};

pub(super) const SETTINGS: &[Setting] = &[
    honoured(
        "sslQuorum",
        "false",
        "true/false",
        "Uses TLS for connections to other servers, and refuses plaintext from them unless \
         `portUnification=true`. To enable it in a running ensemble, see [between \
         servers](../manual/security.md#tls-for-a-running-ensemble).",
    ),
    honoured(
        "portUnification",
        "false",
        "true/false",
        "Accepts both TLS and plaintext connections from other servers, regardless of `sslQuorum`.",
    ),
    no_effect(
        "sslQuorumReloadCertFiles",
        "false",
        "true/false",
        "Reloads changed key and trust stores without a restart.",
        "changed files are always reloaded, within about ten seconds",
    )
    .no_op_values(&["true"]),
    honoured(
        "ssl.quorum.keyStore.location",
        "(none)",
        "path",
        "Specifies the file with this server's private key and certificate chain. The format (PEM, \
         PKCS#12 or JKS) is detected from the content.",
    ),
    honoured(
        "ssl.quorum.keyStore.password",
        "(none)",
        "secret",
        "Sets the password of the key store and of its private key.",
    ),
    honoured(
        "ssl.quorum.keyStore.passwordPath",
        "(none)",
        "path",
        "Specifies a file with the key store password. Overrides `ssl.quorum.keyStore.password`.",
    ),
    refused(
        "ssl.quorum.keyStore.type",
        "(by content)",
        "JKS/PEM/PKCS12",
        "Sets the key store format.",
        &["JKS", "PEM", "PKCS12", ""],
        NO_BCFKS,
    ),
    honoured(
        "ssl.quorum.trustStore.location",
        "(none)",
        "path",
        "Specifies the file with the CA certificates and trusted certificates that verify other servers.",
    ),
    honoured("ssl.quorum.trustStore.password", "(none)", "secret", "Sets the password of the trust store."),
    honoured(
        "ssl.quorum.trustStore.passwordPath",
        "(none)",
        "path",
        "Specifies a file with the trust store password. Overrides `ssl.quorum.trustStore.password`.",
    ),
    refused(
        "ssl.quorum.trustStore.type",
        "(by content)",
        "JKS/PEM/PKCS12",
        "Sets the trust store format.",
        &["JKS", "PEM", "PKCS12", ""],
        NO_BCFKS,
    ),
    honoured(
        "ssl.quorum.clientAuth",
        "need",
        "none/want/need",
        "Specifies whether a connecting server must present a certificate.",
    ),
    honoured(
        "ssl.quorum.protocol",
        "(ssl.quorum.enabledProtocols)",
        "protocol",
        "Selects a single TLS version, `TLSv1.2` or `TLSv1.3`, if `ssl.quorum.enabledProtocols` is not \
         set. `TLS` enables both.",
    ),
    honoured(
        "ssl.quorum.enabledProtocols",
        "(TLSv1.3,TLSv1.2)",
        "protocols",
        "Lists the enabled TLS versions, separated by commas.",
    ),
    honoured(
        "ssl.quorum.ciphersuites",
        "(all supported)",
        "cipher suites",
        "Lists the enabled cipher suites by their Java names, separated by commas. Suites with CBC, \
         static RSA or DHE are skipped with a warning.",
    ),
    honoured(
        "ssl.quorum.hostnameVerification",
        "true",
        "true/false",
        "Refuses a server whose certificate does not match its host in the membership.",
    ),
    honoured(
        "ssl.quorum.clientHostnameVerification",
        "true",
        "true/false",
        "Applies `ssl.quorum.hostnameVerification` also to servers that connect to this one.",
    ),
    honoured(
        "ssl.quorum.allowReverseDnsLookup",
        "true",
        "true/false",
        "Allows DNS lookups during hostname verification, to match names to addresses.",
    ),
    no_effect(
        "fips-mode",
        "true",
        "true/false",
        "Disables DIGEST-MD5, and selects the JDK's own verification of certificates.",
        "the rules for TLS are always the same, and clients can always use DIGEST-MD5",
    )
    .no_op_values(&["true", "false"]),
    honoured(
        "ostler.ssl.quorum.crlFile",
        "(none)",
        "path",
        "Specifies a file with certificate revocation lists, in PEM or DER format. Specific to Ostler.",
    ),
    refused(
        "ssl.quorum.crl",
        "false",
        "true/false",
        "Downloads certificate revocation lists.",
        &["false"],
        NO_DOWNLOADS,
    ),
    refused(
        "ssl.quorum.ocsp",
        "false",
        "true/false",
        "Checks certificate revocation with OCSP.",
        &["false"],
        NO_DOWNLOADS,
    ),
    refused(
        "ssl.quorum.context.supplier.class",
        "(none)",
        "class",
        "Specifies a class that supplies the TLS context.",
        &[""],
        NO_CLASSES,
    ),
    no_effect(
        "ssl.quorum.handshakeDetectionTimeoutMillis",
        "5000",
        "ms",
        "Sets the timeout for detecting TLS or plaintext.",
        "each step of the handshake between servers has a fixed timeout of a few seconds",
    ),
    no_effect(
        "ssl.quorum.authProvider",
        "x509",
        "text",
        "Selects the provider that authenticates certificates.",
        NOT_READ,
    ),
    no_effect("ssl.quorum.sslProvider", "JDK", "text", "Selects the TLS implementation.", NOT_READ)
        .no_op_values(&["JDK", "OPENSSL", "OPENSSL_REFCNT"]),
    refused("ssl.quorum.*", "(none)", "text", "Matches any other setting with this prefix.", &[], UNKNOWN),
];

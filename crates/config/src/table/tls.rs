//! TLS on the client ports.

use super::{Refusal, Setting, honoured, no_effect, refused};

const ANY_PROVIDER: &str = "Ostler always uses rustls";

pub(super) const NO_BCFKS: Refusal = Refusal {
    why: "only Java's Bouncy Castle can read this store type, so the port would have no key",
    instead: "convert it to PKCS12 with keytool -importkeystore, and remove the type",
};
pub(super) const NO_DOWNLOADS: Refusal = Refusal {
    why: "Ostler does not contact CRL or OCSP servers, so revoked certificates would be accepted",
    instead: "remove it and set ostler.ssl.crlFile to the CA's certificate revocation list",
};
const NO_CLASSES: Refusal = Refusal {
    why: "Java classes cannot be loaded, so clients that the provider would refuse would be accepted",
    instead: "remove it; certificates are then checked against ssl.trustStore.location, and their names are x509 identities",
};
pub(super) const UNKNOWN: Refusal = Refusal {
    why: "ZooKeeper has no such setting, and ignoring it could leave something unprotected",
    instead: "correct its name, or remove it",
};

pub(super) const SETTINGS: &[Setting] = &[
    honoured(
        "secureClientPort",
        "(none)",
        "port",
        "Sets the port for TLS client connections, in addition to or instead of `clientPort`. 0 selects a \
         free port and logs it.",
    ),
    honoured(
        "secureClientPortAddress",
        "(all interfaces)",
        "host",
        "Sets the address of the TLS port. The syntax is that of `clientPortAddress`.",
    ),
    honoured(
        "client.portUnification",
        "false",
        "true/false",
        "Accepts both TLS and plaintext connections on `clientPort`. The protocol is detected from the \
         first byte.",
    ),
    no_effect(
        "client.certReload",
        "false",
        "true/false",
        "Reloads changed key and trust stores without a restart.",
        "changed files are always reloaded, within about ten seconds",
    )
    .no_op_values(&["true"]),
    honoured(
        "netty.server.outstandingHandshake.limit",
        "-1",
        "handshakes",
        "Sets the maximum number of concurrent TLS handshakes. Further connections are closed \
         immediately. 0 or less disables the limit.",
    ),
    honoured(
        "netty.server.earlyDropSecureConnectionHandshakes",
        "false",
        "true/false",
        "Closes TLS connections before the handshake while the server cannot serve sessions. Four-letter \
         words over TLS are then unavailable too.",
    ),
    honoured(
        "ssl.keyStore.location",
        "(none)",
        "path",
        "Specifies the file with the server's private key and certificate chain. The format (PEM, PKCS#12 \
         or JKS) is detected from the content.",
    ),
    honoured(
        "ssl.keyStore.password",
        "(none)",
        "secret",
        "Sets the password of the key store and of its private key.",
    ),
    honoured(
        "ssl.keyStore.passwordPath",
        "(none)",
        "path",
        "Specifies a file with the key store password. Overrides `ssl.keyStore.password`.",
    ),
    refused(
        "ssl.keyStore.type",
        "(by content)",
        "JKS/PEM/PKCS12",
        "Sets the key store format.",
        &["JKS", "PEM", "PKCS12", ""],
        NO_BCFKS,
    ),
    honoured(
        "ssl.trustStore.location",
        "(none)",
        "path",
        "Specifies the file with the CA certificates and trusted certificates that verify clients. \
         Required unless `ssl.clientAuth=none`.",
    ),
    honoured("ssl.trustStore.password", "(none)", "secret", "Sets the password of the trust store."),
    honoured(
        "ssl.trustStore.passwordPath",
        "(none)",
        "path",
        "Specifies a file with the trust store password. Overrides `ssl.trustStore.password`.",
    ),
    refused(
        "ssl.trustStore.type",
        "(by content)",
        "JKS/PEM/PKCS12",
        "Sets the trust store format.",
        &["JKS", "PEM", "PKCS12", ""],
        NO_BCFKS,
    ),
    honoured(
        "ssl.clientAuth",
        "need",
        "none/want/need",
        "Specifies whether clients must present a certificate.",
    ),
    honoured(
        "ssl.protocol",
        "(ssl.enabledProtocols)",
        "protocol",
        "Selects a single TLS version, `TLSv1.2` or `TLSv1.3`, if `ssl.enabledProtocols` is not set. \
         `TLS` enables both.",
    ),
    honoured(
        "ssl.enabledProtocols",
        "(TLSv1.3,TLSv1.2)",
        "protocols",
        "Lists the enabled TLS versions, separated by commas.",
    ),
    honoured(
        "ssl.ciphersuites",
        "(all supported)",
        "cipher suites",
        "Lists the enabled cipher suites by their Java names, separated by commas. Suites with CBC, \
         static RSA or DHE are skipped with a warning.",
    ),
    honoured(
        "ssl.hostnameVerification",
        "true",
        "true/false",
        "Must be true for `ssl.clientHostnameVerification` to take effect. It has no other effect on a \
         server.",
    ),
    honoured(
        "ssl.clientHostnameVerification",
        "false",
        "true/false",
        "Requires a client's certificate to match the address that the client connects from.",
    ),
    honoured(
        "ssl.allowReverseDnsLookup",
        "false",
        "true/false",
        "Lets client hostname verification also accept the host name from a reverse DNS lookup of the \
         client's address, if that name resolves back to the address.",
    ),
    refused(
        "ssl.crl",
        "false",
        "true/false",
        "Downloads certificate revocation lists.",
        &["false"],
        NO_DOWNLOADS,
    ),
    refused(
        "ssl.ocsp",
        "false",
        "true/false",
        "Checks certificate revocation with OCSP.",
        &["false"],
        NO_DOWNLOADS,
    ),
    honoured(
        "ostler.ssl.crlFile",
        "(none)",
        "path",
        "Specifies a file with certificate revocation lists, in PEM or DER format. Specific to Ostler.",
    ),
    refused(
        "ssl.authProvider",
        "x509",
        "scheme",
        "Selects the provider that authenticates certificates.",
        &["x509"],
        NO_CLASSES,
    ),
    honoured(
        "X509AuthenticationProvider.superUser",
        "(none)",
        "name",
        "Grants super user rights to the client whose certificate has this name, written as in an `x509` \
         ACL.",
    ),
    refused(
        "ssl.context.supplier.class",
        "(none)",
        "class",
        "Specifies a class that supplies the TLS context.",
        &[""],
        Refusal {
            why: "Java classes cannot be loaded, so clients would be checked differently",
            instead: "remove it and set ssl.keyStore.location and ssl.trustStore.location",
        },
    ),
    no_effect(
        "ssl.handshakeDetectionTimeoutMillis",
        "5000",
        "ms",
        "Sets the timeout for detecting TLS or plaintext.",
        "nio.sessionlessCnxnTimeout limits how long a new connection may be idle, on every client port",
    ),
    no_effect("ssl.sslProvider", "JDK", "text", "Selects the TLS implementation.", ANY_PROVIDER)
        .no_op_values(&["JDK", "OPENSSL", "OPENSSL_REFCNT"]),
    no_effect(
        "ssl.client.enable",
        "false",
        "true/false",
        "Makes Kafka's client use TLS.",
        "only Kafka reads it; secureClientPort enables TLS on a server",
    ),
    refused("ssl.*", "(none)", "text", "Matches any other setting with this prefix.", &[], UNKNOWN),
];

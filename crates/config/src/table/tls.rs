//! TLS on the client ports.

use super::{Refusal, Setting, honoured, no_effect, refused};

const ANY_PROVIDER: &str = "Ostler brings its own implementation, rustls";

pub(super) const NO_BCFKS: Refusal = Refusal {
    why: "only Java's Bouncy Castle reads such a store, and the port would have no key",
    instead: "convert it to PKCS12 with keytool -importkeystore, and remove the type",
};
pub(super) const NO_DOWNLOADS: Refusal = Refusal {
    why: "nothing is asked of the hosts that certificates name, so revoked clients would get in",
    instead: "remove it and give ostler.ssl.crlFile the authority's list of revoked certificates",
};
const NO_CLASSES: Refusal = Refusal {
    why: "classes of Java cannot be loaded, and clients that it would turn away would get in",
    instead: "remove it; certificates are then checked against ssl.trustStore.location, and their names are x509 identities",
};
pub(super) const UNKNOWN: Refusal = Refusal {
    why: "ZooKeeper has no such setting, and something that it should protect may be open",
    instead: "correct its name, or remove it",
};

pub(super) const SETTINGS: &[Setting] = &[
    honoured(
        "secureClientPort",
        "(none)",
        "port",
        "where clients connect with TLS, besides clientPort or instead of it; 0 takes any free port and logs it",
    ),
    honoured("secureClientPortAddress", "(all interfaces)", "host", "its address, as clientPortAddress"),
    honoured(
        "client.portUnification",
        "false",
        "true/false",
        "clientPort takes TLS as well as plain text, and tells them apart by their first byte",
    ),
    no_effect(
        "client.certReload",
        "false",
        "true/false",
        "take up new key and trust stores without a restart",
        "new files are always taken up, within some ten seconds",
    )
    .met(&["true"]),
    honoured(
        "netty.server.outstandingHandshake.limit",
        "-1",
        "handshakes",
        "TLS handshakes in progress at a time; a connection above it is closed at once. 0 or less is no limit",
    ),
    honoured(
        "netty.server.earlyDropSecureConnectionHandshakes",
        "false",
        "true/false",
        "while the server cannot serve sessions, close TLS connections before the handshake; four-letter words over TLS are not \
         answered then either",
    ),
    honoured(
        "ssl.keyStore.location",
        "(none)",
        "path",
        "file with the server's key and certificates: PEM, PKCS#12 or JKS, whatever its name",
    ),
    honoured("ssl.keyStore.password", "(none)", "secret", "of that file and of the key in it"),
    honoured(
        "ssl.keyStore.passwordPath",
        "(none)",
        "path",
        "file with that password; wins over ssl.keyStore.password",
    ),
    refused(
        "ssl.keyStore.type",
        "(by content)",
        "JKS/PEM/PKCS12",
        "kind of that file, which its content tells",
        &["JKS", "PEM", "PKCS12", ""],
        NO_BCFKS,
    ),
    honoured(
        "ssl.trustStore.location",
        "(none)",
        "path",
        "file with the authorities and certificates that clients' certificates are checked against; needed unless ssl.clientAuth=none",
    ),
    honoured("ssl.trustStore.password", "(none)", "secret", "of that file"),
    honoured(
        "ssl.trustStore.passwordPath",
        "(none)",
        "path",
        "file with that password; wins over ssl.trustStore.password",
    ),
    refused(
        "ssl.trustStore.type",
        "(by content)",
        "JKS/PEM/PKCS12",
        "kind of that file, which its content tells",
        &["JKS", "PEM", "PKCS12", ""],
        NO_BCFKS,
    ),
    honoured("ssl.clientAuth", "need", "none/want/need", "whether clients must show a certificate"),
    honoured(
        "ssl.protocol",
        "(ssl.enabledProtocols)",
        "protocol",
        "the only protocol, if ssl.enabledProtocols is not set: TLSv1.2 or TLSv1.3; TLS is both",
    ),
    honoured("ssl.enabledProtocols", "(TLSv1.3,TLSv1.2)", "protocols", "separated by commas"),
    honoured(
        "ssl.ciphersuites",
        "(all there are)",
        "cipher suites",
        "by Java's names, separated by commas. Those with CBC, static RSA or DHE are left out with a warning",
    ),
    honoured(
        "ssl.hostnameVerification",
        "true",
        "true/false",
        "of a server: whether ssl.clientHostnameVerification counts",
    ),
    honoured(
        "ssl.clientHostnameVerification",
        "false",
        "true/false",
        "whether a client's certificate must be for the address that it comes from",
    ),
    honoured(
        "ssl.allowReverseDnsLookup",
        "false",
        "true/false",
        "for that check, the certificate may also name the host that a name server gives for the address, and the address for the host",
    ),
    refused(
        "ssl.crl",
        "false",
        "true/false",
        "ask for lists of revoked certificates",
        &["false"],
        NO_DOWNLOADS,
    ),
    refused(
        "ssl.ocsp",
        "false",
        "true/false",
        "ask whether a certificate is revoked",
        &["false"],
        NO_DOWNLOADS,
    ),
    honoured(
        "ostler.ssl.crlFile",
        "(none)",
        "path",
        "file with lists of revoked certificates, in PEM or DER. ZooKeeper has no such setting",
    ),
    refused("ssl.authProvider", "x509", "scheme", "provider that judges certificates", &["x509"], NO_CLASSES),
    honoured(
        "X509AuthenticationProvider.superUser",
        "(none)",
        "name",
        "the client with a certificate of this name, spelt as in an x509 ACL, is the super user",
    ),
    no_effect(
        "ssl.context.supplier.class",
        "(none)",
        "class",
        "source of the TLS context between servers",
        "neither ZooKeeper's client port nor this one reads it",
    ),
    no_effect(
        "ssl.handshakeDetectionTimeoutMillis",
        "5000",
        "ms",
        "wait to tell TLS from plain text",
        "nio.sessionlessCnxnTimeout is how long a client may be silent, on each port",
    ),
    no_effect("ssl.sslProvider", "JDK", "text", "TLS implementation", ANY_PROVIDER).met(&[
        "JDK",
        "OPENSSL",
        "OPENSSL_REFCNT",
    ]),
    refused("ssl.*", "(none)", "text", "any other setting of this group", &[], UNKNOWN),
];

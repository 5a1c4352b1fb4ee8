//! TLS between servers.

use super::tls::{NO_BCFKS, NO_DOWNLOADS, UNKNOWN};
use super::{Refusal, Setting, honoured, no_effect, refused};

const NOT_READ: &str = "ZooKeeper does not read it between servers, nor does this server";

const NO_CLASSES: Refusal = Refusal {
    why: "classes of Java cannot be loaded, and servers would have no keys",
    instead: "remove it and set ssl.quorum.keyStore.location and ssl.quorum.trustStore.location",
};

pub(super) const SETTINGS: &[Setting] = &[
    honoured(
        "sslQuorum",
        "false",
        "true/false",
        "this server connects to the others with TLS, and takes nothing else from them unless portUnification=true. \
         [Between servers](security.md#between-servers) has the steps for a running ensemble",
    ),
    honoured(
        "portUnification",
        "false",
        "true/false",
        "this server takes both TLS and plain text from the others, whatever sslQuorum says",
    ),
    no_effect(
        "sslQuorumReloadCertFiles",
        "false",
        "true/false",
        "take up new key and trust stores without a restart",
        "new files are always taken up, within some ten seconds",
    )
    .met(&["true"]),
    honoured(
        "ssl.quorum.keyStore.location",
        "(none)",
        "path",
        "file with this server's key and certificates: PEM, PKCS#12 or JKS, whatever its name",
    ),
    honoured("ssl.quorum.keyStore.password", "(none)", "secret", "of that file and of the key in it"),
    honoured(
        "ssl.quorum.keyStore.passwordPath",
        "(none)",
        "path",
        "file with that password; wins over ssl.quorum.keyStore.password",
    ),
    refused(
        "ssl.quorum.keyStore.type",
        "(by content)",
        "JKS/PEM/PKCS12",
        "kind of that file, which its content tells",
        &["JKS", "PEM", "PKCS12", ""],
        NO_BCFKS,
    ),
    honoured(
        "ssl.quorum.trustStore.location",
        "(none)",
        "path",
        "file with the authorities and certificates that other servers' certificates are checked against",
    ),
    honoured("ssl.quorum.trustStore.password", "(none)", "secret", "of that file"),
    honoured(
        "ssl.quorum.trustStore.passwordPath",
        "(none)",
        "path",
        "file with that password; wins over ssl.quorum.trustStore.password",
    ),
    refused(
        "ssl.quorum.trustStore.type",
        "(by content)",
        "JKS/PEM/PKCS12",
        "kind of that file, which its content tells",
        &["JKS", "PEM", "PKCS12", ""],
        NO_BCFKS,
    ),
    honoured(
        "ssl.quorum.clientAuth",
        "need",
        "none/want/need",
        "whether a server that connects to this one must show a certificate",
    ),
    honoured(
        "ssl.quorum.protocol",
        "(ssl.quorum.enabledProtocols)",
        "protocol",
        "the only protocol, if ssl.quorum.enabledProtocols is not set: TLSv1.2 or TLSv1.3; TLS is both",
    ),
    honoured("ssl.quorum.enabledProtocols", "(TLSv1.3,TLSv1.2)", "protocols", "separated by commas"),
    honoured(
        "ssl.quorum.ciphersuites",
        "(all there are)",
        "cipher suites",
        "by Java's names, separated by commas. Those with CBC, static RSA or DHE are left out with a warning",
    ),
    honoured(
        "ssl.quorum.hostnameVerification",
        "(true if fips-mode=false)",
        "true/false",
        "whether a server is refused whose certificate is not for its host in the membership. If neither this nor fips-mode is set, \
         such a server is served, as in ZooKeeper 3.9, and the log tells",
    ),
    honoured(
        "ssl.quorum.clientHostnameVerification",
        "(ssl.quorum.hostnameVerification)",
        "true/false",
        "the same for servers that connect to this one",
    ),
    honoured(
        "ssl.quorum.allowReverseDnsLookup",
        "true",
        "true/false",
        "whether that check may look names up, to compare them with addresses",
    ),
    honoured(
        "fips-mode",
        "true",
        "true/false",
        "false: names are checked between servers, see ssl.quorum.hostnameVerification. It has no other effect: there is one set of \
         rules for TLS, and clients can log in by DIGEST-MD5",
    ),
    honoured(
        "ostler.ssl.quorum.crlFile",
        "(none)",
        "path",
        "file with lists of revoked certificates, in PEM or DER. ZooKeeper has no such setting",
    ),
    refused(
        "ssl.quorum.crl",
        "false",
        "true/false",
        "ask for lists of revoked certificates",
        &["false"],
        NO_DOWNLOADS,
    ),
    refused(
        "ssl.quorum.ocsp",
        "false",
        "true/false",
        "ask whether a certificate is revoked",
        &["false"],
        NO_DOWNLOADS,
    ),
    refused("ssl.quorum.context.supplier.class", "(none)", "class", "source of keys", &[""], NO_CLASSES),
    no_effect(
        "ssl.quorum.handshakeDetectionTimeoutMillis",
        "5000",
        "ms",
        "wait to tell TLS from plain text",
        "another server has a few seconds for each step of its introduction",
    ),
    no_effect("ssl.quorum.authProvider", "x509", "text", "provider that judges certificates", NOT_READ),
    no_effect("ssl.quorum.sslProvider", "JDK", "text", "TLS implementation", NOT_READ).met(&[
        "JDK",
        "OPENSSL",
        "OPENSSL_REFCNT",
    ]),
    refused("ssl.quorum.*", "(none)", "text", "any other setting of this group", &[], UNKNOWN),
];

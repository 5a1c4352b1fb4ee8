//! The kinds of limits, with their texts.

use ostler_diagnosis::health::note::{Kind, Note};
use serde::{Deserialize, Serialize};

/// The greatest harm comes first.
#[derive(Clone, Copy, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LimitKind {
    AuthorityCertificate,
    ServerCertificate,
    BlockNumbers,
    SequenceNumbers,
    ListSize,
    ValueSize,
    ClientCertificate,
    Xids,
    RequestSize,
    Silence,
    OldPassword,
}

struct Row {
    name: &'static str,
    title: &'static str,
    unit: &'static str,
    condition: &'static str,
    remedy: &'static str,
}

/// In the order of [`LimitKind`].
const ROWS: [Row; 11] = [
    Row {
        name: "authority_certificate",
        title: "Certificate authority",
        unit: "seconds",
        condition: "a certificate authority expires soon or has expired",
        remedy: "add a new authority to all trust stores, and then replace the certificates, as \"Rotate the CA\" in the manual shows",
    },
    Row {
        name: "server_certificate",
        title: "Server certificate",
        unit: "seconds",
        condition: "a server certificate expires soon or has expired",
        remedy: "renew it. The server reloads its key store without a restart",
    },
    Row {
        name: "block_numbers",
        title: "Block numbers",
        unit: "numbers",
        condition: "a ClickHouse partition is near or past block number 999,999,999, after which most releases can skip parts silently",
        remedy: "upgrade all replicas to ClickHouse 26.4 or later, or copy the rows to a new table, as \"Block numbers\" in the manual shows",
    },
    Row {
        name: "sequence_numbers",
        title: "Sequence numbers",
        unit: "numbers",
        condition: "a znode has few or no sequence numbers left, without which sequential creates fail",
        remedy: "stop the clients that use this parent, remove it with `deleteall` in `ostler shell`, and create it again. If it \
                 is the root, or its children hold data, as for ClickHouse, first read \"Sequence numbers are used up\" in the troubleshooting guide",
    },
    Row {
        name: "list_size",
        title: "List of children",
        unit: "bytes",
        condition: "a list of children is near the limit of jute.maxbuffer, above which Java clients disconnect",
        remedy: "delete children or spread them over several parents, or raise jute.maxbuffer on all clients and servers",
    },
    Row {
        name: "value_size",
        title: "Size of a value",
        unit: "bytes",
        condition: "a value is near the limit of jute.maxbuffer, above which it cannot be written",
        remedy: "split the value, or raise jute.maxbuffer on all servers and clients",
    },
    Row {
        name: "client_certificate",
        title: "Client certificate",
        unit: "seconds",
        condition: "the certificate of a connected client expires soon or is no longer valid",
        remedy: "give the client a new certificate from a trusted authority, and have it reconnect",
    },
    Row {
        name: "xids",
        title: "Request counter (xid)",
        unit: "numbers",
        condition: "a client's 32-bit request counter is about to overflow, which ends the session of some libraries",
        remedy: "restart the client at a quiet time, or enable use_xid_64 in ClickHouse. Current Java clients need nothing",
    },
    Row {
        name: "request_size",
        title: "Size of a request",
        unit: "bytes",
        condition: "a request or reply was near the limit of jute.maxbuffer, above which it fails",
        remedy: "make the client send smaller batches, or raise jute.maxbuffer on all servers and clients",
    },
    Row {
        name: "silence",
        title: "Silence of a client",
        unit: "ms",
        condition: "a client was silent for nearly its session timeout",
        remedy: "check the client for garbage collection and CPU limits, and its network and proxy, or increase its timeout",
    },
    Row {
        name: "old_password",
        title: "Old password",
        unit: "",
        condition: "a client has logged in with a password that has been replaced",
        remedy: "give the client the new password, and have it reconnect. If the old one has leaked, use `ostler session kill`",
    },
];

impl LimitKind {
    /// The name in JSON and in the metrics.
    pub fn name(self) -> &'static str {
        ROWS[self as usize].name
    }

    pub fn title(self) -> &'static str {
        ROWS[self as usize].title
    }

    pub(super) fn unit(self) -> &'static str {
        ROWS[self as usize].unit
    }

    /// Returns the warning for all entries of this kind. It has neither names nor figures, so it is public, and equal on all servers.
    pub fn note(self) -> Note {
        let kind = match self {
            LimitKind::SequenceNumbers | LimitKind::BlockNumbers => Kind::SequenceNumbers,
            _ if self.is_certificate() => Kind::Certificate,
            _ => Kind::Limit,
        };
        Note::new(kind, ROWS[self as usize].condition, ROWS[self as usize].remedy)
    }

    /// Whether `note` is the [warning](Self::note) of this kind.
    pub fn is_noted_by(self, note: &Note) -> bool {
        note.subject == ROWS[self as usize].condition
    }

    /// Whether the subject is a znode, which all servers report.
    pub fn is_of_znode(self) -> bool {
        matches!(
            self,
            LimitKind::BlockNumbers | LimitKind::SequenceNumbers | LimitKind::ValueSize | LimitKind::ListSize
        )
    }

    pub(super) fn is_certificate(self) -> bool {
        matches!(
            self,
            LimitKind::ServerCertificate | LimitKind::AuthorityCertificate | LimitKind::ClientCertificate
        )
    }
}

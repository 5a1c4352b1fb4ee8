//! Keeps a proxy from taking a session back from a later connection of its client (protocol, "Proxied connections").

use ostler_types::{Generation, Zxid};

use crate::proxy::{Hello, ReplyWindow, after_magic, extend_frame};

/// The zxid of a ping reply that a proxy has not requested. Only servers of release 0.5 send such replies.
pub const UNSOLICITED_ZXID: Zxid = Zxid(-1);

/// The reason for refusing a [`Fence`] at a server that may not have applied the later attaches itself.
pub const UNVERIFIED_REASON: &str = "history_unavailable";

/// Follows a [`Hello`]. A proxy that sends it also accepts ping replies that it has not requested.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Fence {
    /// The session may move only if no other connection has attached it since this generation, which was the proxy's. 0 sets no
    /// condition.
    pub since: Generation,
    /// Whether the response may precede the attach. Only proxies of releases 0.5 and 0.6 set this, and later servers ignore it.
    pub takes_early_response: bool,
}

impl Fence {
    /// Appends this to `frame`, which holds exactly one ConnectRequest that ends with a [`Hello`].
    pub fn append_to(self, frame: &mut Vec<u8>) {
        extend_frame(frame, 0, |writer| {
            writer.long(self.since.0.cast_signed());
            writer.boolean(self.takes_early_response);
        });
    }

    /// Returns the extension in the payload of a ConnectRequest, if it has a valid one.
    pub fn find(payload: &[u8]) -> Option<Fence> {
        let reader = &mut after_magic(Hello::split(payload)?.1)?;
        let since = Generation(reader.long().ok()?.cast_unsigned());
        Some(Fence { since, takes_early_response: reader.boolean().ok()? })
    }

    /// The generation, if there is a condition.
    pub fn generation(self) -> Option<Generation> {
        Some(self.since).filter(|generation| generation.0 > 0)
    }
}

/// Follows a [`ReplyWindow`] if the server has checked a [`Fence`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fenced {
    /// If set, the attach can still be lost. Only servers of releases 0.5 and 0.6 set this, if [`Fence::takes_early_response`] allows it.
    pub is_attaching: bool,
}

impl Fenced {
    /// Appends this to the ConnectResponse that starts at `start` and ends with a [`ReplyWindow`].
    pub fn append_to(self, out: &mut Vec<u8>, start: usize) {
        extend_frame(out, start, |writer| writer.boolean(self.is_attaching));
    }

    /// Returns the extension in the payload of a ConnectResponse, if it has a valid one.
    pub fn find(payload: &[u8]) -> Option<Fenced> {
        let (_, rest) = ReplyWindow::split(payload)?;
        Some(Fenced { is_attaching: after_magic(rest)?.boolean().ok()? })
    }
}

//! The availability zone in a server's status (protocol, "Proxied connections").

use std::borrow::Cow;

use crate::proxy::{Status, StatusDetails, after_magic, extend_frame};

/// Maximum length of a zone's name, in bytes. Servers tell each other as much of it.
pub const MAX_BYTES: usize = 255;

/// Appends `zone`, cut to [`MAX_BYTES`], to the status that starts at `start` and ends with its [`StatusDetails`].
pub fn append_to(zone: &str, out: &mut Vec<u8>, start: usize) {
    extend_frame(out, start, |writer| writer.string(&zone[..zone.floor_char_boundary(MAX_BYTES)]));
}

/// Returns the zone in the payload of a status, if it has a valid one.
pub fn find(payload: &[u8]) -> Option<Cow<'_, str>> {
    let reader = &mut after_magic(payload)?;
    Status::read(reader).ok()?;
    let (_, rest) = StatusDetails::split(reader.rest())?;
    after_magic(rest)?.string().ok().filter(|zone| (1..=MAX_BYTES).contains(&zone.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_without_zone() -> Vec<u8> {
        let status = Status {
            ensemble: 1,
            server: 2.into(),
            is_serving: true,
            has_history: true,
            sessions: 7,
            members: Vec::new(),
        };
        let mut bytes = Vec::new();
        status.encode(&mut bytes);
        StatusDetails::default().append_to(&mut bytes, 0);
        bytes
    }

    #[test]
    fn a_zone_leaves_the_status_readable() {
        let (without, mut bytes) = (status_without_zone(), status_without_zone());
        append_to("eu-west-1a", &mut bytes, 0);
        assert_eq!(find(&bytes[4..]).as_deref(), Some("eu-west-1a"));
        assert!((4..bytes.len()).all(|end| find(&bytes[4..end]).is_none()));
        assert_eq!(Status::decode_with_details(&bytes[4..]), Status::decode_with_details(&without[4..]));
    }

    #[test]
    fn a_long_name_is_cut_by_the_server_and_ignored_by_the_proxy() {
        let (name, [mut cut, mut whole]) = ("é".repeat(200), [(); 2].map(|()| status_without_zone()));
        append_to(&name, &mut cut, 0);
        assert_eq!(find(&cut[4..]).unwrap(), "é".repeat(127));
        extend_frame(&mut whole, 0, |writer| writer.string(&name));
        assert_eq!(find(&whole[4..]), None);
    }
}

//! Everything that servers say to each other.

use bytes::{Bytes, BytesMut};
use ostler_engine::PeerFrame;
use ostler_replication::{MembershipEntry, PeerMessage};
use ostler_server::peers::{FrameReader, Greeting, MAX_FRAME_BYTES, Reassembly};

use crate::pieces::Pieces;

/// The first byte chooses what the rest is: a stream of frames, raw or with right lengths and checksums; the frames of
/// a link with fragments; or one message of each kind.
pub fn peer_codec(data: &[u8]) {
    let mut pieces = Pieces(data);
    match pieces.byte() {
        0 => {
            let step = usize::from(pieces.byte()).max(1);
            frames(pieces.0, step);
        }
        1 => {
            let step = usize::from(pieces.byte()).max(1);
            let mut stream = Vec::new();
            let mut sent = Vec::new();
            while !pieces.is_empty() {
                let payload = pieces.chunk();
                if payload.is_empty() {
                    continue;
                }
                stream.extend(framed(0, payload));
                sent.push(payload);
            }
            assert_eq!(frames(&stream, step), sent);
            sent.into_iter().for_each(message);
        }
        3 => link(pieces),
        _ => message(pieces.0),
    }
}

fn framed(kind: u8, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32 | u32::from(kind) << 28).to_le_bytes();
    let crc = crc32c::crc32c_append(crc32c::crc32c(&length), payload);
    [&length, &crc.to_le_bytes(), payload].concat()
}

/// Each frame is a byte and a chunk. The byte holds the kind, and a number of KiB to append, since fragments are long.
/// Frames follow an error, as they do on the next connection.
fn link(mut pieces: Pieces<'_>) {
    let (mut reader, mut link) = (FrameReader::new(MAX_FRAME_BYTES), Reassembly::default());
    reader.accept_kinds();
    let mut undelivered = 0;
    while !pieces.is_empty() {
        let (byte, mut payload) = (pieces.byte(), pieces.chunk().to_vec());
        payload.resize((payload.len() + (usize::from(byte >> 4) << 10)).max(1), byte);
        let (kind, payload) = (byte & 15, Bytes::from(payload));
        reader.push(&framed(kind, &payload));
        assert_eq!(reader.next_with_kind(), Ok(Some((kind, payload.clone()))));
        undelivered += payload.len();
        let is_valid = link.push(kind, payload).is_ok();
        for message in link.take_messages() {
            assert!(is_valid && (1..=undelivered.min(MAX_FRAME_BYTES)).contains(&message.len()));
            undelivered -= message.len();
        }
    }
}

fn frames(stream: &[u8], step: usize) -> Vec<Bytes> {
    let mut reader = FrameReader::new(MAX_FRAME_BYTES);
    let mut found = Vec::new();
    for piece in stream.chunks(step) {
        reader.push(piece);
        loop {
            match reader.next() {
                Ok(Some(frame)) => found.push(frame),
                Ok(None) => break,
                Err(_) => return found,
            }
        }
    }
    found
}

fn message(payload: &[u8]) {
    if let Ok(greeting) = Greeting::decode(payload) {
        assert_eq!(Greeting::decode(&greeting.encode()), Ok(greeting));
    }
    let payload = Bytes::copy_from_slice(payload);
    if let Ok(frame) = PeerFrame::decode(payload.clone()) {
        assert_eq!(PeerFrame::decode(frame.encode()), Ok(frame));
    }
    if let Ok(message) = PeerMessage::decode(payload.clone()) {
        let mut out = BytesMut::new();
        message.encode(&mut out);
        assert_eq!(PeerMessage::decode(out.freeze()), Ok(message));
    }
    let _ = MembershipEntry::decode(&payload);
}

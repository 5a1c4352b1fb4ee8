//! A queue of bytes.

use std::fmt;

use serde::de::Visitor;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An empty buffer keeps at most this capacity, so that an idle session takes little memory.
const KEPT_BYTES: usize = 1 << 10;
/// Most bytes that arrive at once.
const READ_BYTES: usize = 64 << 10;

#[derive(Debug, Default)]
pub(super) struct Buffer {
    bytes: Vec<u8>,
    consumed: usize,
}

impl Buffer {
    pub(super) fn as_slice(&self) -> &[u8] {
        &self.bytes[self.consumed..]
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len() - self.consumed
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Returns the vector to append to.
    pub(super) fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Makes room for a frame that lacks `missing` bytes, and for the read that completes it.
    pub(super) fn reserve_frame(&mut self, missing: usize) {
        if self.bytes.capacity() - self.bytes.len() < missing {
            // A series of short frames must not cause a copy for each.
            self.bytes.reserve_exact(missing.max(self.len() / 4) + missing.min(READ_BYTES));
        }
    }

    /// Removes the first `count` bytes.
    pub(super) fn consume(&mut self, count: usize) {
        self.consumed += count;
        if self.is_empty() {
            self.clear();
        } else if self.consumed > self.len().max(KEPT_BYTES) {
            // With this threshold, each byte is moved at most once on average.
            self.bytes.drain(..self.consumed);
            self.consumed = 0;
            self.bytes.shrink_to(4 * self.bytes.len().max(KEPT_BYTES));
        }
    }

    pub(super) fn clear(&mut self) {
        if self.bytes.capacity() > KEPT_BYTES {
            self.bytes = Vec::new();
        }
        self.bytes.clear();
        self.consumed = 0;
    }
}

impl Serialize for Buffer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.as_slice())
    }
}

impl<'de> Deserialize<'de> for Buffer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Buffer, D::Error> {
        deserializer.deserialize_bytes(BufferVisitor)
    }
}

struct BufferVisitor;

impl Visitor<'_> for BufferVisitor {
    type Value = Buffer;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("bytes")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Buffer, E> {
        Ok(Buffer { bytes: bytes.to_vec(), consumed: 0 })
    }
}

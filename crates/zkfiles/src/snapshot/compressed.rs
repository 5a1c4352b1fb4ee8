//! Compressed snapshots. The whole stream is compressed.

use std::io::{self, BufRead, Read};

use flate2::bufread::MultiGzDecoder;

use crate::Compression;

/// Decompresses a stream.
pub fn decompress<'r>(compression: Compression, input: impl BufRead + 'r) -> Box<dyn Read + 'r> {
    match compression {
        Compression::None => Box::new(input),
        Compression::Gzip => Box::new(MultiGzDecoder::new(input)),
        Compression::Snappy => Box::new(SnappyStream { input, block: Vec::new(), next: 0, has_begun: false }),
    }
}

/// The header of the Java library's streams: a magic number, and twice version 1.
const SNAPPY_HEADER: [u8; 16] = *b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01";
/// Longest block, compressed or not. The library makes blocks of 32 KiB by default, and ZooKeeper does not change that.
const MAX_BLOCK: usize = 16 << 20;

/// A reader for length-prefixed blocks of raw snappy.
struct SnappyStream<R> {
    input: R,
    block: Vec<u8>,
    next: usize,
    has_begun: bool,
}

impl<R: BufRead> SnappyStream<R> {
    /// Reads the next block. Returns whether there was one.
    fn next_block(&mut self) -> io::Result<bool> {
        if !self.has_begun {
            let mut header = [0; SNAPPY_HEADER.len()];
            self.input.read_exact(&mut header)?;
            if header != SNAPPY_HEADER {
                return Err(damaged("not a snappy stream"));
            }
            self.has_begun = true;
        }
        if self.input.fill_buf()?.is_empty() {
            return Ok(false);
        }
        let mut length = [0; 4];
        self.input.read_exact(&mut length)?;
        let length = u32::from_be_bytes(length) as usize;
        if length > MAX_BLOCK {
            return Err(damaged("a snappy block has an invalid length"));
        }
        let mut packed = Vec::new();
        if self.input.by_ref().take(length as u64).read_to_end(&mut packed)? < length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if snap::raw::decompress_len(&packed).map_err(io::Error::other)? > MAX_BLOCK {
            return Err(damaged("a snappy block has an invalid length"));
        }
        self.block = snap::raw::Decoder::new().decompress_vec(&packed).map_err(io::Error::other)?;
        self.next = 0;
        Ok(true)
    }
}

impl<R: BufRead> Read for SnappyStream<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while self.next == self.block.len() {
            if !self.next_block()? {
                return Ok(0);
            }
        }
        let count = (&self.block[self.next..]).read(out)?;
        self.next += count;
        Ok(count)
    }
}

fn damaged(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

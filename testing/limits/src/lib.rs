//! The minimum work before a write can be acknowledged: persisting it in a local file or on another server.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use ostler_storage::PREALLOCATION_CHUNK;

/// Size of a segment of Ostler's log.
pub const FILE_BYTES: u64 = 64 << 20;
const READ_BYTES: usize = 1 << 20;
const LENGTH_BYTES: usize = 4;

/// A preallocated file, like a segment of Ostler's log. Writing wraps around when it is full.
pub struct DurableFile {
    file: File,
    length: u64,
    at: u64,
}

impl DurableFile {
    pub fn create(path: &Path, length: u64) -> io::Result<DurableFile> {
        let mut file = File::create(path)?;
        // Write in chunks, as Ostler does, which makes later writes cheaper for the kernel.
        vec![0; length as usize].chunks(PREALLOCATION_CHUNK).try_for_each(|piece| file.write_all(piece))?;
        file.sync_all()?;
        Ok(DurableFile { file, length, at: 0 })
    }

    /// One write and one fdatasync.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.at + bytes.len() as u64 > self.length {
            self.at = 0;
        }
        self.file.write_all_at(bytes, self.at)?;
        self.at += bytes.len() as u64;
        self.file.sync_data()
    }
}

/// A connection to a replica that runs [`serve`].
pub struct Replica {
    stream: TcpStream,
    out: Vec<u8>,
    unanswered: usize,
}

impl Replica {
    pub fn connect(address: SocketAddr) -> io::Result<Replica> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Replica { stream, out: Vec::new(), unanswered: 0 })
    }

    fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.out.clear();
        self.out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        self.out.extend_from_slice(bytes);
        self.unanswered += 1;
        self.stream.write_all(&self.out)
    }

    /// Waits until the replica lags by at most `behind` writes.
    fn wait(&mut self, behind: usize) -> io::Result<()> {
        while self.unanswered > behind {
            self.stream.read_exact(&mut [0; LENGTH_BYTES])?;
            self.unanswered -= 1;
        }
        Ok(())
    }
}

/// Persists each write from a [`Replica`] and acknowledges it with its length, until the connection closes.
pub fn serve(mut stream: TcpStream, file: &mut DurableFile) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut reader = BufReader::with_capacity(READ_BYTES, stream.try_clone()?);
    let mut bytes = Vec::new();
    while !reader.fill_buf()?.is_empty() {
        let mut length = [0; LENGTH_BYTES];
        reader.read_exact(&mut length)?;
        bytes.clear();
        reader.by_ref().take(u32::from_le_bytes(length).into()).read_to_end(&mut bytes)?;
        file.write(&bytes)?;
        stream.write_all(&length)?;
    }
    Ok(())
}

/// The destinations that must persist requests before they are answered.
#[derive(Default)]
pub struct WriteTargets {
    pub file: Option<DurableFile>,
    pub second: Option<Replica>,
    /// Not needed for a majority, so it may lag by one write.
    pub third: Option<Replica>,
}

impl WriteTargets {
    pub fn is_empty(&self) -> bool {
        self.file.is_none() && self.second.is_none()
    }

    /// Returns when the file and the second server have the bytes.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        // The other servers write while this one does.
        self.second.iter_mut().chain(&mut self.third).try_for_each(|other| other.send(bytes))?;
        self.file.as_mut().map_or(Ok(()), |file| file.write(bytes))?;
        self.third.as_mut().map_or(Ok(()), |third| third.wait(1))?;
        self.second.as_mut().map_or(Ok(()), |second| second.wait(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn both_files_have_the_bytes_when_write_returns() {
        let directory = tempfile::tempdir().unwrap();
        let [own, other] = ["own", "other"].map(|name| directory.path().join(name));
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let second = Replica::connect(listener.local_addr().unwrap()).unwrap();
        let mut file = DurableFile::create(&other, 8).unwrap();
        let server = std::thread::spawn(move || serve(listener.accept().unwrap().0, &mut file).unwrap());
        let mut targets = WriteTargets {
            file: Some(DurableFile::create(&own, 8).unwrap()),
            second: Some(second),
            third: None,
        };
        // The third write does not fit and wraps around.
        for (bytes, expected) in [("abc", b"abc\0\0\0\0\0"), ("de", b"abcde\0\0\0"), ("wxyz", b"wxyze\0\0\0")]
        {
            targets.write(bytes.as_bytes()).unwrap();
            for path in [&own, &other] {
                assert_eq!(std::fs::read(path).unwrap(), expected);
            }
        }
        drop(targets);
        server.join().unwrap();
    }

    #[test]
    fn the_third_server_may_be_one_write_behind() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let third = Some(Replica::connect(listener.local_addr().unwrap()).unwrap());
        let mut targets = WriteTargets { third, ..WriteTargets::default() };
        let (mut stream, _) = listener.accept().unwrap();
        targets.write(b"a").unwrap();
        let mut got = [0; 5];
        stream.read_exact(&mut got).unwrap();
        assert_eq!(&got, b"\x01\0\0\0a");
        drop(stream);
        targets.write(b"b").expect_err("the first was never answered");
    }
}

//! The transfer of a state and its descriptors through a Unix socket.
//!
//! Each message has descriptors and one byte, which tells whether more follow. The first descriptor is a memory file with the state.
//! So a parcel fits into the socket's buffer, where it outlasts `exec`. Every release must read this framing.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, ErrorKind, IoSlice, IoSliceMut, Seek};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, ReturnFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, recvmsg, sendmsg,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::system;
use crate::machine::state;

/// Descriptors in one message: Linux's `SCM_MAX_FD`.
const BATCH: usize = 253;
const SPACE: usize = rustix::cmsg_space!(ScmRights(BATCH));

/// The position of a descriptor in a parcel, after the memory file.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(in crate::net) struct Slot(usize);

/// The descriptors that a state refers to, on the sender's side.
#[derive(Default)]
pub(in crate::net) struct Outgoing<'a>(Vec<BorrowedFd<'a>>);

impl<'a> Outgoing<'a> {
    pub(in crate::net) fn add(&mut self, descriptor: &'a impl AsFd) -> Slot {
        self.0.push(descriptor.as_fd());
        Slot(self.0.len() - 1)
    }
}

/// The same on the receiver's side. Those that are not taken are closed.
pub(in crate::net) struct Incoming(Vec<Option<OwnedFd>>);

impl Incoming {
    pub(in crate::net) fn take<T: From<OwnedFd>>(&mut self, Slot(index): Slot) -> io::Result<T> {
        let descriptor = self.0.get_mut(index).and_then(Option::take);
        descriptor.map(T::from).ok_or_else(|| io::Error::other(state::StateError::Malformed))
    }
}

pub(in crate::net) struct Parcel<'a> {
    state: File,
    descriptors: Outgoing<'a>,
    /// The length of the encoded state.
    pub(super) bytes: u64,
}

impl<'a> Parcel<'a> {
    pub(in crate::net) fn new(state: &impl Serialize, descriptors: Outgoing<'a>) -> io::Result<Parcel<'a>> {
        let file = system::memory_file()?;
        state::encode(state, BufWriter::with_capacity(64 << 10, &file))?;
        Ok(Parcel { bytes: file.metadata()?.len(), state: file, descriptors })
    }

    pub(super) fn descriptors(&self) -> usize {
        self.descriptors.0.len()
    }

    /// Does not wait for the receiver.
    pub(in crate::net) fn send(&self, socket: &UnixStream) -> io::Result<()> {
        let all = [&[self.state.as_fd()], &self.descriptors.0[..]].concat();
        let mut batches = all.chunks(BATCH).peekable();
        while let Some(batch) = batches.next() {
            let mut space = [MaybeUninit::uninit(); SPACE];
            let mut rights = SendAncillaryBuffer::new(&mut space);
            assert!(rights.push(SendAncillaryMessage::ScmRights(batch)), "the space is for a full batch");
            let has_more = [u8::from(batches.peek().is_some())];
            sendmsg(socket, &[IoSlice::new(&has_more)], &mut rights, SendFlags::DONTWAIT)?;
        }
        Ok(())
    }
}

pub(in crate::net) fn receive<T: DeserializeOwned>(socket: impl AsFd) -> io::Result<(T, Incoming)> {
    let (mut all, mut has_more) = (Vec::new(), [1]);
    while has_more != [0] {
        let mut space = [MaybeUninit::uninit(); SPACE];
        let mut rights = RecvAncillaryBuffer::new(&mut space);
        let received = rustix::io::retry_on_intr(|| {
            recvmsg(&socket, &mut [IoSliceMut::new(&mut has_more)], &mut rights, system::CLOSE_ON_EXEC)
        })?;
        if received.bytes == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        if received.flags.contains(ReturnFlags::CTRUNC) {
            return Err(io::Error::other("too many open files (ulimit -n)"));
        }
        for message in rights.drain() {
            if let RecvAncillaryMessage::ScmRights(descriptors) = message {
                all.extend(descriptors);
            }
        }
    }
    let mut all = all.into_iter();
    let mut file = File::from(all.next().ok_or(ErrorKind::UnexpectedEof)?);
    file.rewind()?;
    let state = state::decode(BufReader::with_capacity(64 << 10, file)).map_err(io::Error::other)?;
    Ok((state, Incoming(all.map(Some).collect())))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::{Read, Write};

    use super::*;

    #[test]
    fn descriptors_keep_their_slots_across_messages() {
        let ((sender, receiver), (mut near, far)) =
            (UnixStream::pair().unwrap(), UnixStream::pair().unwrap());
        let (mut descriptors, filler) = (Outgoing::default(), io::stderr());
        (0..BATCH).for_each(|_| _ = descriptors.add(&filler));
        let slot = descriptors.add(&far);
        Parcel::new(&slot, descriptors).unwrap().send(&sender).unwrap();
        drop((sender, far));

        let (slot, mut descriptors) = receive::<Slot>(&receiver).unwrap();
        descriptors.take::<UnixStream>(slot).unwrap().write_all(b"here").unwrap();
        let mut text = String::new();
        near.read_to_string(&mut text).unwrap();
        assert_eq!(text, "here");
        assert!(descriptors.take::<UnixStream>(slot).is_err());
    }
}

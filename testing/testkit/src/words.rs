//! Sends four-letter words.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};

use crate::wait::WAIT_TIMEOUT;

/// Returns a server's reply, which is empty if it closes the connection without one.
///
/// # Errors
/// Fails if the connection is refused or reset, or after [`WAIT_TIMEOUT`].
pub fn four_letter_word(address: SocketAddr, word: &str) -> io::Result<String> {
    let (mut socket, mut reply) = (TcpStream::connect(address)?, String::new());
    socket.set_read_timeout(Some(WAIT_TIMEOUT))?;
    socket.write_all(word.as_bytes())?;
    socket.read_to_string(&mut reply)?;
    Ok(reply)
}

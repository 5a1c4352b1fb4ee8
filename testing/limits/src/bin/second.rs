//! A minimal replica: persists and acknowledges the data that `echo --second` sends, and exits when the connection
//! closes.

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;

use clap::Parser;
use ostler_limits::{DurableFile, FILE_BYTES, serve};

/// Persists the data that one `echo --second` sends.
#[derive(Parser)]
struct Arguments {
    /// Address to listen on.
    address: SocketAddr,
    /// File to create on the disk to measure.
    #[arg(long)]
    file: PathBuf,
}

fn main() -> std::io::Result<()> {
    let arguments = Arguments::parse();
    let mut file = DurableFile::create(&arguments.file, FILE_BYTES)?;
    let listener = TcpListener::bind(arguments.address)?;
    println!("listening on {}", listener.local_addr()?);
    match serve(listener.accept()?.0, &mut file) {
        // `echo` ends without reading the last acknowledgement of its third server.
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => Ok(()),
        other => other,
    }
}

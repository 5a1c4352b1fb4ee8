//! A server for tests that gives fixed responses to four-letter words.

use ostler_client::ServerAddress;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

/// The server runs until the test's runtime ends.
pub(super) async fn start(responses: &[(&str, &str)]) -> ServerAddress {
    let responses: Vec<(String, String)> =
        responses.iter().map(|&(word, text)| (word.into(), text.into())).collect();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string().parse().unwrap();
    tokio::spawn(async move {
        loop {
            let (mut socket, mut word) = (listener.accept().await.unwrap().0, [0; 4]);
            socket.read_exact(&mut word).await.unwrap();
            if let Some((_, text)) = responses.iter().find(|(known, _)| known.as_bytes() == word) {
                socket.write_all(text.as_bytes()).await.unwrap();
            }
        }
    });
    address
}

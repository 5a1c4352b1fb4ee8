//! Serves the requests of one connection in sequence, and closes it gracefully.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::activity::{Activity, TrackedStream};
use super::port::Port;
use super::response::plain;
use super::{Client, Https, Request, Response};

/// Maximum size of a request head. A larger head gets status 431.
const MAX_HEAD_BYTES: usize = 16 << 10;
/// Time that a client has to close the connection after the server has shut down its side.
const LINGER: Duration = Duration::from_secs(1);

const NOT_A_CLIENT_PORT: &str = "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n\
                                 This is the HTTP port. Clients and four-letter words need the client port.\n";

type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

/// Performs the TLS handshake if the client starts one, then serves requests.
pub(super) async fn serve(stream: TcpStream, peer: SocketAddr, activity: Arc<Activity>, port: Arc<Port>) {
    let https = match &port.https {
        Some(https) if Https::starts_handshake(&stream).await => Some(https.clone()),
        Some(_) | None => None,
    };
    // This fails only if the connection is already closed.
    let Ok(local) = stream.local_addr() else { return };
    let plain = Client { address: peer, local: local.ip(), is_encrypted: false, identities: Arc::default() };
    let stream = TrackedStream { stream, activity: activity.clone() };
    let Some(https) = https else { return serve_requests(stream, plain, activity, port).await };
    match https.accept(stream, peer).await {
        Ok((stream, identities, revoked)) => {
            let client = Client { is_encrypted: true, identities, ..plain };
            tokio::select! {
                () = serve_requests(stream, client, activity, port) => {}
                () = revoked => {}
            }
        }
        Err(error) => tracing::debug!(%peer, %error, "TLS handshake failed on the HTTP port"),
    }
}

pub(super) async fn serve_requests<S>(stream: S, client: Client, activity: Arc<Activity>, port: Arc<Port>)
where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let (peer, limits, mut stream) = (client.address, port.limits, BufReader::with_capacity(4, stream));
    // A four-letter word would be taken for the beginning of a method, and get no response.
    if stream.fill_buf().await.is_ok_and(|first| first.len() == 4 && first.iter().all(u8::is_ascii_lowercase))
    {
        // The connection is closed either way.
        let _ = stream.write_all(NOT_A_CLIENT_PORT.as_bytes()).await;
        return close(stream).await;
    }
    let service = service_fn(move |request: hyper::Request<Incoming>| -> ResponseFuture {
        let request = Request::new(request, client.clone(), activity.clone(), port.requests.clone());
        let (port, activity, work) = (port.clone(), activity.clone(), activity.work());
        Box::pin(async move {
            let is_refused =
                !request.client.is_encrypted && port.https.as_ref().is_some_and(|https| https.is_forced);
            let response = match is_refused {
                true => plain(StatusCode::BAD_REQUEST, "this port accepts only HTTPS (admin.forceHttps)\n"),
                false => port.routes.answer(request).await,
            };
            drop(work);
            Ok(port.replies.count(response, &activity))
        })
    });
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(limits.idle_timeout)
        .keep_alive(limits.keep_alive)
        // A client may shut down its write side after sending the request.
        .half_close(true)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    if let Err(error) = std::future::poll_fn(|context| connection.poll_without_shutdown(context)).await {
        tracing::debug!(%peer, %error, "HTTP connection closed with an error");
    }
    close(connection.into_parts().io.into_inner()).await;
}

/// Shuts down the write side and waits for the client to close. Closing with unread input, such as an ignored body,
/// would send a TCP reset that can discard the response.
pub(super) async fn close<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S) {
    let discard = async {
        stream.shutdown().await?;
        let mut rest = [0; 4 << 10];
        while stream.read(&mut rest).await? > 0 {}
        std::io::Result::Ok(())
    };
    // Errors and the timeout are ignored: the connection is closed either way.
    let _ = tokio::time::timeout(LINGER, discard).await;
}

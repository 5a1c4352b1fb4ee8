//! `/livez`, `/readyz` and `/metrics`.

use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Response, StatusCode};
use hyper_util::rt::TokioIo;
use ostler_platform::clock;
use ostler_types::time::{Millis, MonoTime};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard, RwLock, Semaphore};

use crate::metrics::Metrics;

/// The proxy is not live if its event loop has not run for this long.
const MAX_STALL: Millis = Millis(5_000);
/// A connection has one request, and this long for it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_CONNECTIONS: usize = 64;
const MAX_HEAD_BYTES: usize = 16 << 10;
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);
/// A reload waits about this long for a moment without connections, in milliseconds.
const PAUSE_TIMEOUT_MS: u32 = 200;

/// Each open connection holds a read lock.
#[derive(Clone, Default)]
pub(super) struct Gate(Arc<RwLock<()>>);

/// While this exists, new connections wait in the backlog, where they survive a reload.
pub(super) type Pause = OwnedRwLockWriteGuard<()>;

impl Gate {
    /// Returns `None` if connections stay open.
    pub(super) fn pause(&self) -> Option<Pause> {
        let wait = |_: &_| std::thread::sleep(Duration::from_millis(1));
        (0..PAUSE_TIMEOUT_MS).find_map(|_| self.0.clone().try_write_owned().inspect_err(wait).ok())
    }

    async fn accept(&self, listener: &TcpListener) -> io::Result<(TcpStream, OwnedRwLockReadGuard<()>)> {
        loop {
            let accepted = std::future::poll_fn(|cx| match self.0.clone().try_read_owned() {
                Ok(open) => {
                    listener.poll_accept(cx).map(|accepted| Some(accepted.map(|(stream, _)| (stream, open))))
                }
                Err(_) => Poll::Ready(None),
            });
            match accepted.await {
                Some(accepted) => return accepted,
                None => drop(self.0.read().await),
            }
        }
    }
}

/// Serves the listeners on a thread of their own, until the process exits.
pub(super) fn start(
    listeners: &[std::net::TcpListener],
    metrics: &Arc<Metrics>,
    gate: &Gate,
) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    for listener in listeners {
        let _context = runtime.enter();
        runtime.spawn(accept(TcpListener::from_std(listener.try_clone()?)?, metrics.clone(), gate.clone()));
    }
    let serve = move || runtime.block_on(std::future::pending::<()>());
    std::thread::Builder::new().name("ostler-http".to_owned()).spawn(serve).map(drop)
}

async fn accept(listener: TcpListener, metrics: Arc<Metrics>, gate: Gate) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    while let Ok(permit) = permits.clone().acquire_owned().await {
        let Ok((stream, open)) = gate.accept(&listener).await else {
            tokio::time::sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        let metrics = metrics.clone();
        let service = service_fn(move |request| {
            std::future::ready(Ok::<_, Infallible>(respond(request.method(), request.uri().path(), &metrics)))
        });
        let mut builder = http1::Builder::new();
        let connection = builder.keep_alive(false).half_close(true).max_buf_size(MAX_HEAD_BYTES);
        let connection = connection.serve_connection(TokioIo::new(stream), service);
        tokio::spawn(async move {
            // A failed request concerns only its sender.
            let _ = tokio::time::timeout(REQUEST_TIMEOUT, connection).await;
            drop((permit, open));
        });
    }
}

fn respond(method: &Method, path: &str, metrics: &Metrics) -> Response<String> {
    let is_live = clock::now().since(MonoTime(metrics.alive_at.load(Ordering::Relaxed))) < MAX_STALL;
    let (status, text) = match path {
        _ if method != Method::GET && method != Method::HEAD => {
            (StatusCode::METHOD_NOT_ALLOWED, "use GET\n".to_owned())
        }
        "/livez" | "/readyz" if !is_live => {
            (StatusCode::SERVICE_UNAVAILABLE, "the event loop is not running\n".to_owned())
        }
        "/readyz" if !metrics.is_ready.load(Ordering::Relaxed) => {
            (StatusCode::SERVICE_UNAVAILABLE, "no server is serving\n".to_owned())
        }
        "/livez" | "/readyz" => (StatusCode::OK, "ok\n".to_owned()),
        "/metrics" => (StatusCode::OK, metrics.text()),
        _ => (StatusCode::NOT_FOUND, "the proxy serves /livez, /readyz and /metrics\n".to_owned()),
    };
    let mut response = Response::new(text);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"));
    headers.insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}

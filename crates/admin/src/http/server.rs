//! The HTTP thread and the ports that it serves.

use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use ostler_platform::log_rate_limit::{self, Line};
use ostler_platform::side_task;
use ostler_storage::WriteFailureKind;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{self, EnterGuard, Handle};
use tokio::sync::oneshot;

use super::activity::Activity;
use super::body_budget::BodyBudget;
use super::connection_slots::ConnectionSlots;
use super::port::{Limits, Port};
use super::{Https, Routes, connection};

/// Delay after a failed accept, which usually means that file descriptors are exhausted.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A listening socket.
pub(super) trait Listener: Send + Sync + 'static {
    type Accepted: Send;

    fn accept(&self) -> impl Future<Output = std::io::Result<Self::Accepted>> + Send;

    /// Serves a connection until the client closes it. The future is dropped if the connection times out or is evicted.
    fn serve(
        &self,
        accepted: Self::Accepted,
        activity: Arc<Activity>,
        port: Arc<Port>,
    ) -> impl Future<Output = ()> + Send;
}

impl Listener for TcpListener {
    type Accepted = (TcpStream, SocketAddr);

    async fn accept(&self) -> std::io::Result<Self::Accepted> {
        TcpListener::accept(self).await
    }

    async fn serve(&self, (stream, peer): Self::Accepted, activity: Arc<Activity>, port: Arc<Port>) {
        // `TCP_NODELAY` affects only latency, so a failure is ignored.
        let _ = stream.set_nodelay(true);
        connection::serve(stream, peer, activity, port).await;
    }
}

/// The HTTP thread. Dropping it stops the thread and closes all connections.
pub struct HttpServer {
    pub(super) runtime: Handle,
    /// Never used to send: dropping it stops the thread.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
    /// The memory budgets, shared by all ports.
    replies: Arc<BodyBudget>,
    requests: Arc<BodyBudget>,
}

impl HttpServer {
    /// Starts the thread. `bodies_bytes` is the memory budget for large responses, and separately for large requests.
    pub fn start(bodies_bytes: usize) -> std::io::Result<HttpServer> {
        let runtime = runtime::Builder::new_current_thread()
            .enable_io()
            .enable_time()
            .thread_name("ostler-ask")
            .on_thread_start(side_task::isolate_thread)
            .build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel::<()>();
        let thread = std::thread::Builder::new().name("ostler-http".to_owned()).spawn(move || {
            side_task::isolate_thread();
            // Completes with an error when the sender is dropped.
            let _ = runtime.block_on(stopped);
            // Do not wait for blocking queries that are still running.
            runtime.shutdown_background();
        })?;
        let [replies, requests] = [bodies_bytes; 2].map(|limit| Arc::new(BodyBudget::within(limit)));
        Ok(HttpServer { runtime: handle, stop: Some(stop), thread: Some(thread), replies, requests })
    }

    /// Starts serving `routes` on `listeners`.
    pub fn serve(
        &self,
        listeners: Vec<std::net::TcpListener>,
        routes: Routes,
        limits: Limits,
        https: Option<Arc<Https>>,
    ) -> std::io::Result<()> {
        let _runtime = self.enter();
        let listeners: Vec<_> = listeners.into_iter().map(TcpListener::from_std).collect::<Result<_, _>>()?;
        self.listen(listeners, routes, limits, https);
        Ok(())
    }

    /// Makes the sockets that the calling thread creates belong to the HTTP thread.
    pub(super) fn enter(&self) -> EnterGuard<'_> {
        self.runtime.enter()
    }

    pub(super) fn listen(
        &self,
        listeners: Vec<impl Listener>,
        routes: Routes,
        limits: Limits,
        https: Option<Arc<Https>>,
    ) {
        let slots = Arc::new(ConnectionSlots::new(limits.connections));
        let (replies, requests) = (self.replies.clone(), self.requests.clone());
        let port = Arc::new(Port { routes, limits, https, slots, replies, requests });
        for listener in listeners {
            let (listener, port) = (Arc::new(listener), port.clone());
            self.runtime.spawn(async move {
                // The task ends only by a panic.
                while tokio::spawn(accept(listener.clone(), port.clone())).await.is_err() {
                    tokio::time::sleep(side_task::RESTART_DELAY).await;
                }
            });
        }
    }
}

impl Drop for HttpServer {
    fn drop(&mut self) {
        drop(self.stop.take());
        if self.thread.take().is_some_and(|thread| thread.join().is_err()) {
            tracing::error!("the HTTP thread panicked");
        }
    }
}

async fn accept(listener: Arc<impl Listener>, port: Arc<Port>) {
    loop {
        let accepted = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                if let Some(text) = log_rate_limit::due(Line::warning("cannot accept an HTTP connection")) {
                    tracing::warn!(%error, "{text}; {}", WriteFailureKind::of(&error).remedy());
                }
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let slot = port.slots.take().await;
        let (listener, port, activity) = (listener.clone(), port.clone(), slot.activity.clone());
        tokio::spawn(async move {
            let idle_timeout = port.limits.idle_timeout;
            tokio::select! {
                () = listener.serve(accepted, activity.clone(), port) => {}
                () = activity.wait_for_close(idle_timeout) => tracing::debug!("closed an idle HTTP connection"),
            }
            drop(slot);
        });
        // Yield, so that in a burst of connections each can read its request before it could be evicted.
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Shutdown, TcpStream};

    use hyper::body::Bytes;
    use hyper::{Method, StatusCode};
    use tokio::sync::Notify;

    use super::*;
    use crate::http::response::plain;
    use crate::http::{ContextSlot, Request};

    const LIMITS: Limits = Limits { connections: 8, idle_timeout: Duration::from_secs(60), keep_alive: true };
    const HELLO: &str = "GET /hello HTTP/1.1\r\nHost: x\r\n\r\n";
    /// Larger than the socket buffers.
    const LARGE: usize = 64 << 20;

    fn serve(limits: Limits) -> (HttpServer, SocketAddr) {
        let mut routes = Routes::new(ContextSlot::default());
        routes.add(Method::GET, "/hello", |_| async { plain(StatusCode::OK, "hello") });
        let large = Bytes::from(vec![b'x'; LARGE]);
        routes.add(Method::GET, "/large", move |_| {
            let large = large.clone();
            async { plain(StatusCode::OK, large) }
        });
        routes.add(Method::POST, "/body", |mut request: Request| async move {
            match request.body(10).await {
                Ok(body) => plain(StatusCode::OK, body),
                Err(refusal) => refusal,
            }
        });
        let meeting = Arc::new(Notify::new());
        let other = meeting.clone();
        routes.add(Method::GET, "/wait", move |_| {
            let meeting = meeting.clone();
            async move {
                meeting.notified().await;
                plain(StatusCode::OK, "done")
            }
        });
        routes.add(Method::GET, "/go", move |_| {
            other.notify_one();
            async { plain(StatusCode::OK, "going") }
        });
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let server = HttpServer::start(64 << 20).unwrap();
        server.serve(vec![listener], routes, limits, None).unwrap();
        (server, address)
    }

    fn connect(address: SocketAddr) -> TcpStream {
        let stream = TcpStream::connect(address).unwrap();
        // Only a bug makes a test wait that long.
        stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        stream
    }

    /// Reads one response, using its `Content-Length`.
    fn reply(stream: &mut TcpStream) -> String {
        let mut text = Vec::new();
        while !text.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte).unwrap_or_else(|error| panic!("{error}: {}", text.escape_ascii()));
            text.push(byte[0]);
        }
        let head = String::from_utf8(text).unwrap();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        let mut body = vec![0; length.parse().unwrap()];
        stream.read_exact(&mut body).unwrap();
        head + std::str::from_utf8(&body).unwrap()
    }

    fn ask(address: SocketAddr, request: &str) -> String {
        let mut stream = connect(address);
        stream.write_all(request.as_bytes()).unwrap();
        reply(&mut stream)
    }

    #[test]
    fn connections_are_kept_alive_and_a_slow_handler_delays_only_its_client() {
        let (_server, address) = serve(LIMITS);
        let mut waiting = connect(address);
        waiting.write_all(HELLO.replace("hello", "wait").as_bytes()).unwrap();
        let mut other = connect(address);
        for _ in 0..3 {
            other.write_all(HELLO.as_bytes()).unwrap();
            assert!(reply(&mut other).ends_with("hello"));
        }
        other.write_all(HELLO.replace("hello", "go").as_bytes()).unwrap();
        assert!(reply(&mut other).ends_with("going"));
        assert!(reply(&mut waiting).ends_with("done"));
    }

    #[test]
    fn thousands_of_connections_do_not_lock_out_clients() {
        let (_server, address) = serve(LIMITS);
        let mut crowd: Vec<TcpStream> = Vec::new();
        for number in 0..1_000 {
            let mut stream = connect(address);
            // Clients send nothing, half a request, or a request whose response they do not read. Some are evicted
            // first.
            let _ = match number % 3 {
                0 => Ok(()),
                1 => stream.write_all(&HELLO.as_bytes()[..9]),
                _ => stream.write_all(HELLO.replace("hello", "large").as_bytes()),
            };
            crowd.push(stream);
            if number % 100 == 99 {
                assert!(ask(address, HELLO).ends_with("hello"), "{number}");
            }
        }
    }

    #[test]
    fn slow_clients_are_disconnected() {
        let (_server, address) = serve(Limits { idle_timeout: Duration::from_millis(50), ..LIMITS });
        let mut slow =
            ["", "GET /hello HTT", "POST /body HTTP/1.1\r\nContent-Length: 5\r\n\r\nab"].map(|request| {
                let mut stream = connect(address);
                stream.write_all(request.as_bytes()).unwrap();
                stream
            });
        for stream in &mut slow {
            let mut rest = Vec::new();
            // The connection is closed or reset. This would block if the server waited for more input.
            let _ = stream.read_to_end(&mut rest);
            assert_eq!(rest, b"");
        }
        let mut reader = connect(address);
        reader.write_all(HELLO.replace("hello", "large").as_bytes()).unwrap();
        // Read nothing until the server has closed the connection. Only part of the response has arrived by then.
        let is_closed = || reader.write_all(b"x").is_err();
        let mut is_closed = is_closed;
        while !is_closed() {
            std::thread::sleep(Duration::from_millis(5));
        }
        let mut rest = Vec::new();
        let _ = reader.read_to_end(&mut rest);
        assert!(rest.len() < LARGE, "{}", rest.len());
    }

    #[test]
    fn unread_responses_exhaust_the_budget_only_for_large_responses() {
        let (_server, address) = serve(LIMITS);
        let large = HELLO.replace("hello", "large");
        let mut slow = connect(address);
        slow.write_all(large.as_bytes()).unwrap();
        // Wait until the response is in flight.
        slow.peek(&mut [0]).unwrap();
        let refusal = ask(address, &large);
        assert!(refusal.starts_with("HTTP/1.1 503 ") && refusal.contains("retry-after: 1"), "{refusal:.200}");
        assert!(ask(address, HELLO).ends_with("hello"));
        assert!(reply(&mut slow).len() > LARGE);
        while !ask(address, &large).starts_with("HTTP/1.1 200 ") {}
    }

    #[test]
    fn an_endless_body_gets_a_response_and_is_disconnected() {
        let (_server, address) = serve(LIMITS);
        let head = "POST /body HTTP/1.1\r\nHost: x\r\n";
        assert!(ask(address, &format!("{head}Content-Length: 5\r\n\r\nabcde")).ends_with("abcde"));
        let mut endless = connect(address);
        endless.write_all(format!("{head}Transfer-Encoding: chunked\r\n\r\n").as_bytes()).unwrap();
        for _ in 0..1_000 {
            // The server may have closed.
            let _ = endless.write_all(format!("3e8\r\n{}\r\n", "x".repeat(1_000)).as_bytes());
        }
        assert!(reply(&mut endless).starts_with("HTTP/1.1 413 "));
        // The handler does not read this body at all.
        let unwanted =
            format!("PUT /hello HTTP/1.1\r\nContent-Length: 1000000\r\n\r\n{}", "x".repeat(1_000_000));
        assert!(ask(address, &unwanted).starts_with("HTTP/1.1 405 "));
    }

    #[test]
    fn a_half_closed_client_gets_its_response() {
        let (_server, address) = serve(Limits { keep_alive: false, ..LIMITS });
        for _ in 0..100 {
            let mut client = connect(address);
            client.write_all(b"GET /hello HTTP/1.0\r\n\r\n").unwrap();
            client.shutdown(Shutdown::Write).unwrap();
            let mut text = String::new();
            client.read_to_string(&mut text).unwrap();
            assert!(text.starts_with("HTTP/1.0 200 OK\r\n") && text.ends_with("hello"), "{text}");
        }
    }

    #[test]
    fn a_panic_in_an_http_handler_ends_only_its_request() {
        use ostler_platform::side_task::panics;
        use ostler_platform::testing::{SURVIVED, in_child};

        use crate::http::{SCRAPER_LIMITS, metrics_routes};

        let status = in_child(|| {
            let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
            listener.set_nonblocking(true).unwrap();
            let address = listener.local_addr().unwrap();
            let mut routes = metrics_routes(ContextSlot::default(), false);
            routes.add(hyper::Method::GET, "/bug", |_| async {
                tokio::task::spawn_blocking(|| panic!("in the pool")).await.unwrap()
            });
            let server = HttpServer::start(1 << 20).unwrap();
            server.serve(vec![listener], routes, SCRAPER_LIMITS, None).unwrap();
            let get = |path: &str| {
                let (mut stream, mut answer) =
                    (std::net::TcpStream::connect(address).unwrap(), String::new());
                write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
                let _ = stream.read_to_string(&mut answer);
                answer
            };
            assert_eq!((get("/bug"), panics()), (String::new(), 2));
            assert!(get("/other").starts_with("HTTP/1.1 404"));
        });
        assert_eq!(status.code(), Some(SURVIVED));
    }
}

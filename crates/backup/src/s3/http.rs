//! The HTTP client for S3, built on the hyper and rustls libraries that the server already uses.

use std::error::Error;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use hyper::Response;
use hyper::body::Incoming;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{self, HttpConnector};
use hyper_util::client::legacy::{self, Client};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::{TokioExecutor, TokioIo};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector as Connect, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use ostler_tls::rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;

use super::proxy::Proxies;
use super::range;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a request and its complete response, which may transfer a few megabytes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates HTTP clients that trust the system's root certificates.
#[derive(Debug)]
pub(crate) struct Connector(Transport);

impl Connector {
    pub fn new(proxies: Proxies) -> Connector {
        let mut roots = RootCertStore::empty();
        // An empty root store is fine for plain HTTP. A TLS connection then fails with a certificate error.
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let tls = ClientConfig::builder_with_provider(Arc::new(ostler_tls::cryptography()))
            .with_safe_default_protocol_versions()
            .expect("ring has these versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        Connector(Transport { tcp, tls, proxies: Arc::new(proxies) })
    }
}

impl Connect for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

#[derive(Clone)]
struct Transport {
    tcp: HttpConnector,
    tls: ClientConfig,
    proxies: Arc<Proxies>,
}

impl Transport {
    async fn send(&self, request: HttpRequest) -> Result<Response<Incoming>, HttpError> {
        let Some(proxy) = self.proxies.for_request(request.uri()) else {
            return send(self.with_tls(self.tcp.clone()), request).await.map_err(|error| failed(&error));
        };
        let through = |error: &(dyn Error + 'static)| {
            let text = format!("proxy {}: {}", proxy.uri(), with_causes(error));
            HttpError::new(HttpErrorKind::Connect, io::Error::other(text))
        };
        if proxy.uri().scheme_str() != Some("http") {
            let remedy = "only http:// proxies are supported: use one, or add the store to NO_PROXY";
            return Err(through(&io::Error::other(remedy)));
        }
        if request.uri().scheme_str() == Some("http") {
            return forward(&proxy, request).await.map_err(|error| through(&*error));
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), self.tcp.clone());
        if let Some(credentials) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(credentials.clone());
        }
        send(self.with_tls(tunnel), request).await.map_err(|error| through(&error))
    }

    fn with_tls<C>(&self, connector: C) -> HttpsConnector<C> {
        let builder = HttpsConnectorBuilder::new().with_tls_config(self.tls.clone());
        builder.https_or_http().enable_http1().wrap_connector(connector)
    }
}

/// Sends a request on a new connection. The runtime does not run between calls, so a pooled connection could be dead.
async fn send(
    connector: impl connect::Connect + Clone + Send + Sync + 'static,
    request: HttpRequest,
) -> Result<Response<Incoming>, legacy::Error> {
    Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector).request(request).await
}

/// Sends a plain HTTP request to a proxy, with its absolute URL. Proxies usually allow CONNECT only to port 443.
async fn forward(
    proxy: &Intercept,
    mut request: HttpRequest,
) -> Result<Response<Incoming>, Box<dyn Error + Send + Sync>> {
    if let Some(authority) = request.uri().authority() {
        let host = authority.as_str().parse()?;
        request.headers_mut().entry(HOST).or_insert(host);
    }
    if let Some(credentials) = proxy.basic_auth() {
        request.headers_mut().insert(PROXY_AUTHORIZATION, credentials.clone());
    }
    let address =
        format!("{}:{}", proxy.uri().host().unwrap_or_default(), proxy.uri().port_u16().unwrap_or(80));
    let stream = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await??;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?)
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Transport")
    }
}

impl HttpService for Transport {
    // The expansion of an `async fn` by `async-trait`.
    fn call<'s, 'f>(
        &'s self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'f>>
    where
        's: 'f,
        Self: 'f,
    {
        Box::pin(async move {
            let answer = async {
                let range = range::requested(request.headers());
                let response = self.send(request).await?;
                // Bodies are small, so they are read here, where a truncated response is retried like a missing one.
                let response = range::read(response, range).await.map_err(|error| interrupted(&error))?;
                Ok(response.map(HttpResponseBody::from))
            };
            let answer = tokio::time::timeout(RESPONSE_TIMEOUT, answer).await;
            answer.map_err(|error| HttpError::new(HttpErrorKind::Timeout, error))?
        })
    }
}

fn failed(error: &legacy::Error) -> HttpError {
    match error.is_connect() {
        true => HttpError::new(HttpErrorKind::Connect, with_causes(error)),
        false => interrupted(error),
    }
}

fn interrupted(error: &(dyn Error + 'static)) -> HttpError {
    HttpError::new(HttpErrorKind::Interrupted, with_causes(error))
}

/// Joins an error with its sources, which hyper's `Display` omits.
fn with_causes(error: &(dyn Error + 'static)) -> io::Error {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    io::Error::other(causes.map(ToString::to_string).collect::<Vec<_>>().join(": "))
}

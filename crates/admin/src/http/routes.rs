//! Maps a method and a path to a handler.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use hyper::header::{ALLOW, CACHE_CONTROL, HeaderValue, RETRY_AFTER, X_CONTENT_TYPE_OPTIONS};
use hyper::{Method, StatusCode};

use super::access::{Caller, Need};
use super::authentication::admit;
use super::error::ApiError;
use super::response::plain;
use super::{Context, ContextSlot, Request, Response};

type ResponseFuture = Pin<Box<dyn Future<Output = Response> + Send>>;
type Handler = Box<dyn Fn(Request) -> ResponseFuture + Send + Sync>;

/// The handlers of a path.
type Route = Vec<Entry>;

struct Entry {
    /// `None` matches every method that has no entry of its own.
    method: Option<Method>,
    handler: Handler,
    #[cfg(any(test, feature = "testing"))]
    need: Need,
}

/// The routing table of a port.
pub struct Routes {
    context: ContextSlot,
    exact: BTreeMap<String, Route>,
    /// Routes by path prefix.
    by_prefix: BTreeMap<String, Route>,
}

impl Routes {
    pub fn new(context: ContextSlot) -> Routes {
        Routes { context, exact: BTreeMap::new(), by_prefix: BTreeMap::new() }
    }

    /// Adds a handler that every peer may use. It must not expose znodes, clients or settings.
    ///
    /// A `method` of `None` matches all methods without their own handler. A `path` such as `/a/*` matches every path
    /// that starts with `/a/` and has no more specific handler. HEAD needs no handler: it is answered as GET without
    /// the body.
    pub(crate) fn add<A>(
        &mut self,
        method: impl Into<Option<Method>>,
        path: &str,
        handler: impl Fn(Request) -> A + Send + Sync + 'static,
    ) where
        A: Future<Output = Response> + Send + 'static,
    {
        let entry = Entry {
            method: method.into(),
            handler: Box::new(move |request| Box::pin(handler(request))),
            #[cfg(any(test, feature = "testing"))]
            need: Need::Nothing,
        };
        self.route(path).push(entry);
    }

    /// Adds a handler that runs only for requests that meet `need`. `refuse` formats the response to other requests.
    /// Its error argument is `None` while the server is still loading its data.
    pub(crate) fn add_guarded<A>(
        &mut self,
        method: Method,
        path: &str,
        need: Need,
        refuse: impl Fn(&Request, Option<ApiError>) -> Response + Copy + Send + Sync + 'static,
        handler: impl Fn(Arc<Context>, Caller, Request) -> A + Send + Sync + 'static,
    ) where
        A: Future<Output = Response> + Send + 'static,
    {
        let (slot, handler) = (self.context.clone(), Arc::new(handler));
        let guarded = move |request: Request| -> ResponseFuture {
            let (context, handler) = (slot.get().cloned(), handler.clone());
            Box::pin(async move {
                let Some(context) = context else { return refuse(&request, None) };
                match context.run_blocking(move |context| (admit(need, &request, context), request)).await {
                    (Ok(caller), request) => handler(context, caller, request).await,
                    (Err(error), request) => refuse(&request, Some(error)),
                }
            })
        };
        let entry = Entry {
            method: Some(method),
            handler: Box::new(guarded),
            #[cfg(any(test, feature = "testing"))]
            need,
        };
        self.route(path).push(entry);
    }

    fn route(&mut self, path: &str) -> &mut Route {
        match path.strip_suffix('*') {
            Some(prefix) => self.by_prefix.entry(prefix.to_owned()).or_default(),
            None => self.exact.entry(path.to_owned()).or_default(),
        }
    }

    /// Lists every route: path or prefix, method, and required access.
    #[cfg(any(test, feature = "testing"))]
    pub fn table(&self) -> impl Iterator<Item = (&str, Option<Method>, Need)> {
        let routes = self.exact.iter().chain(&self.by_prefix);
        routes.flat_map(|(path, route)| {
            route.iter().map(move |entry| (&**path, entry.method.clone(), entry.need))
        })
    }

    /// Like [`add`](Self::add), for a handler that needs the [`Context`]. Responds with 503 until the server has loaded
    /// its data.
    pub(crate) fn add_with_context<A>(
        &mut self,
        method: impl Into<Option<Method>>,
        path: &str,
        handler: impl Fn(Arc<Context>, Request) -> A + Send + Sync + 'static,
    ) where
        A: Future<Output = Response> + Send + 'static,
    {
        let slot = self.context.clone();
        self.add(method, path, move |request| {
            let answer = slot.get().map(|context| handler(context.clone(), request));
            async move {
                match answer {
                    Some(answer) => answer.await,
                    None => starting(),
                }
            }
        });
    }

    pub async fn answer(&self, request: Request) -> Response {
        let handler = self.handler(&request);
        let mut response = match handler {
            Ok(handler) => handler(request).await,
            Err(refusal) => *refusal,
        };
        let headers = response.headers_mut();
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        // Responses describe live state, so forbid caching unless the handler has set its own policy.
        headers.entry(CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
        response
    }

    fn handler(&self, request: &Request) -> Result<&Handler, Box<Response>> {
        let path = request.path();
        // Of several matching prefixes, the longest sorts last.
        let by_prefix = || self.by_prefix.iter().rev().find(|(prefix, _)| path.starts_with(&**prefix));
        let route = self.exact.get(path).or_else(|| by_prefix().map(|(_, route)| route));
        let route = route.ok_or_else(|| Box::new(plain(StatusCode::NOT_FOUND, self.not_found())))?;
        let method = if request.method() == Method::HEAD { &Method::GET } else { request.method() };
        let find =
            |method| route.iter().find(|entry| entry.method.as_ref() == method).map(|entry| &entry.handler);
        find(Some(method)).or_else(|| find(None)).ok_or_else(|| {
            let mut known: Vec<&str> =
                route.iter().filter_map(|entry| Some(entry.method.as_ref()?.as_str())).collect();
            known.extend(known.contains(&"GET").then_some("HEAD"));
            let known = known.join(", ");
            let mut refusal = plain(StatusCode::METHOD_NOT_ALLOWED, format!("{known} only\n"));
            let known = HeaderValue::from_str(&known).expect("method names are valid header values");
            refusal.headers_mut().insert(ALLOW, known);
            Box::new(refusal)
        })
    }

    /// Returns the body of a 404 response, which lists the top-level paths.
    fn not_found(&self) -> String {
        let is_nested =
            |path: &str| self.by_prefix.keys().any(|prefix| path != prefix && path.starts_with(prefix));
        let paths = self.exact.keys().chain(self.by_prefix.keys()).map(String::as_str);
        let paths: Vec<&str> = paths.filter(|path| !is_nested(path)).collect();
        format!("not found; this port serves content at {}\n", paths.join(", "))
    }
}

pub(crate) fn starting() -> Response {
    let mut response =
        plain(StatusCode::SERVICE_UNAVAILABLE, "the server is starting: /readyz shows the reason\n");
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    async fn ask(routes: &Routes, method: Method, path: &str) -> (u16, String) {
        let response = routes.answer(Request::of_test(method, path, &[], "")).await;
        let status = response.status().as_u16();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn the_most_exact_route_answers() {
        let mut routes = Routes::new(ContextSlot::default());
        for path in ["/a", "/a/*", "/a/b/*", "/a/b/c"] {
            let handler = move |_: Request| async move { plain(StatusCode::OK, path) };
            routes.add(Method::GET, path, handler);
        }
        routes.add(Method::POST, "/a", |_| async { plain(StatusCode::CREATED, "posted") });
        routes.add(None, "/a/b/c", |_| async { plain(StatusCode::OK, "any other") });
        routes.add_with_context(Method::GET, "/context", |_, _| async { plain(StatusCode::OK, "context") });
        for (path, expected) in [
            ("/a?b", "/a"),
            ("/a/", "/a/*"),
            ("/a/b", "/a/*"),
            ("/a/b/", "/a/b/*"),
            ("/a/b/c", "/a/b/c"),
            ("/a/b/c/", "/a/b/*"),
        ] {
            assert_eq!(ask(&routes, Method::GET, path).await, (200, expected.to_owned()), "{path}");
        }
        assert_eq!(ask(&routes, Method::HEAD, "/a").await.0, 200);
        assert_eq!(ask(&routes, Method::POST, "/a").await, (201, "posted".to_owned()));
        assert_eq!(ask(&routes, Method::PUT, "/a/b/c").await, (200, "any other".to_owned()));
        assert_eq!(ask(&routes, Method::PUT, "/a").await, (405, "GET, POST, HEAD only\n".to_owned()));
        let (status, text) = ask(&routes, Method::GET, "/").await;
        assert!(status == 404 && text.ends_with(" at /a, /context, /a/\n"), "{text}");
        assert_eq!(ask(&routes, Method::GET, "/context").await.0, 503, "the data is not loaded yet");
    }
}

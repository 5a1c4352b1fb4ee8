//! Serves the web console, whose files are embedded in the binary.

use hyper::header::{HeaderName, HeaderValue, LOCATION};
use hyper::{Method, StatusCode};

use super::response::plain;
use super::{Request, Response, Routes, reply};

const ROOT: &str = "/console/";

pub(super) fn add(routes: &mut Routes) {
    for path in ["/", "/console"] {
        routes.add(Method::GET, path, |_| async { redirect() });
    }
    routes.add(Method::GET, "/console/*", |request: Request| async move { file(&request) });
}

/// Redirects to the console. The location is relative, so that it also works behind a proxy.
fn redirect() -> Response {
    let mut response = plain(StatusCode::FOUND, "the console is at console/\n");
    response.headers_mut().insert(LOCATION, HeaderValue::from_static("console/"));
    response
}

fn file(request: &Request) -> Response {
    let path = request.path().strip_prefix(ROOT).unwrap_or_default();
    let Some(file) = ostler_console::file(path) else {
        return plain(StatusCode::NOT_FOUND, "console file not found\n");
    };
    let tags = request.header("if-none-match").unwrap_or_default().split(',');
    let is_known = tags.map(|tag| tag.trim().trim_start_matches("W/")).any(|tag| tag == file.etag);
    let mut response = match is_known {
        true => reply(StatusCode::NOT_MODIFIED, file.content_type, ""),
        false => reply(StatusCode::OK, file.content_type, file.body),
    };
    for (name, value) in file.headers() {
        response.headers_mut().insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::super::ContextSlot;
    use super::*;

    async fn get(path: &str, headers: &[(&str, &str)]) -> (u16, hyper::HeaderMap, usize) {
        let mut routes = Routes::new(ContextSlot::default());
        add(&mut routes);
        let (parts, body) =
            routes.answer(Request::of_test(Method::GET, path, headers, "")).await.into_parts();
        (parts.status.as_u16(), parts.headers, body.collect().await.unwrap().to_bytes().len())
    }

    #[tokio::test]
    async fn the_root_redirects_to_the_console() {
        for path in ["/", "/console"] {
            let (status, headers, _) = get(path, &[]).await;
            assert_eq!((status, &headers[LOCATION]), (302, &HeaderValue::from_static("console/")), "{path}");
        }
        let (status, headers, length) = get("/console/", &[]).await;
        assert_eq!(
            (status, &headers["content-type"]),
            (200, &HeaderValue::from_static("text/html; charset=utf-8"))
        );
        assert!(length > 0 && headers.contains_key("content-security-policy"));
        assert_eq!(get("/console/../Cargo.toml", &[]).await.0, 404);
    }

    #[tokio::test]
    async fn a_file_that_the_browser_has_is_not_sent_again() {
        let (_, headers, _) = get("/console/app.js", &[]).await;
        let tag = headers["etag"].to_str().unwrap();
        assert_eq!(headers["cache-control"], "no-cache");
        let again = |tags: String| async move {
            let (status, _, length) = get("/console/app.js", &[("If-None-Match", &tags)]).await;
            (status, length)
        };
        assert_eq!(again(tag.to_owned()).await, (304, 0));
        assert_eq!(again(format!("\"old\", W/{tag}")).await, (304, 0));
        assert_eq!(again("\"old\"".to_owned()).await.0, 200);
    }
}

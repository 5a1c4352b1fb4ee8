//! Reads response bodies, and accepts status 200 for a range request, where `object_store` requires 206.
//!
//! `rclone serve s3` sends the range with status 200. HTTP also allows a server to ignore the range and send the whole object.

use std::ops::Range;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Body;
use hyper::header::{CONTENT_LENGTH, CONTENT_RANGE, HeaderMap, RANGE};
use hyper::{Response, StatusCode};

/// Parses the request header `Range: bytes=FIRST-LAST`.
pub(crate) fn requested(headers: &HeaderMap) -> Option<Range<u64>> {
    let (first, last) = headers.get(RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    Some(first.parse().ok()?..last.parse::<u64>().ok()?.checked_add(1)?)
}

/// Reads the body. Of a whole object, only the requested range is kept in memory.
pub async fn read<B: Body<Data = Bytes> + Unpin>(
    response: Response<B>,
    requested: Option<Range<u64>>,
) -> Result<Response<Bytes>, B::Error> {
    let (mut head, mut body) = response.into_parts();
    let requested = requested.filter(|_| head.status == StatusCode::OK);
    if requested.is_some() {
        head.status = StatusCode::PARTIAL_CONTENT;
    }
    // `object_store` compares a Content-Range with the request.
    let Some(range) = requested.filter(|_| !head.headers.contains_key(CONTENT_RANGE)) else {
        return Ok(Response::from_parts(head, body.collect().await?.to_bytes()));
    };
    // Requests stay within the object, so a body of exactly the range's length is the range.
    let is_range = body.size_hint().exact() == Some(range.end - range.start);
    let (mut at, mut kept) = (if is_range { range.start } else { 0 }, Vec::new());
    while at < range.end
        && let Some(frame) = body.frame().await
    {
        let data = frame?.into_data().unwrap_or_default();
        let within = |offset: u64| offset.saturating_sub(at).min(data.len() as u64) as usize;
        kept.extend_from_slice(&data[within(range.start)..within(range.end)]);
        at += data.len() as u64;
    }
    let described = format!("bytes {}-{}/{at}", range.start, at.min(range.end).saturating_sub(1));
    head.headers.insert(CONTENT_RANGE, described.parse().expect("digits are a valid header value"));
    head.headers.insert(CONTENT_LENGTH, kept.len().into());
    Ok(Response::from_parts(head, kept.into()))
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[tokio::test]
    async fn every_form_of_answer_yields_the_range() {
        for (status, content_range, body, expected) in [
            (206, Some("bytes 2-4/9"), "234", "bytes 2-4/9"),
            (200, Some("bytes 2-4/9"), "234", "bytes 2-4/9"),
            (200, None, "012345678", "bytes 2-4/9"),
            (200, None, "234", "bytes 2-4/5"),
        ] {
            let mut response = Response::builder().status(status);
            if let Some(range) = content_range {
                response = response.header(CONTENT_RANGE, range);
            }
            let read = read(response.body(Full::new(Bytes::from(body))).unwrap(), Some(2..5)).await.unwrap();
            assert_eq!((read.status().as_u16(), &read.body()[..]), (206, &b"234"[..]));
            assert_eq!(read.headers()[CONTENT_RANGE], expected);
        }
    }

    #[tokio::test]
    async fn an_error_stays_an_error() {
        let response = Response::builder().status(403).body(Full::new(Bytes::from("denied"))).unwrap();
        let read = read(response, Some(2..5)).await.unwrap();
        assert_eq!((read.status().as_u16(), &read.body()[..]), (403, &b"denied"[..]));
    }
}

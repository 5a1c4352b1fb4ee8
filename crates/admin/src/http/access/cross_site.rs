//! Protection against cross-site requests and DNS rebinding.
//!
//! A page on another site can send requests to any server that the user's browser reaches, and that site's DNS name may
//! even resolve to this machine. A request whose `Host` is not a name of this server therefore gets none of the rights
//! that its source address would grant.

use hyper::header::{HOST, ORIGIN};
use hyper::{HeaderMap, StatusCode};

use crate::handle::ServerHandle;
use crate::http::error::{ApiError, Result};

/// Headers that proxies add.
const PROXIES: [&str; 6] =
    ["forwarded", "via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto", "x-real-ip"];

/// Rejects requests sent by pages of other sites.
pub(crate) fn reject_cross_site(headers: &HeaderMap) -> Result<()> {
    let text = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or("?"));
    let is_own_site = |site: &str| ["same-origin", "none"].contains(&site);
    let is_own_origin = |origin: &str| {
        let authority = origin.split_once("://").map(|(_, authority)| authority);
        authority.is_some()
            && authority.map(str::to_ascii_lowercase) == text(HOST.as_str()).map(str::to_ascii_lowercase)
    };
    if text("sec-fetch-site").is_none_or(is_own_site) && text(ORIGIN.as_str()).is_none_or(is_own_origin) {
        return Ok(());
    }
    let remedy = "Use the server's own console or a non-browser client. Proxies must forward the Host \
     header.";
    let message = "Cross-site request refused.";
    Err(ApiError::new(StatusCode::FORBIDDEN, "foreign_page", message, remedy))
}

pub(crate) fn is_proxied(headers: &HeaderMap) -> bool {
    PROXIES.iter().any(|name| headers.contains_key(*name))
}

/// Whether a request passed no proxy and its `Host` header names this server.
pub(crate) fn is_direct(headers: &HeaderMap, own_names: impl FnOnce() -> Vec<String>) -> bool {
    if is_proxied(headers) {
        return false;
    }
    let mut hosts = headers.get_all(HOST).iter();
    let (Some(host), None) = (hosts.next(), hosts.next()) else { return false };
    let Some(host) = host.to_str().ok().and_then(host_of) else { return false };
    // An IP address is immune to DNS rebinding.
    let is_address = host.parse::<std::net::IpAddr>().is_ok();
    let is_local = host == "localhost" || host.ends_with(".localhost");
    is_address || is_local || own_names().iter().any(|name| name.eq_ignore_ascii_case(&host))
}

/// Returns the host names accepted for this server: the machine's name, and those in the configuration and the
/// membership.
pub(crate) fn own_names(server: &ServerHandle) -> Vec<String> {
    let machine = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let mut names = vec![machine.trim().to_owned()];
    names.extend(server.config.listen.client.iter().filter_map(|address| address.host.clone()));
    for member in server.state.membership().members.values() {
        names.extend(member.spec.addresses.iter().map(|address| address.host.clone()));
        names.extend(member.spec.client.iter().filter_map(|client| client.host.clone()));
    }
    names.retain(|name| !name.is_empty());
    names
}

/// Extracts the host from `host`, `host:port`, `[v6]` or `[v6]:port`, in lower case.
fn host_of(authority: &str) -> Option<String> {
    let host = match authority.strip_prefix('[') {
        Some(v6) => v6.split_once(']')?.0,
        None => authority.split(':').next()?,
    };
    // A fully qualified name may end with a dot.
    let host = host.trim_end_matches('.');
    (!host.is_empty()).then(|| host.to_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderName, HeaderValue};

    use super::*;

    fn headers(all: &[(&'static str, &'static str)]) -> HeaderMap {
        let pair = |&(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value));
        all.iter().map(pair).collect()
    }

    #[test]
    fn pages_of_other_sites_are_refused() {
        for (more, is_taken) in [
            (&[][..], true),
            (&[("sec-fetch-site", "same-origin")], true),
            (&[("sec-fetch-site", "none")], true),
            (&[("sec-fetch-site", "same-site")], false),
            (&[("sec-fetch-site", "cross-site")], false),
            (&[("origin", "http://zk1:8080")], true),
            (&[("origin", "https://ZK1:8080")], true),
            (&[("origin", "http://zk1:8081")], false),
            (&[("origin", "http://evil.example")], false),
            (&[("origin", "null")], false),
            (&[("origin", "http://evil.example"), ("sec-fetch-site", "same-origin")], false),
        ] {
            let mut all = headers(&[("host", "zk1:8080")]);
            all.extend(headers(more));
            assert_eq!(reject_cross_site(&all).is_ok(), is_taken, "{more:?}");
        }
    }

    #[test]
    fn a_name_counts_only_if_it_is_the_servers() {
        let names = || vec!["zk1".to_owned(), "zk1.prod.example".to_owned()];
        for (all, expected) in [
            (&[("host", "127.0.0.1:8080")][..], true),
            (&[("host", "[::1]:8080")], true),
            (&[("host", "localhost:8080")], true),
            (&[("host", "console.localhost")], true),
            (&[("host", "ZK1:8080")], true),
            (&[("host", "zk1.prod.example.")], true),
            (&[("host", "zk1.evil.example:8080")], false),
            (&[("host", "127.0.0.1.evil.example")], false),
            (&[("host", "localhost.evil.example")], false),
            (&[("host", "")], false),
            (&[], false),
            (&[("host", "zk1"), ("host", "evil.example")], false),
            (&[("host", "127.0.0.1"), ("x-forwarded-for", "10.0.0.1")], false),
            (&[("host", "127.0.0.1"), ("forwarded", "for=10.0.0.1")], false),
            (&[("host", "127.0.0.1"), ("via", "1.1 proxy")], false),
        ] {
            let mut map = HeaderMap::new();
            for &(name, value) in all {
                map.append(name, HeaderValue::from_static(value));
            }
            assert_eq!(is_direct(&map, names), expected, "{all:?}");
        }
    }
}

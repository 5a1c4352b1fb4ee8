//! Determines the address of a client behind a proxy.

use std::net::IpAddr;

use hyper::HeaderMap;

use crate::http::Client;

/// `is_behind_proxy` is `IPAuthenticationProvider.usexforwardedfor`. The last entry of `X-Forwarded-For` is the address that the proxy
/// itself saw.
pub(crate) fn client_address(headers: &HeaderMap, client: &Client, is_behind_proxy: bool) -> IpAddr {
    let forwarded = headers.get_all("x-forwarded-for").iter().next_back().filter(|_| is_behind_proxy);
    let last = forwarded.and_then(|all| all.to_str().ok()?.rsplit(',').next()?.trim().parse().ok());
    last.unwrap_or(client.address.ip())
}

#[cfg(test)]
mod tests {
    use hyper::Method;

    use super::*;
    use crate::http::Request;

    #[test]
    fn x_forwarded_for_is_trusted_only_behind_a_proxy() {
        let address = |is_behind_proxy, header| {
            let headers = [("x-forwarded-for", "10.0.0.9"), ("x-forwarded-for", header)];
            let request = Request::of_test(Method::GET, "/", &headers, "");
            client_address(&request.parts.headers, &request.client, is_behind_proxy).to_string()
        };
        assert_eq!(address(false, "10.0.0.1"), "127.0.0.1");
        assert_eq!(address(true, "10.0.0.1, 10.0.0.2"), "10.0.0.2");
        assert_eq!(address(true, "unknown"), "127.0.0.1");
    }
}

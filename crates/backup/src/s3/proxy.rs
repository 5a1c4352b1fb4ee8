//! Chooses the proxy for a request to the backup store, from `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use super::StoreSettings;
use super::variables::has_address;

const HTTP: &str = "HTTP_PROXY";
const HTTPS: &str = "HTTPS_PROXY";
const NO: &str = "NO_PROXY";
/// The credential services of a machine or container. Through a proxy they would return the proxy's credentials.
const NEVER_PROXIED: &str = "169.254.0.0/16,fd00:ec2::/32";

pub(crate) fn is_variable(name: &str) -> bool {
    [HTTP, HTTPS, NO].iter().any(|known| known.eq_ignore_ascii_case(name))
}

pub struct Proxies {
    matcher: Matcher,
    /// The entries of `NO_PROXY`. The matcher ignores those with a port, and applies `*` to host names only.
    exempt: Vec<String>,
}

impl Proxies {
    /// Fails if a variable is not a URL.
    pub fn new(settings: &StoreSettings) -> Result<Proxies, String> {
        // The lower-case name takes precedence, as in curl.
        let variable = |name: &str| {
            let names = [name.to_ascii_lowercase(), name.to_owned()];
            names.into_iter().find_map(|name| Some((settings.get(&name)?.trim(), name)))
        };
        let url = |name| match variable(name) {
            None => Ok(""),
            Some((url, _)) if is_valid(url) => Ok(url),
            Some((_, name)) => Err(format!(
                "{name} is not a valid URL: expected http://[USER:PASSWORD@]HOST:PORT, without quotes"
            )),
        };
        let no = variable(NO).map_or("", |(list, _)| list);
        // Go programs accept `*.domain`, so such lists are common on Kubernetes. The matcher supports only `.domain`.
        let direct = format!("{NEVER_PROXIED},{}", no.replace("*.", "."));
        let matcher = Matcher::builder().http(url(HTTP)?).https(url(HTTPS)?).no(direct);
        let exempt = no.split(',').map(|entry| entry.trim().to_owned()).collect();
        Ok(Proxies { matcher: matcher.build_strict().map_err(|error| error.to_string())?, exempt })
    }

    /// `None` if the request goes directly to its host.
    pub(crate) fn for_request(&self, url: &Uri) -> Option<Intercept> {
        let authority = url.authority()?.as_str();
        let is_exempt = self.exempt.iter().any(|entry| entry == "*" || entry.eq_ignore_ascii_case(authority));
        self.matcher.intercept(url).filter(|_| !is_exempt)
    }
}

fn is_valid(url: &str) -> bool {
    let proxy = Matcher::builder().http(url).build_lossy().intercept(&Uri::from_static("http://store/"));
    !url.starts_with(['"', '\'']) && proxy.is_some_and(|proxy| has_address(proxy.uri()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proxies(variables: &[(&str, &str)]) -> Result<Proxies, String> {
        Proxies::new(&StoreSettings::new(variables.iter().map(|&(name, value)| (name.into(), value.into()))))
    }

    #[test]
    fn the_proxy_depends_on_the_scheme_and_on_no_proxy() {
        for (no_proxy, url, expected) in [
            ("", "http://store/b", Some("plain:1")),
            ("", "https://store/b", Some("lower:3")),
            ("a, .example.test", "https://s3.example.test/b", None),
            ("*.example.test", "https://s3.example.test/b", None),
            ("example.test", "https://otherexample.test/b", Some("lower:3")),
            ("10.0.0.0/8", "http://10.1.2.3:9000/b", None),
            ("store:9000", "http://store:9000/b", None),
            ("store:9000", "http://store:9001/b", Some("plain:1")),
            ("*", "http://10.1.2.3/b", None),
            ("", "http://169.254.1.1/", None),
        ] {
            let variables = [
                ("HTTP_PROXY", "plain:1"),
                ("HTTPS_PROXY", "http://upper:2"),
                ("https_proxy", "http://user:password@lower:3/"),
                ("NO_PROXY", no_proxy),
            ];
            let proxy = proxies(&variables).unwrap().for_request(&url.parse().unwrap());
            let found = proxy.map(|proxy| proxy.uri().authority().unwrap().to_string());
            assert_eq!(found.as_deref(), expected, "{url} with NO_PROXY={no_proxy}");
        }
    }

    #[test]
    fn an_invalid_proxy_is_an_error_that_shows_no_password() {
        for url in ["\"http://u:hush@proxy:1\"", "ftp://u:hush@proxy", "http://u:hush@proxy:port", "'proxy'"]
        {
            let error = proxies(&[("https_proxy", url)]).err().expect(url);
            assert!(error.starts_with("https_proxy") && !error.contains("hush"), "{error}");
        }
    }
}

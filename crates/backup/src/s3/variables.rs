//! Validates the `AWS_*` variables. `object_store` puts them into URLs and headers unchecked, and panics on invalid ones.

use hyper::Uri;
use object_store::aws::AmazonS3ConfigKey as Key;

use super::StoreSettings;

/// Returns the variables that `object_store` supports: name, key and value.
pub fn known(settings: &StoreSettings) -> impl Iterator<Item = (&str, Key, &str)> {
    let aws = settings.iter().filter(|(name, _)| name.starts_with("AWS_"));
    aws.filter_map(|(name, value)| Some((name, name.to_ascii_lowercase().parse().ok()?, value)))
}

pub fn has_endpoint(settings: &StoreSettings) -> bool {
    known(settings).any(|(_, key, _)| matches!(key, Key::Endpoint | Key::S3Endpoint))
}

/// Returns the first invalid variable, with the remedy.
pub fn check(settings: &StoreSettings) -> Result<(), String> {
    let has_endpoint = has_endpoint(settings);
    known(settings).try_for_each(|(name, key, value)| match problem(key, value, has_endpoint) {
        Some(problem) => Err(format!("{name} {problem}")),
        None => Ok(()),
    })
}

fn problem(key: Key, value: &str, has_endpoint: bool) -> Option<&'static str> {
    if value.contains(char::REPLACEMENT_CHARACTER) {
        return Some("is not valid UTF-8: set it again");
    }
    // It is only hashed, and some stores allow any password.
    if key == Key::SecretAccessKey {
        return None;
    }
    if value.contains(char::is_control) {
        return Some("contains a line break or another control character: remove it");
    }
    if value.starts_with(['"', '\'']) || value.ends_with(['"', '\'']) {
        return Some("is in quotes: remove them");
    }
    if value.trim() != value {
        return Some("begins or ends with a space: remove it");
    }
    let is_host_label = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    match key {
        Key::Endpoint
        | Key::S3Endpoint
        | Key::StsEndpoint
        | Key::MetadataEndpoint
        | Key::ContainerCredentialsFullUri
            if !is_url(value) =>
        {
            Some("is not a valid URL: expected http://HOST[:PORT] or https://HOST[:PORT]")
        }
        Key::ContainerCredentialsRelativeUri if !value.starts_with('/') || value.parse::<Uri>().is_err() => {
            Some("is not a valid path: expected one that begins with /")
        }
        // Without an endpoint the region is a part of the host name.
        Key::Region | Key::DefaultRegion if !has_endpoint && !is_host_label(value) => {
            Some("is not a valid region: expected a name such as us-east-1")
        }
        _ => None,
    }
}

fn is_url(text: &str) -> bool {
    text.parse::<Uri>()
        .is_ok_and(|url| matches!(url.scheme_str(), Some("http" | "https")) && has_address(&url))
}

/// Whether a URL has a host, and a valid port or none. `Uri` treats an invalid port as absent.
pub(crate) fn has_address(url: &Uri) -> bool {
    url.authority().is_some_and(|authority| {
        let host = authority.host();
        !host.is_empty() && (authority.port().is_some() || authority.as_str().ends_with(host))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(name: &str, value: &str) -> StoreSettings {
        StoreSettings::new([(name.to_owned(), value.to_owned())])
    }

    #[test]
    fn an_invalid_variable_is_named_and_its_value_is_not_shown() {
        for (name, value, expected) in [
            ("AWS_ACCESS_KEY_ID", "hush\nhush", "line break"),
            ("AWS_ACCESS_KEY_ID", "hush ", "space"),
            ("AWS_SESSION_TOKEN", "hush\u{7f}", "control character"),
            ("AWS_SECRET_ACCESS_KEY", "hush\u{fffd}", "UTF-8"),
            ("AWS_REGION", "hush 1", "us-east-1"),
            ("AWS_DEFAULT_REGION", "'hush'", "quotes"),
            ("AWS_ENDPOINT_URL", "\"http://hush:9000\"", "quotes"),
            ("AWS_ENDPOINT_URL", "hush:9000", "http://HOST"),
            ("AWS_ENDPOINT", "hush", "http://HOST"),
            ("AWS_ENDPOINT_URL_S3", "http://hush:99999", "http://HOST"),
            ("AWS_ENDPOINT_URL_STS", "s3://hush", "http://HOST"),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "hush", "begins with /"),
        ] {
            let error = settings(name, value).check().unwrap_err();
            assert!(
                error.starts_with(name) && error.contains(expected) && !error.contains("hush"),
                "{error}"
            );
        }
    }

    #[test]
    fn valid_and_unrelated_variables_pass() {
        for (name, value) in [
            ("AWS_ENDPOINT_URL", "https://[::1]/s3/"),
            ("AWS_ENDPOINT_URL", "http://minio_1:9000"),
            ("AWS_SECRET_ACCESS_KEY", "\"any password\" "),
            ("AWS_PAGER", "'less -R'"),
        ] {
            assert_eq!(settings(name, value).check(), Ok(()), "{name}");
        }
    }

    #[test]
    fn a_final_line_break_is_removed() {
        assert_eq!(settings("AWS_ACCESS_KEY_ID", "key\r\n").get("AWS_ACCESS_KEY_ID"), Some("key"));
    }
}

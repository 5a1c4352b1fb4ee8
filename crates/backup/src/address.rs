//! The address of a backup store.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

const S3: &str = "s3://";
/// The location of a store: `/var/backups/ostler` or `s3://bucket/prefix`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreAddress {
    Directory(PathBuf),
    S3 {
        bucket: String,
        /// Without a `/` at either end; may be empty.
        prefix: String,
    },
}

impl FromStr for StoreAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<StoreAddress, &'static str> {
        const EXPECTED: &str = "a directory, or s3://BUCKET/PREFIX";
        let Some(place) = text.strip_prefix(S3) else {
            let is_path = !text.is_empty() && !text.contains("://") && !text.contains('\0');
            return if is_path { Ok(StoreAddress::Directory(text.into())) } else { Err(EXPECTED) };
        };
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let prefix = prefix.trim_matches('/');
        // Other characters would need URL encoding.
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-_.=/".contains(c);
        let has_gap = prefix.split('/').any(|part| matches!(part, "" | "." | "..")) && !prefix.is_empty();
        if bucket.is_empty() || !bucket.chars().chain(prefix.chars()).all(is_plain) || has_gap {
            return Err(EXPECTED);
        }
        Ok(StoreAddress::S3 { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
    }
}

impl fmt::Display for StoreAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StoreAddress::Directory(path) => path.display().fmt(f),
            StoreAddress::S3 { bucket, prefix } if prefix.is_empty() => write!(f, "{S3}{bucket}"),
            StoreAddress::S3 { bucket, prefix } => write!(f, "{S3}{bucket}/{prefix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_a_directory_or_a_bucket() {
        for text in ["/var/backups/ostler", "backups", "s3://bucket", "s3://bucket/a/b-c_1"] {
            assert_eq!(text.parse::<StoreAddress>().unwrap().to_string(), text);
        }
        assert_eq!("s3://b/x/".parse::<StoreAddress>().unwrap().to_string(), "s3://b/x");
        for text in
            ["", "s3://", "s3:///x", "s3://b/x//y", "s3://b/../y", "s3://b/ä", "gs://b", "https://h/b"]
        {
            assert!(text.parse::<StoreAddress>().is_err(), "{text}");
        }
    }
}

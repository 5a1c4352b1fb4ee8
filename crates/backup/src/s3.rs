//! The storage backend for Amazon S3 and compatible services.

mod http;
mod proxy;
mod range;
mod settings;
mod variables;

use std::future::{Future, poll_fn};
use std::io::Read;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::path::Path;
use object_store::{Error, MultipartUpload, ObjectStore as _, ObjectStoreExt as _, PutMode, RetryConfig};
use ostler_platform::side_task;
use tokio::runtime::Runtime;

use self::http::Connector;
use self::proxy::Proxies;
pub use self::settings::StoreSettings;
use crate::backend::{FileInfo, PlaceError, Result, StorageBackend};

/// Part size of a multipart upload. S3 allows 10,000 parts, each at least 5 MiB except the last. A part is held in
/// memory, so the minimum is used.
const PART_BYTES: usize = 5 << 20;
/// Timeout for one part or one page of a listing, including retries.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(180);
/// Number of retries, with exponential backoff.
const RETRIES: usize = 5;

pub struct S3 {
    /// `s3://bucket/prefix`, for messages.
    shown: String,
    prefix: String,
    store: AmazonS3,
    /// The same bucket, for uploads with a checksum. Object Lock requires one, but some S3-compatible services reject it.
    with_checksums: AmazonS3,
    /// Set for Amazon S3, and once another service has asked for a checksum.
    sends_checksums: AtomicBool,
    /// Cleared once the service has refused an upload with `If-None-Match`, and accepted it without.
    has_conditional_put: AtomicBool,
    runtime: Runtime,
}

impl S3 {
    pub fn open(shown: String, bucket: &str, prefix: &str, settings: &StoreSettings) -> Result<S3> {
        settings.check().map_err(|problem| PlaceError::failed(&shown, problem))?;
        if let Some(missing) = missing_credentials(settings) {
            return Err(PlaceError::failed(&shown, missing));
        }
        S3::build(shown, bucket, prefix, settings)
    }

    fn build(shown: String, bucket: &str, prefix: &str, settings: &StoreSettings) -> Result<S3> {
        let proxies = Proxies::new(settings).map_err(|problem| PlaceError::failed(&shown, problem))?;
        let retry = RetryConfig {
            max_retries: RETRIES,
            retry_timeout: OPERATION_TIMEOUT / 2,
            ..RetryConfig::default()
        };
        let mut builder =
            AmazonS3Builder::new().with_retry(retry).with_http_connector(Connector::new(proxies));
        for (_, key, value) in variables::known(settings) {
            builder = builder.with_config(key, value);
        }
        // Some S3-compatible services do not support bulk deletes.
        builder = builder.with_config(AmazonS3ConfigKey::DisableBulkDelete, "true").with_bucket_name(bucket);
        let store = builder.clone().build().map_err(|error| PlaceError::failed(&shown, error))?;
        if builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_none() {
            // The signature needs this hash anyway.
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        let with_checksums = builder.with_credentials(store.credentials().clone()).build();
        let with_checksums = with_checksums.map_err(|error| PlaceError::failed(&shown, error))?;
        let sends_checksums = AtomicBool::new(!variables::has_endpoint(settings));
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().on_thread_start(side_task::isolate_thread).build();
        let runtime = runtime.map_err(|error| PlaceError::failed(&shown, error))?;
        let has_conditional_put = AtomicBool::new(true);
        Ok(S3 {
            prefix: prefix.to_owned(),
            store,
            with_checksums,
            sends_checksums,
            has_conditional_put,
            runtime,
            shown,
        })
    }

    fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.prefix))
    }

    fn for_uploads(&self) -> &AmazonS3 {
        if self.sends_checksums.load(Ordering::Relaxed) { &self.with_checksums } else { &self.store }
    }

    /// Uploads the first part of a file. Returns the upload if further parts may follow.
    fn begin_upload(&self, name: &str, part: Bytes) -> Result<Option<Box<dyn MultipartUpload>>> {
        let store = self.for_uploads();
        if part.len() < PART_BYTES {
            return self.wait(name, store.put(&self.path(name), part.into())).map(|_| None);
        }
        let mut upload = self.wait(name, store.put_multipart(&self.path(name)))?;
        self.wait(name, upload.put_part(part.into())).inspect_err(|_| self.abort(name, &mut *upload))?;
        Ok(Some(upload))
    }

    fn abort(&self, name: &str, upload: &mut dyn MultipartUpload) {
        // If this fails, the bucket's lifecycle rules must remove the parts.
        let _ = self.wait(name, upload.abort());
    }

    /// Runs a request with a timeout.
    fn wait<T>(&self, name: &str, work: impl Future<Output = object_store::Result<T>>) -> Result<T> {
        let place = || format!("{}/{name}", self.shown);
        let work = async { tokio::time::timeout(OPERATION_TIMEOUT, work).await };
        // `object_store` unwraps some results that depend on its input.
        let done = side_task::catch(|| self.runtime.block_on(work));
        match done.map_err(|panicked| PlaceError::failed(&place(), panicked))? {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(Error::NotFound { .. })) => Err(PlaceError::Missing(place())),
            Ok(Err(error)) => Err(PlaceError::failed(&place(), without_xml(&error.to_string()))),
            Err(_) => Err(PlaceError::Slow { place: place(), seconds: OPERATION_TIMEOUT.as_secs() }),
        }
    }
}

/// The error code of such a refusal is the general `InvalidRequest`, so only the message tells.
fn asks_for_checksum(error: &PlaceError) -> bool {
    let text = error.to_string().to_ascii_lowercase();
    text.contains("content-md5") || text.contains("x-amz-checksum")
}

/// Reduces an XML error response to its code and message. The rest may echo tokens from the request.
fn without_xml(text: &str) -> String {
    let element = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        Some(rest.split_once('<')?.0)
    };
    let begin = ["<?xml", "<Error"].into_iter().filter_map(|begin| text.find(begin)).min();
    match begin.zip(element("Code")) {
        Some((begin, code)) => {
            format!("{}{code}: {}", &text[..begin], element("Message").unwrap_or("no message"))
        }
        None => text.to_owned(),
    }
}

/// Returns an error message if no credentials are set and instance metadata is disabled or evidently not intended.
fn missing_credentials(settings: &StoreSettings) -> Option<&'static str> {
    const EXPECTED: &str = "no credentials found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or \
     AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN";
    let ways: [&[&str]; 6] = [
        &["AWS_ACCESS_KEY_ID"],
        &["AWS_SECRET_ACCESS_KEY"],
        &["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
        &["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"],
        &["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"],
        &["AWS_SKIP_SIGNATURE"],
    ];
    if ways.iter().any(|names| settings.has(names)) {
        None
    } else if settings.is_true("AWS_EC2_METADATA_DISABLED") {
        Some(EXPECTED)
    } else if settings.has(&["AWS_PROFILE"]) || settings.has(&["AWS_SHARED_CREDENTIALS_FILE"]) {
        Some("AWS profile files are not supported: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
    } else {
        None
    }
}

impl StorageBackend for S3 {
    fn folders(&self) -> Result<Vec<String>> {
        let root = Path::from(&*self.prefix);
        let listed = self.wait("", self.store.list_with_delimiter(Some(&root)))?;
        Ok(listed.common_prefixes.iter().filter_map(|path| Some(path.filename()?.to_owned())).collect())
    }

    fn list(&self, folder: &str, after: &str) -> Result<Vec<FileInfo>> {
        let folder_path = self.path(folder);
        let mut pages = match after {
            "" => self.store.list(Some(&folder_path)),
            after => {
                self.store.list_with_offset(Some(&folder_path), &self.path(&format!("{folder}/{after}")))
            }
        };
        let mut files = Vec::new();
        while let Some(file) =
            self.wait(folder, async { poll_fn(|cx| pages.as_mut().poll_next(cx)).await.transpose() })?
        {
            let name = file.location.filename().unwrap_or_default().to_owned();
            files.push(FileInfo { name, bytes: file.size });
        }
        // `rclone serve s3` ignores the offset.
        files.retain(|file| *file.name > *after);
        files.sort_unstable();
        Ok(files)
    }

    fn read(&self, name: &str, range: Range<u64>) -> Result<Bytes> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        self.wait(name, self.store.get_range(&self.path(name), range))
    }

    fn write(&self, name: &str, content: &mut dyn Read) -> Result<()> {
        let mut next = || {
            let mut part = Vec::with_capacity(PART_BYTES);
            let read = (&mut *content).take(PART_BYTES as u64).read_to_end(&mut part);
            read.map_err(|error| PlaceError::failed(name, error))?;
            Ok::<_, PlaceError>(part)
        };
        let first = Bytes::from(next()?);
        let mut begun = self.begin_upload(name, first.clone());
        if begun.as_ref().is_err_and(asks_for_checksum) {
            self.sends_checksums.store(true, Ordering::Relaxed);
            begun = self.begin_upload(name, first.clone());
        }
        drop(first);
        let Some(mut upload) = begun? else { return Ok(()) };
        let mut send_rest = || loop {
            match next()? {
                part if part.is_empty() => return self.wait(name, upload.complete()).map(drop),
                part => self.wait(name, upload.put_part(part.into()))?,
            }
        };
        send_rest().inspect_err(|_| self.abort(name, &mut *upload))
    }

    fn create(&self, name: &str, mut content: &[u8]) -> Result<bool> {
        if content.len() >= PART_BYTES || !self.has_conditional_put.load(Ordering::Relaxed) {
            return self.write(name, &mut content).map(|()| true);
        }
        let (path, payload) = (self.path(name), content.to_vec().into());
        let created = self.wait(name, async {
            match self.for_uploads().put_opts(&path, payload, PutMode::Create.into()).await {
                Err(Error::AlreadyExists { .. }) => Ok(false),
                result => result.map(|_| true),
            }
        });
        let Err(error @ PlaceError::Failed { .. }) = created else { return created };
        self.write(name, &mut content)?;
        // Services refuse the header with various errors. A transient failure is mistaken for that, which loses only this guard.
        self.has_conditional_put.store(asks_for_checksum(&error), Ordering::Relaxed);
        Ok(true)
    }

    fn remove(&self, name: &str) -> Result<()> {
        match self.wait(name, self.store.delete(&self.path(name))) {
            Err(PlaceError::Missing(_)) => Ok(()),
            done => done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn missing(variables: &[(&str, &str)]) -> Option<&'static str> {
        let owned = |&(name, value): &(&str, &str)| (name.to_owned(), value.to_owned());
        missing_credentials(&StoreSettings::new(variables.iter().map(owned)))
    }

    #[test]
    fn errors_keep_code_and_message_but_no_token() {
        let answer = "403 Forbidden: <?xml version=\"1.0\"?>\n<Error><Code>ExpiredToken</Code><Message>It has expired.</Message>\
                      <Token-0>hush</Token-0></Error>";
        assert_eq!(without_xml(answer), "403 Forbidden: ExpiredToken: It has expired.");
        for text in ["timed out", "502: <html>Bad gateway</html>", "<Error>"] {
            assert_eq!(without_xml(text), text);
        }
    }

    #[test]
    fn instance_metadata_is_the_last_credential_source() {
        let disabled = ("AWS_EC2_METADATA_DISABLED", "true");
        assert!(missing(&[disabled]).unwrap().contains("AWS_ACCESS_KEY_ID"));
        assert!(missing(&[("AWS_PROFILE", "work")]).unwrap().contains("profile files are not supported"));
        assert!(missing(&[disabled, ("AWS_ROLE_ARN", "r")]).is_some());
        assert_eq!(missing(&[disabled, ("AWS_ROLE_ARN", "r"), ("AWS_WEB_IDENTITY_TOKEN_FILE", "f")]), None);
        assert_eq!(missing(&[disabled, ("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "s")]), None);
        assert_eq!(missing(&[]), None, "then the machine may know");
    }

    #[test]
    fn a_panic_of_the_library_is_an_error_of_the_store() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let variables =
            [("AWS_ENDPOINT_URL", &*endpoint), ("AWS_ACCESS_KEY_ID", "a\nb"), ("AWS_SECRET_ACCESS_KEY", "s")];
        let settings = StoreSettings::new(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let unchecked = S3::build("s3://b".to_owned(), "b", "", &settings).unwrap();
        assert!(unchecked.folders().is_err());
        let panicked = unchecked.wait::<()>("name", async { panic!("broken") });
        assert!(panicked.unwrap_err().to_string().contains("internal error: broken"));
    }
}

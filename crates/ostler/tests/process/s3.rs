//! A local mock of the S3 API subset that backups use, with fault injection.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The only accepted access key.
pub const KEY: &str = "test-key";
/// Names per listing page, small enough to force pagination.
const PAGE: usize = 7;

/// The fault that the mock injects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Behaviour {
    #[default]
    Well,
    /// Rejects requests as overloaded.
    Busy,
    /// Delays all responses and truncates every other one.
    Flaky,
    /// Denies access to all clients.
    Closed,
    /// Answers a range request with status 200, as `rclone serve s3` does.
    RangeAsOk,
    /// Answers a range request with the whole object.
    NoRanges,
    /// Refuses to delete objects.
    NoDeletes,
    /// Requires a checksum of uploads. Otherwise the mock rejects one, as some services do.
    ObjectLock,
    /// Rejects uploads with `If-None-Match`.
    NoConditions,
}

#[derive(Default)]
struct State {
    behaviour: Behaviour,
    asked: usize,
    objects: BTreeMap<String, Vec<u8>>,
    /// Multipart uploads in progress, by id, with their parts by number.
    uploads: BTreeMap<String, BTreeMap<u32, Vec<u8>>>,
    /// Number of objects uploaded in parts.
    in_parts: usize,
}

/// The store, whose thread ends with the test's process.
#[derive(Clone)]
pub struct S3 {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
}

struct Request {
    method: String,
    /// The object key, without the bucket.
    key: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

type Answer = (u16, Vec<(&'static str, String)>, Vec<u8>);

impl S3 {
    pub fn start() -> S3 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let s3 = S3 { address: listener.local_addr().unwrap(), state: Arc::default() };
        let serving = s3.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let s3 = serving.clone();
                // Ignore client disconnects.
                std::thread::spawn(move || s3.serve(&stream));
            }
        });
        s3
    }

    /// Returns the environment variables for clients of this store. They prevent credential lookups anywhere else.
    pub fn environment(&self) -> [(&'static str, String); 6] {
        [
            ("AWS_ENDPOINT_URL", format!("http://{}", self.address)),
            ("AWS_ACCESS_KEY_ID", KEY.to_owned()),
            ("AWS_SECRET_ACCESS_KEY", "test-secret".to_owned()),
            ("AWS_REGION", "test".to_owned()),
            ("AWS_EC2_METADATA_DISABLED", "true".to_owned()),
            ("no_proxy", "127.0.0.1".to_owned()),
        ]
    }

    pub fn set_behaviour(&self, behaviour: Behaviour) {
        self.state.lock().unwrap().behaviour = behaviour;
    }

    /// Returns the number of requests received.
    pub fn asked(&self) -> usize {
        self.state.lock().unwrap().asked
    }

    /// Whether an object's name ends with `ending`.
    pub fn has(&self, ending: &str) -> bool {
        self.state.lock().unwrap().objects.keys().any(|name| name.ends_with(ending))
    }

    pub fn names(&self) -> Vec<String> {
        self.state.lock().unwrap().objects.keys().cloned().collect()
    }

    pub fn in_parts(&self) -> usize {
        self.state.lock().unwrap().in_parts
    }

    fn serve(&self, stream: &TcpStream) -> Option<()> {
        let request = Request::read(stream)?;
        let (behaviour, asked) = {
            let mut state = self.state.lock().unwrap();
            state.asked += 1;
            (state.behaviour, state.asked)
        };
        let (status, headers, body) = match behaviour {
            Behaviour::Busy => (503, vec![], b"<Error><Code>SlowDown</Code></Error>".to_vec()),
            Behaviour::Closed => (403, vec![], b"<Error><Code>AccessDenied</Code></Error>".to_vec()),
            Behaviour::NoDeletes if request.method == "DELETE" => (403, vec![], vec![]),
            _ => self.answer(&request),
        };
        let status = if behaviour == Behaviour::RangeAsOk && status == 206 { 200 } else { status };
        let mut answer =
            format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n", body.len());
        headers.iter().for_each(|(name, value)| write!(answer, "{name}: {value}\r\n").unwrap());
        answer += "\r\n";
        let mut bytes = answer.into_bytes();
        bytes.extend(body);
        if behaviour == Behaviour::Flaky {
            std::thread::sleep(Duration::from_millis(20));
            bytes.truncate(if asked.is_multiple_of(2) { bytes.len() / 2 } else { bytes.len() });
        }
        let mut stream = stream;
        stream.write_all(&bytes).ok()
    }

    fn answer(&self, request: &Request) -> Answer {
        let mut state = self.state.lock().unwrap();
        let Request { method, key, query, headers, body } = request;
        let authorization = headers.get("authorization").map_or("", |value| value);
        if !authorization.starts_with(&format!("AWS4-HMAC-SHA256 Credential={KEY}/")) {
            return (403, vec![], b"<Error><Code>InvalidAccessKeyId</Code></Error>".to_vec());
        }
        let tag = || vec![("etag", "\"tag\"".to_owned())];
        let upload = query.get("uploadId");
        let is_locked = state.behaviour == Behaviour::ObjectLock;
        let has_checksum = headers.keys().any(|name| name.starts_with("x-amz-checksum-"));
        let is_conditional = headers.contains_key("if-none-match");
        match (&**method, upload) {
            _ if has_checksum && !is_locked => {
                (400, vec![], b"<Error><Code>InvalidArgument</Code></Error>".to_vec())
            }
            ("PUT", _) if is_locked && !has_checksum => {
                let told = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP header is \
                            required for Put Object requests with Object Lock parameters</Message></Error>";
                (400, vec![], told.into())
            }
            ("PUT", None) if is_conditional && state.behaviour == Behaviour::NoConditions => {
                (400, vec![], b"<Error><Code>NotImplemented</Code></Error>".to_vec())
            }
            ("PUT", None) if is_conditional && state.objects.contains_key(key) => {
                (412, vec![], b"<Error><Code>PreconditionFailed</Code></Error>".to_vec())
            }
            ("GET", _) if key.is_empty() => (200, vec![], state.list(query).into_bytes()),
            ("GET", _) => match state.objects.get(key) {
                Some(object) => {
                    part_of(object, headers.get("range").filter(|_| state.behaviour != Behaviour::NoRanges))
                }
                None => (404, vec![], b"<Error><Code>NoSuchKey</Code></Error>".to_vec()),
            },
            ("POST", None) => {
                let id = format!("upload-{}", state.asked);
                state.uploads.insert(id.clone(), BTreeMap::new());
                let told = format!(
                    "<InitiateMultipartUploadResult><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"
                );
                (200, vec![], told.into_bytes())
            }
            ("PUT", Some(id)) => {
                let number = query["partNumber"].parse().unwrap();
                state.uploads.get_mut(id).unwrap().insert(number, body.clone());
                (200, tag(), vec![])
            }
            ("POST", Some(id)) => {
                // The client may have missed the response and repeat the completion request.
                if let Some(parts) = state.uploads.remove(id) {
                    state.in_parts += 1;
                    state.objects.insert(key.clone(), parts.into_values().flatten().collect());
                }
                let told =
                    "<CompleteMultipartUploadResult><ETag>\"tag\"</ETag></CompleteMultipartUploadResult>";
                (200, tag(), told.into())
            }
            ("PUT", None) => {
                state.objects.insert(key.clone(), body.clone());
                (200, tag(), vec![])
            }
            ("DELETE", Some(id)) => {
                state.uploads.remove(id);
                (204, vec![], vec![])
            }
            ("DELETE", None) => {
                state.objects.remove(key);
                (204, vec![], vec![])
            }
            _ => (405, vec![], vec![]),
        }
    }
}

impl State {
    /// A page of names.
    fn list(&self, query: &BTreeMap<String, String>) -> String {
        let given = |name: &str| query.get(name).map_or("", |value| &**value);
        let after = given("start-after").max(given("continuation-token"));
        let prefix = given("prefix");
        let names = self.objects.iter().filter(|(name, _)| name.starts_with(prefix) && ***name > *after);
        let mut text = String::from("<ListBucketResult>");
        if given("delimiter") == "/" {
            let folder =
                |name: &String| Some(format!("{prefix}{}/", name[prefix.len()..].split_once('/')?.0));
            let folders: std::collections::BTreeSet<String> =
                names.filter_map(|(name, _)| folder(name)).collect();
            for folder in folders {
                write!(text, "<CommonPrefixes><Prefix>{folder}</Prefix></CommonPrefixes>").unwrap();
            }
            return text + "</ListBucketResult>";
        }
        let names: Vec<_> = names.take(PAGE + 1).collect();
        for (name, object) in names.iter().take(PAGE) {
            let size = object.len();
            let modified = "2026-01-01T00:00:00.000Z";
            write!(
                text,
                "<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>{modified}</LastModified></Contents>"
            )
            .unwrap();
        }
        if names.len() > PAGE {
            let last = names[PAGE - 1].0;
            write!(text, "<NextContinuationToken>{last}</NextContinuationToken>").unwrap();
        }
        text + "</ListBucketResult>"
    }
}

/// All of an object, or the bytes that a header `Range: bytes=FROM-TO` asks for.
fn part_of(object: &[u8], range: Option<&String>) -> Answer {
    let modified = ("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT".to_owned());
    let range = range.and_then(|range| range.strip_prefix("bytes=")?.split_once('-'));
    let Some((from, to)) = range else { return (200, vec![modified], object.to_vec()) };
    let from: usize = from.parse().unwrap();
    let to = to.parse().map_or(object.len(), |to: usize| (to + 1).min(object.len()));
    let range = ("content-range", format!("bytes {from}-{}/{}", to - 1, object.len()));
    (206, vec![modified, range], object[from..to].to_vec())
}

impl Request {
    fn read(stream: &TcpStream) -> Option<Request> {
        let mut reader = BufReader::new(stream);
        let mut line = || {
            let mut line = String::new();
            reader.read_line(&mut line).ok()?;
            Some(line.trim_end().to_owned())
        };
        let first = line()?;
        let mut words = first.split(' ');
        let (method, target) = (words.next()?.to_owned(), words.next()?);
        let mut headers = BTreeMap::new();
        loop {
            let header = line()?;
            let Some((name, value)) = header.split_once(':') else { break };
            headers.insert(name.to_ascii_lowercase(), value.trim().to_owned());
        }
        let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
        let mut body = vec![0; length];
        reader.read_exact(&mut body).ok()?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let pair = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            // Backup object names contain no other percent-encoded characters.
            (name.to_owned(), value.replace("%2F", "/").replace("%3D", "="))
        };
        let query = query.split('&').filter(|query| !query.is_empty()).map(pair).collect();
        let key = path.trim_start_matches('/').split_once('/').map_or("", |(_, key)| key);
        Some(Request { method, key: key.to_owned(), query, headers, body })
    }
}

//! The format of `export` and `import`, version 1: lines of JSON (`docs/reference/commands.md`, "Export format").

use std::io::{self, Read, Write};

use encoding_rs_io::DecodeReaderBytes;
use ostler_client::open_acl;
use ostler_types::ZnodePath;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use serde_json::Deserializer;

use super::acl;
use super::contents::Content;
use super::data::{self, JsonData};
use super::stat::StatOutput;
use crate::text_file::{self, MAX_LINE_BYTES};

const VERSION: u32 = 1;
/// Maximum bytes of the first line. Any other file is recognized after reading at most this much.
const MAX_HEADER_BYTES: u64 = 1 << 20;
/// Bytes that are read at once, at least.
const READ_BYTES: usize = 64 << 10;

/// The first line.
#[derive(Debug, Serialize)]
struct Header {
    ostler_export: u32,
    /// Path of the exported subtree.
    top: String,
    /// The chroot to which `top` is relative.
    #[serde(skip_serializing_if = "Option::is_none")]
    chroot: Option<String>,
}

/// A znode. Parents come before their children.
#[derive(Debug, Serialize)]
struct Entry {
    /// Path relative to `top`.
    path: String,
    #[serde(flatten)]
    data: JsonData,
    /// Omitted for the open ACL (`world:anyone:cdrwa`).
    #[serde(skip_serializing_if = "Option::is_none")]
    acl: Option<Vec<String>>,
    /// Only with `--stats`.
    #[serde(skip_serializing_if = "Option::is_none")]
    stat: Option<StatOutput>,
}

/// The last line. A file without it is truncated.
#[derive(Debug, Serialize)]
struct Trailer {
    /// Number of znodes in the file.
    znodes: usize,
}

/// Any line after the header, for parsing. Unknown fields are rejected, so that a misspelt field is not treated as
/// absent.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RawLine {
    path: Option<String>,
    data: Option<String>,
    data_base64: Option<String>,
    acl: Option<Vec<String>>,
    stat: Option<StatOutput>,
    znodes: Option<usize>,
}

fn line(sink: &mut impl Write, value: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *sink, value)?;
    sink.write_all(b"\n")
}

pub(super) fn begin(sink: &mut impl Write, top: &str, chroot: Option<String>) -> io::Result<()> {
    line(sink, &Header { ostler_export: VERSION, top: top.to_owned(), chroot })
}

pub(super) fn znode(sink: &mut impl Write, content: &Content, with_stat: bool) -> io::Result<()> {
    let acl = (content.acl != open_acl()).then(|| content.acl.iter().map(acl::typed).collect());
    let stat = content.stat.filter(|_| with_stat).map(StatOutput::from);
    line(sink, &Entry { path: content.path.clone(), data: JsonData::from(&content.data[..]), acl, stat })
}

pub(super) fn end(sink: &mut impl Write, znodes: usize) -> io::Result<()> {
    line(sink, &Trailer { znodes })
}

/// Reader for export files. Tolerates changes that editors make: a byte-order mark, UTF-16, other line endings and
/// whitespace. String values are not altered.
pub(super) struct Reader<R: Read> {
    text: DecodeReaderBytes<R, Vec<u8>>,
    /// The parser is several times faster on a slice than on a reader.
    buffer: Vec<u8>,
    /// The number of bytes in `buffer`, and of line ends in the file, that are parsed.
    parsed: usize,
    line_ends: usize,
    has_read_all: bool,
    /// Line number at which the last value read starts, from 1.
    pub(super) line: usize,
    /// Path of the exported subtree.
    pub(super) top: String,
    pub(super) chroot: Option<String>,
    znodes: usize,
}

impl<R: Read> Reader<R> {
    /// # Errors
    /// The header is missing or invalid.
    pub(super) fn new(file: R) -> Result<Reader<R>, String> {
        let mut reader = Reader {
            text: text_file::decode(file),
            buffer: Vec::new(),
            parsed: 0,
            line_ends: 0,
            has_read_all: false,
            line: 1,
            top: String::new(),
            chroot: None,
            znodes: 0,
        };
        let header: serde_json::Value = match reader.value(MAX_HEADER_BYTES) {
            Ok(header) => header.ok_or("the file is empty")?,
            Err(Unreadable::File(error)) => return Err(error.to_string()),
            Err(Unreadable::TooLong | Unreadable::Json(_)) => Default::default(),
        };
        match header.get("ostler_export").and_then(serde_json::Value::as_u64) {
            Some(1) => {
                let field = |name| header.get(name).and_then(serde_json::Value::as_str).map(str::to_owned);
                (reader.top, reader.chroot) = (field("top").unwrap_or_default(), field("chroot"));
                Ok(reader)
            }
            Some(version) => Err(format!("unsupported export format version {version}")),
            None => {
                Err("not an `ostler shell` export: expected it to start with {\"ostler_export\":1".to_owned())
            }
        }
    }

    /// Parses the next value, which may span lines. Returns `None` if nothing follows but white space.
    fn value<T: DeserializeOwned>(&mut self, max_bytes: u64) -> Result<Option<T>, Unreadable> {
        let mut skipped = 0;
        loop {
            let is_blank = |byte: &&u8| b" \t\r\n".contains(byte);
            let blank = self.buffer[self.parsed..].iter().take_while(is_blank).count();
            self.advance(blank);
            (skipped, self.line) = (skipped + blank, self.line_ends + 1);
            let rest = &self.buffer[self.parsed..];
            let mut values = Deserializer::from_slice(rest).into_iter();
            match values.next() {
                Some(Ok(value)) => {
                    self.advance(values.byte_offset());
                    return Ok(Some(value));
                }
                Some(Err(error)) if !error.is_eof() || self.has_read_all => {
                    self.line += error.line().saturating_sub(1);
                    return Err(Unreadable::Json(error));
                }
                None if self.has_read_all => return Ok(None),
                _ if (skipped + rest.len()) as u64 >= max_bytes => return Err(Unreadable::TooLong),
                // Doubling keeps the time for a long value linear.
                _ => self.read(rest.len().max(READ_BYTES)).map_err(Unreadable::File)?,
            }
        }
    }

    fn advance(&mut self, bytes: usize) {
        self.line_ends += self.buffer[self.parsed..][..bytes].iter().filter(|&&byte| byte == b'\n').count();
        self.parsed += bytes;
    }

    fn read(&mut self, bytes: usize) -> io::Result<()> {
        self.buffer.drain(..std::mem::take(&mut self.parsed));
        self.has_read_all = self.text.by_ref().take(bytes as u64).read_to_end(&mut self.buffer)? < bytes;
        Ok(())
    }

    /// The next znode, or `None` after the last.
    ///
    /// # Errors
    /// The line is invalid, or the file is truncated.
    pub(super) fn next(&mut self) -> Result<Option<Content>, String> {
        let line = self.value(MAX_LINE_BYTES).map_err(Unreadable::explain)?;
        match line.ok_or("unexpected end of file: the export is truncated")? {
            RawLine { path: Some(path), znodes: None, data, data_base64, acl, stat } => {
                ZnodePath::parse(&path).map_err(|error| format!("{path:?}: {error}"))?;
                let acl = match acl {
                    None => open_acl(),
                    Some(entries) if entries.is_empty() => return Err(format!("{path}: acl has no entries")),
                    Some(entries) => entries.iter().map(|text| acl::entry(text)).collect::<Result<_, _>>()?,
                };
                if let Some(entry) = acl::masked(&acl) {
                    return Err(format!(
                        "{path}: the ACL {entry} lacks its password hash: put the hash in place of x, or export as the super user"
                    ));
                }
                self.znodes += 1;
                Ok(Some(Content {
                    path,
                    data: data::bytes(data, data_base64)?,
                    acl,
                    stat: stat.map(Into::into),
                }))
            }
            RawLine { path: None, znodes: Some(znodes), .. } => {
                let is_at_end = match self.value::<IgnoredAny>(MAX_LINE_BYTES) {
                    Err(Unreadable::File(error)) => return Err(error.to_string()),
                    rest => matches!(rest, Ok(None)),
                };
                match (znodes == self.znodes, is_at_end) {
                    (true, true) => Ok(None),
                    (true, false) => Err("unexpected data after the last line of the export".to_owned()),
                    (false, _) => Err(format!(
                        "expected {znodes} znodes, found {}: the file is incomplete or was edited; if the edit \
                     is intentional, correct the count",
                        self.znodes
                    )),
                }
            }
            _ => Err("expected a znode with its \"path\", or the number of all \"znodes\"".to_owned()),
        }
    }
}

enum Unreadable {
    File(io::Error),
    TooLong,
    Json(serde_json::Error),
}

impl Unreadable {
    /// Returns the message without the parser's position, which is reported through [`Reader::line`].
    fn explain(self) -> String {
        let text = match self {
            Unreadable::File(error) => return error.to_string(),
            Unreadable::TooLong => return text_file::too_long("the znode", MAX_LINE_BYTES).to_string(),
            Unreadable::Json(error) => error.to_string(),
        };
        let text = text.split(" at line ").next().unwrap_or_default();
        match text.contains("unicode") {
            true => format!("{text}: the file must be saved as UTF-8"),
            false => text.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A version 1 export. It must stay readable.
    const GOLDEN: &str = r#"{"ostler_export":1,"top":"/app"}
{"path":"/","data":""}
{"path":"/a","data":"text \"x\"","acl":["world:anyone:r","digest:u:h=:cdrwa"]}
{"path":"/a/b","data_base64":"/wA="}
{"znodes":3}
"#;

    /// The same with a Stat.
    const WITH_STAT: &str = r#"{"ostler_export":1,"top":"/"}
{"path":"/","data":"","stat":{"czxid":"0x1","ctime_ms":2,"mzxid":"0x3","mtime_ms":4,"pzxid":"0x5","cversion":6,"version":7,"aversion":8,"ephemeral_owner":null,"data_length":0,"num_children":9}}
{"znodes":1}
"#;

    fn read(text: &str) -> Result<Vec<Content>, String> {
        read_bytes(text.as_bytes())
    }

    fn read_bytes(bytes: &[u8]) -> Result<Vec<Content>, String> {
        let mut reader = Reader::new(bytes)?;
        let mut contents = Vec::new();
        loop {
            match reader.next() {
                Ok(Some(content)) => contents.push(content),
                Ok(None) => return Ok(contents),
                Err(error) => return Err(format!("{}: {error}", reader.line)),
            }
        }
    }

    #[test]
    fn export_round_trips() {
        assert_eq!(read(GOLDEN).unwrap()[2].data, b"\xff\x00");
        for (golden, top) in [(GOLDEN, "/app"), (WITH_STAT, "/")] {
            let contents = read(golden).unwrap();
            let mut written = Vec::new();
            begin(&mut written, top, None).unwrap();
            contents.iter().for_each(|content| znode(&mut written, content, true).unwrap());
            end(&mut written, contents.len()).unwrap();
            assert_eq!(String::from_utf8(written).unwrap(), golden);
        }
    }

    #[test]
    fn incomplete_file_is_rejected() {
        let without = |line: usize| {
            let lines = GOLDEN.lines().enumerate().filter(|(at, _)| *at != line);
            read(&lines.map(|(_, line)| format!("{line}\n")).collect::<String>())
        };
        for line in 0..GOLDEN.lines().count() {
            assert!(without(line).is_err(), "without line {line}");
        }
        assert!(read(&format!("{GOLDEN}{GOLDEN}")).unwrap_err().contains("after the last line"));
        assert!(read(&GOLDEN.replace("t\":1", "t\":2")).unwrap_err().contains("version 2"));
        for other in ["x", "[]", "{}", "# comment"] {
            assert!(read(other).unwrap_err().starts_with("not an `ostler shell` export"), "{other}");
        }
        assert_eq!(read("\n").unwrap_err(), "the file is empty");
        assert!(read(&GOLDEN.replace("/wA=", "?")).unwrap_err().starts_with("4: invalid base64"));
    }

    #[test]
    fn a_value_may_end_at_any_byte_of_the_buffer() {
        let (header, rest) = GOLDEN.split_once('\n').unwrap();
        for blank in READ_BYTES - GOLDEN.len()..READ_BYTES {
            assert_eq!(read(&format!("{header}{}{rest}", "\n".repeat(blank))), read(GOLDEN), "{blank}");
        }
        let long = format!("{header}\n{{\"path\":\"/\",\n\"data\":\"{}\"}}\n?", "é".repeat(3 * READ_BYTES));
        assert!(read(&long).unwrap_err().starts_with("4: expected value"));
    }

    #[test]
    fn an_endless_file_is_rejected() {
        for (start, byte) in [("", 0), ("", b' '), ("\"", b'x'), ("[1", b'1')] {
            let error = Reader::new(start.as_bytes().chain(io::repeat(byte))).err().unwrap();
            assert!(error.starts_with("not an `ostler shell` export"), "{error}");
        }
    }

    #[test]
    fn editor_encodings_are_accepted() {
        let whole = read(GOLDEN).unwrap();
        let utf16 = |text: &str| -> Vec<u8> {
            "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect()
        };
        for (how, bytes) in [
            ("byte-order mark", format!("\u{feff}{GOLDEN}").into_bytes()),
            ("UTF-16", utf16(GOLDEN)),
            ("blank lines", format!("\n{}\n  \n\n", GOLDEN.replace('\n', "\n\n")).into_bytes()),
            ("Windows", GOLDEN.replace('\n', "\r\n").into_bytes()),
            ("no last line end", GOLDEN.trim_end().into()),
            ("one value on many lines", GOLDEN.replace(',', ",\n  ").into_bytes()),
        ] {
            assert_eq!(read_bytes(&bytes).unwrap(), whole, "{how}");
        }
        let text = GOLDEN.replace("text", "t*xt");
        let latin1 = text.bytes().map(|byte| if byte == b'*' { 0xe9 } else { byte });
        let error = read_bytes(&latin1.collect::<Vec<_>>()).unwrap_err();
        assert!(error.starts_with("3: ") && error.ends_with("saved as UTF-8"), "{error}");
    }

    #[test]
    fn misspelt_field_is_rejected() {
        let with = |znode: &str| {
            read(&format!("{{\"ostler_export\":1,\"top\":\"/\"}}\n{znode}\n{{\"znodes\":1}}\n")).unwrap_err()
        };
        assert!(with(r#"{"path":"/","dta":"42"}"#).starts_with("2: unknown field `dta`, expected one of"));
        assert!(with(r#"{"path":"/"}"#).starts_with("2: neither data nor data_base64"));
        assert!(with(r#"{"path":"/","data":null}"#).starts_with("2: neither data nor data_base64"));
        assert!(with(r#"{"path":"/","data":42}"#).starts_with("2: invalid type"));
        assert!(with(r#"{"path":"/","data":"a","data":"b"}"#).starts_with("2: duplicate field"));
        assert!(with(r#"{"path":"a","data":""}"#).starts_with("2: \"a\""));
        assert!(with(r#"{"data":""}"#).starts_with("2: expected a znode"));
    }
}

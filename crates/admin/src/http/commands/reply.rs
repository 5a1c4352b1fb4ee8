//! Command responses, formatted like the output of ZooKeeper's JSON library (Jackson), because tools match on
//! `"command" : "ruok"`.

use std::cell::RefCell;
use std::io;

use hyper::StatusCode;
use serde::ser::{Error as _, SerializeMap};
use serde::{Serialize, Serializer};
use serde_json::ser::Formatter;

use crate::http::{Response, reply};

/// The command's own fields, followed by its name and error.
#[derive(Serialize)]
struct Reply<'a, T> {
    #[serde(flatten)]
    fields: T,
    command: &'a str,
    error: Option<&'a str>,
}

/// A map that is serialized in insertion order.
pub(super) struct Ordered<V>(pub(super) Vec<(String, V)>);

impl<V: Serialize> Serialize for Ordered<V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(key, value)| (key, value)))
    }
}

/// The fields of a command that returns no data.
#[derive(Serialize)]
pub(super) struct NoFields {}

pub(super) fn answer(command: &str, fields: impl Serialize) -> Response {
    write(StatusCode::OK, Reply { fields, command, error: None })
}

/// Formats an error response. As in ZooKeeper, most errors have status 200.
pub(super) fn refuse(status: StatusCode, command: &str, error: &str) -> Response {
    write(status, Reply { fields: NoFields {}, command, error: Some(error) })
}

/// Like [`refuse`], with a field that ZooKeeper lacks.
pub(super) fn refuse_with_remedy(status: StatusCode, command: &str, error: &str, remedy: &str) -> Response {
    write(status, Reply { fields: serde_json::json!({"remedy": remedy}), command, error: Some(error) })
}

/// Writes the body of an [`answer`] whose only field is a map, and takes the map's entries as they are written.
pub(super) fn write_map<K: Serialize, V: Serialize>(
    out: impl io::Write,
    command: &str,
    field: &str,
    entries: impl Iterator<Item = io::Result<(K, V)>>,
) -> io::Result<()> {
    // The serializer would keep only the text of an entry's error.
    let mut failure = None;
    let entries = entries.map(|entry| entry.map_err(|error| failure.insert(error).kind().into()));
    let fields = Ordered(vec![(field.to_owned(), Entries(RefCell::new(entries)))]);
    let written = serialize(out, Reply { fields, command, error: None });
    written.map_err(|error| failure.unwrap_or_else(|| error.into()))
}

struct Entries<I>(RefCell<I>);

impl<K: Serialize, V: Serialize, I: Iterator<Item = io::Result<(K, V)>>> Serialize for Entries<I> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for entry in &mut *self.0.borrow_mut() {
            let (key, value) = entry.map_err(S::Error::custom)?;
            map.serialize_entry(&key, &value)?;
        }
        map.end()
    }
}

fn write(status: StatusCode, reply_: impl Serialize) -> Response {
    let mut text = Vec::new();
    serialize(&mut text, reply_).expect("a reply always serializes into memory");
    reply(status, "application/json", text)
}

fn serialize(out: impl io::Write, reply: impl Serialize) -> serde_json::Result<()> {
    reply.serialize(&mut serde_json::Serializer::with_formatter(out, Jackson::default()))
}

/// Jackson's pretty printer: one field per line, spaces around colons, and arrays on one line.
#[derive(Default)]
struct Jackson {
    depth: usize,
    /// Whether the innermost object or array is non-empty.
    is_filled: bool,
}

impl Jackson {
    fn line<W: ?Sized + io::Write>(&self, writer: &mut W) -> io::Result<()> {
        writer.write_all(b"\n")?;
        (0..self.depth).try_for_each(|_| writer.write_all(b"  "))
    }
}

impl Formatter for Jackson {
    fn begin_object<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth += 1;
        self.is_filled = false;
        writer.write_all(b"{")
    }

    fn end_object<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth -= 1;
        if self.is_filled {
            self.line(writer)?;
        } else {
            writer.write_all(b" ")?;
        }
        self.is_filled = true;
        writer.write_all(b"}")
    }

    fn begin_object_key<W: ?Sized + io::Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        if !first {
            writer.write_all(b",")?;
        }
        self.is_filled = true;
        self.line(writer)
    }

    fn begin_object_value<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        writer.write_all(b" : ")
    }

    fn begin_array_value<W: ?Sized + io::Write>(&mut self, writer: &mut W, first: bool) -> io::Result<()> {
        writer.write_all(if first { b" " } else { b", " })
    }

    fn end_array<W: ?Sized + io::Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.is_filled = true;
        writer.write_all(b" ]")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use http_body_util::BodyExt;
    use serde_json::json;

    use super::*;

    async fn text(response: Response) -> String {
        let body = response.into_body().collect().await.unwrap().to_bytes();
        String::from_utf8(body.to_vec()).unwrap()
    }

    #[tokio::test]
    async fn a_map_that_is_written_entry_by_entry_looks_the_same() {
        for map in [BTreeMap::new(), BTreeMap::from([(-1, vec!["/a", "/b"]), (2, vec!["/c"])])] {
            let mut written = Vec::new();
            write_map(&mut written, "c", "f", map.iter().map(Ok)).unwrap();
            let whole = text(answer("c", Ordered(vec![("f".to_owned(), map)]))).await;
            assert_eq!(String::from_utf8(written).unwrap(), whole);
        }
    }

    #[tokio::test]
    async fn replies_look_as_in_zookeeper() {
        let ruok = text(answer("ruok", NoFields {})).await;
        assert_eq!(ruok, "{\n  \"command\" : \"ruok\",\n  \"error\" : null\n}");
        let fields = Ordered(vec![
            ("z".to_owned(), json!([])),
            ("b".to_owned(), json!([1, 2])),
            ("a".to_owned(), json!({"x": {}, "y": [{"k": 0.5}, {}]})),
        ]);
        assert_eq!(
            text(answer("c", fields)).await,
            "{\n  \"z\" : [ ],\n  \"b\" : [ 1, 2 ],\n  \"a\" : {\n    \"x\" : { },\n    \"y\" : [ {\n      \"k\" : 0.5\n    }, { } ]\n  },\n  \"command\" : \"c\",\n  \"error\" : null\n}"
        );
        let refused = refuse(StatusCode::UNAUTHORIZED, "snap", "who?");
        assert_eq!(refused.status(), 401);
        assert_eq!(text(refused).await, "{\n  \"command\" : \"snap\",\n  \"error\" : \"who?\"\n}");
    }
}

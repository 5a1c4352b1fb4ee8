//! `get`.

use std::io;

use clap::Args;
use serde::Serialize;

use super::old_forms::TrailingWatch;
use crate::shell::data::{JsonData, encode_base64};
use crate::shell::failure::{At, Result};
use crate::shell::output::{Report, Text};
use crate::shell::session::Session;
use crate::shell::stat::StatOutput;

/// Print the data of a znode
#[derive(Args, Debug)]
pub(crate) struct Get {
    /// Print its stat too
    #[arg(short)]
    stat: bool,
    /// Watch for a change
    #[arg(short)]
    watch: bool,
    /// Print the data in base64
    #[arg(short, conflicts_with = "hex")]
    base64: bool,
    /// Print the data as a hex dump
    #[arg(short = 'x')]
    hex: bool,
    path: String,
    #[command(flatten)]
    trailing: TrailingWatch,
}

#[derive(Serialize)]
struct GetOutput<'a> {
    path: &'a str,
    #[serde(flatten)]
    json: JsonData,
    #[serde(skip_serializing_if = "Option::is_none")]
    stat: Option<StatOutput>,
    #[serde(skip)]
    data: Vec<u8>,
}

impl Get {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let (client, path) = (session.client()?, self.path.as_str());
        let (data, stat) = if self.watch || self.trailing.is_given() {
            let (data, stat, watch) = client.get_data_and_watch(path).await.at(path)?;
            session.events.on_data(path, watch);
            (data, stat)
        } else {
            client.get_data(path).await.at(path)?
        };
        let json = JsonData::from(&data[..]);
        let data = match (self.base64, self.hex) {
            (true, _) => encode_base64(&data).into_bytes(),
            (_, true) => hex_dump(&data).into_bytes(),
            _ => data,
        };
        let stat = self.stat.then_some(stat.into());
        Ok(session.out.show(&GetOutput { path, json, stat, data })?)
    }
}

impl Report for GetOutput<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        out.data(&self.data)?;
        self.stat.map_or(Ok(()), |stat| stat.text(out))
    }
}

/// Formats a hex dump as zkCli does, without a trailing newline.
fn hex_dump(data: &[u8]) -> String {
    const RULE: &str = "+--------+-------------------------------------------------+----------------+";
    if data.is_empty() {
        return String::new();
    }
    let mut table = format!(
        "         +-------------------------------------------------+\n         \
         |  0  1  2  3  4  5  6  7  8  9  a  b  c  d  e  f |\n{RULE}"
    );
    for (row, bytes) in data.chunks(16).enumerate() {
        let numbers: String = bytes.iter().map(|byte| format!(" {byte:02x}")).collect();
        let is_shown = |byte: &u8| (0x20..0x7f).contains(byte);
        let characters: String =
            bytes.iter().map(|byte| if is_shown(byte) { char::from(*byte) } else { '.' }).collect();
        table += &format!("\n|{:08x}|{numbers:<48} |{characters:<16}|", row * 16);
    }
    table + "\n" + RULE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_sixteen_bytes_in_a_row() {
        let dump = hex_dump(b"one\x00two, three and\xff");
        let rows: Vec<_> = dump.lines().skip(3).collect();
        assert_eq!(rows[0], "|00000000| 6f 6e 65 00 74 77 6f 2c 20 74 68 72 65 65 20 61 |one.two, three a|");
        assert_eq!(rows[1], "|00000010| 6e 64 ff                                        |nd.             |");
        assert_eq!(hex_dump(b""), "");
    }
}

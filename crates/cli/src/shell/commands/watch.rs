//! `watch`.

use std::io::{self, Write};

use clap::Args;
use ostler_client::{AddWatchMode, Client, Error, ErrorCode, EventType, Watched, WatchedEvent};
use serde::Serialize;

use crate::shell::data::JsonData;
use crate::shell::failure::{At, Failure, Result};
use crate::shell::output::{BAD, GOOD, ODD, Report, Text};
use crate::shell::session::Session;
use crate::shell::stat::Hex;

/// Stream changes to a subtree until Ctrl-C
#[derive(Args, Debug)]
pub(crate) struct Watch {
    /// Also print the znode's current data for each event
    #[arg(short, long)]
    data: bool,
    /// Stop after this many events
    #[arg(short = 'n', long, value_name = "EVENTS")]
    count: Option<usize>,
    #[arg(default_value = "/")]
    path: String,
}

#[derive(Serialize)]
struct Event {
    event: &'static str,
    path: String,
    zxid: Option<Hex>,
    #[serde(flatten)]
    json: Option<JsonData>,
    #[serde(skip)]
    data: Option<Vec<u8>>,
}

impl Watch {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let client = session.client()?;
        let mut events =
            client.add_watch(&self.path, AddWatchMode::PersistentRecursive).await.at(&self.path)?;
        let mut seen = 0;
        while self.count.is_none_or(|count| seen < count) {
            match events.next().await {
                Some(Watched::Event(event)) => {
                    seen += 1;
                    let event = self.describe(&client, event).await?;
                    session.out.show(&event)?;
                }
                Some(Watched::Missed) => {
                    eprintln!("connection lost: events during the outage were missed");
                }
                None => {
                    let why = events.ended().map_or_else(String::new, ToString::to_string);
                    return Err(Failure::Message(why));
                }
            }
            session.out.flush()?;
        }
        Ok(())
    }

    async fn describe(&self, client: &Client, event: WatchedEvent) -> Result<Event> {
        let name = match event.kind {
            EventType::NodeCreated => "created",
            EventType::NodeDeleted => "deleted",
            EventType::NodeDataChanged => "changed",
            EventType::NodeChildrenChanged => "children",
        };
        let has_data = self.data && event.kind != EventType::NodeDeleted;
        let data = match has_data.then(|| client.get_data(&event.path)) {
            None => None,
            Some(data) => match data.await {
                // Deleted concurrently; the next event reports it.
                Err(Error::Server { code: ErrorCode::NoNode, .. }) => None,
                data => Some(data.at(&event.path)?.0),
            },
        };
        let json = data.as_deref().map(JsonData::from);
        Ok(Event { event: name, zxid: event.zxid.map(|zxid| Hex(zxid.0)), path: event.path, json, data })
    }
}

impl Report for Event {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        let style = match self.event {
            "created" => GOOD,
            "deleted" => BAD,
            _ => ODD,
        };
        out.paint(style, self.event)?;
        writeln!(out, " {}", self.path)?;
        self.data.as_ref().map_or(Ok(()), |data| out.data(data))
    }
}

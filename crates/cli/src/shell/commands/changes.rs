//! `changes`.

use std::io::{self, Write};

use clap::Args;
use ostler_client::{
    AuthId, Author, ChangeKind, ChangeScope, HistoryError, RecentChanges, Transaction, ZnodeChange, Zxid,
};
use ostler_types::text::OneLine;
use serde::Serialize;

use crate::shell::failure::{At, Failure, Result};
use crate::shell::output::{BAD, FAINT, GOOD, ODD, PATH, Report, Text};
use crate::shell::session::Session;
use crate::shell::stat::Hex;
use crate::times::Timestamp;

/// Number of changes that are shown without `--since`, `--follow` and `--count`.
const RECENT: usize = 20;

/// Show who changed or deleted a znode, and when
///
/// Lists changes from the server's change history, oldest first, with times in UTC. The znode need not exist any more. A
/// change is omitted unless the znode's ACL at that time allows you to read.
#[derive(Args, Debug)]
pub(crate) struct Changes {
    /// Include all znodes below the path
    #[arg(short = 'R', long)]
    recursive: bool,
    /// Show all changes after this zxid, such as 0x100000007. Fails if the history does not reach back that far
    #[arg(long, value_name = "ZXID", value_parser = parse_zxid)]
    since: Option<Zxid>,
    /// Wait for further changes until Ctrl-C. Starts now, unless --since is given
    #[arg(short, long)]
    follow: bool,
    /// Show the newest CHANGES [default: 20]. With --since or --follow, stop after the transaction that reaches this number
    #[arg(short = 'n', long, value_name = "CHANGES", value_parser = clap::value_parser!(u32).range(1..))]
    count: Option<u32>,
    /// The znode. Without it, the changes of all znodes are shown
    path: Option<String>,
}

fn parse_zxid(text: &str) -> Result<Zxid, &'static str> {
    let number =
        text.strip_prefix("0x").map_or_else(|| text.parse(), |digits| i64::from_str_radix(digits, 16));
    number.ok().filter(|&number| number >= 0).map(Zxid).ok_or("expected a zxid such as 0x100000007")
}

impl Changes {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let client = session.client()?;
        let path = self.path.as_deref().unwrap_or("/");
        let scope =
            if self.recursive || self.path.is_none() { ChangeScope::Subtree } else { ChangeScope::Znode };
        let count = self.count.map(|count| count as usize);
        let failed = |error| failure(error, path);
        let since = match self.since {
            Some(since) => since,
            None if self.follow => client.recent_changes(path, scope, 0).await.map_err(failed)?.last_zxid,
            None => {
                let recent =
                    client.recent_changes(path, scope, count.unwrap_or(RECENT)).await.map_err(failed)?;
                return show_recent(session, &recent);
            }
        };
        let mut changes = match self.follow {
            true => client.follow_changes(path, scope, since),
            false => client.changes_since(path, scope, since),
        };
        let mut seen = 0;
        while count.is_none_or(|count| seen < count)
            && let Some(transaction) = changes.next().await
        {
            let transaction = transaction.map_err(failed)?;
            seen += transaction.changes.len();
            for change in &transaction.changes {
                session.out.show(&Row::new(&transaction, change))?;
            }
            session.out.flush()?;
        }
        Ok(())
    }
}

fn show_recent(session: &mut Session, recent: &RecentChanges) -> Result<()> {
    for transaction in recent.transactions.iter().rev() {
        for change in transaction.changes.iter().rev() {
            session.out.show(&Row::new(transaction, change))?;
        }
    }
    session.out.flush()?;
    let RecentChanges { floor, oldest_ms, has_more, .. } = *recent;
    if session.out.format.json {
        eprintln!(
            "{}",
            serde_json::json!({ "floor": Hex(floor.0), "oldest_ms": oldest_ms, "has_more": has_more })
        );
        return Ok(());
    }
    let result = match (recent.transactions.is_empty(), has_more) {
        (true, _) => "No changes that you may read",
        (false, true) => "Use -n to look for older changes",
        (false, false) => "No older changes that you may read",
    };
    let time = oldest_ms.map_or_else(String::new, |ms| format!(", at {:#} UTC", Timestamp(ms)));
    eprintln!("{result}. This server's history starts after zxid {floor}{time}.");
    Ok(())
}

fn failure(error: HistoryError, path: &str) -> Failure {
    match error {
        HistoryError::Request(error) => Err::<(), _>(error).at(path).expect_err("the result is an error"),
        HistoryError::Gap { .. } => Failure::Message(format!(
            "{error}. Another server may reach back further; ostler.changeHistorySize sets the size of the history"
        )),
        _ => Failure::Message(error.to_string()),
    }
}

#[derive(Serialize)]
struct Row<'t> {
    zxid: Hex,
    time_ms: i64,
    kind: &'static str,
    path: &'t str,
    author: Cause<'t>,
    #[serde(skip)]
    change: ChangeKind,
}

#[derive(Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
enum Cause<'t> {
    Client { session: Hex, identities: Vec<Identity<'t>> },
    SessionEnd { session: Hex, cause: &'t str },
    Ensemble,
    Unknown,
}

#[derive(Serialize)]
struct Identity<'t> {
    scheme: &'t str,
    id: &'t str,
}

impl<'t> Row<'t> {
    fn new(transaction: &'t Transaction, ZnodeChange { kind, path, .. }: &'t ZnodeChange) -> Row<'t> {
        let author = match &transaction.author {
            Author::Client { session, identities } => {
                let identities = identities.iter().map(|AuthId { scheme, id }| Identity { scheme, id });
                Cause::Client { session: Hex(session.0), identities: identities.collect() }
            }
            Author::SessionEnd { session, cause } => Cause::SessionEnd { session: Hex(session.0), cause },
            Author::Ensemble => Cause::Ensemble,
            _ => Cause::Unknown,
        };
        let (zxid, time_ms) = (Hex(transaction.zxid.0), transaction.time_ms);
        Row { zxid, time_ms, kind: kind.name(), path, author, change: *kind }
    }
}

/// Quotes text that a client has chosen if it could imitate the rest of a line.
fn word(text: &str) -> String {
    let is_plain = |c: char| !c.is_whitespace() && !matches!(c, '"' | ',' | '(' | ')');
    if text.chars().all(is_plain) { text.to_owned() } else { format!("{text:?}") }
}

impl Report for Row<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        let style = match self.change {
            ChangeKind::Created => GOOD,
            ChangeKind::Deleted => BAD,
            _ => ODD,
        };
        out.paint(FAINT, format_args!("{} {:#x} ", Timestamp(self.time_ms), self.zxid.0))?;
        out.paint(style, format_args!("{:<13}", self.kind.replace('_', " ")))?;
        out.paint(PATH, word(self.path))?;
        match &self.author {
            Cause::Client { session, identities } => {
                let name = |Identity { scheme, id }: &Identity<'_>| match id.is_empty() {
                    true => word(scheme),
                    false => format!("{scheme}:{}", word(id)),
                };
                let names: Vec<_> = identities.iter().map(name).collect();
                write!(out, " by session {:#x}", session.0)?;
                if names.is_empty() {
                    writeln!(out)
                } else {
                    writeln!(out, " ({})", OneLine(names.join(", ")))
                }
            }
            Cause::SessionEnd { session, cause } => {
                writeln!(out, " by the end of session {:#x} ({})", session.0, OneLine(cause))
            }
            Cause::Ensemble => writeln!(out, " by the ensemble"),
            Cause::Unknown => writeln!(out),
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_client::SessionId;

    use super::*;
    use crate::shell::output::OutputFormat;

    #[test]
    fn names_cannot_imitate_other_identities_or_control_the_terminal() {
        let names = ["anna", "x, sasl:root", "\u{1b}[2J", "a\nb"];
        let identities = names.map(|name| AuthId::new("digest", name)).into();
        let author = Author::Client { session: SessionId(7), identities };
        let transaction = Transaction::new(
            Zxid(255),
            1_500,
            author,
            vec![ZnodeChange::new(ChangeKind::Deleted, "/a by b")],
        );
        assert_eq!(
            OutputFormat::default().render(&Row::new(&transaction, &transaction.changes[0])),
            "1970-01-01 00:00:01.500 0xff deleted      \"/a by b\" by session 0x7 \
             (digest:anna, digest:\"x, sasl:root\", digest:\\u{1b}[2J, digest:\"a\\nb\")\n"
        );
    }
}

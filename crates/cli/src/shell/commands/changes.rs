//! `changes`.

use std::io::{self, IsTerminal, Write};

use clap::Args;
use clap::builder::styling::Style;
use ostler_client::{
    AuthId, Author, ChangeKind, ChangeScope, ConnectString, HistoryError, RecentChanges, Transaction,
    ZnodeChange, Zxid,
};
use ostler_types::text::OneLine;
use ostler_types::{ErrorCode, ZnodePath};
use ostler_wire::changes::DELETION_PREFIX;
use serde::Serialize;

use crate::access;
use crate::deletion::{self, Answer, Identity, word};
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
/// change is omitted unless the ACLs at that time allow you to read the znode and to list its name. On a terminal, if the znode is
/// missing and you are an administrator, the server also searches its log and backups for the deletion, as with --deleted.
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
    /// Show only the last deletion, even if the znode exists again. Searches the log and the backups, and needs an administrator
    #[arg(long, requires = "path", conflicts_with_all = ["recursive", "since", "follow", "count"])]
    deleted: bool,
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
        if self.deleted {
            let answer = search(session, path).await?;
            return show_deletion(session, path, &answer, None);
        }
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
                show_recent(session, &recent)?;
                if session.out.format.json || !matches!(client.exists(path).await, Ok(None)) {
                    return Ok(());
                }
                // A search can take minutes, so scripts must ask for it.
                if !(session.out.format.is_terminal && io::stdin().is_terminal()) {
                    eprintln!(
                        "The znode does not exist. `changes --deleted PATH` searches the log and the backups for its deletion."
                    );
                    return Ok(());
                }
                let is_deletion =
                    |change: &ZnodeChange| change.kind == ChangeKind::Deleted && change.path == path;
                let listed = recent.transactions.iter().find(|it| it.changes.iter().any(is_deletion));
                return match search(session, path).await {
                    Ok(answer) => show_deletion(session, path, &answer, listed.map(|it| it.zxid)),
                    Err(Failure::Message(why)) if listed.is_none() => {
                        eprintln!("The log was not searched for a deletion: {}.", OneLine(why));
                        Ok(())
                    }
                    Err(_) => Ok(()),
                };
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
    let is_hidden =
        |it: &Transaction| matches!(&it.author, Author::Client { identities, .. } if identities.is_empty());
    if recent.transactions.iter().any(is_hidden) {
        eprintln!("Only administrators see the names and addresses of authors.");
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

/// Runs the search on a connection of its own, which has no chroot and stays with one server.
async fn search(session: &Session, path: &str) -> Result<Answer> {
    if path == "/" || ZnodePath::parse(path).is_err() {
        return Err(Failure::Message(format!("{path} is not the path of a znode that can be deleted")));
    }
    let ConnectString { servers, .. } = session.servers.parse()?;
    let mut problem = String::new();
    for server in servers {
        let client = match session.access().open(&server.to_string()).await {
            Ok(client) => client,
            Err(error) => {
                problem = format!("{server}: {error}");
                continue;
            }
        };
        let answer = deletion::search(&client, DELETION_PREFIX, &session.path_there(path)).await;
        access::close(&client).await;
        problem = match answer.map_err(|error| (error.code(), error)) {
            Ok(answer) if answer.state == "failed" => {
                return Err(Failure::Message(answer.notes.join(" ").trim_end_matches('.').to_owned()));
            }
            Ok(answer) => return Ok(answer),
            Err((Some(ErrorCode::NoAuth), _)) => {
                let message = "only the super user and the users in ostler.admins may search for a deletion";
                return Err(Failure::Message(message.to_owned()));
            }
            Err((Some(ErrorCode::NoNode), _)) => {
                format!("{server} cannot search its log before release 0.4.0")
            }
            Err((_, error)) => format!("{server}: {error}"),
        };
    }
    Err(Failure::Message(problem))
}

/// `listed` is a deletion that has been shown already.
fn show_deletion(session: &mut Session, path: &str, answer: &Answer, listed: Option<Zxid>) -> Result<()> {
    let is_new = |it: &&deletion::Deletion| listed.is_none_or(|zxid| zxid.to_string() != it.zxid);
    let deleted = answer.deletion.iter().filter(is_new).map(|it| Row {
        zxid: it.zxid.clone(),
        time_ms: it.time_ms,
        kind: "deleted",
        path,
        author: it.author.clone(),
        style: BAD,
    });
    let requested = answer.requests.iter().map(|it| {
        let (zxid, path) = ("(outcome unknown)".to_owned(), session.path_here(&it.path));
        Row { zxid, time_ms: it.time_ms, kind: "delete sent", path, author: it.author.clone(), style: ODD }
    });
    let found = Found { json: &answer.json, rows: deleted.chain(requested).collect() };
    session.out.show(&found)?;
    session.out.flush()?;
    if !session.out.format.json {
        answer.notes.iter().for_each(|note| eprintln!("{}", OneLine(note)));
        if let Some(command) = &answer.restore_command {
            crate::terminal::print_error_unwrapped(&format!("  {}\n", OneLine(command)));
        }
    }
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
    zxid: String,
    time_ms: i64,
    kind: &'static str,
    path: &'t str,
    author: deletion::Author,
    #[serde(skip)]
    style: Style,
}

impl<'t> Row<'t> {
    fn new(transaction: &'t Transaction, ZnodeChange { kind, path, .. }: &'t ZnodeChange) -> Row<'t> {
        let author = match transaction.author.clone() {
            Author::Client { session, identities } => {
                let identities = identities.into_iter().map(|AuthId { scheme, id }| Identity { scheme, id });
                deletion::Author::Client {
                    session: format!("{:#x}", session.0),
                    identities: identities.collect(),
                }
            }
            Author::SessionEnd { session, cause } => {
                deletion::Author::SessionEnd { session: format!("{:#x}", session.0), cause }
            }
            Author::Ensemble => deletion::Author::Ensemble,
            _ => deletion::Author::Unknown,
        };
        let style = match kind {
            ChangeKind::Created => GOOD,
            ChangeKind::Deleted => BAD,
            _ => ODD,
        };
        let (zxid, time_ms) = (format!("{:#x}", transaction.zxid.0), transaction.time_ms);
        Row { zxid, time_ms, kind: kind.name(), path, author, style }
    }
}

impl Report for Row<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        out.paint(FAINT, format_args!("{} {} ", Timestamp(self.time_ms), self.zxid))?;
        out.paint(self.style, format_args!("{:<13}", self.kind.replace('_', " ")))?;
        out.paint(PATH, word(self.path))?;
        writeln!(out, "{}", self.author)
    }
}

/// The result of a search, without its notes.
#[derive(Serialize)]
#[serde(transparent)]
struct Found<'f> {
    json: &'f serde_json::Value,
    #[serde(skip)]
    rows: Vec<Row<'f>>,
}

impl Report for Found<'_> {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        self.rows.iter().try_for_each(|row| row.text(out))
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

//! `ostler top`: polls the servers and shows rates computed from consecutive samples.

use std::collections::HashMap;
use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use crossterm::terminal::{
    self, Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen,
};
use crossterm::{cursor, execute, queue};
use ostler_types::text::escape_lines;
use serde::Serialize;

use super::health;
use super::load::{Report, Source};
use super::members::{self, Member};
use super::paths::{self, PathStats};
use super::problems::{self, Detail};
use super::stats::{Connection, ServerStats};
use super::table::{self, Rate, Table};
use super::{Result, ServerStatus, TopArgs, ask};
use crate::access::Access;
use crate::access::endpoint::EndpointError;
use crate::four_letter;
use crate::page::Page;

/// Number of connections listed.
const BUSIEST: usize = 10;

const MORE: &str = "For causes and remedies, run `ostler members --verbose`.";
/// Columns to drop on a narrow terminal, least important first.
const SPARE: [&str; 8] = ["VERSION", "ZNODES", "ZXID", "MAX MS", "WAITING", "OUT/S", "LAG", "CLIENTS"];

/// One sample of all servers.
struct Sample {
    at: Instant,
    answers: Vec<ServerStatus>,
    /// Connections and paths, per server.
    details: Vec<Details>,
}

#[derive(Default)]
struct Details {
    connections: Vec<Connection>,
    /// Reported by Ostler only.
    paths: Vec<PathStats>,
    /// Four-letter words that are not whitelisted on this server.
    refused: Vec<&'static str>,
}

/// A line of JSON.
#[derive(Serialize)]
struct JsonLine<'a> {
    #[serde(flatten)]
    answer: &'a ServerStatus,
    #[serde(flatten)]
    rate: Option<Rate>,
    busiest_connections: Vec<&'a ConnectionRate<'a>>,
    /// The busiest first.
    paths: &'a [PathStats],
    /// The load of the whole ensemble, in the first line of each sample.
    #[serde(skip_serializing_if = "Option::is_none")]
    load: Option<&'a Report>,
    #[serde(skip_serializing_if = "Option::is_none")]
    load_error: Option<&'a String>,
}

/// A connection and its request rate.
#[derive(Serialize)]
struct ConnectionRate<'a> {
    #[serde(flatten)]
    connection: &'a Connection,
    #[serde(skip)]
    server: &'a Member,
    received_per_s: f64,
}

pub(super) async fn run(args: &TopArgs) -> Result<()> {
    let mut source = Source::find(args).await?;
    let shown =
        if args.load { show_load(args, &mut source).await } else { show_all(args, &mut source).await };
    source.close().await;
    shown
}

async fn show_load(args: &TopArgs, source: &mut Source<'_>) -> Result<()> {
    let mut first = Some(source.fetch().await?);
    refresh(args, args.count.or((!is_full_screen(args)).then_some(1)), async || {
        let report = match first.take() {
            Some(first) => Ok(first),
            None => fetch(source).await?,
        };
        Ok(match report {
            Ok(report) if args.status.json => json_line(&report)?,
            Err(error) if args.status.json => json_line(&serde_json::json!({ "load_error": error }))?,
            report => load_text(&report, true),
        })
    })
    .await
}

async fn show_all(args: &TopArgs, source: &mut Source<'_>) -> Result<()> {
    let time_limit = args.status.time_limit();
    let (connect, access) = source.target.words(time_limit).await?;
    let (members, are_all) = members::of(&access, &connect, time_limit).await;
    let mut before = None;
    refresh(args, args.count, async || {
        let now = sample(&access, &members, time_limit).await;
        let has_ostler =
            now.answers.iter().filter_map(|answer| answer.state.stats()).any(ServerStats::is_ostler);
        let load = if has_ostler || !args.http.is_empty() { Some(fetch(source).await?) } else { None };
        let rates = rates(before.as_ref(), &now);
        let busiest = busiest(before.as_ref(), &now);
        let text = match args.status.json {
            true => json(&now, &rates, &busiest, load.as_ref())?,
            false => {
                let page = Page::of_stdout();
                let servers = table::servers(&now.answers, &rates).fit(page.width, &SPARE);
                let parts = [
                    servers.lines(page).join("\n") + "\n",
                    match is_full_screen(args) {
                        true => {
                            problems::text(&now.answers, health::scope(are_all), Detail::Brief(MORE), page)
                        }
                        false => String::new(),
                    },
                    load.map(|load| load_text(&load, false)).unwrap_or_default(),
                    clients(&busiest, page),
                    paths::tables(now.details.iter().flat_map(|details| &details.paths), page),
                    page.prose(&refused(&now.details)),
                ];
                parts.into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("\n")
            }
        };
        before = Some(now);
        Ok(text)
    })
    .await
}

/// Returns the load, or the reason why it is missing. Refused credentials are fatal, because servers throttle failed logins.
async fn fetch(source: &mut Source<'_>) -> Result<Result<Report, String>> {
    match source.fetch().await {
        Err(error @ EndpointError::Denied(_)) => Err(error.into()),
        report => Ok(report.map_err(|error| error.to_string())),
    }
}

fn load_text(report: &Result<Report, String>, is_full: bool) -> String {
    match report {
        Ok(report) => report.text(is_full, Page::of_stdout()),
        Err(error) => Page::of_stdout().prose(&escape_lines(error)) + "\n",
    }
}

fn is_full_screen(args: &TopArgs) -> bool {
    io::stdout().is_terminal() && !args.status.json
}

/// Shows the result of `render` at every interval, until the user quits or `count` is reached.
async fn refresh(
    args: &TopArgs,
    count: Option<u64>,
    mut render: impl AsyncFnMut() -> Result<String>,
) -> Result<()> {
    let interval = args.interval;
    let mut screen = is_full_screen(args).then(Screen::enter).transpose()?;
    let mut samples = 0;
    loop {
        let text = render().await?;
        samples += 1;
        let is_last = count.is_some_and(|count| samples >= count);
        match &mut screen {
            Some(screen) => {
                screen.draw(&text)?;
                if is_last || screen.wait_for_quit(interval)? {
                    return Ok(());
                }
            }
            None => {
                crate::terminal::print_styled(&text)?;
                if is_last {
                    return Ok(());
                }
                tokio::time::sleep(interval).await;
            }
        }
    }
}

async fn sample(access: &Access, members: &[Member], time_limit: Duration) -> Sample {
    let at = Instant::now();
    let answers = ask(access, members, time_limit).await;
    let mut details = Vec::with_capacity(members.len());
    for answer in &answers {
        // Skip further queries if `srvr` failed.
        details.push(match answer.state.stats() {
            Some(stats) => Details::of(access, &answer.member, stats.is_ostler(), time_limit).await,
            None => Details::default(),
        });
    }
    Sample { at, answers, details }
}

impl Details {
    async fn of(access: &Access, member: &Member, is_ostler: bool, time_limit: Duration) -> Details {
        let mut refused = Vec::new();
        let address = member.address.to_string();
        let mut ask = async |word: &'static str| {
            let bytes = word.as_bytes().first_chunk().expect("four letters");
            let answer = four_letter::ask(access, &address, bytes, time_limit).await.unwrap_or_default();
            if answer.contains(four_letter::NOT_ALLOWED) {
                refused.push(word);
            }
            answer
        };
        let connections = ask("cons").await.lines().filter_map(Connection::read).collect();
        let paths = if is_ostler { ask("path").await } else { String::new() };
        let paths = paths.lines().filter_map(PathStats::read).collect();
        Details { connections, paths, refused }
    }
}

/// Returns each server's packet rates since the previous sample. `None` if its counters were reset.
fn rates(before: Option<&Sample>, now: &Sample) -> Vec<Option<Rate>> {
    let rate = |(at, answer): (usize, &ServerStatus)| {
        let before = before?;
        let seconds = now.at.duration_since(before.at).as_secs_f64();
        let (old, new): (&ServerStats, &ServerStats) =
            (before.answers[at].state.stats()?, answer.state.stats()?);
        let per_second = |old: u64, new: u64| Some(new.checked_sub(old)? as f64 / seconds);
        Some(Rate {
            received: per_second(old.received, new.received)?,
            sent: per_second(old.sent, new.sent)?,
        })
    };
    now.answers.iter().enumerate().map(rate).collect()
}

fn busiest<'a>(before: Option<&Sample>, now: &'a Sample) -> Vec<ConnectionRate<'a>> {
    let Some(before) = before else { return Vec::new() };
    let seconds = now.at.duration_since(before.at).as_secs_f64();
    let mut busy = Vec::new();
    for (at, Details { connections, .. }) in now.details.iter().enumerate() {
        let old: HashMap<&str, u64> = before.details[at]
            .connections
            .iter()
            .map(|connection| (&*connection.address, connection.received))
            .collect();
        // Connections without a session are four-letter word queries, such as ours.
        let with_session = connections.iter().filter(|connection| connection.session.is_some());
        busy.extend(with_session.map(|connection| {
            // For a new connection, all requests fall into this interval.
            let old = old.get(&*connection.address).copied().unwrap_or(0);
            let received_per_s = connection.received.saturating_sub(old) as f64 / seconds;
            ConnectionRate { connection, server: &now.answers[at].member, received_per_s }
        }));
    }
    busy.sort_by(|a, b| b.received_per_s.total_cmp(&a.received_per_s));
    busy
}

fn clients(busiest: &[ConnectionRate<'_>], page: Page) -> String {
    if busiest.is_empty() {
        return String::new();
    }
    let mut table = Table::new(&["CLIENT", "SESSION", "SERVER", "LAST", "IN/S", "WAITING"], 4);
    for ConnectionRate { connection, server, received_per_s } in busiest.iter().take(BUSIEST) {
        table.row(vec![
            connection.address.clone(),
            connection.session.clone().unwrap_or_else(|| "-".to_owned()),
            server.address.to_string(),
            connection.last_operation.clone(),
            format!("{received_per_s:.0}"),
            connection.queued.to_string(),
        ]);
    }
    table.fit(page.width, &["SERVER", "WAITING", "LAST"]).lines(page).join("\n") + "\n"
}

/// Returns a hint about four-letter words that are not whitelisted.
fn refused(details: &[Details]) -> String {
    let mut words: Vec<_> = details.iter().flat_map(|details| details.refused.iter().copied()).collect();
    words.sort_unstable();
    words.dedup();
    match words.is_empty() {
        true => String::new(),
        false => format!(
            "For more detail, add {} to 4lw.commands.whitelist in the servers' configuration.\n",
            words.join(", ")
        ),
    }
}

fn json(
    now: &Sample,
    rates: &[Option<Rate>],
    busiest: &[ConnectionRate<'_>],
    mut load: Option<&Result<Report, String>>,
) -> Result<String> {
    let mut text = String::new();
    for ((answer, rate), details) in now.answers.iter().zip(rates).zip(&now.details) {
        let here = busiest.iter().filter(|busy| busy.server == &answer.member);
        let load = load.take().map(Result::as_ref);
        let line = JsonLine {
            answer,
            rate: *rate,
            busiest_connections: here.take(BUSIEST).collect(),
            paths: &details.paths,
            load: load.and_then(Result::ok),
            load_error: load.and_then(Result::err),
        };
        text += &json_line(&line)?;
    }
    Ok(text)
}

fn json_line(value: &impl Serialize) -> Result<String> {
    Ok(serde_json::to_string(value).map_err(io::Error::from)? + "\n")
}

/// Full-screen terminal mode. Restores the terminal on drop.
struct Screen;

impl Screen {
    fn enter() -> Result<Screen> {
        terminal::enable_raw_mode()?;
        let screen = Screen;
        execute!(io::stdout(), EnterAlternateScreen, DisableLineWrap, cursor::Hide)?;
        Ok(screen)
    }

    /// Draws as much of `text` as fits on the screen.
    fn draw(&mut self, text: &str) -> Result<()> {
        let (_, height) = terminal::size()?;
        let mut stdout = io::stdout().lock();
        queue!(stdout, cursor::MoveTo(0, 0))?;
        for line in text.lines().take(usize::from(height).saturating_sub(1)) {
            queue!(stdout, Clear(ClearType::CurrentLine))?;
            write!(stdout, "{}\r\n", crate::terminal::escape_styled(line))?;
        }
        queue!(stdout, Clear(ClearType::FromCursorDown))?;
        Ok(stdout.flush()?)
    }

    /// Waits up to `interval` for a quit key. Returns whether one was pressed.
    fn wait_for_quit(&mut self, interval: Duration) -> Result<bool> {
        let until = Instant::now() + interval;
        loop {
            if !event::poll(until.saturating_duration_since(Instant::now()))? {
                return Ok(false);
            }
            if let Event::Key(key) = event::read()?
                && key.kind == KeyEventKind::Press
            {
                let is_ctrl_c =
                    key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL);
                if is_ctrl_c || matches!(key.code, KeyCode::Char('q') | KeyCode::Esc) {
                    return Ok(true);
                }
            }
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Ignore errors: the terminal may be closed.
        let _ = execute!(io::stdout(), cursor::Show, EnableLineWrap, LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}

#[cfg(test)]
mod tests {
    use super::super::State;
    use super::*;

    fn sample(at: Instant, received: u64, by_client: &[(&str, u64)]) -> Sample {
        let text = format!("Mode: leader\nZxid: 0x1\nReceived: {received}\nSent: {received}\n");
        let member = Member::named("h:1".parse().unwrap());
        let connection = |(address, received): &(&str, u64)| {
            Connection::read(&format!(" /{address}[1](queued=0,recved={received},sent=0,sid=0x1)")).unwrap()
        };
        Sample {
            at,
            answers: vec![ServerStatus { member, state: State::read(&text) }],
            details: vec![Details {
                connections: by_client.iter().map(connection).collect(),
                ..Details::default()
            }],
        }
    }

    #[test]
    fn rates_are_differences_in_time() {
        let begin = Instant::now();
        let before = sample(begin, 100, &[("a:1", 50), ("b:1", 5)]);
        let now = sample(begin + Duration::from_secs(2), 300, &[("a:1", 60), ("b:1", 105), ("c:1", 2)]);
        assert_eq!(rates(None, &before), [None]);
        assert_eq!(rates(Some(&before), &now), [Some(Rate { received: 100.0, sent: 100.0 })]);
        // `srst`, or a restart.
        assert_eq!(rates(Some(&now), &sample(now.at + Duration::from_secs(1), 3, &[])), [None]);
        let busiest = busiest(Some(&before), &now);
        let shown: Vec<_> =
            busiest.iter().map(|busy| (&*busy.connection.address, busy.received_per_s)).collect();
        assert_eq!(shown, [("b:1", 50.0), ("a:1", 5.0), ("c:1", 1.0)]);
    }
}

//! `/commands/NAME`: the commands of ZooKeeper's AdminServer, with its names, fields and statuses. `docs/reference/admin-commands.md` lists
//! the differences.

mod clients;
mod ensemble;
mod reply;
mod server;
mod snapshot;
mod streamed;

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::header::{ALLOW, HeaderValue};
use hyper::{Method, StatusCode};
use ostler_config::{AdminConfig, Word};
use ostler_runtime::limits::memory::NoMemory;
use ostler_runtime::stats::Mode;
use ostler_types::AuthId;
use ostler_values::boolean;

use self::clients::Connections;
use self::reply::{NoFields, Ordered, answer, refuse};
use self::snapshot::Snapshots;
use super::access::Need;
use super::error::ApiError;
use super::metrics::shows_namespaces;
use super::response::plain;
use super::{Context, ContextSlot, Request, Response, Routes, reply as page};
use crate::demand::{self, Demand};
use crate::four_letter;
use crate::handle::ServerHandle;
use crate::reports::Detail;
use crate::state_reader::QueryError;

/// Time for which a list waits for the end of others. A four-letter word waits as long for a client that does not read.
const LIST_WAIT: Duration = Duration::from_secs(10);
const LISTS_BUSY: &str = "other clients are still reading lists of watches; try again later";

struct Command {
    /// The primary name, which responses use, followed by the aliases.
    names: &'static [&'static str],
    need: Need,
    demand: Demand,
    /// Whether the command is available while the server is not serving.
    is_always_available: bool,
    work: Work,
}

#[derive(Clone, Copy)]
enum Work {
    /// Reports or resets statistics or settings.
    Report(Report),
    /// Reports the metrics that the caller may see.
    Monitor,
    /// Streams a list of any length.
    List(List),
    /// Streams a snapshot.
    Snapshot,
    /// Always fails: a running server cannot restore a snapshot.
    Restore,
}

/// A command handler. Its arguments include the command's name and the `traceMask` parameter.
type Report = fn(&ServerHandle, &str, Option<&str>) -> Response;

/// Writes the response to the command with this name.
type List = fn(&ServerHandle, &str, &mut streamed::Parts) -> std::io::Result<()>;

const fn listing(names: &'static [&'static str], need: Need, demand: Demand, list: List) -> Command {
    Command { names, need, demand, is_always_available: false, work: Work::List(list) }
}

const fn report(names: &'static [&'static str], need: Need, demand: Demand, report: Report) -> Command {
    Command { names, need, demand, is_always_available: false, work: Work::Report(report) }
}

const fn always_available(
    names: &'static [&'static str],
    need: Need,
    demand: Demand,
    report: Report,
) -> Command {
    Command { names, need, demand, is_always_available: true, work: Work::Report(report) }
}

/// All commands, sorted by name.
static COMMANDS: [Command; 28] = [
    report(&["configuration", "conf", "config"], Need::of(Word::Conf), Demand::Fixed, |server, name, _| {
        answer(name, server::configuration(server))
    }),
    report(&["connection_stat_reset", "crst"], Need::of(Word::Crst), Demand::Fixed, |server, name, _| {
        server.reset_connections();
        answer(name, NoFields {})
    }),
    report(&["connections", "cons"], Need::of(Word::Cons), Demand::Connections, |server, name, _| {
        answer(name, Connections::of(server, Detail::Full))
    }),
    report(&["dirs"], Need::of(Word::Dirs), Demand::Fixed, |server, name, _| {
        answer(name, server::dirs(server))
    }),
    report(&["dump"], Need::of(Word::Dump), Demand::Sessions, |server, name, _| {
        server.dump(|report| answer(name, clients::dump(report))).unwrap_or_else(|error| match error {
            QueryError::Stopping | QueryError::Replaced => not_serving(name),
            QueryError::NoMemory(error) => no_memory(name, error),
        })
    }),
    always_available(&["environment", "env", "envi"], Need::of(Word::Envi), Demand::Fixed, |_, name, _| {
        answer(name, server::environment())
    }),
    always_available(&["get_trace_mask", "gtmk"], Need::Nothing, Demand::Fixed, |server, name, _| {
        answer(name, trace_mask(server))
    }),
    report(&["hash"], Need::of(Word::Hash), Demand::Fixed, |server, name, _| {
        answer(name, server::hash(server))
    }),
    report(&["initial_configuration", "icfg"], Need::Report(None), Demand::Fixed, |server, name, _| {
        answer(name, server::initial_configuration(server))
    }),
    report(&["is_read_only", "isro"], Need::Nothing, Demand::Fixed, |server, name, _| {
        let is_read_only = server.metrics.mode() == Some(Mode::ReadOnly);
        answer(name, Ordered(vec![("read_only".to_owned(), is_read_only)]))
    }),
    report(&["last_snapshot", "lsnp"], Need::Nothing, Demand::Fixed, |server, name, _| {
        answer(name, server::last_snapshot(server))
    }),
    report(&["leader", "lead"], Need::Nothing, Demand::Fixed, |server, name, _| {
        match ensemble::leader(server) {
            Some(leader) => answer(name, leader),
            None => refuse(StatusCode::OK, name, "server is not initialized"),
        }
    }),
    Command {
        names: &["monitor", "mntr"],
        need: Need::Nothing,
        demand: Demand::Fixed,
        is_always_available: true,
        work: Work::Monitor,
    },
    report(&["observer_connection_stat_reset", "orst"], Need::Report(None), Demand::Fixed, |_, name, _| {
        answer(name, NoFields {})
    }),
    report(&["observers", "obsr"], Need::Nothing, Demand::Fixed, |server, name, _| {
        answer(name, ensemble::observers(server))
    }),
    Command {
        names: &["restore", "rest"],
        need: Need::Super,
        demand: Demand::Fixed,
        is_always_available: false,
        work: Work::Restore,
    },
    report(&["ruok"], Need::Nothing, Demand::Fixed, |_, name, _| answer(name, NoFields {})),
    report(&["server_stats", "srvr"], Need::Nothing, Demand::Fixed, |server, name, _| {
        answer(name, server::server_stats(server))
    }),
    always_available(
        &["set_trace_mask", "stmk"],
        Need::of(Word::Stmk),
        Demand::Fixed,
        |server, name, mask| match mask.map(str::parse) {
            Some(Ok(mask)) => {
                server.trace_mask.store(mask, Ordering::Relaxed);
                answer(name, trace_mask(server))
            }
            Some(Err(_)) | None => {
                refuse(StatusCode::OK, name, "the parameter traceMask must be a decimal number")
            }
        },
    ),
    Command {
        names: &["snapshot", "snap"],
        need: Need::Super,
        demand: Demand::Fixed,
        is_always_available: false,
        work: Work::Snapshot,
    },
    report(&["stat_reset", "srst"], Need::of(Word::Srst), Demand::Fixed, |server, name, _| {
        server.reset_server();
        answer(name, NoFields {})
    }),
    report(&["stats", "stat"], Need::of(Word::Stat), Demand::Connections, |server, name, _| {
        answer(name, server::stats(server))
    }),
    always_available(&["system_properties", "sysp"], Need::Report(None), Demand::Fixed, |server, name, _| {
        answer(name, server::system_properties(server))
    }),
    report(&["voting_view"], Need::Nothing, Demand::Fixed, |server, name, _| {
        answer(name, ensemble::voting_view(server))
    }),
    report(&["watch_summary", "wchs"], Need::Nothing, Demand::Connections, |server, name, _| {
        answer(name, clients::watch_summary(server))
    }),
    listing(&["watches", "wchc"], Need::of(Word::Wchc), Demand::Connections, clients::watches),
    listing(
        &["watches_by_path", "wchp"],
        Need::of(Word::Wchp),
        Demand::Connections,
        clients::watches_by_path,
    ),
    always_available(&["zabstate"], Need::Nothing, Demand::Fixed, |server, name, _| {
        answer(name, ensemble::zabstate(server))
    }),
];

fn trace_mask(server: &ServerHandle) -> Ordered<i64> {
    Ordered(vec![("tracemask".to_owned(), server.trace_mask.load(Ordering::Relaxed))])
}

pub(super) fn add(routes: &mut Routes, slot: &ContextSlot, config: &AdminConfig) {
    let url = &config.command_url;
    let below = format!("{}/", url.trim_end_matches('/'));
    for path in [url.as_str(), &below] {
        let list = list(&below);
        routes.add(Method::GET, path, move |_| {
            let list = page(StatusCode::OK, "text/html; charset=utf-8", list.clone());
            async { list }
        });
    }
    let snapshots = Arc::new(Snapshots::new(config));
    for command in &COMMANDS {
        for &name in command.names {
            let (path, snapshots) = (format!("{below}{name}"), snapshots.clone());
            routes.add(None, &path, |request| ready(wrong_method(command, &request)));
            if command.need == Need::Nothing {
                let slot = slot.clone();
                routes.add(command.method(), &path, move |request| {
                    run(command, name, slot.get().cloned(), snapshots.clone(), Vec::new(), request)
                });
            } else {
                let refuse = move |request: &Request, error| refusal(command, name, request, error);
                routes.add_guarded(
                    command.method(),
                    &path,
                    command.need,
                    refuse,
                    move |context, caller, request| {
                        run(command, name, Some(context), snapshots.clone(), caller.identities, request)
                    },
                );
            }
        }
    }
    routes.add(None, &format!("{below}*"), move |request| {
        let name = &request.path()[below.len()..];
        let unknown = || refuse(StatusCode::OK, name, &format!("Unknown command: {name}"));
        ready(refuse_trace(&request).unwrap_or_else(unknown))
    });
}

impl Command {
    fn method(&self) -> Method {
        match self.work {
            Work::Restore => Method::POST,
            Work::Report(_) | Work::Monitor | Work::List(_) | Work::Snapshot => Method::GET,
        }
    }
}

/// Returns an HTML page with a link to each command.
fn list(below: &str) -> String {
    let link = |name: &str| format!("<a href=\"{below}{name}\">{name}</a>\n<br/>\n");
    COMMANDS.iter().map(|command| link(command.names[0])).collect()
}

/// Runs a command that was requested as `name`.
async fn run(
    command: &Command,
    name: &str,
    context: Option<Arc<Context>>,
    snapshots: Arc<Snapshots>,
    identities: Vec<AuthId>,
    request: Request,
) -> Response {
    let is_serving =
        |context: &Arc<Context>| command.is_always_available || context.server.metrics.mode().is_some();
    let Some(context) = context.filter(is_serving) else { return not_serving(name) };
    let (primary, demand) = (command.names[0], command.demand);
    let identities = || context.for_audit(&identities, &request.parts.headers, &request.client);
    if let Need::Restricted(word) = command.need {
        context.server.audit_word(word, || identities().into());
    }
    match command.work {
        Work::Report(report) => {
            let mask = request.parameter("traceMask");
            let work = move |context: &Context| match context.server.admit(demand) {
                Ok(_permit) => report(&context.server, primary, mask.as_deref()),
                Err(error) => no_memory(primary, error),
            };
            context.run_blocking(work).await
        }
        Work::Monitor => {
            let work = move |context: &Context| {
                answer(primary, server::monitor(&context.server, shows_namespaces(&request, context)))
            };
            context.run_blocking(work).await
        }
        Work::List(list) => {
            let permits = context.stream_permits.clone();
            let response = streamed::respond(permits, LIST_WAIT, move |out| {
                let permit = context.server.admit(demand).map_err(std::io::Error::other);
                let written = permit.and_then(|_permit| list(&context.server, primary, out));
                written.or_else(|error| out.refuse(no_memory(primary, error.downcast()?)))
            });
            response.await.unwrap_or_else(|| refuse(StatusCode::SERVICE_UNAVAILABLE, primary, LISTS_BUSY))
        }
        Work::Restore => refuse(StatusCode::SERVICE_UNAVAILABLE, primary, snapshot::NO_RESTORE),
        Work::Snapshot => {
            let identities = identities();
            let is_streamed =
                request.parameter("streaming").is_none_or(|text| boolean::parse(&text) != Ok(false));
            snapshots.answer(primary, &context, identities, is_streamed).await
        }
    }
}

fn no_memory(name: &str, error: NoMemory) -> Response {
    refuse(StatusCode::SERVICE_UNAVAILABLE, name, &demand::refusal(error))
}

fn not_serving(name: &str) -> Response {
    refuse(StatusCode::OK, name, four_letter::NOT_SERVING.trim_end())
}

/// Formats an access error. Commands that also need a login in ZooKeeper use ZooKeeper's statuses and messages.
fn refusal(command: &Command, name: &str, request: &Request, error: Option<ApiError>) -> Response {
    let Some(error) = error else { return not_serving(name) };
    if command.need != Need::Super || error.status == StatusCode::TOO_MANY_REQUESTS {
        return refuse(error.status, name, &error.text());
    }
    let (status, text) = match request.parts.headers.get("authorization") {
        None => (StatusCode::UNAUTHORIZED, "Auth info is missing for the command"),
        // ZooKeeper authenticates any digest password, and fails only at authorization.
        Some(header)
            if ["bad_request", "login_failed"].contains(&error.code)
                && !header.as_bytes().starts_with(b"digest ") =>
        {
            (StatusCode::UNAUTHORIZED, "Not authenticated")
        }
        Some(_) => {
            let remedy = "log in as the super user, because rights on / do not cover the znodes below it. On a server's machine, \
                          `ostler snapshot save` needs no password";
            return reply::refuse_with_remedy(StatusCode::FORBIDDEN, name, "Not authorized", remedy);
        }
    };
    refuse(status, name, text)
}

fn refuse_trace(request: &Request) -> Option<Response> {
    (request.method() == Method::TRACE).then(|| plain(StatusCode::FORBIDDEN, "TRACE is not allowed\n"))
}

/// Responds with 405, where ZooKeeper returns an error page with status 500. OPTIONS succeeds: HAProxy checks `ruok` with it.
fn wrong_method(command: &Command, request: &Request) -> Response {
    refuse_trace(request).unwrap_or_else(|| {
        let allowed = if command.method() == Method::POST { "POST" } else { "GET, HEAD" };
        let is_inquiry = request.method() == Method::OPTIONS;
        let status = if is_inquiry { StatusCode::OK } else { StatusCode::METHOD_NOT_ALLOWED };
        let mut refusal = plain(status, format!("{allowed} only\n"));
        refusal.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
        refusal
    })
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[test]
    fn the_commands_are_those_of_zookeeper() {
        let names: Vec<&str> = COMMANDS.iter().map(|command| command.names[0]).collect();
        assert!(names.is_sorted(), "{names:?}");
        let aliases: Vec<&str> = COMMANDS.iter().flat_map(|command| &command.names[1..]).copied().collect();
        assert_eq!(
            aliases.join(" "),
            "conf config crst cons env envi gtmk icfg isro lsnp lead mntr orst obsr rest srvr stmk snap srst stat sysp wchs \
             wchc wchp"
        );
    }

    #[tokio::test]
    async fn probes_find_the_name_in_the_reply_of_a_server_that_does_not_serve() {
        let mut routes = Routes::new(ContextSlot::default());
        let config = ostler_config::standalone_default(&ostler_config::Overrides::default()).unwrap().config;
        add(&mut routes, &ContextSlot::default(), &config.admin.unwrap());
        for (method, path, status, part) in [
            (
                Method::GET,
                "ruok",
                200,
                "\"command\" : \"ruok\",\n  \"error\" : \"This ZooKeeper instance is not currently",
            ),
            (Method::GET, "nope", 200, "\"command\" : \"nope\",\n  \"error\" : \"Unknown command: nope\""),
            (Method::POST, "ruok", 405, "GET, HEAD only"),
            (Method::GET, "restore", 405, "POST only"),
            (Method::TRACE, "ruok", 403, "TRACE"),
            (Method::GET, "", 200, "<a href=\"/commands/ruok\">ruok</a>\n<br/>\n"),
        ] {
            let path = format!("/commands/{path}");
            let response = routes.answer(Request::of_test(method, &path, &[], "")).await;
            assert_eq!(response.status().as_u16(), status, "{path}");
            let body = response.into_body().collect().await.unwrap().to_bytes();
            let text = std::str::from_utf8(&body).unwrap();
            assert!(text.contains(part), "{path}: {text}");
        }
    }
}

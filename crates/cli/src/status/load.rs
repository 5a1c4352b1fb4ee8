//! Reads `/api/v1/load` for `ostler top`, and prints its tables.

use ostler_client::connection::net::timeout;
use ostler_diagnosis::load::{Breakdown, Limits, Origin, Rates, Row, Usage};
use serde::{Deserialize, Serialize};

use super::TopArgs;
use super::table::Table;
use crate::access::endpoint::{Endpoint, EndpointError, NOT_ADMIN};
use crate::access::local::Found;
use crate::access::{Choice, ServerErrors, Target, TargetError};
use crate::http::{self, NoAnswer};
use crate::page::Page;

const SUBJECT: &str = "load report";
const NO_ENDPOINT: &str = "The load by tenant and client needs an Ostler server's API: pass an administrator's credentials, or its \
    HTTP port with --http, or \
    run this command on its machine, as root (sudo) or as the owner of the data directory.";

const COLUMNS: [&str; 9] =
    ["LOAD", "READS/S", "WRITES/S", "READ B/S", "WRITE B/S", "CONNS", "WAIT MS/S", "REFUSED/S", "SLOWED"];
/// Columns to drop on a narrow terminal, least important first.
const SPARE: [&str; 5] = ["READ B/S", "WRITE B/S", "CONNS", "OF TENANT", "READS/S"];

/// A response of the API.
#[derive(Deserialize, Serialize)]
pub(super) struct Report {
    now_ms: i64,
    #[serde(flatten)]
    load: Breakdown,
    tenant_count: usize,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_redacted: bool,
    no_answer: Vec<NoAnswer>,
}

/// The way to the API.
pub(super) struct Source<'a> {
    args: &'a TopArgs,
    pub(super) target: Target,
    endpoint: Option<Endpoint>,
}

impl Source<'_> {
    pub(super) async fn find(args: &TopArgs) -> Result<Source<'_>, EndpointError> {
        let mut source = Source { args, target: args.status.target.resolve()?, endpoint: None };
        let access = &source.target.access;
        // The default HTTP port is not tried: it may belong to another ensemble than the client port.
        source.endpoint = match &args.http[..] {
            [] => match source.local().await? {
                None => source.target.remote_api()?,
                local => local,
            },
            lists => Some(Endpoint::remote(lists, access, None)?),
        };
        Ok(source)
    }

    async fn local(&self) -> Result<Option<Endpoint>, TargetError> {
        // A frozen server does not respond on its socket.
        let found = timeout(self.args.status.time_limit(), self.target.find(Choice::DefaultServer)).await;
        Ok(match found.ok().transpose()? {
            Some(Found::Server(server)) => Some(Endpoint::Local(server)),
            _ => None,
        })
    }

    pub(super) async fn close(self) {
        if let Some(endpoint) = self.endpoint {
            endpoint.close().await;
        }
    }

    pub(super) async fn fetch(&mut self) -> Result<Report, EndpointError> {
        let target = http::target("load", &[("limit", self.args.limit.to_string())]);
        let time_limit = self.args.status.time_limit();
        let report = match &self.endpoint {
            Some(endpoint) => endpoint.get(SUBJECT, &target, time_limit).await,
            None => Err(EndpointError::Invalid(NO_ENDPOINT.to_owned())),
        };
        if report.is_ok() || !self.args.http.is_empty() {
            return report;
        }
        // The local server may have started, or another of the given ones may be running.
        if let Ok(Some(local)) = self.local().await
            && let Some(earlier) = self.endpoint.replace(local)
        {
            earlier.close().await;
        }
        // The other tables need no administrator. A wrong password stays fatal.
        report.map_err(|error| match error {
            EndpointError::Denied(why) if why != NOT_ADMIN && !self.target.access.identities.is_empty() => {
                EndpointError::Denied(why)
            }
            EndpointError::Denied(_) => EndpointError::Invalid(NO_ENDPOINT.to_owned()),
            error => error,
        })
    }
}

impl Report {
    /// Formats the tables that have rows. Unless `is_full`, the clients stand for their top-level znodes and addresses.
    pub(super) fn text(&self, is_full: bool, page: Page) -> String {
        let Breakdown { total, tenants, namespaces, addresses, clients } = &self.load;
        let tenant: Name = |origin| origin.tenant.clone();
        let namespace: (_, Name) = ("ZNODE", |origin| origin.namespace.clone());
        let address: (_, Name) = ("ADDRESS", |origin| origin.address.map(|it| it.to_string()));
        let client = [address, namespace, ("OF TENANT", tenant)];
        let tables = [
            Some(rates(&[("TENANT", tenant)], tenants, total)),
            Some(limits(tenants)),
            (is_full || self.is_redacted).then(|| rates(&[namespace], namespaces, total)),
            is_full.then(|| rates(&[address], addresses, total)),
            Some(rates(&client[..2 + usize::from(self.tenant_count > 0)], clients, total)),
        ];
        let tables = tables.into_iter().flatten().filter(|table| !table.is_empty());
        let mut parts: Vec<_> =
            tables.map(|table| table.fit(page.width, &SPARE).lines(page).join("\n") + "\n").collect();
        if parts.is_empty() && is_full {
            parts.push("No load.\n".to_owned());
        }
        parts.extend(Some(page.prose(&self.notes())).filter(|notes| !notes.is_empty()));
        parts.join("\n")
    }

    fn notes(&self) -> String {
        let (mut notes, shown) = (String::new(), self.load.tenants.len());
        if shown < self.tenant_count {
            notes += &format!("{shown} of {} tenants are shown; see --limit.\n", self.tenant_count);
        }
        if self.is_redacted {
            notes += "For client addresses, pass an administrator's credentials with --auth-file.\n";
        }
        if !self.no_answer.is_empty() {
            let silent: Vec<_> = self.no_answer.iter().map(NoAnswer::gap).collect();
            notes += &format!("The load of some servers is missing:{}\n", ServerErrors(&silent));
        }
        ostler_types::text::escape_lines(&notes)
    }
}

type Name = fn(&Origin) -> Option<String>;

fn rates(names: &[(&str, Name)], rows: &[Row], total: &Rates) -> Table {
    let heading: Vec<&str> = names.iter().map(|(heading, _)| *heading).chain(COLUMNS).collect();
    let mut table = Table::new(&heading, names.len());
    for Row { origin, rates, .. } in rows {
        let mut cells: Vec<_> =
            names.iter().map(|(_, name)| name(origin).unwrap_or_else(|| "-".to_owned())).collect();
        cells.push(format!("{:.0}%", 100.0 * rates.cost_ms_per_s / total.cost_ms_per_s.max(f64::EPSILON)));
        let figures = [
            rates.reads_per_s,
            rates.writes_per_s,
            rates.read_bytes_per_s,
            rates.write_bytes_per_s,
            rates.connections.into(),
            rates.share_wait_ms_per_s + rates.limit_wait_ms_per_s,
            rates.refused_per_s,
        ];
        cells.extend(figures.map(figure));
        cells.push(match rates.slowed {
            0 => "-".to_owned(),
            slowed if rates.limit_wait_ms_per_s > rates.share_wait_ms_per_s => format!("{slowed} by limit"),
            slowed => format!("{slowed} by share"),
        });
        table.row(cells);
    }
    table
}

fn limits(tenants: &[Row]) -> Table {
    let usage = |Usage { used, limit }| {
        figure(used as f64) + &limit.map(|limit| format!("/{}", figure(limit as f64))).unwrap_or_default()
    };
    let mut table =
        Table::new(&["USE/LIMIT", "WEIGHT", "SESSIONS", "WATCHES", "WRITES/S", "ZNODES", "BYTES"], 1);
    for row in tenants {
        let Some(Limits { weight, sessions, watches, writes_per_s, znodes, bytes }) = row.limits else {
            continue;
        };
        let mut cells = vec![row.origin.tenant.clone().unwrap_or_default(), weight.to_string()];
        cells.extend([sessions, watches, writes_per_s, znodes, bytes].map(usage));
        table.row(cells);
    }
    table
}

/// Formats a number in about five columns: `0.2`, `4711`, `250k`, `1.5M`.
fn figure(value: f64) -> String {
    match value {
        1e9.. => format!("{:.1}G", value / 1e9),
        1e6.. => format!("{:.1}M", value / 1e6),
        1e5.. => format!("{:.0}k", value / 1e3),
        0.05..0.95 => format!("{value:.1}"),
        _ => format!("{value:.0}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_client_fits_a_terminal_and_cannot_control_it() {
        let client = json!({
            "address": "10.0.0.7", "namespace": format!("/\u{1b}[31m{}", "x".repeat(120)), "cost_ms_per_s": 30,
            "writes_per_s": 250_000, "limit_wait_ms_per_s": 1_900, "refused_per_s": 0.2, "slowed": 2,
        });
        let report = json!({
            "now_ms": 0, "total": { "cost_ms_per_s": 40 }, "tenants": [], "namespaces": [], "addresses": [], "clients": [client],
            "tenant_count": 0, "no_answer": [],
        });
        let text = Report::deserialize(report).unwrap().text(false, Page { colours: false, width: Some(80) });
        assert!(text.lines().all(|line| line.chars().count() <= 80) && !text.contains('\u{1b}'), "{text}");
        assert!(
            text.split_whitespace().collect::<Vec<_>>().join(" ").ends_with("75% 250k 1900 0.2 2 by limit"),
            "{text}"
        );
    }
}

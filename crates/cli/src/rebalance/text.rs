//! Text output of `ostler rebalance`.

use ostler_diagnosis::counted;

use super::Report;
use super::balancer::{Outcome, Share, Totals};
use crate::page::Page;
use crate::status::Table;

pub(super) fn plan(shares: &[Share], rate: f64) -> String {
    let excess: usize = shares.iter().map(|share| share.excess).sum();
    format!(
        "{}\nPlan: close {}, in about {:.0} s at {rate} per second. A client that reconnects to a full server \
         adds another close.\n",
        table(shares),
        counted(excess, "connection"),
        (excess as f64 / rate).ceil()
    )
}

pub(super) fn progress(shares: &[Share], Totals { closed, moved, .. }: Totals) -> String {
    let counts: Vec<String> = shares.iter().map(|share| share.connections.to_string()).collect();
    format!("closed {closed}, moved {moved}; connections by server: {}", counts.join(", "))
}

pub(super) fn result(report: &Report, rate: f64) -> String {
    let verdict = match report.result {
        Outcome::Planned => return plan(&report.plan, rate) + "Dry run: no connection was closed.\n",
        Outcome::Balanced => "The servers are balanced.",
        Outcome::OnlySparedLeft => {
            "The servers are as even as the spared clients allow. Proxies balance their own sessions, and ClickHouse \
             servers are disconnected only with --include-clickhouse."
        }
        Outcome::ClientsStay => {
            "The servers are not balanced: the clients did not reconnect to the emptier servers. Check that their \
             connection strings list all servers, and that they can reach them."
        }
        Outcome::ClientsMissing => {
            "Stopped: most of the disconnected clients did not reconnect. Check them with `ostler session list`."
        }
        Outcome::Failed => "Stopped by an error.",
    };
    let Totals { closed, moved, returned, missing } = report.totals;
    if closed == 0 {
        return format!("{}\n{verdict} No connection was closed.\n", table(&report.servers));
    }
    format!(
        "\n{}\nClosed {}. Moved to another server: {moved}; returned to the same: {returned}; not reconnected: {missing}.\n\
         {verdict}\n",
        table(&report.servers),
        counted(closed, "connection")
    )
}

fn table(shares: &[Share]) -> String {
    let mut table = Table::new(&["SERVER", "CONNECTIONS", "PROXIED", "CLICKHOUSE", "TARGET", "EXCESS"], 1);
    for Share { server, connections, proxied, clickhouse, target, excess } in shares {
        let counts = [connections, proxied, clickhouse, target, excess].map(usize::to_string);
        table.row([server.to_string()].into_iter().chain(counts).collect());
    }
    // Without styles, because the text is escaped.
    table.lines(Page::default()).join("\n") + "\n"
}

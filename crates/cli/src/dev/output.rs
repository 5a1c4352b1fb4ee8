//! Output of `ostler dev`, as text or JSON lines.

use std::path::Path;
use std::process::ExitStatus;

use serde_json::{Value, json};

use super::plan::{Member, Plan};
use super::proxy::ProxyProcess;
use crate::tls::quoted;

/// Number of log lines shown for a server that fails to start.
const TAIL_LINES: usize = 10;

/// Prints ensemble events.
#[derive(Clone, Copy, Debug)]
pub(super) struct Output {
    pub(super) json: bool,
}

/// Action taken after a server exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExitAction {
    /// Restart after one second.
    Restart,
    /// Leave it down (`--no-restart`).
    LeaveDown,
    /// Leave it down, because it would fail again.
    Fatal,
}

impl Output {
    /// Reports that all servers are ready. `pids` is in member order.
    pub(super) fn serving(self, plan: &Plan, (pids, proxy): (&[u32], Option<&ProxyProcess>), removed: bool) {
        if self.json {
            let servers = plan.members.iter().zip(pids).map(|(member, pid)| describe(plan, member, *pid));
            print_json(&json!({
                "connection_string": plan.connection_string(),
                "client_configuration": plan.client_configuration(),
                "dir": plan.dir,
                "proxy": proxy.map(|proxy| json!({ "address": proxy.address, "pid": proxy.pid(), "log_file": proxy.log })),
                "servers": servers.collect::<Vec<_>>(),
            }));
            return;
        }
        let mut text = match plan.members.len() {
            1 => "Server is ready\n".to_owned(),
            count => format!("Ensemble of {count} servers is ready\n"),
        };
        for (member, pid) in plan.members.iter().zip(pids) {
            let Member { id, observer, .. } = member;
            let role = if *observer { ", observer" } else { "" };
            let admin = member.admin_url().map(|url| format!(", {url}")).unwrap_or_default();
            text += &format!("  server {id}: {} (pid {pid}{role}){admin}\n", member.client_address());
        }
        let fate = if removed { " (removed on exit)" } else { "" };
        text += &format!(
            "  files:    {}{fate}\n  logs:     server.log in each server's subdirectory\n",
            plan.dir.display(),
        );
        let super_file = plan.super_file();
        if super_file.exists() {
            text += &format!("  super:    --auth-file {}\n", super_file.display());
        }
        let servers = plan.connection_string();
        text += &match plan.client_configuration() {
            None => format!("  connect:  any ZooKeeper client, connection string\n            {servers}\n"),
            Some(file) => format!(
                "  connect:  any ZooKeeper client, with TLS and the files in {}\n            \
                 ostler shell {servers} --client-configuration {}\n",
                file.parent().unwrap_or(&file).display(),
                quoted(&file.to_string_lossy())
            ),
        };
        if let Some(proxy @ ProxyProcess { address, log, .. }) = proxy {
            text += &format!(
                "  proxy:    {address} (pid {}); its clients survive the loss of a server\n  try:      ostler shell {address}, and kill -9 \
                 the servers one at a time;\n            {} shows the session's moves\n",
                proxy.pid(),
                log.display()
            );
        }
        text += "  stop:     Ctrl-C\n";
        print(&text);
    }

    /// Reports that a restarted server is ready.
    pub(super) fn serving_again(self, id: u8, pid: u32) {
        match self.json {
            true => print_json(&json!({ "event": "serving", "id": id, "pid": pid })),
            false => print(&format!("server {id} is ready again (pid {pid})\n")),
        }
    }

    pub(super) fn restarted(self, id: u8, pid: u32) {
        match self.json {
            true => print_json(&json!({ "event": "started", "id": id, "pid": pid })),
            false => print(&format!("server {id} restarted (pid {pid})\n")),
        }
    }

    pub(super) fn ended(self, id: u8, pid: u32, status: ExitStatus, then: ExitAction) {
        if self.json {
            let restarts = then == ExitAction::Restart;
            let event = json!({
                "event": "ended", "id": id, "pid": pid, "status": status.to_string(), "restarts": restarts,
            });
            return print_json(&event);
        }
        let then = match then {
            ExitAction::Restart => "; restarting in 1 s",
            ExitAction::LeaveDown => "",
            ExitAction::Fatal => "; not restarting, see its log",
        };
        print(&format!("server {id} (pid {pid}) exited: {status}{then}\n"));
    }
}

/// Prints the tail of the log of a server that failed to start.
pub(super) fn print_log_tail(id: u8, log: &Path) {
    // If the log is unreadable, the error message still gives its path.
    for line in crate::tail(log, TAIL_LINES, u64::MAX) {
        server_line(id, (line + "\n").as_bytes());
    }
}

/// Prints one server log line to standard error.
pub(super) fn server_line(id: u8, line: &[u8]) {
    crate::terminal::print_error_unwrapped(&format!("[{id}] {}", String::from_utf8_lossy(line)));
}

fn describe(plan: &Plan, member: &Member, pid: u32) -> Value {
    let Member { id, quorum_port, .. } = member;
    json!({
        "id": id,
        "role": member.role().to_string(),
        "pid": pid,
        "client_address": member.client_address(),
        "quorum_port": quorum_port,
        "admin_url": member.admin_url(),
        "data_dir": plan.data_dir(member),
        "config_file": plan.config_file(member),
        "log_file": plan.log_file(member),
    })
}

fn print_json(value: &Value) {
    print(&format!("{value}\n"));
}

fn print(text: &str) {
    // The ensemble keeps running if standard output is closed.
    let _ = crate::terminal::print(text);
}

//! Compares the copy with the local ZooKeeper server.

use std::time::{Duration, Instant};

use ostler_tree::State;
use ostler_types::Zxid;

use super::srvr::{self, ServerStats};
use super::{HostReport, Severity, Tree};
use crate::context::Context;
use crate::error::{Result, bail};
use crate::machine::HostId;
use crate::zookeeper::copy::{CONFIG_PATH, Copy};

/// ZooKeeper may report a zxid before or after it has logged it. This is the limit on the wait for the other.
const LOG_DELAY: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// ZooKeeper may log each query.
const QUERY_INTERVAL: Duration = Duration::from_millis(100);

pub fn check(context: &Context, server: Option<ServerStats>, report: &mut HostReport) {
    let inspected = inspect(context, server.as_ref(), report);
    report.require(Severity::Transient, inspected);
}

fn inspect(context: &Context, server: Option<&ServerStats>, report: &mut HostReport) -> Result<()> {
    let (follower, began) = (context.follower()?, Instant::now());
    if let Some(server) = server {
        server.store_version(&context.layout)?;
        while follower.inspect(Copy::zxid)? < server.zxid && began.elapsed() < LOG_DELAY {
            std::thread::sleep(POLL_INTERVAL);
        }
        wait_until_applied(context, follower.inspect(|copy| copy.import.last_zxid())?)?;
    }
    follower.inspect(|copy| {
        let state = copy.import.importer().state();
        (report.epoch, report.checkpoints, report.tree) =
            (copy.epoch, copy.checkpoints(), Some(Tree::of(state)));
        report.built_in_digest = Some(copy.import.importer().built_in_digest());
        if let Err(error) = copy.import.importer().check(copy.zxid()) {
            report.add(
                Severity::Problem,
                format!("Ostler cannot use ZooKeeper's data: {error}; correct it in ZooKeeper"),
            );
        }
        check_equality(copy, server, report);
        check_members(state, report);
        check_schemes(context, state, report);
    })
}

/// Detects files that ZooKeeper does not serve. They match their own digests, so no other check would.
fn wait_until_applied(context: &Context, logged: Zxid) -> Result<()> {
    let began = Instant::now();
    while let Some(server) = srvr::query(&context.config)?.filter(|server| server.zxid < logged) {
        if began.elapsed() > LOG_DELAY {
            bail!("{}", other_end(server.zxid, logged));
        }
        std::thread::sleep(QUERY_INTERVAL);
    }
    Ok(())
}

fn other_end(served: Zxid, logged: Zxid) -> String {
    format!("ZooKeeper is at zxid {served}, but its files end at {logged}; check dataDir and dataLogDir")
}

fn check_equality(copy: &Copy, server: Option<&ServerStats>, report: &mut HostReport) {
    if let Some(server) = server.filter(|server| server.zxid > copy.zxid()) {
        return report.add(Severity::Transient, other_end(server.zxid, copy.zxid()));
    }
    // ZooKeeper 3.4 may lack /zookeeper/config.
    let count = copy.import.importer().state().node_count();
    let same_count = server
        .filter(|server| server.zxid == copy.zxid())
        .map(|server| server.node_count.abs_diff(count) <= 1);
    let (severity, text) = match (copy.import.digest_matches(), same_count) {
        (Some(true), _) => (Severity::Note, "the copy matches ZooKeeper's digest"),
        // ZooKeeper's own digest is briefly wrong under pipelined writes to the root.
        (Some(false), _) => (
            Severity::Transient,
            "the copy does not match ZooKeeper's digest; restart ZooKeeper's leader and repeat the command",
        ),
        (None, Some(false)) => {
            (Severity::Transient, "ZooKeeper has a different number of znodes than its files; restart it")
        }
        (None, Some(true)) => (Severity::Note, "ZooKeeper logs no digest; the number of znodes matches"),
        (None, None) => {
            (Severity::Note, "ZooKeeper logs no digest, so the copy is not verified against its memory")
        }
    };
    report.add(severity, text);
}

fn check_members(state: &State, report: &mut HostReport) {
    let text =
        String::from_utf8_lossy(state.lookup(CONFIG_PATH).and_then(|znode| znode.data()).unwrap_or_default());
    let id = |line: &str| line.strip_prefix("server.")?.split_once('=')?.0.parse::<HostId>().ok();
    for id in text.lines().filter_map(id) {
        if id != report.id && !report.members.contains_key(&id) {
            let text = format!(
                "{CONFIG_PATH} lists server {id}, but the configuration does not; make sure that it is stopped"
            );
            report.add(Severity::Risk, text);
        }
    }
}

fn check_schemes(context: &Context, state: &State, report: &mut HostReport) {
    let mut schemes = state.unknown_acl_schemes();
    let is_used =
        |scheme| state.acl_lists().any(|(_, list)| list.iter().any(|entry| entry.id.scheme == scheme));
    for (scheme, is_enabled) in
        [("sasl", context.config.auth.sasl.is_some()), ("x509", context.config.tls.is_some())]
    {
        schemes.extend((!is_enabled && is_used(scheme)).then(|| scheme.to_owned()));
    }
    for scheme in schemes {
        let text = format!(
            "ACLs use the scheme {scheme}, which is unsupported or not configured in Ostler, so clients would lose \
             those permissions; configure the scheme or change the ACLs"
        );
        report.add(Severity::Risk, text);
    }
}

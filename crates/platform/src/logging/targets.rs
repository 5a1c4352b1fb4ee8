//! Aliases for `--log-level`. `ostler_server` selects all crates of the server, and the module names of release 0.2.0 select the
//! modules that have their code.

pub(super) const SERVER: &str = "ostler_server";
const CRATES: [&str; 7] = ["admin", "backup", "config", "datadir", "peers", "platform", "runtime"];
/// Modules of `ostler_server` in release 0.2.0, with their current paths after `ostler_`.
const MODULES: &[(&str, &str)] = &[
    ("acceptor", "runtime::client_io::acceptor"),
    ("admission", "runtime::limits::admission"),
    ("api", "admin::http::api"),
    ("archive", "runtime::disk::snapshot_download"),
    ("audit", "runtime::audit"),
    ("backup", "runtime::backups"),
    ("backup::keeper", "runtime::backups::uploader"),
    ("birth", "runtime::bootstrap::discovery"),
    ("config", "config"),
    ("core_thread", "runtime::core::core_thread"),
    ("disk_budget", "runtime::disk::disk_budget"),
    ("ensemble", "runtime::bootstrap::ensemble"),
    ("events", "runtime::session_log"),
    ("http", "admin::http"),
    ("listen", "platform::listen"),
    ("log_writer", "runtime::disk::log_writer"),
    ("logging", "platform::logging"),
    ("logins", "runtime::client_io::logins"),
    ("lost_data", "datadir::lost_data"),
    ("member", "datadir::member"),
    ("membership_writer", "runtime::disk::membership_writer"),
    ("memory", "runtime::limits::memory"),
    ("peers", "peers"),
    ("peers::listening", "peers::listeners"),
    ("peers::secure", "peers::certificate"),
    ("peers::secure", "peers::tls"),
    ("peers::shared", "peers::event_loop"),
    ("peers::transfer", "peers::snapshot_transfer"),
    ("quorum_logins", "runtime::bootstrap::quorum_logins"),
    ("recovery", "datadir::recovery"),
    ("repeats", "platform::log_rate_limit"),
    ("room", "datadir::snapshot_purge"),
    ("session_records", "runtime::disk::session_records"),
    ("side_task", "platform::side_task"),
    ("snapshots", "runtime::disk::snapshots"),
    ("take_over", "datadir::take_over"),
    ("tls", "platform::tls"),
    ("tls", "runtime::client_io::tls"),
    ("tls::ends", "platform::tls"),
    ("tls::judge", "runtime::client_io::tls::verifier"),
    ("worker", "runtime::client_io::worker"),
];

/// Returns the targets that `target` selects in addition to itself.
pub(super) fn aliased(target: &str) -> Vec<String> {
    if target == SERVER {
        return CRATES.iter().map(|name| format!("ostler_{name}")).collect();
    }
    let Some(path) = target.strip_prefix(SERVER).and_then(|rest| rest.strip_prefix("::")) else {
        return Vec::new();
    };
    let alias = |(old, new): &(&str, &str)| {
        let rest = path.strip_prefix(old).filter(|rest| rest.is_empty() || rest.starts_with("::"))?;
        Some(format!("ostler_{new}{rest}"))
    };
    MODULES.iter().filter_map(alias).collect()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn aliases_match_whole_module_names() {
        assert!(aliased("ostler_server::peers::secure").contains(&"ostler_peers::tls".to_owned()));
        assert_eq!(aliased("ostler_server::member"), ["ostler_datadir::member"]);
        assert_eq!(aliased("ostler_server::membership_writer"), ["ostler_runtime::disk::membership_writer"]);
    }

    #[test]
    fn every_alias_names_an_existing_module() {
        for target in CRATES.into_iter().chain(MODULES.iter().map(|(_, new)| *new)) {
            let (name, module) = target.split_once("::").unwrap_or((target, "lib"));
            let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name).join("src");
            let path = source.join(module.replace("::", "/"));
            assert!(path.is_dir() || path.with_extension("rs").is_file(), "{target}");
        }
    }
}

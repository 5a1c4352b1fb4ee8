//! The result of a search as JSON, with the command that restores the znode.

use std::net::Ipv4Addr;
use std::path::Path;

use ostler_backup::StoreAddress;
use ostler_datadir::offline::point_in_time::Utc;
use ostler_datadir::offline::point_in_time::deletion::{Answer, Restore, Source};
use ostler_engine::{SearchDepth, author_json};
use ostler_types::text::is_hidden;
use serde_json::{Value, json};

use super::Shared;

impl Shared {
    pub(super) fn report(&self, path: &str, depth: SearchDepth, answer: &Answer) -> Value {
        let author = |author| author_json(&self.authors.shown(author, true));
        let state = match (&answer.deletion, answer.requests.is_empty()) {
            (Some(_), _) => "found",
            (None, false) => "uncertain",
            (None, true) => "not_found",
        };
        let mut report = self.document(path, state);
        if let Some(deletion) = &answer.deletion {
            report["deletion"] = json!({
                "zxid": deletion.zxid.to_string(),
                "time_ms": deletion.time_ms,
                "author": author(&deletion.author),
                "is_ephemeral": deletion.is_ephemeral,
                "source": match deletion.source {
                    Source::Memory => "memory",
                    Source::Log => "log",
                    Source::Backup => "backup",
                },
            });
        }
        let requests = answer.requests.iter();
        report["requests"] = requests
            .map(|it| json!({ "time_ms": it.time_ms, "path": it.path, "author": author(&it.author) }))
            .collect();
        report["floor"] = answer.floor.to_string().into();
        if let Some(floor_ms) = answer.floor_ms {
            report["floor_ms"] = floor_ms.into();
        }
        let mut notes = self.coverage(depth, answer);
        notes.extend(answer.gaps.iter().cloned());
        if answer.deletion.as_ref().is_some_and(|deletion| deletion.is_ephemeral) {
            notes.push(
                "The znode was ephemeral, so it cannot be restored. Only its client can create it again."
                    .to_owned(),
            );
        }
        if let Some(restore) = &answer.restore {
            if answer.is_top_separate {
                notes.push(format!(
                    "{top} is missing too, but was not deleted together with {path}. For its last state, use `changes --deleted {}` \
                     in the shell.",
                    quoted(&answer.top),
                    top = answer.top,
                ));
            }
            let (source, advice) = self.advice(path, answer, restore);
            notes.push(advice);
            if let Some(source) = source {
                report["restore_command"] = self.command(&answer.top, &source).into();
            }
        }
        report["notes"] = notes.into();
        report
    }

    /// Says how far the search went.
    fn coverage(&self, depth: SearchDepth, answer: &Answer) -> Vec<String> {
        let server = self.server;
        if let Some(deletion) = &answer.deletion {
            return vec![match deletion.source {
                Source::Memory => format!("The deletion is in the change history of server {server}."),
                Source::Log => format!("The deletion is in the log on the disk of server {server}."),
                Source::Backup => "The deletion is in the archived log of the backups.".to_owned(),
            }];
        }
        let Some(floor_ms) = answer.floor_ms else {
            return vec![
                "No deletion was found. The search went back to the beginning of the ensemble.".to_owned(),
            ];
        };
        let mut notes =
            vec![format!("No deletion was found after zxid {}, at {}.", answer.floor, Utc(floor_ms))];
        if depth == SearchDepth::Memory {
            return notes;
        }
        notes.push(match (answer.requests_from_ms, answer.requests.is_empty()) {
            (Some(from_ms), is_empty) => format!(
                "The older log, from {} on, could not be replayed and has {}. Such a log shows neither whether a request \
                 succeeded, nor deletions by the end of a session, by a TTL or by a restore.",
                Utc(from_ms),
                if is_empty { "no request to delete the znode" } else { "these requests to delete the znode" },
            ),
            (None, _) => format!("Server {server} has no older log."),
        });
        match &self.backup {
            None if answer.requests.is_empty() => {
                notes.push("Another server may have more. With ostler.backup.to, the search also covers the backups.".to_owned());
            }
            Some(backup) if !answer.requests.is_empty() => notes.push(format!(
                "If the backups reach back that far, `ostler snapshot show {} {}` finds the last state with the znode.{}",
                quoted(&store(&backup.to)),
                quoted(&answer.top),
 environment(&backup.to),
            )),
            _ => {}
        }
        notes
    }

    /// Returns the options that select the state, if there is one, and a sentence about it.
    fn advice(&self, znode: &str, answer: &Answer, restore: &Restore) -> (Option<String>, String) {
        let (top, server, files) = (&answer.top, self.server, &self.files);
        let path = |path: &Path| quoted(&path.to_string_lossy());
        let run = format!(
            "Run it as the server's user on the host of server {server}, then again without --dry-run."
        );
        let exact = match answer.is_top_separate {
            true => format!(
                "This command restores all of {top} as it was before the deletion of {znode}, without its later changes"
            ),
            false => format!("This command restores {top} as it was before the deletion began"),
        };
        match (restore, &self.backup) {
            (Restore::Backup(zxid) | Restore::BackupSoon(zxid), Some(backup)) => {
                let deployment = self.state.read().membership().deployment.id;
                let cluster = files.backup_folder(deployment);
                let from = quoted(&store(&backup.to));
                let when = if matches!(restore, Restore::Backup(_)) {
                    ""
                } else {
                    ", once the backups have caught up"
                };
                (
                    Some(format!("--from {from} --cluster {cluster:016x} --zxid {zxid}")),
                    format!("{exact}{when}. {run}{}", environment(&backup.to)),
                )
            }
            (Restore::DataDir(zxid), _) => {
                let mut from = format!("--from {}", path(&files.data_dir));
                if files.data_log_dir != files.data_dir {
                    from += &format!(" --from-log-dir {}", path(&files.data_log_dir));
                }
                (
                    Some(format!("{from} --zxid {zxid}")),
                    format!("{exact}, until the server purges its log. {run}"),
                )
            }
            (Restore::LastSeen(file, created_ms), _) => (
                Some(format!("--from {}", path(file))),
                format!(
                    "The newest snapshot with the znode is from {}. This command restores {top} as it was then. {run}",
                    Utc(*created_ms)
                ),
            ),
            (Restore::OlderSnapshot(file, created_ms), _) => (
                Some(format!("--from {}", path(file))),
                format!(
                    "The state just before the deletion is not available. This command restores {top} as it was at {}, if it \
                     existed then. {run}",
                    Utc(*created_ms)
                ),
            ),
            _ => (
                None,
                format!(
                    "Server {server} has no snapshot from before the deletion, so it cannot name a command that restores {top}."
                ),
            ),
        }
    }

    fn command(&self, top: &str, source: &str) -> String {
        let server = self.address.map(|mut address| {
            if address.ip().is_unspecified() {
                address.set_ip(Ipv4Addr::LOCALHOST.into());
            }
            format!(" --server {}", quoted(&address.to_string()))
        });
        format!(
            "ostler snapshot restore-subtree {} {source}{} --dry-run",
            quoted(top),
            server.unwrap_or_default()
        )
    }
}

/// The sentence about what a command needs to read the store, with a leading space.
fn environment(address: &StoreAddress) -> &'static str {
    match address {
        StoreAddress::Directory(_) => "",
        StoreAddress::S3 { .. } => " It needs the server's AWS_* environment variables.",
    }
}

fn store(address: &StoreAddress) -> String {
    match address {
        StoreAddress::Directory(dir) => {
            std::path::absolute(dir).as_deref().unwrap_or(dir).display().to_string()
        }
        StoreAddress::S3 { .. } => address.to_string(),
    }
}

/// Quotes an argument for a shell. A client may have chosen it, and the operator will paste it.
fn quoted(text: &str) -> String {
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-:".contains(c)) {
        return text.to_owned();
    }
    if !text.contains(is_hidden) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    // Output escapes these characters, so they need a notation that the shell reverses.
    let escape = |c: char| match is_hidden(c) || matches!(c, '\'' | '\\') {
        true => c.to_string().bytes().map(|byte| format!("\\x{byte:02x}")).collect(),
        false => c.to_string(),
    };
    format!("$'{}'", text.chars().map(escape).collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_cannot_add_to_the_command() {
        assert_eq!(quoted("/app/a-1"), "/app/a-1");
        assert_eq!(quoted("/a; $(x) 'b'"), r"'/a; $(x) '\''b'\'''");
        assert_eq!(quoted("/a'\\\u{202e}é"), r"$'/a\x27\x5c\xe2\x80\xaeé'");
    }

    #[test]
    fn only_a_command_for_s3_needs_the_environment_of_the_server() {
        let s3 = StoreAddress::S3 { bucket: "backups".to_owned(), prefix: String::new() };
        assert!(environment(&s3).contains("AWS_*"));
        assert_eq!(environment(&StoreAddress::Directory("/backups".into())), "");
    }
}

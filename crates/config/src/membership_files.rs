//! Writes membership changes back to the configuration files, so that a restart uses the current membership.
//!
//! As in ZooKeeper, the server lines move to `<file>.dynamic.<version>`, which the main file then refers to. Before the
//! first change the main file is saved as `<file>.bak`. While a change is pending, the main file refers to `<file>.dynamic.next`.
//! Each file is replaced atomically, so a crash between any two steps leaves a valid configuration.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};

use ostler_types::member::ServerSpec;
use ostler_types::{ServerId, Zxid};
use ostler_values::properties;

use crate::edited_file::{self, Replaced, file_error, remove_beside, save_edit, sync_parent, write_beside};
use crate::{EnsembleConfig, ServerConfig, table};

const PENDING_SUFFIX: &str = ".dynamic.next";
/// Number of attempts to replace a file that keeps changing. Each takes an fsync.
const ATTEMPTS: usize = 100;
/// Number of replaced files that stay open for late edits.
const MAX_REPLACED: usize = 4;

/// The configuration files of one server.
#[derive(Debug)]
pub struct MembershipFiles {
    config_file: PathBuf,
    server_id: ServerId,
    /// The entries that the server has started with or has written. Any other is an operator's edit.
    known: BTreeSet<(String, String)>,
    replaced: Vec<Replaced>,
}

impl EnsembleConfig {
    /// Whether the lines were written during a `reconfig`, which may have failed.
    pub fn has_pending_lines(&self) -> bool {
        self.dynamic_file.as_ref().is_some_and(|file| file.to_string_lossy().ends_with(PENDING_SUFFIX))
    }
}

impl MembershipFiles {
    /// Returns `None` if there is nothing to write: `reconfigEnabled=false`, no server lines, or no configuration file.
    pub fn of(config: &ServerConfig) -> Option<MembershipFiles> {
        let ensemble = config.ensemble.as_ref().filter(|_| config.reconfig_enabled)?;
        let config_file = ensemble.config_file.clone()?;
        // A pipe cannot be read twice.
        let text = if config_file.is_file() { read(&config_file).unwrap_or_default() } else { Vec::new() };
        Some(MembershipFiles {
            config_file,
            server_id: ensemble.server_id,
            known: entries(&text),
            replaced: Vec::new(),
        })
    }

    /// Writes `members` as the membership of `version`. Without one, they are the members before and after a pending change.
    ///
    /// # Errors
    /// Returns the I/O error with the file name. Earlier steps remain in effect, and the call is safe to retry.
    pub fn write<'a>(
        &mut self,
        members: impl IntoIterator<Item = (ServerId, &'a ServerSpec)>,
        version: Option<Zxid>,
    ) -> io::Result<()> {
        let file = self.real_file()?;
        let members: Vec<_> = members.into_iter().collect();
        let client_is_in_line =
            members.iter().any(|(id, spec)| *id == self.server_id && spec.client.is_some());
        let suffix = version.map_or(PENDING_SUFFIX.to_owned(), |version| format!(".dynamic.{:x}", version.0));
        let dynamic = write_beside(&file, &suffix, lines(members.iter().copied()).as_bytes())?;
        for _ in 0..ATTEMPTS {
            let old = read(&file)?;
            let new = referring_to(&dynamic, &old, client_is_in_line)?;
            let (before, after) = (entries(&old), entries(&new));
            if before.is_empty() {
                // An editor has truncated it, and has yet to write it.
                std::thread::sleep(std::time::Duration::from_millis(10));
                continue;
            }
            if !before.iter().any(|(key, _)| name_of(key) == "dynamicConfigFile") {
                // A file that is deployed again may differ from its predecessor, also before the start.
                if let Ok(earlier) = read(&edited_file::with_suffix(&file, ".bak")).map(|text| entries(&text))
                {
                    self.known.retain(|entry| earlier.contains(entry));
                }
                write_beside(&file, ".bak", &old)?;
            }
            let is_member = |(key, line): &(String, String)| {
                members.iter().any(|&(id, spec)| {
                    *key == format!("server.{id}") && ServerSpec::parse(line).as_ref() == Some(spec)
                })
            };
            if let Some((key, _)) =
                before.difference(&after).find(|entry| !self.known.contains(entry) && !is_member(entry))
            {
                save_edit(
                    &file,
                    &old,
                    &format!("with reconfigEnabled=true, change {key} with `ostler reconfig`"),
                )?;
            }
            let Some(replaced) = edited_file::replace(&file, &old, &new)? else { continue };
            self.replaced.push(replaced);
            self.known.extend(after.difference(&before).cloned());
            let merged = self.merge_late_edits();
            sync_parent(&file)?;
            return version.map_or(Ok(()), |_| remove_beside(&file, PENDING_SUFFIX)).and(merged);
        }
        Err(file_error("write", &file, io::Error::other("it is empty or keeps changing")))
    }

    /// Takes over the edits of programs that opened the file before a [`write`](Self::write), and have written since.
    ///
    /// # Errors
    /// Returns the I/O error with the file name.
    pub fn merge_late_edits(&mut self) -> io::Result<()> {
        let merged = self.replaced.iter_mut().try_for_each(Replaced::merge);
        self.replaced.drain(..self.replaced.len().saturating_sub(MAX_REPLACED));
        merged.map_err(|error| file_error("keep an edit of", &self.config_file, error))
    }

    /// Returns the absolute path with symbolic links resolved.
    fn real_file(&self) -> io::Result<PathBuf> {
        fs::canonicalize(&self.config_file).map_err(|error| file_error("find", &self.config_file, error))
    }
}

/// Returns the text of a main file with its members replaced by a reference to `dynamic`.
pub(crate) fn referring_to(dynamic: &Path, old: &[u8], client_is_in_line: bool) -> io::Result<Vec<u8>> {
    let Some(dynamic_name) = dynamic.to_str() else {
        return Err(file_error("name", dynamic, io::Error::other("the name is not UTF-8")));
    };
    let mut new = properties::without(old, |key| match name_of(key) {
        "server.*" | "group.*" | "weight.*" | "dynamicConfigFile" | "peerType" => true,
        "clientPort" | "clientPortAddress" => client_is_in_line,
        _ => false,
    });
    new.extend_from_slice(properties::line("dynamicConfigFile", dynamic_name).as_bytes());
    Ok(new)
}

pub(crate) fn entries(text: &[u8]) -> BTreeSet<(String, String)> {
    properties::parse(text).into_iter().flatten().map(|entry| (entry.key, entry.value)).collect()
}

pub(crate) fn name_of(key: &str) -> &'static str {
    table::find(key).map_or("", |setting| setting.name)
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    ostler_values::file::read(file).map_err(|error| file_error("read", file, error))
}

fn lines<'a>(members: impl Iterator<Item = (ServerId, &'a ServerSpec)>) -> String {
    members.map(|(id, spec)| format!("server.{id}={spec}\n")).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::super::{Overrides, read_file};
    use super::*;

    fn spec(line: &str) -> ServerSpec {
        ServerSpec::parse(line).unwrap()
    }

    const OLD: &str = "# ours\ndataDir=/d\nclientPort=2181\nclientPortListenBacklog=9\nreconfigEnabled=true\n\
                       server.1=a:1:2\nserver.2=b:1:2\nzookeeper.peerType=participant\nweight.1=1\nsnapCount=7";

    fn files_of(file: &Path) -> MembershipFiles {
        MembershipFiles {
            config_file: file.to_owned(),
            server_id: 1.into(),
            known: entries(OLD.as_bytes()),
            replaced: Vec::new(),
        }
    }

    #[test]
    fn the_first_change_splits_the_file_and_an_undone_edit_is_saved() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().canonicalize().unwrap().join("zoo.cfg");
        let text = |suffix| fs::read_to_string(edited_file::with_suffix(&file, suffix)).unwrap_or_default();
        fs::write(&file, OLD).unwrap();
        let (mut files, one, three) = (files_of(&file), spec("a:1:2;2181"), spec("c:1:2:observer;h:3"));
        let mut commit =
            |version| files.write([(1.into(), &one), (3.into(), &three)], Some(Zxid(version))).unwrap();
        let kept = "# ours\ndataDir=/d\nclientPortListenBacklog=9\nreconfigEnabled=true\nsnapCount=7\n";
        let reference = |version| format!("dynamicConfigFile={}.dynamic.{version}\n", file.display());
        for version in [1, 2] {
            commit(version);
            assert_eq!(
                ["", ".bak", ".edited"].map(text),
                [&format!("{kept}{}", reference(version)), OLD, ""]
            );
        }
        assert_eq!(
            text(".dynamic.2"),
            "server.1=a:1:2:participant;0.0.0.0:2181\nserver.3=c:1:2:observer;h:3\n"
        );

        let edited = text("") + "server.4=d:1:2\nmaxCnxns=9\n";
        fs::write(&file, &edited).unwrap();
        commit(3);
        assert_eq!(["", ".edited"].map(text), [format!("{kept}maxCnxns=9\n{}", reference(3)), edited]);

        let deployed = format!("{OLD}\nserver.5=e:1:2");
        fs::write(&file, &deployed).unwrap();
        let mut restarted = MembershipFiles { known: entries(deployed.as_bytes()), ..files_of(&file) };
        restarted.write([(1.into(), &one)], Some(Zxid(4))).unwrap();
        assert_eq!(text(".edited"), deployed);
    }

    #[test]
    fn the_client_port_stays_while_the_line_has_none() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("zoo.cfg");
        fs::write(&file, OLD).unwrap();
        files_of(&file).write([(1.into(), &spec("a:1:2"))], Some(Zxid(1))).unwrap();
        assert!(fs::read_to_string(file).unwrap().contains("\nclientPort=2181\n"));
    }

    /// A restart reads the written members. Symbolic links and file permissions are preserved.
    #[test]
    fn written_members_are_read_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let real = dir.path().join("real.cfg");
        let link = dir.path().join("zoo.cfg");
        let text = format!("dataDir={}\n{}", data.display(), &OLD["# ours\ndataDir=/d\n".len()..]);
        fs::write(&real, &text).unwrap();
        fs::set_permissions(&real, fs::Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink(&real, &link).unwrap();
        let read = || {
            let overrides = Overrides { server_id: Some(1.into()), ..Overrides::default() };
            read_file(&link, &overrides).unwrap_or_else(|error| panic!("{error}")).config
        };
        let mut files = MembershipFiles::of(&read()).unwrap();
        let (one, three) = (spec("a:1:2;2181"), spec("c:1:2:observer;4"));
        let members = || [(ServerId::from(1), &one), (3.into(), &three)];
        files.write(members(), None).unwrap();
        let next = fs::read_to_string(dir.path().join("real.cfg.dynamic.next")).unwrap();
        assert_eq!(next, "server.1=a:1:2:participant;0.0.0.0:2181\nserver.3=c:1:2:observer;0.0.0.0:4\n");
        assert_eq!(read().ensemble.unwrap().servers, members().map(|(id, spec)| (id, spec.clone())).into());
        for version in [0x1f, 0x20, 0x20] {
            files.write(members(), Some(Zxid(version))).unwrap();
            let config = read();
            assert_eq!(config.listen.client.as_ref().unwrap().to_string(), "*:2181");
            let ensemble = config.ensemble.unwrap();
            assert_eq!(ensemble.version, Zxid(version));
            assert_eq!(ensemble.servers, members().map(|(id, spec)| (id, spec.clone())).into());
        }
        assert_eq!(fs::read_to_string(dir.path().join("real.cfg.bak")).unwrap(), text);
        let mut names: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap()).collect();
        names.sort_by_key(|entry| entry.file_name());
        for entry in &names {
            let mode = fs::metadata(entry.path()).unwrap().permissions().mode() & 0o777;
            assert_eq!(mode, 0o640, "{:?}", entry.path());
        }
        let names: Vec<_> = names.iter().map(|entry| entry.file_name().into_string().unwrap()).collect();
        assert_eq!(
            names,
            ["real.cfg", "real.cfg.bak", "real.cfg.dynamic.1f", "real.cfg.dynamic.20", "zoo.cfg"]
        );
        assert!(fs::symlink_metadata(&link).unwrap().is_symlink());
    }

    #[test]
    fn nothing_is_written_unless_reconfig_is_enabled() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("zoo.cfg");
        fs::write(&file, "dataDir=/nonexistent\nclientPort=1\nserver.1=a:1:2\n").unwrap();
        let config = read_file(&file, &Overrides::default()).unwrap().config;
        assert!(config.ensemble.is_some() && MembershipFiles::of(&config).is_none());
    }

    #[test]
    fn a_failure_names_the_file() {
        let mut files = files_of(Path::new("/nonexistent/zoo.cfg"));
        let error = files.write([], Some(Zxid(1))).unwrap_err().to_string();
        assert!(error.starts_with("cannot find /nonexistent/zoo.cfg: "), "{error}");
    }
}

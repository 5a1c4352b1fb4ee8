//! Recovers the members from `with-jvm-flags.cfg`. Up to 0.5.0, `zkServer.sh` served that copy of the configuration, so `reconfig`
//! never reached the real file.

use std::io;
use std::path::{Path, PathBuf};

use ostler_types::member::ServerSpec;
use ostler_values::file::read;

use crate::edited_file::{remove_beside, with_suffix};
use crate::membership_files::{entries, name_of, referring_to};
use crate::model::is_loopback;
use crate::problem::one_problem;
use crate::reader::dynamic_file;
use crate::{ConfigError, EnsembleConfig, Loaded, MembershipFiles, Note, ServerConfig};

const NAME: &str = "with-jvm-flags.cfg";

/// Writes members that were read from the copy to the real file, and removes the copy. If that fails, the next start reads it again.
pub fn retire(config: &ServerConfig) {
    let Some(ensemble) = &config.ensemble else { return };
    let Some(dynamic) =
        ensemble.dynamic_file.as_ref().filter(|file| is_of_copy(file) && !serves_copy(ensemble))
    else {
        return;
    };
    let Some(mut files) = MembershipFiles::of(config) else { return };
    let copy = dynamic.with_file_name(NAME);
    let mut retire = || -> io::Result<()> {
        files.write(ensemble.servers.iter().map(|(&id, spec)| (id, spec)), Some(ensemble.version))?;
        remove_beside(&copy, "")?;
        remove_beside(&copy, ".bak")
    };
    if let Err(error) = retire() {
        tracing::error!(
            %error,
            "the members are recorded only in {}, so this server could found a second cluster after the loss of its disk. Make \
             the directory of the configuration writable, or put those lines into the configuration",
            dynamic.display()
        );
    }
}

/// Gives `loaded`, which `load` has made of `text`, the members of its copy if those are newer.
pub(crate) fn use_members(
    loaded: &mut Loaded,
    text: &[u8],
    load: impl Fn(&[u8]) -> Result<Loaded, ConfigError>,
) -> Result<(), ConfigError> {
    let config = &loaded.config;
    let Some(own) = config.ensemble.as_ref().filter(|_| config.reconfig_enabled) else { return Ok(()) };
    // The script's place on a host, in the image, and in the image with a read-only root.
    let data_dir = &config.data.data_dir;
    let places = [
        Some(data_dir.join(NAME)),
        own.config_file.as_ref().map(|file| file.with_file_name(NAME)),
        Some(data_dir.join("conf").join(NAME)),
    ];
    let mut copies = places.into_iter().flatten().filter_map(GeneratedCopy::read);
    let Some(copy) = copies.find(|copy| dynamic_file::version(&copy.dynamic) > own.version) else {
        return Ok(());
    };
    let source = copy.dynamic.display().to_string();
    let note = if copy.is_made_of(text, own) {
        let text = referring_to(&copy.dynamic, text, !copy.has_client_port)
            .map_err(|error| one_problem(&source, error.to_string()))?;
        loaded.config = load(&text)?.config;
        "these members, from an earlier release's zkServer.sh, replace the older server lines of the configuration"
    } else {
        "ignored, because the server lines of the configuration have changed since, or name no host; if these are the members, put \
         their lines there. Then remove with-jvm-flags.cfg*"
    };
    loaded.notes.push(Note::new(&source, None, note.to_owned()));
    Ok(())
}

/// A copy to which a server has written members.
struct GeneratedCopy {
    path: PathBuf,
    dynamic: PathBuf,
    has_client_port: bool,
}

impl GeneratedCopy {
    fn read(path: PathBuf) -> Option<GeneratedCopy> {
        let entries = entries(&read(&path).ok()?);
        let value = |name| entries.iter().find(|(key, _)| name_of(key) == name).map(|(_, value)| value);
        let dynamic = path.with_file_name(Path::new(value("dynamicConfigFile")?).file_name()?);
        let has_client_port = value("clientPort").is_some();
        is_of_copy(&dynamic).then_some(GeneratedCopy { path, dynamic, has_client_port })
    }

    /// The copy travels with the data directory, and must not lead a server with other lines to the original ensemble.
    fn is_made_of(&self, text: &[u8], own: &EnsembleConfig) -> bool {
        let servers = |text: &[u8]| {
            Vec::from_iter(entries(text).into_iter().filter(|(key, _)| name_of(key) == "server.*"))
        };
        let members = servers(&read(&self.dynamic).unwrap_or_default());
        let members: Vec<_> =
            members.iter().filter_map(|(key, line)| Some((key, ServerSpec::parse(line)?))).collect();
        if own.servers.values().all(is_local) && !members.iter().all(|(_, line)| is_local(line)) {
            return false;
        }
        if own.dynamic_file.is_none() {
            return read(&with_suffix(&self.path, ".bak"))
                .is_ok_and(|original| servers(&original) == servers(text));
        }
        // There is no backup of a file that was split already. Its lines must name one of the members.
        members.iter().any(|(key, theirs)| {
            let ours = key.strip_prefix("server.").and_then(|id| own.servers.get(&id.parse().ok()?));
            ours.is_some_and(|ours| !ours.has_wildcard() && ours.addresses == theirs.addresses)
        })
    }
}

/// Whether a line fits any host.
fn is_local(line: &ServerSpec) -> bool {
    line.has_wildcard() || line.addresses.iter().all(|address| is_loopback(&address.host))
}

fn is_of_copy(file: &Path) -> bool {
    file.file_name().is_some_and(|name| name.to_string_lossy().starts_with(NAME))
}

/// Whether an old script has started this program.
fn serves_copy(ensemble: &EnsembleConfig) -> bool {
    ensemble.config_file.as_deref().is_some_and(is_of_copy)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use ostler_types::Zxid;

    use super::*;
    use crate::{Overrides, read_file};

    #[test]
    fn only_the_file_that_the_copy_was_made_of_gets_its_members() {
        for (place, is_split) in [("data", false), ("data", true), (".", false), ("data/conf", false)] {
            let dir = tempfile::tempdir().unwrap();
            let [data, file, lines] = ["data", "zoo.cfg", "lines"].map(|name| dir.path().join(name));
            let configure = |host: &str| {
                let mut members = format!("server.1={host}:1:2;3");
                if is_split {
                    fs::write(&lines, &members).unwrap();
                    members = format!("dynamicConfigFile={}", lines.display());
                }
                fs::write(&file, format!("dataDir={}\nreconfigEnabled=true\n{members}", data.display()))
                    .unwrap();
            };
            let overrides = Overrides { server_id: Some(1.into()), ..Overrides::default() };
            let load = |file: &Path| read_file(file, &overrides).unwrap().config;
            let start = |file: &Path| {
                let config = load(file);
                retire(&config);
                config.ensemble.unwrap().servers.len()
            };
            configure("a");
            fs::create_dir_all(data.join("conf")).unwrap();
            let copy = dir.path().join(place).join(NAME);
            fs::copy(&file, &copy).unwrap();
            let specs = ["a:1:2;3", "b:1:2;3"].map(|line| ServerSpec::parse(line).unwrap());
            MembershipFiles::of(&load(&copy))
                .unwrap()
                .write([1.into(), 2.into()].into_iter().zip(&specs), Some(Zxid(9)))
                .unwrap();
            assert_eq!((start(&copy), copy.exists()), (2, true));

            for host in ["lab", "0.0.0.0"] {
                configure(host);
                assert_eq!(start(&file), 1);
            }
            let backup = with_suffix(&copy, ".bak");
            fs::copy(&file, &backup).unwrap();
            assert_eq!(start(&file), 1, "any host may have had that line");
            configure("a");
            fs::copy(&file, &backup).unwrap();
            let obstacle = with_suffix(&file, ".tmp");
            fs::create_dir(&obstacle).unwrap();
            assert_eq!((start(&file), copy.exists()), (2, true), "the file cannot be written");
            fs::remove_dir(obstacle).unwrap();
            assert_eq!((start(&file), copy.exists()), (2, false));
            fs::remove_dir_all(&data).unwrap();
            assert_eq!(start(&file), 2);
        }
    }
}

//! Adds `server.N` lines to the configuration of a running server, which dials them within seconds.

use std::collections::BTreeSet;
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use ostler_values::properties;

use super::{Pod, line_without_ports};

/// Appends a line for each of `pods` that has none, with the ports of the pod `own`. Returns these lines.
pub(super) fn add(
    config: &Path,
    (own, service): (&Pod, &str),
    pods: impl Iterator<Item = Pod>,
) -> io::Result<Vec<String>> {
    let (mut file, mut entries) = (config.to_owned(), read(config)?);
    if let Some((_, dynamic)) = entries.iter().find(|(key, _)| key == "dynamicConfigFile") {
        file = PathBuf::from(dynamic);
        entries = read(&file)?;
    }
    let line = |pod: &Pod| entries.iter().find(|(key, _)| *key == format!("server.{}", pod.server()));
    let Some((_, ports)) = line(own).and_then(|(_, value)| value.split_once(':')) else {
        return Err(io::Error::other(format!("it has no line for {own}")));
    };
    let lacking = pods.filter(|pod| line(pod).is_none());
    let added =
        BTreeSet::from_iter(lacking.map(|pod| format!("{}:{ports}", line_without_ports(&pod, service))));
    if !added.is_empty() {
        let text = String::from_iter(added.iter().map(|line| format!("{line}\n")));
        OpenOptions::new().append(true).open(file)?.write_all(text.as_bytes())?;
    }
    Ok(Vec::from_iter(added))
}

fn read(file: &Path) -> io::Result<Vec<(String, String)>> {
    let entries = properties::parse(&ostler_values::file::read(file)?);
    Ok(entries.into_iter().flatten().map(|entry| (entry.key, entry.value)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_pods_are_added_once_to_the_file_that_has_the_lines() {
        let (dir, own) = (tempfile::tempdir().unwrap(), "zk-1".parse::<Pod>().unwrap());
        let [config, dynamic] = ["zoo.cfg", "zoo.cfg.dynamic.5"].map(|name| dir.path().join(name));
        let lines = "server.1=vm1:2888:3888;2181\nserver.2=zk-1.pods:2888:3888;2181\n";
        let add =
            || add(&config, (&own, "pods"), [0, 1, 2, 2].map(|it| own.sibling(it)).into_iter()).unwrap();
        for file in [&config, &dynamic] {
            std::fs::write(&config, format!("dynamicConfigFile={}\n", dynamic.display())).unwrap();
            std::fs::write(file, lines).unwrap();
            assert_eq!([add().len(), add().len()], [1, 0]);
            assert_eq!(
                std::fs::read_to_string(file).unwrap(),
                format!("{lines}server.3=zk-2.pods:2888:3888;2181\n")
            );
        }
    }
}

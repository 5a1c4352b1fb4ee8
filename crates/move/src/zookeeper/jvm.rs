//! Finds ZooKeeper's JVM in `/proc`. The guard stores the result, because the agent may be in another container.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use ostler_values::jvm_flags::with_quotes;
use ostler_values::size;
use rustix::process::{Pid, getpgid};
use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::layout::{Layout, Lock};

const FILE: &str = "jvm.json";

/// A guard of 0.3.0 stores only the properties.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Jvm {
    /// The system properties that were set with `-D`.
    pub properties: BTreeMap<String, String>,
    /// The configuration file when the JVM was found.
    pub config: Option<Vec<u8>>,
    /// `-Xmx`, in bytes.
    pub max_heap: Option<u64>,
    /// The files of `-javaagent`.
    pub agents: Vec<String>,
    /// The executable and the jar files, as the JVM's own container sees them.
    #[serde(skip)]
    pub files: Vec<PathBuf>,
}

impl Jvm {
    pub fn in_group(group: Pid) -> Option<Jvm> {
        search(|pid, _| getpgid(Some(pid)) == Ok(group))
    }

    /// Returns the guard's JVM, or else a visible one that was started with `config_file`.
    pub fn find(layout: &Layout, config_file: &Path) -> Option<Jvm> {
        Jvm::stored(layout).filter(|_| layout.is_held(Lock::Guard) == Ok(true)).or_else(|| {
            let wanted = config_file.canonicalize().ok()?;
            search(|pid, last| entry(pid, "cwd").join(last).canonicalize().is_ok_and(|file| file == wanted))
        })
    }

    /// Returns the JVM that the guard runs, or has run last.
    pub fn stored(layout: &Layout) -> Option<Jvm> {
        serde_json::from_slice(&layout.read(FILE).ok()??).ok()
    }

    pub fn store(&self, layout: &Layout) -> Result<()> {
        layout.write(FILE, &serde_json::to_vec(self)?)
    }

    pub fn forget(layout: &Layout) -> Result<()> {
        layout.remove(FILE)
    }
}

/// Finds a ZooKeeper server by its process id and its last argument. Skips one whose options are not all visible.
fn search(is_wanted: impl Fn(Pid, &str) -> bool) -> Option<Jvm> {
    fs::read_dir("/proc").ok()?.flatten().find_map(|process| {
        let pid = Pid::from_raw(process.file_name().to_str()?.parse().ok()?)?;
        let arguments = strings(pid, "cmdline");
        // Start scripts also have the main class among their arguments.
        let is_server = arguments.first()?.ends_with("java")
            && arguments.iter().any(|word| word.starts_with("org.apache.zookeeper.server."));
        let has_file =
            arguments.iter().any(|word| word.starts_with('@') || word.starts_with("-XX:VMOptionsFile="));
        (is_server && !has_file && is_wanted(pid, arguments.last()?)).then(|| describe(pid, &arguments))
    })
}

fn describe(pid: Pid, arguments: &[String]) -> Jvm {
    let directory = fs::read_link(entry(pid, "cwd")).unwrap_or_default();
    let mut jvm = parse(arguments, &strings(pid, "environ"), &directory);
    jvm.files.extend(fs::read_link(entry(pid, "exe")));
    jvm
}

fn parse(arguments: &[String], environment: &[String], directory: &Path) -> Jvm {
    let variable =
        |name: &str| environment.iter().find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    let words = |name| variable(name).and_then(|text| with_quotes(text).ok()).unwrap_or_default();
    // Later options win.
    let all =
        [words("JAVA_TOOL_OPTIONS"), words("JDK_JAVA_OPTIONS"), arguments.to_vec(), words("_JAVA_OPTIONS")]
            .concat();
    let options = Vec::from_iter(all.iter().map(String::as_str));
    let values = |prefix: &'static str| options.iter().filter_map(move |option| option.strip_prefix(prefix));
    let properties = values("-D").filter_map(|property| property.split_once('='));
    let mut heaps = options
        .iter()
        .filter_map(|option| option.strip_prefix("-Xmx").or(option.strip_prefix("-XX:MaxHeapSize=")));
    let class_path =
        options.windows(2).rfind(|pair| ["-cp", "-classpath", "--class-path"].contains(&pair[0]));
    let class_path = class_path.map(|pair| pair[1]).or(variable("CLASSPATH")).unwrap_or_default();
    Jvm {
        properties: properties.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        config: arguments.last().and_then(|file| read_regular(&directory.join(file))),
        max_heap: heaps.next_back().and_then(|heap| size::parse(heap, 1).ok()),
        agents: values("-javaagent:")
            .filter_map(|agent| agent.split('=').next())
            .map(str::to_owned)
            .collect(),
        files: class_path.split(':').flat_map(|entry| jars(&directory.join(entry))).collect(),
    }
}

/// Reading a pipe could block the guard.
fn read_regular(path: &Path) -> Option<Vec<u8>> {
    path.is_file().then(|| fs::read(path).ok()).flatten()
}

/// The existing jar files of an entry of the class path.
fn jars(entry: &Path) -> Vec<PathBuf> {
    let mut files = match entry.parent().filter(|_| entry.ends_with("*")) {
        Some(dir) => fs::read_dir(dir).into_iter().flatten().flatten().map(|file| file.path()).collect(),
        None => vec![entry.to_owned()],
    };
    files.retain(|file| file.extension().is_some_and(|extension| extension == "jar") && file.exists());
    files
}

fn strings(pid: Pid, name: &str) -> Vec<String> {
    let bytes = fs::read(entry(pid, name)).unwrap_or_default();
    String::from_utf8_lossy(&bytes).split_terminator('\0').map(str::to_owned).collect()
}

fn entry(pid: Pid, name: &str) -> PathBuf {
    format!("/proc/{}/{name}", pid.as_raw_nonzero()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_in_the_order_of_a_jvm() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("lib")).unwrap();
        for file in ["zoo.cfg", "lib/zookeeper.jar", "lib/README"] {
            fs::write(root.path().join(file), file).unwrap();
        }
        let arguments = "java -Xmx1000m -Da=2 -Db=2 -Xmx64m -javaagent:/x.jar=7071:c -cp conf:gone.jar:lib/* Main zoo.cfg";
        let environment =
            ["JAVA_TOOL_OPTIONS=-Da=1 -Xmx1g", "_JAVA_OPTIONS='-Db=3'", "CLASSPATH=other"].map(String::from);
        let jvm =
            parse(&arguments.split(' ').map(String::from).collect::<Vec<_>>(), &environment, root.path());
        assert_eq!([&jvm.properties["a"], &jvm.properties["b"]], ["2", "3"]);
        assert_eq!((jvm.max_heap, jvm.agents), (Some(64 << 20), vec!["/x.jar".to_owned()]));
        assert_eq!(jvm.files, [root.path().join("lib/zookeeper.jar")]);
        assert_eq!(jvm.config.as_deref(), Some(&b"zoo.cfg"[..]));
    }
}

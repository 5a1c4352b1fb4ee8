//! `zoo.cfg`, the dynamic file it names, `myid`, the server lines in both, and the definitions of tenants.

use std::io;
use std::path::Path;

use ostler_server::config::{self, Overrides};
use ostler_tree::Tenant;
use ostler_types::member::ServerSpec;
use ostler_values::jvm_flags::JvmFlags;

/// The input is the configuration, the dynamic file, `myid` and the JVM's options, with zero bytes between them. No real file is
/// read.
pub fn config(data: &[u8]) {
    let mut parts = data.splitn(4, |byte| *byte == 0);
    let mut next = || parts.next().unwrap_or_default();
    let (file, dynamic, myid) = (next(), next(), next());
    let jvm_flags = JvmFlags::parse(&String::from_utf8_lossy(next()), &[]);
    let read = |path: &Path| {
        if path.ends_with("myid") {
            Ok(myid.to_vec())
        } else if path.as_os_str().is_empty() {
            Err(io::ErrorKind::NotFound.into())
        } else {
            Ok(dynamic.to_vec())
        }
    };
    // Without a file it may be given on the command line.
    let overrides =
        Overrides { server_id: myid.is_empty().then_some(1.into()), jvm_flags, ..Overrides::default() };
    match config::parse_with("zoo.cfg", Some(Path::new("/zoo.cfg")), file, &overrides, &read) {
        Ok(loaded) => {
            loaded.to_json();
            loaded.notes.iter().for_each(|note| one_line(&note.to_string()));
        }
        Err(error) => assert!(!error.to_string().is_empty()),
    }
    if let Ok(tenant) = Tenant::parse("name", file) {
        assert_eq!(Tenant::parse("name", tenant.text().as_bytes()), Ok(tenant));
    }
    if let Ok(text) = std::str::from_utf8(file)
        && let Some(spec) = ServerSpec::parse(text)
    {
        assert_eq!(ServerSpec::parse(&spec.to_string()), Some(spec));
    }
}

/// A note is one line of the log: nothing in a configuration can forge another.
fn one_line(text: &str) {
    assert!(!text.contains(['\n', '\r']), "{text:?}");
}

use super::*;
use crate::{JvmFlags, parse, read_file};

const BASE: &str = "dataDir=/d\nclientPort=2181\n";

/// Compares a ZooKeeper that was started with the lines `theirs` and the properties `jvm` with an Ostler that has `ours`.
fn compare(release: Release, theirs: &str, jvm: &[(&str, &str)], ours: &str) -> Vec<Difference> {
    let load = |text: &[u8], overrides: &Overrides| parse("zoo.cfg", text, overrides);
    let jvm = jvm.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
    let zookeeper = ZooKeeperSettings::new(format!("{BASE}{theirs}").as_bytes(), &jvm, Some(release));
    let text = format!("{BASE}{ours}");
    let (text, overrides) = (text.as_bytes(), &Overrides::default());
    zookeeper.differences((text, overrides), &load(text, overrides).unwrap().config, &load)
}

fn names(lines: &str, jvm: &[(&str, &str)]) -> Vec<String> {
    compare([3, 9, 5], lines, jvm, lines).into_iter().map(|difference| difference.name).collect()
}

/// The notes of a file, each with whether it is harmful.
fn notes_of(text: &str) -> Vec<(String, bool)> {
    notes_with(text, JvmFlags::default())
}

fn notes_with(text: &str, jvm_flags: JvmFlags) -> Vec<(String, bool)> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let notes = read_file(file.path(), &Overrides { jvm_flags, ..Overrides::default() }).unwrap().notes;
    let notes = notes.iter().map(|note| (note.to_string(), note.is_harmful()));
    notes.filter(|(text, _)| text.contains("ZooKeeper")).collect()
}

#[test]
fn a_line_that_zookeeper_ignores_is_a_difference() {
    for (line, name, is_harmful) in [
        ("zookeeper.skipACL=yes", "skipACL", true),
        ("skipACL=no\nzookeeper.skipACL=yes", "skipACL", true),
        ("jute.maxbuffer=65536", "jute.maxbuffer", true),
        ("zookeeper.jute.maxbuffer=65536", "jute.maxbuffer", true),
        ("zookeeper.maxClientCnxns=5", "maxClientCnxns", true),
        ("zookeeper.tickTime=100", "tickTime", true),
        ("zookeeper.enforceQuota=true", "enforceQuota", true),
        ("jute.maxbuffer=4000000", "jute.maxbuffer", false),
        ("zookeeper.maxClientCnxns=0", "maxClientCnxns", false),
        ("zookeeper.dataLogDir=/log", "dataLogDir", false),
        ("readonlymode.enabled=true", "readonlymode.enabled", false),
        ("java.security.auth.login.config=/jaas", "ostler.jaasFile", false),
        ("ostler.jaasFile=/jaas", "ostler.jaasFile", false),
    ] {
        let found = compare([3, 9, 5], line, &[], line);
        let [difference] = &found[..] else { panic!("{line}: {found:?}") };
        assert_eq!((&*difference.name, difference.is_harmful), (name, is_harmful), "{line}");
        assert!(difference.text.starts_with("ZooKeeper ignores"), "{difference:?}");
    }
}

#[test]
fn equal_effects_are_no_difference() {
    for (lines, jvm) in [
        ("skipACL=yes\nmaxClientCnxns=5\nostler.tickMs=20\nmemoryLimit=1G\nquorum.secretFile=/s", &[][..]),
        ("zookeeper.skipACL=no\njute.maxbuffer=0xfffff\nzookeeper.forceSync=no", &[]),
        ("zookeeper.skipACL=yes", &[("zookeeper.skipACL", "yes")]),
        ("jute.maxbuffer=65536", &[("jute.maxbuffer", "0x10000")]),
        ("ostler.jaasFile=/jaas", &[("java.security.auth.login.config", "/jaas")]),
        ("snapCount=5", &[("zookeeper.snapCount", "7")]),
        ("", &[("skipACL", "yes"), ("zookeeper.jute.maxbuffer", "1"), ("zookeeper.tickTime", "1")]),
    ] {
        assert_eq!(names(lines, jvm), [""; 0], "{lines} {jvm:?}");
    }
}

#[test]
fn a_property_that_ostler_lacks_is_a_difference_and_secrets_are_hidden() {
    assert_eq!(names("jute.maxbuffer=65536", &[("jute.maxbuffer", "4000000")]), ["jute.maxbuffer"]);
    let digest = ("zookeeper.DigestAuthenticationProvider.superDigest", "super:c2VjcmV0");
    let provider = ("zookeeper.authProvider.1", "com.example.Provider");
    let found = compare([3, 9, 5], "", &[digest, provider], "");
    let [digest, provider] = &found[..] else { panic!("{found:?}") };
    assert!(digest.text.contains("has the JVM property") && !digest.text.contains("c2Vj"), "{digest:?}");
    assert!(provider.text.contains("Ostler refuses that value"), "{provider:?}");
}

#[test]
fn settings_that_only_take_effect_together_are_found() {
    let lines = "zookeeper.minSessionTimeout=2000\nzookeeper.maxSessionTimeout=20000\n";
    assert_eq!(names(lines, &[]), ["maxSessionTimeout", "minSessionTimeout"]);
    let jvm =
        [("zookeeper.connection_throttle_tokens", "9"), ("zookeeper.connection_throttle_fill_count", "2")];
    assert_eq!(names("", &jvm), ["connection_throttle_tokens"]);
}

#[test]
fn an_edit_after_zookeepers_start_is_a_difference() {
    let found = compare([3, 9, 5], "", &[], "skipACL=yes");
    assert!(found[0].is_harmful && found[0].text.contains("was started without skipACL=yes"), "{found:?}");
}

#[test]
fn older_releases_have_other_settings_and_defaults() {
    let found = compare([3, 6, 4], "enforceQuota=true", &[], "enforceQuota=true");
    assert!(found[0].text.contains("only since 3.7.0"), "{found:?}");
    let found = compare([3, 4, 14], "", &[], "");
    assert!(found[0].text.contains(&format!("{WHITELIST}={WORDS_OF_3_4}")), "{found:?}");
    assert!(compare([3, 4, 14], "", &[], &format!("{WHITELIST}={WORDS_OF_3_4}")).is_empty());
    let few = "4lw.commands.whitelist=ruok";
    assert!(compare([3, 4, 14], few, &[], few).is_empty());
    assert_eq!(compare([3, 4, 6], few, &[], few)[0].name, WHITELIST);
}

#[test]
fn a_file_keeps_its_meaning_and_warns_of_harmful_lines() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, format!("{BASE}zookeeper.skipACL=yes\nzookeeper.snapCount=9\n")).unwrap();
    let Loaded { config, notes } = read_file(file.path(), &Overrides::default()).unwrap();
    assert!(config.tree.skip_acl && config.data.snapshot_after_transactions.get() == 9);
    let [note] = &notes[..] else { panic!("{notes:?}") };
    assert!(note.is_harmful() && note.to_string().contains(":3: ZooKeeper ignores zookeeper.skipACL=yes"));
}

#[test]
fn a_takeover_also_warns_of_harmless_lines_that_have_another_form() {
    let lines = "takeOverZooKeeper=true\nzookeeper.snapCount=9\njute.maxbuffer=4000000\nostler.jaasFile=/j\n";
    let notes = notes_of(&format!("{BASE}{lines}"));
    assert!(matches!(&notes[..], [(text, false)] if text.contains("snapCount")), "{notes:?}");
}

#[test]
fn properties_are_judged_as_a_jvm_would() {
    let harmful = |jvm: &str, file: &str| {
        let notes = notes_with(
            &format!("{BASE}{file}"),
            JvmFlags::parse("", &Vec::from_iter(jvm.lines().map(str::to_owned))),
        );
        notes.iter().any(|&(_, is_harmful)| is_harmful)
    };
    assert!(!harmful("zookeeper.skipACL=yes\njute.maxbuffer=65536", ""));
    assert!(harmful("skipACL=yes", ""));
    assert!(harmful("zookeeper.maxClientCnxns=1", ""));
    assert!(harmful("jute.maxbuffer=4000000", "jute.maxbuffer=2000000"));
    assert!(harmful("zookeeper.snapCount=9", "zookeeper.skipACL=yes"));
}

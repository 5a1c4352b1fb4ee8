//! Reads `-D` options as settings.

use ostler_values::jvm_flags::{JAAS_FILE, JvmFlags, KRB5_CONF};

use super::{Origin, RawSetting, Reader, printable};
use crate::table;

/// Prefixes of the properties of Java itself and of its logging.
const OF_JAVA: &[&str] = &[
    "com.",
    "file.",
    "http.",
    "https.",
    "java.",
    "javax.",
    "jdk.",
    "log4j",
    "logback",
    "networkaddress.",
    "sun.",
    "user.",
    "zookeeper.console.threshold",
    "zookeeper.log.",
    "zookeeper.root.logger",
    "zookeeper.tracelog.",
];
/// Prefixes of the properties that others read. `JVMFLAGS` is also for `zkCli.sh`.
const OF_OTHERS: &[&str] = &[
    KRB5_CONF,
    "zookeeper.client.secure",
    "zookeeper.clientCnxnSocket",
    "zookeeper.sasl.client",
    "zookeeper.server.principal",
    "zookeeper.server.realm",
];

/// Returns the properties that are meant for a server.
pub(crate) fn settings(flags: &JvmFlags) -> impl Iterator<Item = &(String, String)> {
    flags
        .properties
        .iter()
        .filter(|(key, _)| !is_of_java(key) && !OF_OTHERS.iter().any(|prefix| key.starts_with(prefix)))
}

/// Adds the settings that the reader lacks, and a note about the options for Java.
pub(crate) fn read(reader: &mut Reader, flags: &JvmFlags) {
    for (key, value) in settings(flags) {
        reader.add(RawSetting::new(Origin::Property, key, value.trim()));
    }
    for problem in &flags.problems {
        reader.problem_at(Origin::Property, problem.clone());
    }
    for (key, _) in flags.properties.iter().filter(|(_, value)| value.contains("-Dzookeeper.")) {
        reader.problem_at(
            Origin::Property,
            format!("{} continues with another option; put a space before each -D", printable(key)),
        );
    }
    for (variable, key, value) in &flags.unread {
        let Some(row) = table::find(key) else { continue };
        if table::loses_restriction(
            row.name,
            value,
            reader.given.get(row.name).map_or(row.default, |it| &it.value),
        ) {
            let text = format!(
                "{variable} sets {key}, but the server does not read that variable; put the setting into the file, or unset the variable"
            );
            reader.problem_at(Origin::Property, text);
        }
    }
    reader.jvm_flags = flags.clone();
    let of_java =
        flags.properties.iter().filter(|(key, _)| is_of_java(key)).map(|(key, _)| format!("-D{key}"));
    let idle: Vec<String> =
        flags.others.iter().cloned().chain(of_java).map(|flag| printable(&flag)).collect();
    if !idle.is_empty() {
        reader
            .note_at(Origin::Property, format!("without effect, since there is no JVM: {}", idle.join(" ")));
    }
}

fn is_of_java(key: &str) -> bool {
    ![JAAS_FILE, KRB5_CONF].contains(&key) && OF_JAVA.iter().any(|prefix| key.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Overrides, parse, read_addresses, standalone_default};

    fn with(flags: &str) -> Overrides {
        Overrides { jvm_flags: JvmFlags::parse(flags, &[]), ..Overrides::default() }
    }

    #[test]
    fn a_property_overrides_only_defaults_and_earlier_properties() {
        let flags = with("-Dzookeeper.snapCount=5 -Dzookeeper.snapCount=6 -DtickTime=100");
        let loaded = parse("zoo.cfg", b"dataDir=/d\nclientPort=1\ntickTime=3000", &flags).unwrap();
        assert_eq!(
            (loaded.config.data.snapshot_after_transactions.get(), loaded.config.sessions.tick_ms.get()),
            (6, 3000)
        );
        assert_eq!(loaded.notes, []);
        assert_eq!(
            standalone_default(&with("-DclientPort=7")).unwrap().config.listen.client.unwrap().port,
            7
        );
    }

    #[test]
    fn a_restriction_is_applied_or_refused() {
        let login = "enforce.auth.enabled=true\nenforce.auth.schemes=digest";
        let elsewhere =
            [("KAFKA_OPTS".to_owned(), "-Xmx1g '-Dzookeeper.enforce.auth.enabled=true'".to_owned())];
        let unread =
            Overrides { jvm_flags: JvmFlags::of_server(&elsewhere.into(), &[]), ..Overrides::default() };
        let secure = "secureClientPort=2\nssl.keyStore.location=/k\nssl.clientAuth=none";
        // The options, the lines, a part of the error, and lines that follow its remedy.
        for (flags, lines, expected, mended) in [
            (
                with("-Dzookeeper.skipACL=no"),
                "skipACL=yes",
                "zoo.cfg:3: skipACL overrides the value of its -D option",
                "",
            ),
            (unread, "", "KAFKA_OPTS sets zookeeper.enforce.auth.enabled", login),
            (with(""), "enforce.auth.enabled=yes", "expected true or false", login),
            (with(""), "enforce.auth.Enabled=true", "correct its name", login),
            (with(""), "admin.forceHTTPS=true", "did you mean admin.forceHttps?", "admin.forceHttps=true"),
            (with(""), "admin.enableServer=no", "expected true or false", "admin.enableServer=false"),
            (with(""), &format!("{secure}\nclientPort=0"), "remove clientPort", secure),
        ] {
            let load =
                |lines| parse("zoo.cfg", format!("dataDir=/d\nclientPort=1\n{lines}").as_bytes(), &flags);
            let error = load(lines).map(drop).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            load(mended).unwrap();
        }
        let without_https =
            parse("zoo.cfg", b"dataDir=/d\nclientPort=1\nadmin.needClientAuth=true", &with(""));
        assert!(without_https.unwrap().config.admin.is_none());
        let harmless = "-Dzookeeper.skipACL=no -Dzookeeper.ssl.hostnameVerification=false -Dzookeeper.admin.enableServer=true";
        let jvm_flags = JvmFlags::of_server(
            &[("KAFKA_OPTS".into(), harmless.into())].into(),
            &["zookeeper.enforce.auth.enabled=false".into()],
        );
        let text = format!("dataDir=/d\nclientPort=1\nadmin.enableServer=yes\n{login}");
        parse("zoo.cfg", text.as_bytes(), &Overrides { jvm_flags, ..Overrides::default() }).unwrap();
    }

    #[test]
    fn settings_for_java_and_for_clients_are_no_errors() {
        let flags = with("-Xmx1g -Djavax.net.ssl.keyStorePassword=hunter2 -Dzookeeper.server.principal=zk/a");
        let notes =
            parse("zoo.cfg", b"dataDir=/d\nclientPort=1\nssl.client.enable=true", &flags).unwrap().notes;
        let [kafka, java] = &notes[..] else { panic!("{notes:?}") };
        assert!(kafka.to_string().starts_with("zoo.cfg:3: ssl.client.enable has no effect"), "{kafka}");
        assert!(java.to_string().ends_with("no JVM: -Xmx1g -Djavax.net.ssl.keyStorePassword"), "{java}");
    }

    #[test]
    fn a_probe_finds_the_addresses_without_the_servers_properties() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "dataDir=/d\nsecureClientPort=4\nserver.1=a:1:2;3\ntickTime=x").unwrap();
        let found = read_addresses(file.path(), &with("")).unwrap();
        assert_eq!(
            ["dataDir", "clientPort", "secureClientPort"].map(|name| found["settings"][name].to_string()),
            ["\"/d\"", "3", "4"]
        );
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig::with_cases(1_000))]

        #[test]
        fn a_damaged_option_does_not_admit_anonymous_clients_silently(
            quote in "[\"']?",
            mark in "\x1e?",
            at in 0..60_usize,
            removed in 0..3_usize,
            added in "[ -~\u{2013}\u{a0}]?",
        ) {
            let mut option = format!(" {quote}-Dzookeeper.sessionRequireClientSASLAuth=true{quote} ");
            let at = at % (option.len() - removed + 1);
            option.replace_range(at..at + removed, &added);
            let flags = with(&format!("{mark}-Dostler.jaasFile=/j{option}-Dzookeeper.snapCount=5{mark}"));
            if let Ok(loaded) = parse("zoo.cfg", b"dataDir=/d\nclientPort=1", &flags) {
                // The start fails on a JAAS file that does not exist.
                let has_other_file = loaded.config.auth.sasl.is_some_and(|sasl| sasl.jaas_file.as_os_str() != "/j");
                proptest::prop_assert!(loaded.config.auth.required == ["sasl"] || !loaded.notes.is_empty() || has_other_file, "{option}");
            }
        }
    }
}

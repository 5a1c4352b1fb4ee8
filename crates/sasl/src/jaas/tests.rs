use proptest::prelude::*;

use super::*;

fn parse(text: &str) -> Result<JaasFile, JaasError> {
    JaasFile::parse(text, &|name| (name == "conf.dir").then(|| "/etc/zk".to_owned()))
}

/// The options of a section's first module.
fn options(file: &JaasFile, section: &str) -> Vec<(String, String)> {
    let module = &file.section(section).unwrap().modules[0];
    module.options().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

fn pairs<const N: usize>(pairs: [(&str, &str); N]) -> Vec<(String, String)> {
    pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec()
}

/// The samples follow setup guides for ZooKeeper, Kafka, Solr and HBase.
#[test]
fn files_that_java_takes_are_read() {
    let file = parse(
        "\u{feff}// Users of the server\r\n\
         Server { org.apache.zookeeper.server.auth.DigestLoginModule REQUIRED user_super=\"admin\" user_bob=secret; };\r\n\
         /* Kafka and Solr\r\n   log in here */\r\n\
         Client {\r\n\
         \torg.apache.zookeeper.server.auth.DigestLoginModule required\r\n\
         \tusername=\"kafka\" // who\r\n\
         \tpassword=\"a;b}//c\\\"d\\\\e\\101\";\r\n\
         };\r\n\
         \"Hbase Client\" {\n\
           com.sun.security.auth.module.Krb5LoginModule required\n\
           useKeyTab=true storeKey=true useTicketCache=false debug=\"\"\n\
           keyTab=\"${conf.dir}/zk.keytab\" principal=\"zookeeper/h.example.com@EXAMPLE.COM\";\n\
           other.Module optional;\n\
         };\n\
         Empty { };",
    )
    .unwrap();

    assert_eq!(options(&file, "Server"), pairs([("user_bob", "secret"), ("user_super", "admin")]));
    assert_eq!(options(&file, "Client"), pairs([("password", "a;b}//c\"d\\eA"), ("username", "kafka")]));
    let kerberos = file.section("Hbase Client").unwrap();
    assert_eq!(kerberos.modules[0].option("keyTab"), Some("/etc/zk/zk.keytab"));
    assert_eq!(kerberos.modules[0].option("debug"), Some(""));
    assert_eq!(kerberos.modules[1].class, "other.Module");
    assert!(file.section("server").is_none() && file.section("Empty").is_none());
    assert_eq!(file.section_names().collect::<Vec<_>>(), ["Server", "Client", "Hbase Client", "Empty"]);
}

#[test]
fn passwords_are_noticed() {
    let has_passwords = |options: &str| {
        let text =
            format!("A {{ x.Krb5LoginModule required useKeyTab=true; }}; B {{ M required {options}; }};");
        parse(&text).unwrap().has_passwords()
    };
    assert!(has_passwords("user_bob=secret") && has_passwords("username=bob password=secret"));
    assert!(!has_passwords("useTicketCache=true principal=\"zookeeper/h\""));
}

#[test]
fn errors_name_the_line_and_what_to_write() {
    for (text, line, remedy) in [
        ("Server {\n M required\n a=hunter2\n};", 4, "semicolon after the last option"),
        ("Server {\n M required a=hunter2;\n}\n", 4, "semicolon after the }"),
        ("Server {\n M required a=hunter2;\n}\nClient {", 4, "semicolon after the }"),
        ("Server\n M required a=hunter2;", 2, "put { between"),
        ("Server {\n M a=hunter2;\n};", 2, "put 'required'"),
        ("Server {\n M required a=my hunter2;\n};", 2, "a value with spaces needs the quotes"),
        ("Server {\n M required a=;\n};", 2, "\"a\" has no value"),
        ("Server {\n M required {\n};", 2, "name=\"value\""),
        ("Server {\n M required a=\"hunter2;\n};", 2, "closing double quote"),
        ("Server {\n M required a='hunter2';\n};", 2, "double quotes instead"),
        ("Server {\n M required a=hunter2@home;\n};", 2, "between double quotes"),
        ("Server {\n M required a=/hunter2;\n};", 2, "between double quotes"),
        ("Server {\n M required a=\"${hunter2}\";\n};", 2, "system property that is not set"),
        ("\n# comment\nServer {};", 2, "comment begins with //"),
        ("\n/* comment\nServer {};", 2, "add */"),
        ("A {};\nB {};\nA {};", 3, "merge the two"),
        ("{};", 1, "must begin with its name"),
        ("A {\n;};", 2, "expected the class"),
        ("A {", 1, "expected the class"),
    ] {
        let error = parse(text).expect_err(text);
        assert_eq!(error.line, line, "{text}: {error}");
        let shown = format!("{error} {error:?}");
        assert!(shown.contains(remedy), "{text}: {error}");
        assert!(!shown.contains("hunter2"), "{error}");
    }
}

#[test]
fn debug_output_omits_values() {
    let file = parse("Server { M required user_bob=hunter2; };").unwrap();
    let shown = format!("{file:?}");
    assert!(shown.contains("user_bob") && !shown.contains("hunter2"), "{shown}");
}

/// `value` between double quotes.
fn quoted(value: &str) -> String {
    let escape = |c| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        '\r' => "\\r".to_owned(),
        // Always write three digits, so that a following digit is not read as part of the escape.
        c if u32::from(c) < 0x100 && !c.is_ascii_alphanumeric() => format!("\\{:03o}", u32::from(c)),
        c => c.to_string(),
    };
    format!("\"{}\"", value.chars().map(escape).collect::<String>())
}

#[test]
fn empty_and_repeated_passwords_are_reported() {
    for (modules, expected) in [
        (r#"M required user_a="1" user_a="1" debug="" debug="x"; M required user_a="1";"#, None),
        (r#"M required user_a="1" user_a="2";"#, Some("twice")),
        (r#"M required user_a="1"; M required user_a="2";"#, Some("twice")),
        (r#"M required user_a="1" old_user_a="";"#, Some("empty")),
    ] {
        let warnings = parse(&format!("Server {{ {modules} }};")).unwrap().warnings();
        assert_eq!(warnings.len(), expected.iter().len(), "{modules}");
        assert!(warnings.concat().contains(expected.unwrap_or_default()), "{warnings:?}");
    }
}

proptest! {
    #[test]
    fn every_value_can_be_written(
        values in proptest::collection::btree_map("[a-zA-Z_][a-zA-Z0-9_.$*-]{0,9}", any::<String>(), 0..5),
        space in "[ \t\r\n]{1,3}|/\\*[^*]*\\*/|//[^\r\n]*[\r\n]",
    ) {
        let mut text = format!("Server{space}{{{space}M{space}required{space}");
        for (name, value) in &values {
            // `$` begins a property.
            text.push_str(&format!("{name}{space}={space}{}{space}", quoted(&value.replace('$', ""))));
        }
        text.push_str(";};");
        let file = parse(&text).unwrap();
        let expected: Vec<_> = values.into_iter().map(|(name, value)| (name, value.replace('$', ""))).collect();
        prop_assert_eq!(options(&file, "Server"), expected);
    }

    #[test]
    fn damage_adds_no_user_and_no_empty_password_silently(at in 0..1_000_usize, removed in 0..8_usize, added in "[ -~\n]?") {
        let mut text = "Server {\n M required\n user_a=\"abc\"\n /* user_b=\"gone\" */\n user_c=\"def\";\n};".to_owned();
        let at = at % text.len();
        text.replace_range(at..text.len().min(at + removed), &added);
        if let Some(file) = parse(&text).ok().filter(|file| file.warnings().is_empty() && file.section("Server").is_some()) {
            let is_safe = |(name, value): &(String, String)| !name.starts_with("user_") || !["", "gone"].contains(&&**value);
            prop_assert!(options(&file, "Server").iter().all(is_safe), "{text}");
        }
    }

    #[test]
    fn any_text_is_read_or_refused_with_a_line_of_it(text in "([ -~\n]|Server|M required|[{};=\"]|//|/\\*|\\*/|\\$\\{){0,40}") {
        if let Err(error) = parse(&text) {
            prop_assert!((1..=text.split('\n').count()).contains(&error.line), "{error}");
            prop_assert!(!error.to_string().contains('\n'));
        }
    }
}

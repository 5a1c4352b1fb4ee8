//! Ensembles: server lines, `myid`, dynamic files, and contradictions between them.

use std::collections::BTreeMap;
use std::io;

use ostler_types::ServerId;
use ostler_types::member::ServerSpec;

use crate::*;

const THREE: &str = "dataDir=/d\nclientPort=2181\ntickTime=2000\nserver.1=a:2888:3888\nserver.2=b:2888:3888\n\
                     server.3=c:2888:3888\n";

/// A configuration and the files that it refers to.
struct Case<'a> {
    text: &'a str,
    files: BTreeMap<&'a str, &'a str>,
    overrides: Overrides,
}

fn case(text: &str) -> Case<'_> {
    Case { text, files: BTreeMap::new(), overrides: Overrides::default() }
}

impl<'a> Case<'a> {
    fn file(mut self, name: &'a str, text: &'a str) -> Case<'a> {
        self.files.insert(name, text);
        self
    }

    fn myid(self, text: &'a str) -> Case<'a> {
        self.file("/d/myid", text)
    }

    fn id(mut self, id: i64) -> Case<'a> {
        self.overrides.server_id = ServerId::new(id);
        self
    }

    fn read(&self) -> Result<Loaded, ConfigError> {
        let read = |path: &Path| match self.files.get(path.to_str().unwrap()) {
            Some(&"unreadable") => Err(io::ErrorKind::PermissionDenied.into()),
            Some(text) => Ok(text.as_bytes().to_vec()),
            None => Err(io::ErrorKind::NotFound.into()),
        };
        parse_with("zoo.cfg", Some(Path::new("zoo.cfg")), self.text.as_bytes(), &self.overrides, &read)
    }

    #[track_caller]
    fn loaded(&self) -> Loaded {
        self.read().unwrap_or_else(|error| panic!("{error}"))
    }

    #[track_caller]
    fn ensemble(&self) -> EnsembleConfig {
        self.loaded().config.ensemble.expect("there are server lines")
    }

    /// Returns the only problem, without its location.
    #[track_caller]
    fn complaint(&self) -> String {
        let text = self.read().expect_err("this should not be accepted").to_string();
        text.strip_prefix("zoo.cfg: 1 problem\n  ").unwrap_or_else(|| panic!("{text}")).to_owned()
    }

    #[track_caller]
    fn notes(&self) -> Vec<String> {
        self.loaded().notes.iter().map(Note::to_string).collect()
    }
}

#[test]
fn server_lines_and_myid_make_an_ensemble() {
    let loaded = case(THREE).myid("2\n").loaded();
    assert_eq!(loaded.notes, []);
    assert_eq!(loaded.config.listen.client.as_ref().unwrap().to_string(), "*:2181");
    let ensemble = loaded.config.ensemble.as_ref().unwrap();
    assert_eq!((ensemble.server_id, ensemble.servers.len(), ensemble.version.0), (2.into(), 3, 0));
    assert_eq!(ensemble.this().to_string(), "b:2888:3888:participant");
    assert!(ensemble.this().client.is_none());
    assert_eq!(listening(ensemble), ["b:2888"]);
    assert_eq!(ensemble.config_file.as_deref(), Some(Path::new("zoo.cfg")));
    let shown = loaded.to_json();
    assert_eq!(shown["settings"]["server.3"], "c:2888:3888:participant");
    assert_eq!(shown["settings"]["myid"], 2);
}

fn listening(ensemble: &EnsembleConfig) -> Vec<String> {
    ensemble.quorum_listen().iter().map(ListenAddress::to_string).collect()
}

#[test]
fn servers_listen_for_each_other_on_their_addresses_or_on_all() {
    let with = |lines: &str| {
        let text = format!("dataDir=/d\nclientPort=1\nmultiAddress.enabled=true\n{lines}");
        listening(&case(&text).ensemble())
    };
    assert_eq!(with("server.1=a:1:2|b:1:2|[::1]:3:4"), ["[::1]:3", "a:1", "b:1"]);
    assert_eq!(with("server.1=a:1:2|b:1:2|c:3:4\nquorumListenOnAllIPs=true"), ["*:1", "*:3"]);
    assert_eq!(with("server.1=0.0.0.0:1:2"), ["*:1"]);
}

#[test]
fn a_server_without_lines_has_no_ensemble() {
    assert_eq!(case("dataDir=/d\nclientPort=1").myid("9").loaded().config.ensemble, None);
}

#[test]
fn a_line_may_say_where_clients_connect() {
    let text =
        "dataDir=/d\nserver.1=a:1:2;h:3\nserver.2=b:1:2:observer;4\nserver.4=d:1:2\nserver.3=c:1:2;4\n";
    let loaded = case(text).myid("1").loaded();
    assert_eq!(loaded.config.listen.client.as_ref().unwrap().to_string(), "h:3");
    assert!(loaded.config.ensemble.unwrap().this().client.is_some());
    let observer = case(text).myid("2").loaded();
    assert_eq!(observer.config.listen.client.as_ref().unwrap().to_string(), "*:4");
    assert_eq!(observer.notes, []);
    assert_eq!(
        case(text).myid("4").complaint(),
        "zoo.cfg: clientPort is missing: clients cannot connect without it; add a line such as \
         clientPort=2181"
    );
}

#[test]
fn a_single_line_names_its_server() {
    let one = "dataDir=/d\nclientPort=1\nserver.7=a:1:2\nweight.7=1\nreconfigEnabled=true\n";
    assert_eq!(case(one).ensemble().server_id, 7.into());
    assert_eq!(case(one).myid("7").ensemble().server_id, 7.into());
    assert_eq!(case(one).notes(), [""; 0]);
    assert!(case(one).myid("8").complaint().contains("is 8, but there is no server.8 line (found server.7)"));
}

#[test]
fn a_single_line_is_no_ensemble_unless_it_is_to_become_one() {
    let one = "dataDir=/d\nserver.7=a:1:2;3\n";
    for case in [case(one), case(one).myid("8"), case(one).myid("x"), case(one).myid("unreadable")] {
        let loaded = case.loaded();
        assert!(loaded.config.is_standalone());
        assert_eq!(
            (loaded.config.listen.client.as_ref().unwrap().to_string().as_str(), loaded.notes.len()),
            ("*:3", 0)
        );
        assert_eq!(loaded.to_json()["settings"].get("server.7"), None, "the line is not in use");
    }
    for more in ["reconfigEnabled=true", "standaloneEnabled=false", "server.8=b:1:2"] {
        let text = format!("{one}{more}\n");
        assert!(!case(&text).myid("7").loaded().config.is_standalone(), "{more}");
    }
    assert!(case("dataDir=/d\nclientPort=1\nreconfigEnabled=true").loaded().config.is_standalone());
}

#[test]
fn the_number_comes_from_myid_or_the_command_line() {
    assert_eq!(case(THREE).id(3).ensemble().server_id, 3.into());
    assert_eq!(case(THREE).id(3).myid("3").ensemble().server_id, 3.into());
    assert_eq!(case(THREE).myid(" 1 \r\nleft over").ensemble().server_id, 1.into());
    assert_eq!(case(THREE).myid("\u{feff}1\n").ensemble().server_id, 1.into());
    assert_eq!(case(THREE).myid("1\0\r\0\n\0").ensemble().server_id, 1.into(), "as Windows writes it");
    for (case, expected) in [
        (
            case(THREE),
            "zoo.cfg:1: /d/myid is missing: create it with this server's id (the N of its server.N line), \
             or use --id N",
        ),
        (case(THREE).id(3).myid("1"), "zoo.cfg:1: --id 3, but /d/myid says 1: the data belongs to server 1"),
        (
            case(THREE).myid("9"),
            "zoo.cfg:1: /d/myid is 9, but there is no server.9 line (found server.1, server.2, server.3); a \
             joining server also needs its own line",
        ),
        (
            case(THREE).id(9),
            "zoo.cfg:1: --id is 9, but there is no server.9 line (found server.1, server.2, server.3); a \
             joining server also needs its own line",
        ),
        (case(THREE).myid("unreadable"), "zoo.cfg:1: cannot read /d/myid: permission denied"),
        (
            case("dataDir=/d\nclientPort=1").id(1),
            "zoo.cfg: --id selects one of the server.N lines, but there are none",
        ),
    ] {
        assert_eq!(case.complaint(), expected);
    }
    for wrong in ["", "one", "-1", "1.0", "99999999999999999999"] {
        let complaint = case(THREE).myid(wrong).complaint();
        assert_eq!(
            complaint,
            format!("zoo.cfg:1: /d/myid: `{wrong}`: expected a 64-bit integer other than -1")
        );
    }
}

#[test]
fn servers_have_any_number() {
    let text =
        "dataDir=/d\nclientPort=1\nserver.0=a:1:2\nserver.255=b:1:2\nserver.1001=c:1:2\nserver.-7=d:1:2";
    for (myid, host) in [("0", "a"), ("255\n", "b"), ("01001", "c"), ("-7", "d")] {
        assert_eq!(case(text).myid(myid).ensemble().this().addresses[0].host, host);
    }
    let lines = (0..255).map(|id| format!("server.{id}=h{id}:1:2\n")).collect::<String>();
    assert_eq!(
        case(&format!("dataDir=/d\nclientPort=1\n{lines}")).myid("1").complaint(),
        "zoo.cfg:257: 255 servers: an ensemble has at most 254"
    );
}

#[test]
fn separators_at_the_end_of_a_server_line_mean_nothing() {
    let read = |line: &str| {
        case(&format!("dataDir=/d\nclientPort=1\nserver.1={line}")).ensemble().this().to_string()
    };
    for line in ["a:1:2;", "a:1:2;;", "a:1:2:", "a:1:2|;", "a:1:2:participant:"] {
        assert_eq!(read(line), "a:1:2:participant", "{line}");
    }
    for line in ["a:1:2;1;", "a:1:2:;1"] {
        assert_eq!(read(line), "a:1:2:participant;0.0.0.0:1", "{line}");
    }
    for line in ["a:1:2;;1", ";a:1:2", "a:1:2; ;"] {
        let complaint = case(&format!("dataDir=/d\nclientPort=1\nserver.1={line}")).complaint();
        assert!(complaint.contains("expected host:"), "{complaint}");
    }
}

#[test]
fn lines_that_make_no_ensemble_are_errors() {
    let with = |lines: &str| format!("dataDir=/d\nclientPort=1\n{lines}");
    for (lines, expected) in [
        ("server.1=a:2888", format!("zoo.cfg:3: server.1=a:2888: expected {}", ServerSpec::EXPECTED)),
        (
            "server.1=a:1:2:observer\nserver.2=b:1:2:observer",
            "zoo.cfg:4: every server is an observer, so there can be no quorum; make at least one a \
             participant"
                .to_owned(),
        ),
        (
            "server.1=a:1:2\nserver.2=a:1:3",
            "zoo.cfg:4: server.2 and server.1 have the same address a:1".to_owned(),
        ),
        ("server.1=a:1:2\nserver.01=b:1:2", "zoo.cfg:3: server.1: duplicate line for server 1".to_owned()),
        (
            "server.1=a:1:2|b:1:2",
            "zoo.cfg:3: server.1 has several addresses, which requires multiAddress.enabled=true".to_owned(),
        ),
        ("Server.1=a:1:2", "zoo.cfg:3: Server.1: unknown setting; did you mean server.1?".to_owned()),
        ("peerType=voter", "zoo.cfg:3: peerType=voter: expected participant or observer".to_owned()),
    ] {
        assert_eq!(case(&with(lines)).myid("1").complaint(), expected, "{lines}");
    }
    for name in ["server.one", "server.-1", "server.1.1"] {
        let complaint = case(&with(&format!("{name}=a:1:2"))).complaint();
        assert!(
            complaint.starts_with(&format!("zoo.cfg:3: {name}: after `server.`, expected a 64-bit integer")),
            "{complaint}"
        );
    }
    for line in ["oraclePath=/x", "electionAlg=0"] {
        assert!(case(&with(line)).complaint().contains(" is refused: "), "{line}");
    }
    let several = with("server.1=a:1:2|b:1:2\nmultiAddress.enabled=true");
    assert_eq!(case(&several).ensemble().this().addresses.len(), 2);
}

#[test]
fn groups_and_weights_are_accepted_only_if_they_are_a_plain_majority() {
    case("dataDir=/d\nclientPort=1\nserver.1=a:1:2\ngroup.1=1\nweight.1=10").loaded();
    let three = "dataDir=/d\nclientPort=1\nserver.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\n";
    for lines in ["group.1=1:2:3", "group.7=3:2:1\nweight.1=5\nweight.2=5\nweight.3=5"] {
        case(&format!("{three}{lines}")).myid("1").loaded();
    }
    for lines in [
        "group.1=1",
        "weight.1=2",
        "group.1=1:2\ngroup.2=3",
        "group.1=1:2:3\nweight.1=10\nweight.2=1\nweight.3=1",
        "group.1=1:2:3\nweight.1=0\nweight.2=0\nweight.3=0",
    ] {
        assert!(case(&format!("{three}{lines}")).myid("1").complaint().contains(" refused: "), "{lines}");
    }
}

#[test]
fn surprising_settings_are_noted() {
    let lines = |count: u8| {
        let servers = (1..=count).map(|id| format!("server.{id}=h{id}:1:2\n")).collect::<String>();
        format!("dataDir=/d\nclientPort=1\n{servers}")
    };
    let notes = |text: &str| case(text).myid("1").notes();
    assert_eq!(notes(&lines(2)), ["zoo.cfg:4: 2 participants tolerate no failure; 3 tolerate one"]);
    assert_eq!(notes(&lines(4)), ["zoo.cfg:6: 4 participants tolerate no more failures than 3"]);
    for odd in [1, 3, 5] {
        assert_eq!(notes(&lines(odd)), [""; 0]);
    }
    assert_eq!(
        notes(&format!("{}peerType=observer", lines(3))),
        ["zoo.cfg:6: peerType=observer, but the line of server.1 says participant; the server line takes \
         precedence"]
    );
    assert_eq!(
        notes("dataDir=/d\nclientPort=1\npeerType=observer"),
        ["zoo.cfg:3: peerType=observer is ignored because there are no server lines; the server runs \
             standalone"]
    );
    assert_eq!(
        notes(&format!("{}tickTime=200", lines(3))),
        ["zoo.cfg:6: the minimum session timeout of 400 ms is too short to outlast every election: a \
          third of it, 133 ms, is less than the 800 ms an election may take, so such a client may be \
          disconnected; set minSessionTimeout=2400"]
    );
    let everywhere = "dataDir=/d\nclientPort=1\nserver.1=0.0.0.0:1:2\nserver.2=b:1:2\nserver.3=c:1:2";
    assert_eq!(
        notes(everywhere),
        ["zoo.cfg:3: server.1 is this server and should use a host name that the other servers can \
             connect to, not 0.0.0.0; set quorumListenOnAllIPs=true to listen on every interface"]
    );
    assert_eq!(
        case(everywhere).myid("2").complaint(),
        "zoo.cfg:3: server.1 is another server and cannot be reached at 0.0.0.0"
    );
    assert_eq!(notes(&format!("{}minSessionTimeout=2400", lines(3))), [""; 0]);
    assert_eq!(notes(&format!("{}tickTime=200", lines(1))), [""; 0], "there is nobody to elect");
    assert_eq!(notes(&format!("{}tickTime=200\nostler.tickMs=8", lines(3))), [""; 0]);
}

#[test]
fn a_dynamic_file_has_the_server_lines() {
    let text = "dataDir=/d\nclientPort=2181\ndynamicConfigFile=/e/zoo.cfg.dynamic.100000003\n";
    let dynamic = "server.1=a:1:2;2181\nserver.2=b:1:2;2182\nserver.3=c:1:2:observer\n";
    let name = "/e/zoo.cfg.dynamic.100000003";
    let ensemble = case(text).myid("1").file(name, dynamic).ensemble();
    assert_eq!((ensemble.servers.len(), ensemble.version.0), (3, 0x1_0000_0003));
    assert_eq!(ensemble.dynamic_file.as_deref(), Some(Path::new(name)));

    let read = |dynamic| case(text).myid("1").file(name, dynamic).read();
    let complaint = |dynamic| read(dynamic).unwrap_err().to_string();
    assert_eq!(
        complaint("server.1=a:1:2\nversion=5\nclientPort=3\nfoo=\\u1\nserver.2=b\ngroup.1=1\n"),
        format!(
            "zoo.cfg: 5 problems\n  \
             {name}:2: version: the version belongs in the name of this file, after the last dot; remove the line\n  \
             {name}:3: clientPort: only server.N lines are allowed in this file\n  \
             {name}:4: a \\u must be followed by four hexadecimal digits; write \\\\u for a backslash and a u\n  \
             {name}:5: server.2=b: expected {}\n  \
             {name}:6: group.1=1 is refused: hierarchical and oracle quorums change the fault tolerance \
             and are not implemented; remove it; only one group of all participants with equal weights is \
             accepted, which is a plain majority",
            ServerSpec::EXPECTED
        )
    );
    assert_eq!(
        read("server.1=a:1:2\nserver.1=b:1:2\n").unwrap().notes[0].to_string(),
        format!("{name}:2: server.1 overrides the value on line 1")
    );
    assert_eq!(
        case(text).complaint(),
        format!("zoo.cfg:3: dynamicConfigFile: cannot read {name}: entity not found")
    );
    let elsewhere = text.replace("clientPort=2181\n", "");
    assert!(case(&elsewhere).complaint().contains(": cannot read "), "the client port may be there too");
    let both = format!("{text}server.1=a:1:2\n");
    assert_eq!(
        case(&both).myid("1").file(name, dynamic).complaint(),
        format!("zoo.cfg:4: server.1 belongs in {name}, which dynamicConfigFile names")
    );
}

#[test]
fn timing_and_ports_of_our_own() {
    let with = |line: &str| format!("{THREE}{line}\n");
    let config = case(THREE).myid("1").loaded().config;
    assert_eq!(config.elections.longest_election(), std::time::Duration::from_millis(800));
    assert_eq!(config.snapshot_bytes_per_second.map(|rate| rate.get()), Some(100 << 20));
    assert_eq!((config.listen.linearizable, config.peer_versions), (None, None));
    assert_eq!(
        config.sessions.expiry,
        ExpiryConfig { per_second: None, jitter_percent: 0, alarm_percent: 20 },
        "nothing expires later than it need by default"
    );

    let text = with(
        "ostler.tickMs=10\nostler.electionTicks=20\nostler.heartbeatTicks=10\nostler.snapshotBytesPerSecond=0\n\
         linearizableClientPort=2182\nclientPortAddress=h\nostler.test.peerVersions=1..3\n\
         ostler.sessionExpiriesPerSecond=500\nostler.sessionTimeoutJitterPercent=25\n\
         ostler.sessionExpiryAlarmPercent=0",
    );
    let config = case(&text).myid("1").loaded().config;
    assert_eq!((config.elections.election_ticks.get(), config.elections.heartbeat_ticks.get()), (20, 10));
    assert_eq!(config.snapshot_bytes_per_second, None);
    assert_eq!(config.listen.linearizable.unwrap().to_string(), "h:2182");
    assert_eq!(config.peer_versions, Some(1..=3));
    let per_second = std::num::NonZeroU32::new(500);
    assert_eq!(config.sessions.expiry, ExpiryConfig { per_second, jitter_percent: 25, alarm_percent: 0 });

    for (line, expected) in [
        (
            "linearizableClientPort=2181",
            "zoo.cfg:7: linearizableClientPort=2181 is the client port; choose a different port",
        ),
        (
            "ostler.heartbeatTicks=5",
            "zoo.cfg:7: ostler.heartbeatTicks=5 lets one lost heartbeat trigger an election: expected at most half of \
             ostler.electionTicks, which is 8",
        ),
        (
            "ostler.electionTicks=3",
            "zoo.cfg:7: ostler.heartbeatTicks=2 lets one lost heartbeat trigger an election: expected at most half of \
             ostler.electionTicks, which is 3",
        ),
        ("ostler.tickMs=0", "zoo.cfg:7: ostler.tickMs=0: expected a whole number from 1 to 10000 (ms)"),
        (
            "ostler.test.peerVersions=3..1",
            "zoo.cfg:7: ostler.test.peerVersions=3..1: expected OLDEST..NEWEST, two version numbers from 0 to 65535",
        ),
    ] {
        assert_eq!(case(&with(line)).myid("1").complaint(), expected);
    }
}

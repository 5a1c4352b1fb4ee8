//! Layout of the ensemble: servers, ports and files. Created once per directory and stored there.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ostler_types::member::Role;
use serde::{Deserialize, Serialize};

use super::args::{DevArgs, Setting};
use super::ports::{self, Reservations};
use super::{DevError, Result, file};
use crate::access::Access;
use crate::super_user::{self, SUPER_DIGEST};
use crate::tls::ca_directory::{self, CaDirectory};

/// Default number of voters.
const DEFAULT_SERVERS: u8 = 3;

/// The servers of an ensemble.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) dir: PathBuf,
    pub(super) members: Vec<Member>,
    _reservations: Reservations,
}

/// Name of the generated client certificate.
const CLIENT: &str = "client";
/// Long, because the directory may be kept for more than a year.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(3650 * 24 * 3600);

/// One server, as stored in `ensemble.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Member {
    pub(super) id: u8,
    pub(super) observer: bool,
    pub(super) client_port: u16,
    pub(super) quorum_port: u16,
    pub(super) election_port: u16,
    /// Whether the client port uses TLS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) tls: bool,
    /// Port of the admin HTTP server. `None` in ensembles created by an earlier release, or if `--set` configures the
    /// admin server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) admin_port: Option<u16>,
    /// Whether the client address is left out of the membership.
    #[serde(skip)]
    pub(super) is_unlisted: bool,
}

/// Development defaults for a loopback-only ensemble. `--set` overrides them.
const SETTINGS: [(&str, &str); 7] = [
    ("tickTime", "2000"),
    ("maxClientCnxns", "0"),
    ("4lw.commands.whitelist", "*"),
    ("reconfigEnabled", "true"),
    ("autopurge.purgeInterval", "1"),
    ("preAllocSize", "4096"),
    // Allow `ostler session explain` for all local clients.
    ("ostler.admins", "ip:127.0.0.1,ip:::1"),
];

impl Plan {
    /// Loads the ensemble in `dir`, or creates one with its configuration files.
    pub(super) fn make(dir: &Path, args: &DevArgs) -> Result<Plan> {
        let plan = dir.join("ensemble.json");
        match ostler_values::file::read(&plan) {
            Ok(bytes) => {
                let members: Vec<Member> =
                    serde_json::from_slice(&bytes).map_err(|source| DevError::Plan { path: plan, source })?;
                Plan { dir: dir.to_owned(), members, _reservations: Reservations::default() }
                    .check_matches(args)
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                let made = Plan::new(dir, args)?;
                // The temporary name shows that the other files are those of an interrupted attempt, and the final one that they are complete.
                let temporary = dir.join("ensemble.json.tmp");
                let mut own = made
                    .members
                    .iter()
                    .map(|it| made.server_dir(it))
                    .chain([made.super_file(), made.certificates()]);
                if let Some(path) = own.find(|path| path.exists() && !temporary.exists()) {
                    return Err(DevError::Occupied { path });
                }
                let bytes = serde_json::to_vec_pretty(&made.members).expect("a plan is plain data");
                fs::create_dir_all(dir)
                    .and_then(|()| fs::write(&temporary, bytes))
                    .map_err(|source| file(&temporary, source))?;
                made.write_files(&args.settings)?;
                fs::rename(&temporary, &plan).map_err(|source| file(&plan, source))?;
                Ok(made)
            }
            Err(source) => Err(file(&plan, source)),
        }
    }

    /// Creates an ensemble whose membership has no client addresses. It cannot be resumed.
    pub(super) fn unlisted(dir: &Path, args: &DevArgs) -> Result<Plan> {
        let mut plan = Plan::new(dir, args)?;
        plan.members.iter_mut().for_each(|member| member.is_unlisted = true);
        plan.write_files(&args.settings)?;
        Ok(plan)
    }

    /// Chooses the ports of a new ensemble.
    fn new(dir: &Path, args: &DevArgs) -> Result<Plan> {
        let mut reservations = Reservations::default();
        let members = new_members(args, &mut reservations)?;
        Ok(Plan { dir: dir.to_owned(), members, _reservations: reservations })
    }

    /// Returns this plan if it matches the arguments.
    fn check_matches(self, args: &DevArgs) -> Result<Plan> {
        let observers = self.members.iter().filter(|member| member.observer).count() as u8;
        let servers = self.members.len() as u8 - observers;
        let same = |asked: Option<u8>, is| asked.is_none_or(|asked| asked == is);
        if !same(args.servers, servers) || !same(args.observers, observers) {
            return Err(DevError::SizeMismatch { dir: self.dir, servers, observers });
        }
        let is_to_change = args.tls && !self.has_tls();
        if args.base_port.is_some() || !args.settings.is_empty() || is_to_change {
            return Err(DevError::SettingsMismatch { dir: self.dir });
        }
        Ok(self)
    }

    pub(super) fn server_dir(&self, member: &Member) -> PathBuf {
        self.dir.join(format!("server-{}", member.id))
    }

    pub(super) fn data_dir(&self, member: &Member) -> PathBuf {
        self.server_dir(member).join("data")
    }

    pub(super) fn config_file(&self, member: &Member) -> PathBuf {
        self.server_dir(member).join("zoo.cfg")
    }

    /// File with the super user's USER:PASSWORD. Not created if `--set` defines a super user.
    pub(super) fn super_file(&self) -> PathBuf {
        self.dir.join("super.txt")
    }

    pub(super) fn has_tls(&self) -> bool {
        self.members.iter().any(|member| member.tls)
    }

    /// Directory of the CA and the certificates, if TLS is enabled.
    fn certificates(&self) -> PathBuf {
        self.dir.join("tls")
    }

    /// Path of the client configuration file, if TLS is enabled.
    pub(super) fn client_configuration(&self) -> Option<PathBuf> {
        let client = self.certificates().join("clients").join(CLIENT);
        self.has_tls().then(|| client.join(ca_directory::CLIENT_CONFIGURATION))
    }

    /// Returns the connection settings for clients.
    pub(super) fn access(&self) -> Result<Access> {
        match self.client_configuration() {
            Some(file) => Ok(Access::read(Some(&file), &Default::default())?),
            None => Ok(Access::default()),
        }
    }

    pub(super) fn log_file(&self, member: &Member) -> PathBuf {
        self.server_dir(member).join("server.log")
    }

    pub(super) fn connection_string(&self) -> String {
        self.members.iter().map(Member::client_address).collect::<Vec<_>>().join(",")
    }

    fn write_files(&self, settings: &[Setting]) -> Result<()> {
        let mut settings = settings.to_vec();
        if !settings.iter().any(|set| set.is(SUPER_DIGEST)) {
            let path = self.super_file();
            fs::create_dir_all(&self.dir).map_err(|source| file(&self.dir, source))?;
            let value = super_user::make(&path).map_err(|source| file(&path, source))?;
            settings.push(Setting { key: SUPER_DIGEST.to_owned(), value });
        }
        if self.has_tls() {
            self.write_certificates()?;
        }
        for member in &self.members {
            let data_dir = self.data_dir(member);
            fs::create_dir_all(&data_dir).map_err(|source| file(&data_dir, source))?;
            let myid = data_dir.join("myid");
            fs::write(&myid, format!("{}\n", member.id)).map_err(|source| file(&myid, source))?;
            let config_file = self.config_file(member);
            let text = self.config(member, &settings)?;
            fs::write(&config_file, text).map_err(|source| file(&config_file, source))?;
        }
        Ok(())
    }

    /// Creates a CA and certificates for all servers and one client.
    fn write_certificates(&self) -> Result<()> {
        let dir = self.certificates();
        // Remove leftovers of an interrupted attempt.
        match fs::remove_dir_all(&dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(file(&dir, error)),
            _ => {}
        }
        let folder = CaDirectory::new(&dir)?;
        let authority = folder.authority_or_new()?;
        for member in &self.members {
            let names = [member.name(), "127.0.0.1".to_owned(), "localhost".to_owned()];
            folder.add_server(&authority, &names, CERTIFICATE_LIFETIME)?;
        }
        folder.add_client(&authority, CLIENT, CERTIFICATE_LIFETIME)?;
        Ok(())
    }

    /// Returns the settings that enable TLS on the client port and between servers.
    fn tls_settings(&self, member: &Member) -> Vec<(&'static str, String)> {
        let dir = self.certificates().join("servers").join(member.name());
        let path = |name: &str| dir.join(name).to_string_lossy().replace('\\', "\\\\");
        vec![
            ("secureClientPort", member.client_port.to_string()),
            ("secureClientPortAddress", "127.0.0.1".to_owned()),
            ("ssl.keyStore.location", path(ca_directory::KEYS)),
            ("ssl.trustStore.location", path(ca_directory::TRUST)),
            ("sslQuorum", "true".to_owned()),
            ("ssl.quorum.keyStore.location", path(ca_directory::KEYS)),
            ("ssl.quorum.trustStore.location", path(ca_directory::TRUST)),
        ]
    }

    /// Renders a ZooKeeper-compatible configuration file.
    fn config(&self, member: &Member, settings: &[Setting]) -> Result<String> {
        let data_dir = self.data_dir(member);
        let name = data_dir.to_str().filter(|name| !name.contains(char::is_control));
        let name = name.ok_or_else(|| DevError::Name { dir: self.dir.clone() })?;
        let mut text =
            format!("# Written by `ostler dev`. Edits are kept.\ndataDir={}\n", name.replace('\\', "\\\\"));
        let is_set = |key: &str| settings.iter().any(|setting| setting.is(key));
        let tls = if member.tls { self.tls_settings(member) } else { Vec::new() };
        let tls = tls.iter().map(|(key, value)| (*key, value.as_str()));
        let ours = SETTINGS.into_iter().chain(tls).filter(|(key, _)| !is_set(key));
        for (key, value) in ours.chain(settings.iter().map(|set| (set.key.as_str(), set.value.as_str()))) {
            let _ = writeln!(text, "{key}={value}");
        }
        if let Some(port) = member.admin_port {
            let _ = writeln!(text, "admin.serverAddress=127.0.0.1\nadmin.serverPort={port}");
        }
        if member.is_unlisted {
            let _ = writeln!(text, "clientPortAddress=127.0.0.1\nclientPort={}", member.client_port);
        }
        for member in &self.members {
            let _ = writeln!(text, "{}", member.line());
        }
        Ok(text)
    }
}

impl Member {
    pub(super) fn role(&self) -> Role {
        if self.observer { Role::Observer } else { Role::Participant }
    }

    pub(super) fn client_address(&self) -> String {
        format!("127.0.0.1:{}", self.client_port)
    }

    /// The server's name in its certificate.
    fn name(&self) -> String {
        format!("server-{}", self.id)
    }

    /// URL of the admin HTTP server.
    pub(super) fn admin_url(&self) -> Option<String> {
        self.admin_port.map(|port| format!("http://127.0.0.1:{port}/"))
    }

    fn line(&self) -> String {
        let Member { id, quorum_port, election_port, .. } = self;
        // A `server.N` line can only carry a plaintext client port.
        let client =
            if self.tls || self.is_unlisted { String::new() } else { format!(";{}", self.client_address()) };
        format!("server.{id}=127.0.0.1:{quorum_port}:{election_port}:{}{client}", self.role())
    }
}

fn new_members(args: &DevArgs, reservations: &mut Reservations) -> Result<Vec<Member>> {
    let voters = args.servers.unwrap_or(DEFAULT_SERVERS);
    let count = usize::from(voters + args.observers.unwrap_or(0));
    let ports = match args.base_port {
        Some(base) => ports::from_base(base, 3 * count)?,
        None => ports::any(3 * count, &[], reservations)?,
    };
    let is_decided = |set: &Setting| set.is("admin.enableServer") || set.is("admin.serverPort");
    let admin_ports = match args.settings.iter().any(is_decided) {
        true => Vec::new(),
        false => ports::any(count, &ports, reservations)?,
    };
    let member = |index: usize| Member {
        id: index as u8 + 1,
        observer: index >= usize::from(voters),
        client_port: ports[index],
        quorum_port: ports[count + index],
        election_port: ports[2 * count + index],
        tls: args.tls,
        admin_port: admin_ports.get(index).copied(),
        is_unlisted: false,
    };
    Ok((0..count).map(member).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_share_settings_and_have_separate_directories() {
        let dir = tempfile::tempdir().unwrap();
        let settings = ["tickTime=500", "zookeeper.snapCount=9"].map(|text| text.parse().unwrap());
        let args = DevArgs { observers: Some(1), settings: settings.into(), ..DevArgs::default() };
        let plan = Plan::make(dir.path(), &args).unwrap();
        let lines: String = plan.members.iter().map(|member| member.line() + "\n").collect();
        let admin_ports: std::collections::BTreeSet<u16> =
            plan.members.iter().filter_map(|member| member.admin_port).collect();
        assert_eq!(admin_ports.len(), 4);
        assert_eq!(plan.members.iter().map(|member| member.id).collect::<Vec<_>>(), [1, 2, 3, 4]);
        for member in &plan.members {
            let (data, id) = (plan.data_dir(member), member.id);
            let config = fs::read_to_string(plan.config_file(member)).unwrap();
            let (digest, others): (Vec<_>, Vec<_>) =
                config.split_inclusive('\n').partition(|line| line.starts_with(SUPER_DIGEST));
            assert_eq!(digest.len(), 1);
            assert_eq!(
                others.concat(),
                format!(
                    "# Written by `ostler dev`. Edits are kept.\ndataDir={}\nmaxClientCnxns=0\n4lw.commands.whitelist=*\n\
                     reconfigEnabled=true\nautopurge.purgeInterval=1\npreAllocSize=4096\n\
                     ostler.admins=ip:127.0.0.1,ip:::1\ntickTime=500\nzookeeper.snapCount=9\n\
                     admin.serverAddress=127.0.0.1\nadmin.serverPort={}\n{lines}",
                    data.display(),
                    member.admin_port.unwrap()
                )
            );
            assert_eq!(fs::read_to_string(data.join("myid")).unwrap(), format!("{id}\n"));
        }
        assert!(lines.lines().last().unwrap().contains(":observer;127.0.0.1:"));
        for line in lines.lines() {
            let spec = line.split_once('=').unwrap().1;
            assert!(ostler_types::member::ServerSpec::parse(spec).is_some(), "{line}");
        }
        let connection_string = plan.connection_string();
        assert_eq!(connection_string.matches("127.0.0.1:").count(), 4);
    }

    #[test]
    fn tls_disables_the_plain_port_and_issues_all_certificates() {
        let dir = tempfile::tempdir().unwrap();
        let args = DevArgs { servers: Some(1), tls: true, ..DevArgs::default() };
        let plan = Plan::make(dir.path(), &args).unwrap();
        let member = &plan.members[0];
        let config = fs::read_to_string(plan.config_file(member)).unwrap();
        assert!(config.contains(&format!("secureClientPort={}\n", member.client_port)), "{config}");
        assert!(!config.contains("clientPort=") && !config.contains(';'), "{config}");
        assert!(plan.access().unwrap().is_encrypted());
        // TLS is remembered in the directory.
        let again = Plan::make(dir.path(), &DevArgs { tls: false, ..args }).unwrap();
        assert_eq!((again.dir, again.members), (plan.dir, plan.members));
    }

    #[test]
    fn a_directory_keeps_its_ensemble() {
        let dir = tempfile::tempdir().unwrap();
        // Leftover of an interrupted attempt.
        fs::write(dir.path().join("ensemble.json.tmp"), "[{").unwrap();
        let first = Plan::make(dir.path(), &DevArgs { servers: Some(1), ..DevArgs::default() }).unwrap();
        assert!(!dir.path().join("ensemble.json.tmp").exists());
        let changed = first.config_file(&first.members[0]);
        fs::write(&changed, "changed").unwrap();
        let again = Plan::make(dir.path(), &DevArgs::default()).unwrap();
        assert_eq!((again.dir, again.members), (first.dir, first.members));
        assert_eq!(fs::read_to_string(&changed).unwrap(), "changed");
        for (args, expected) in [
            (
                DevArgs { servers: Some(3), ..DevArgs::default() },
                "contains an ensemble of 1 servers and 0 observers",
            ),
            (
                DevArgs { observers: Some(1), ..DevArgs::default() },
                "contains an ensemble of 1 servers and 0 observers",
            ),
            (DevArgs { base_port: Some(2181), ..DevArgs::default() }, "its own ports and settings"),
            (DevArgs { tls: true, ..DevArgs::default() }, "its own ports and settings"),
            (
                DevArgs { settings: vec!["a=b".parse().unwrap()], ..DevArgs::default() },
                "its own ports and settings",
            ),
        ] {
            let error = Plan::make(dir.path(), &args).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        fs::write(dir.path().join("ensemble.json"), "[{}]").unwrap();
        assert!(matches!(Plan::make(dir.path(), &DevArgs::default()), Err(DevError::Plan { .. })));
    }
}

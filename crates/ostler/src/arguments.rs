//! Command-line definition. Parsing has no side effects; `commands` runs the result.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use ostler_server::config::{ListenAddress, ServerId};
use ostler_server::logging::{self, AlreadyLogging, LogFormat, LogLevels};

use crate::{command_groups, server_forms};

const VERSION: &str =
    concat!(env!("CARGO_PKG_VERSION"), " (speaks the client protocol of Apache ZooKeeper 3.9)");

const EXAMPLES: &str = "\
Examples:
  ostler                               serve 127.0.0.1:2181 from ./ostler-data
  ostler serve /etc/ostler/zoo.cfg     serve with a ZooKeeper configuration
  ostler serve zoo.cfg --print-config  print the effective settings and exit
  ostler dev --servers 3               run a local three-server ensemble
  ostler drill -- python3 app.py       test an application's session handling
  ostler proxy zk1,zk2,zk3             keep local clients connected when their
                                       server fails
  ostler check /var/lib/zookeeper      verify the data of a stopped server
  ostler recover DATADIR --new-cluster recover from one surviving disk
  ostler move check zoo.cfg            rehearse a move from a running ZooKeeper
  ostler import-zookeeper /var/lib/zookeeper --into /var/lib/ostler
                                       migrate from a stopped Apache ZooKeeper
                                       or ClickHouse Keeper
  ostler snapshot save backup.snap     back up a running server;
                                       `ostler snapshot restore` restores it
  ostler snapshot restore-subtree /app --from /backups --at 2026-12-20T02:10Z
                                       restore one subtree on running servers;
                                       --dry-run shows the diff
  ostler config zk1:2181               show the ensemble membership;
                                       `ostler reconfig` changes it
  ostler shell zk1:2181                read and modify znodes
  ostler status zk1:2181,zk2:2181      show server status;
                                       `ostler top` monitors it
  ostler upgrade-check zk2:2181        check that a server is safe to stop
  ostler rebalance --dry-run           plan an even spread of the clients
  ostler leader move 2                 make server 2 the leader
  ostler drain 3                       prepare server 3 for maintenance
  ostler tenant list                   show tenants and their limits
  ostler watches zk1:2181              show the most watched paths
  ostler session explain 0x1000001a2   explain why a session ended
  ostler events --since 1h             show outages, elections and losses
  ostler tls create zk1 zk2 zk3        create certificates for an ensemble

Commands take servers as their last argument or with --server. On a server's
machine, root and the owner of the data directory need no options.

Signals:
  SIGTERM, SIGINT  graceful shutdown: finish in-flight requests, sync the log;
                   a second signal exits immediately
  SIGQUIT          log the state of the server and its threads, and continue

Environment:
  OSTLER_LOG       log levels, as --log-level; the option takes precedence
  OSTLER_SERVER, OSTLER_AUTH_FILE, OSTLER_CLIENT_CONFIGURATION
                   defaults of --server, --auth-file and --client-configuration

Exit status:
  0  success
  1  the command failed
  2  invalid arguments or configuration; nothing was changed
  3  unusable data directory: corrupt, owned by another server, or not writable

Configuration reference: docs/reference/settings.md";

/// A coordination service compatible with Apache ZooKeeper clients.
///
/// Without a command, `ostler` runs `ostler serve`.
#[derive(Debug, Parser)]
#[command(name = "ostler", version = VERSION, after_long_help = EXAMPLES, after_help = "Use --help for options, details and examples.")]
#[command(args_conflicts_with_subcommands = true, max_term_width = ostler_cli::terminal::PROSE_COLUMNS)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
    #[command(flatten)]
    pub(crate) serve: ServeOptions,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a server.
    ///
    /// Without a configuration file, the server listens on loopback only, stores its data in ./ostler-data, and allows
    /// all four-letter words, unless --listen accepts other machines. With a ZooKeeper configuration file (zoo.cfg), ZooKeeper's defaults apply. Settings whose
    /// guarantees Ostler cannot provide are rejected, never ignored.
    Serve(Serve),
    /// Verify the data of a stopped server (read-only).
    Check(Check),
    /// Benchmark any ZooKeeper-compatible server.
    Bench(Box<ostler_bench::BenchArgs>),
    Dev(ostler_cli::dev::DevArgs),
    Drill(Box<ostler_drill::DrillArgs>),
    Proxy(Box<crate::proxy::ProxyArgs>),
    /// Start a new cluster from one disk after most are lost.
    ///
    /// The server must be stopped. Reports the directory's contents and the possible data loss, asks for confirmation,
    /// and starts a new cluster with all entries on this disk. The old data is kept next to it. Servers of the old
    /// cluster can never join the new one: start them with empty data directories. The cluster serves once a majority
    /// of the voters in the server.N lines has joined. All sessions expire.
    Recover(Recover),
    /// Migrate a running ZooKeeper ensemble to Ostler, or back.
    ///
    /// On each host, run ZooKeeper under `ostler move guard` and start `ostler serve zoo.cfg --beside-zookeeper`. Then
    /// run the other commands on any one host. They can be interrupted and repeated. See docs/manual/live-migration.md.
    #[command(subcommand)]
    Move(ostler_move::MoveCommand),
    /// Import the data of a stopped ZooKeeper or ClickHouse Keeper.
    ///
    /// Supports Apache ZooKeeper 3.4 to 3.9. Reads the newest complete snapshot and the log after it, as the old server
    /// does at startup, without modifying them. Znodes, stats, ACLs, quotas, sessions, ephemeral znodes and the zxid
    /// are preserved: clients that reconnect within their session timeout only see a connection loss. See
    /// docs/manual/migration.md.
    ImportZookeeper(ImportZookeeper),
    /// Export the data of a stopped server for Apache ZooKeeper.
    ///
    /// Writes a snapshot that ZooKeeper 3.9 can start from. Znodes, ACLs, quotas and the zxid are preserved. Sessions
    /// are preserved if the server ran with ostler.migrationTrial=true; the report counts the others.
    ///
    /// One member of an ensemble may lack acknowledged writes, so use --compare. Without it, a member that crashed or
    /// whose disk was behind is refused, and any other is exported with a warning. See docs/manual/migration.md.
    ExportZookeeper(ExportZookeeper),
    /// Save, list, inspect or restore snapshots and backups.
    #[command(subcommand)]
    Snapshot(crate::snapshots::SnapshotCommand),
    Config(ostler_cli::membership::ConfigArgs),
    Reconfig(Box<ostler_cli::membership::ReconfigArgs>),
    Session(ostler_cli::session::SessionArgs),
    Rebalance(ostler_cli::rebalance::RebalanceArgs),
    // The lines of `srvr` use the alias.
    #[command(alias = "lead")]
    Leader(Box<ostler_cli::leader::LeaderArgs>),
    Drain(Box<ostler_cli::leader::DrainArgs>),
    Undrain(Box<ostler_cli::leader::UndrainArgs>),
    Tenant(Box<ostler_cli::tenant::TenantArgs>),
    Events(ostler_cli::events::EventsArgs),
    /// Keep the membership in sync with a Kubernetes StatefulSet.
    ///
    /// Used by the pods of the Helm chart. See docs/manual/kubernetes.md.
    #[command(subcommand)]
    Kubernetes(ostler_cli::kubernetes::KubernetesCommand),
    Shell(Box<ostler_cli::shell::ShellArgs>),
    Status(ostler_cli::status::StatusArgs),
    SuperUser(ostler_cli::super_user::SuperUserArgs),
    /// Create, check or renew TLS certificates.
    #[command(subcommand)]
    Tls(ostler_cli::tls::TlsCommand),
    Members(ostler_cli::status::MembersArgs),
    UpgradeCheck(ostler_cli::status::UpgradeCheckArgs),
    Top(ostler_cli::status::TopArgs),
    Watches(ostler_cli::status::WatchesArgs),
    Completions(crate::manual::Completions),
    Man(crate::manual::Man),
}

#[derive(Args, Debug)]
#[command(
    override_usage = "ostler serve [OPTIONS] [FILE]\n       ostler serve [OPTIONS] PORT DATADIR [TICKTIME [MAXCLIENTCNXNS]]"
)]
pub(crate) struct Serve {
    /// Configuration file (zoo.cfg), or ZooKeeper's positional form: PORT DATADIR [TICKTIME [MAXCLIENTCNXNS]].
    #[arg(value_name = "FILE", num_args = 0..=4)]
    pub(crate) settings: Vec<String>,
    #[command(flatten)]
    pub(crate) options: ServeOptions,
}

#[derive(Args, Debug)]
pub(crate) struct ServeOptions {
    /// Data directory; overrides dataDir.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_dir: Option<PathBuf>,
    /// Transaction log directory; overrides dataLogDir.
    #[arg(long, value_name = "DIR")]
    pub(crate) data_log_dir: Option<PathBuf>,
    /// Client address as HOST:PORT; overrides the configuration file.
    ///
    /// *:PORT listens on all interfaces. Port 0 selects a free port.
    #[arg(long, value_name = "ADDRESS", value_parser = listen_address)]
    pub(crate) listen: Option<ListenAddress>,
    /// Server id: the N of this server's server.N line.
    ///
    /// Defaults to the `myid` file in the data directory. If both are present, they must match.
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub(crate) id: Option<ServerId>,
    /// Import ZooKeeper's data at startup if Ostler has none yet.
    ///
    /// Reads it from the same data directory. ZooKeeper's files are kept, and fenced so that ZooKeeper cannot start on
    /// them.
    #[arg(long)]
    pub(crate) take_over_zookeeper: bool,
    /// Run next to ZooKeeper for a live migration; see `ostler move`.
    ///
    /// Needs ZooKeeper's configuration file and user. Serves clients only after `ostler move cut`.
    #[arg(long, conflicts_with_all = ["take_over_zookeeper", "data_dir", "data_log_dir", "take_over_log_dir"])]
    pub(crate) beside_zookeeper: bool,
    /// ZooKeeper's dataLogDir, if it differs from this server's.
    #[arg(long, value_name = "DIR")]
    pub(crate) take_over_log_dir: Option<PathBuf>,
    /// Shut down gracefully when standard input is closed.
    ///
    /// With a pipe as standard input, the server stops when its parent process exits.
    #[arg(long)]
    pub(crate) stop_on_eof: bool,
    /// Print the effective settings and notes as JSON, check the keys and passwords that they name, compare the server lines with
    /// the members of the running server, and exit.
    #[arg(long)]
    pub(crate) print_config: bool,
    /// With --print-config: do not load the key stores, the JAAS file and the quorum secret.
    #[arg(long, visible_alias = "skip-files", requires = "print_config")]
    pub(crate) settings_only: bool,
    /// If the file is invalid, print its data directory and client addresses. For the probes of zkServer.sh.
    #[arg(long, hide = true, requires = "print_config")]
    pub(crate) or_addresses: bool,
    /// A setting as a JVM property, such as -Djute.maxbuffer=4194304.
    ///
    /// The configuration file takes precedence. JAVA_TOOL_OPTIONS and JVMFLAGS can hold such options too.
    #[arg(short = 'D', value_name = "KEY=VALUE")]
    pub(crate) properties: Vec<String>,
    #[command(flatten)]
    pub(crate) log: LogOptions,
}

#[derive(Args, Debug)]
pub(crate) struct LogOptions {
    /// Format of the log on standard error.
    #[arg(long, value_name = "FORMAT", value_enum, default_value = "text")]
    log_format: Format,
    /// Log level: off, error, warn, info, debug or trace; per module as in info,ostler_server=debug.
    #[arg(long, value_name = "LEVELS", env = "OSTLER_LOG", default_value = "info")]
    log_level: LogLevels,
}

#[derive(Args, Debug)]
pub(crate) struct Check {
    /// The dataDir of the configuration, or the `ostler` directory in it.
    pub(crate) data_dir: PathBuf,
    /// The dataLogDir, if it differs from dataDir.
    #[arg(long, value_name = "DIR")]
    pub(crate) log_dir: Option<PathBuf>,
    /// Print the result as JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Recover {
    /// The dataDir of the configuration.
    pub(crate) data_dir: PathBuf,
    /// The dataLogDir, if it differs from dataDir.
    #[arg(long, value_name = "DIR")]
    pub(crate) log_dir: Option<PathBuf>,
    /// Start a new cluster (required; the only recovery mode).
    #[arg(long, required = true)]
    pub(crate) new_cluster: bool,
    /// Accept the loss of any writes that this disk lacks, without the confirmation prompt.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Print the report and the result as JSON lines.
    #[arg(long, requires = "accept_loss")]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ImportZookeeper {
    /// The dataDir of ZooKeeper's zoo.cfg, or the directory with Keeper's `snapshots` and `log`, or a copy of it.
    pub(crate) data_dir: PathBuf,
    /// Log directory, if separate: ZooKeeper's dataLogDir or Keeper's log_storage_path.
    #[arg(long, value_name = "DIR")]
    pub(crate) log_dir: Option<PathBuf>,
    /// The new dataDir. It must not hold data yet.
    #[arg(long, value_name = "NEWDIR")]
    pub(crate) into: PathBuf,
    /// The new dataLogDir, if it differs from the new dataDir.
    #[arg(long, value_name = "NEWDIR")]
    pub(crate) into_log_dir: Option<PathBuf>,
    /// Import although writes are missing: between the files, or because the old server still runs or was replaced.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Print the result as a line of JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Args, Debug)]
pub(crate) struct ExportZookeeper {
    /// The dataDir of the configuration.
    pub(crate) data_dir: PathBuf,
    /// The dataLogDir, if it differs from dataDir.
    #[arg(long, value_name = "DIR")]
    pub(crate) log_dir: Option<PathBuf>,
    /// The new dataDir for ZooKeeper. It must not hold a version-2 directory yet.
    #[arg(long, value_name = "NEWDIR")]
    pub(crate) into: PathBuf,
    /// The output of `ostler check --json` for another stopped member, or its dataDir. Repeat it to cover a majority of the
    /// voters: the export then has every acknowledged write, or is refused.
    #[arg(long, value_name = "FILE|DIR")]
    pub(crate) compare: Vec<PathBuf>,
    /// Export even if acknowledged writes may be missing.
    #[arg(long)]
    pub(crate) accept_loss: bool,
    /// Print the result as a line of JSON.
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Text,
    Json,
}

impl Arguments {
    /// Returns the complete definition of the command line.
    pub(crate) fn definition() -> clap::Command {
        command_groups::in_help(server_forms::with_both(Arguments::command()))
    }

    /// Parses a command line, which starts with the name of the program.
    pub(crate) fn read(words: Vec<OsString>) -> Result<Arguments, clap::Error> {
        let matches = server_forms::parse(with_brief_help(Arguments::definition()), &words)?;
        Arguments::from_arg_matches(&matches).map_err(|error| error.format(&mut Arguments::definition()))
    }
}

/// Makes `ostler --help` name the options of `serve` without their descriptions, and `-h` omit them. The man page and the
/// completions keep the descriptions.
///
/// The checks in `compat/released` find an option by its own line below a heading that ends in "options:".
fn with_brief_help(program: clap::Command) -> clap::Command {
    let mut names = String::new();
    for option in program.get_arguments().filter(|option| !option.is_hide_set()) {
        if let Some(long) = option.get_long() {
            names += &format!("  --{long}\n");
        } else if let Some(short) = option.get_short() {
            names += &format!("  -{short}\n");
        }
    }
    let heading = "Server options:\n  See `ostler serve --help` for their descriptions.";
    program
        .mut_args(|option| option.hide_short_help(true).hide_long_help(true))
        .after_long_help(format!("{heading}\n{names}\n{EXAMPLES}"))
}

impl LogOptions {
    pub(crate) fn start(&self) -> Result<(), AlreadyLogging> {
        let format = match self.log_format {
            Format::Text => LogFormat::Text,
            Format::Json => LogFormat::Json,
        };
        logging::start(format, &self.log_level)
    }
}

pub(crate) fn listen_address(text: &str) -> Result<ListenAddress, &'static str> {
    // In zoo.cfg a bare port means all interfaces. The command line requires an explicit host.
    let address = ListenAddress::parse(text).filter(|_| text.contains(':'));
    address.ok_or("expected HOST:PORT, [IPV6]:PORT or *:PORT, with a port from 0 to 65535")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns the program and its subcommands at all levels, each with the words that select it.
    pub(crate) fn all_commands() -> Vec<(String, clap::Command)> {
        let mut program = Arguments::definition().term_width(80);
        program.build();
        let (mut all, mut waiting) = (Vec::new(), vec![("ostler".to_owned(), program)]);
        while let Some((line, command)) = waiting.pop() {
            let below = command.get_subcommands().filter(|below| below.get_name() != "help");
            waiting.extend(below.map(|below| (format!("{line} {}", below.get_name()), below.clone())));
            all.push((line, command));
        }
        all
    }

    #[test]
    fn the_definition_is_sound() {
        Arguments::definition().debug_assert();
    }

    #[test]
    fn help_fits_into_80_columns() {
        for (name, mut command) in all_commands() {
            // Examples are preformatted, so they must fit without wrapping.
            let examples = command.get_after_long_help().cloned().unwrap_or_default();
            let text = format!("{examples}\n{}{}", command.render_help(), command.render_long_help());
            assert_eq!(text.lines().find(|line| line.chars().count() > 80), None, "{name}");
        }
    }

    #[test]
    fn serve_is_the_default_command() {
        let bare = Arguments::try_parse_from(["ostler"]).unwrap();
        assert!(bare.command.is_none() && bare.serve.data_dir.is_none());
        let listen = Arguments::try_parse_from(["ostler", "--listen", "*:0"]).unwrap().serve.listen;
        assert_eq!(listen, ListenAddress::parse("*:0"));
        assert!(
            Arguments::try_parse_from(["ostler", "zoo.cfg"]).is_err(),
            "a mistyped command is not a file"
        );
    }

    #[test]
    fn zookeepers_form_is_kept_in_order() {
        let arguments = Arguments::try_parse_from(["ostler", "serve", "2181", "/d", "2000", "9"]).unwrap();
        let Some(Command::Serve(serve)) = arguments.command else { panic!("{arguments:?}") };
        assert_eq!(serve.settings, ["2181", "/d", "2000", "9"]);
        assert!(Arguments::try_parse_from(["ostler", "serve", "1", "2", "3", "4", "5"]).is_err());
    }
}

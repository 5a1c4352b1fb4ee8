//! Runs the parsed command line: one function per command.

use std::ffi::OsString;
use std::fmt::Display;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::ExitCode;

use ostler_cli::shell::ExportedZnode;
use ostler_server::config::{self, ConfigError, JvmFlags, Loaded, Overrides};
use ostler_server::{
    ExportOptions, ImportOptions, ImportReport, MigrationError, SeenZnode, StartError, StartFiles, Tell,
    logging, service_manager,
};

use crate::arguments::{
    Arguments, Check, Command, ExportZookeeper, ImportZookeeper, Recover, Serve, ServeOptions,
};
use crate::{manual, snapshots};

/// Exit status. The values are documented in `--help` and `docs/reference/server.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Success = 0,
    Failure = 1,
    /// Invalid arguments or configuration. Clap exits with the same value.
    Usage = 2,
    /// The data directory cannot be used.
    DataUnusable = 3,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit as u8)
    }
}

pub(crate) fn run(arguments: Arguments) -> ExitCode {
    match &arguments.command {
        None => pass_to_kerberos(&overrides(&arguments.serve).jvm_flags),
        Some(Command::Serve(serve)) => pass_to_kerberos(&overrides(&serve.options).jvm_flags),
        Some(Command::Shell(shell)) => {
            let flags = shell.jvm_flags();
            pass_to_kerberos(&flags);
            if let Some((variable, value)) = ostler_server::missing_client_environment(&flags) {
                re_exec(variable, &value);
            }
        }
        Some(_) => {}
    }
    // `top` needs little memory, and must restore the terminal.
    if arguments
        .command
        .as_ref()
        .is_some_and(|command| !runs_services(command) && !matches!(command, Command::Top(_)))
    {
        ostler_server::guard_command(|shortage| {
            eprintln!("ostler: {shortage}");
            std::process::exit(Exit::Failure as i32)
        });
    }
    match arguments.command {
        None => serve(&[], &arguments.serve).into(),
        Some(Command::Serve(Serve { settings, options })) => serve(&settings, &options).into(),
        Some(Command::Check(check)) => self::check(&check).into(),
        Some(Command::Recover(recover)) => self::recover(&recover).into(),
        Some(Command::ImportZookeeper(import)) => import_zookeeper(import).into(),
        Some(Command::ExportZookeeper(export)) => export_zookeeper(export).into(),
        Some(Command::Move(command)) => ostler_move::run(&command),
        Some(Command::Snapshot(command)) => snapshots::run(command),
        Some(Command::Bench(bench)) => ostler_bench::run(&bench),
        Some(Command::Dev(dev)) => ostler_cli::dev::run(&dev),
        Some(Command::Drill(drill)) => ostler_drill::run(&drill),
        Some(Command::Proxy(proxy)) => crate::proxy::run(&proxy).into(),
        Some(Command::Config(config)) => ostler_cli::membership::config(&config),
        Some(Command::Reconfig(reconfig)) => ostler_cli::membership::reconfig(&reconfig),
        Some(Command::Session(session)) => ostler_cli::session::run(&session),
        Some(Command::Rebalance(rebalance)) => ostler_cli::rebalance::run(&rebalance),
        Some(Command::Leader(leader)) => ostler_cli::leader::run(&leader),
        Some(Command::Drain(drain)) => ostler_cli::leader::drain(&drain),
        Some(Command::Undrain(undrain)) => ostler_cli::leader::undrain(&undrain),
        Some(Command::Tenant(tenant)) => ostler_cli::tenant::run(&tenant),
        Some(Command::Events(events)) => ostler_cli::events::run(&events),
        Some(Command::Kubernetes(command)) => ostler_cli::kubernetes::run(&command),
        Some(Command::Shell(shell)) => ostler_cli::shell::run(&shell),
        Some(Command::Status(status)) => ostler_cli::status::status(&status),
        Some(Command::SuperUser(args)) => ostler_cli::super_user::run(&args),
        Some(Command::Members(members)) => ostler_cli::status::members(&members),
        Some(Command::UpgradeCheck(check)) => ostler_cli::status::upgrade_check(&check),
        Some(Command::Tls(tls)) => ostler_cli::tls::run(&tls),
        Some(Command::Top(top)) => ostler_cli::status::top(&top),
        Some(Command::Watches(watches)) => ostler_cli::status::watches(&watches),
        Some(Command::Completions(completions)) => manual::completions(&completions).into(),
        Some(Command::Man(man)) => manual::man(&man).into(),
    }
}

/// Whether the command is a service, or starts processes that would inherit a guard's priority to be killed.
fn runs_services(command: &Command) -> bool {
    use Command::{Bench, Dev, Drill, Kubernetes, Move, Proxy, Serve};
    matches!(command, Serve(_) | Proxy(_) | Kubernetes(_) | Move(_) | Dev(_) | Drill(_) | Bench(_))
}

fn serve(settings: &[String], options: &ServeOptions) -> Exit {
    let loaded = match load(settings, options) {
        Ok(loaded) => loaded,
        Err(error) => {
            if let ([file], true) = (settings, options.or_addresses)
                && let Ok(addresses) = config::read_addresses(Path::new(file), &overrides(options))
            {
                return print_bytes(format!("{addresses:#}\n").as_bytes());
            }
            print_fatal(&error);
            return Exit::Usage;
        }
    };
    if options.print_config {
        return print_config(&loaded, options);
    }
    let huge_pages_warning = ostler_server::restrict_huge_pages(&loaded.config);
    // Re-executing reads the configuration again, which is impossible if it comes from a pipe.
    if settings.len() != 1 || Path::new(&settings[0]).is_file() {
        if let Some((variable, value)) = ostler_server::missing_environment(&loaded.config) {
            re_exec(variable, &value);
        }
        if let Some((variable, value)) = ostler_server::allocator_environment(&loaded.config) {
            re_exec(variable, value);
        }
    }
    if let Err(error) = options.log.start() {
        print_fatal(&error);
        return Exit::Failure;
    }
    if let Some(warning) = huge_pages_warning {
        tracing::warn!("{warning}");
    }
    if let Err(error) = ostler_server::log_state_on_quit() {
        eprintln!("ostler: cannot handle SIGQUIT: {error}");
        return Exit::Failure;
    }
    if options.stop_on_eof {
        ostler_server::stop_when_input_ends();
    }
    service_manager::start();
    if options.beside_zookeeper {
        serve_beside_zookeeper(loaded, settings, options)
    } else {
        run_server(loaded)
    }
}

fn print_fatal(error: &impl Display) {
    let prefix = logging::error_prefix();
    eprintln!("{prefix}ostler: {}", error.to_string().replace('\n', &format!("\n{prefix}")));
}

fn print_config(loaded: &Loaded, options: &ServeOptions) -> Exit {
    let printed = print_bytes(format!("{:#}\n", loaded.to_json()).as_bytes());
    if options.settings_only || options.or_addresses {
        return printed;
    }
    match StartFiles::check(&loaded.config).and_then(|warning| Ok([warning, check_lines(&loaded.config)?])) {
        Ok(warnings) => {
            warnings.iter().flatten().for_each(|warning| eprintln!("ostler: warning: {warning}"));
            printed
        }
        Err(error) => {
            eprintln!(
                "ostler: the server could not start: {error}\nIf the files are on another machine, add --skip-files (--settings-only)."
            );
            Exit::Usage
        }
    }
}

/// Compares the certificate and the `server.N` lines with the members of the server that runs with this data, which may be of the previous
/// release. Returns a warning about the lines.
fn check_lines(config: &config::ServerConfig) -> Result<Option<String>, String> {
    let Some(ensemble) = config.ensemble.as_ref().filter(|_| !config.is_standalone()) else {
        return Ok(None);
    };
    let (data_dir, own) = (&config.data.data_dir, ensemble.server_id);
    let has_data = data_dir.join(ostler_server::SUBDIRECTORY).is_dir();
    let members = has_data.then(|| ostler_cli::membership::lines_of_running(data_dir).ok()).flatten();
    let stored = members.as_ref().and_then(|members| members.get(&own));
    // The own line may be a listen address, and the stored one may be about to change.
    let line = stored.filter(|_| ensemble.servers[&own].has_wildcard()).unwrap_or(&ensemble.servers[&own]);
    StartFiles::check_name(config, line)
        .or_else(|cause| stored.map_or(Err(cause), |it| StartFiles::check_name(config, it)))?;
    let Some(members) = members else {
        let text = "the server.N lines are not compared with the members; run this while the server serves, as its user";
        return Ok(has_data.then(|| text.to_owned()));
    };
    let missing = ostler_server::missing_lines(members, own, &ensemble.servers);
    Ok((!missing.is_empty()).then(|| {
        format!(
            "a start dials only the server.N lines, and they lack addresses of members; unless those are about to move, add these lines: {}",
            ostler_server::list_lines(&missing)
        )
    }))
}

fn serve_beside_zookeeper(loaded: Loaded, settings: &[String], options: &ServeOptions) -> Exit {
    let [file] = settings else {
        eprintln!(
            "ostler: --beside-zookeeper needs ZooKeeper's configuration file: ostler serve FILE --beside-zookeeper"
        );
        return Exit::Usage;
    };
    service_manager::set_status("beside ZooKeeper; see `ostler move status`".to_owned());
    let ended = ostler_move::serve(loaded, Path::new(file), overrides(options));
    logging::finish();
    ended.inspect_err(print_fatal).map_or(Exit::Failure, |()| Exit::Success)
}

fn run_server(loaded: Loaded) -> Exit {
    if let Err(error) = ostler_move::check_take_over(&loaded) {
        print_fatal(&error);
        return Exit::Usage;
    }
    if let Err(error) = ostler_move::check_no_move_is_open(&loaded.config) {
        print_fatal(&error);
        return Exit::DataUnusable;
    }
    config::generated_copy::retire(&loaded.config);
    let ended = ostler_server::run(loaded);
    logging::finish();
    match ended {
        Ok(()) => Exit::Success,
        Err(error) => {
            let remedy = error.remedy().map(|remedy| format!(". Remedy: {remedy}"));
            print_fatal(&format!("{error}{}", remedy.unwrap_or_default()));
            match error {
                StartError::Recovery(_) => Exit::DataUnusable,
                // A file referenced by the configuration is invalid.
                StartError::Audit(_)
                | StartError::Tls(_)
                | StartError::Logins(_)
                | StartError::PeerTls(_)
                | StartError::Secret(_)
                | StartError::QuorumLogins(_) => Exit::Usage,
                StartError::Listen(_) | StartError::System(_) => Exit::Failure,
            }
        }
    }
}

/// Re-executes this program with one more environment variable. Returns if that fails; the server then logs the remedy.
fn re_exec(variable: &str, value: &str) {
    let mut words = std::env::args_os();
    let (Ok(program), Some(name)) = (std::env::current_exe(), words.next()) else { return };
    let _ = std::process::Command::new(program).arg0(name).args(words).env(variable, value).exec();
}

/// MIT Kerberos takes the name of its configuration only from the environment.
fn pass_to_kerberos(flags: &JvmFlags) {
    let variable = "KRB5_CONFIG";
    if let Some(file) = flags.get(config::KRB5_CONF).filter(|file| !file.is_empty())
        && std::env::var_os(variable).is_none_or(|value| value != file)
    {
        re_exec(variable, file);
    }
}

fn overrides(options: &ServeOptions) -> Overrides {
    let text = |text: OsString| text.to_string_lossy().into_owned();
    let environment = std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect();
    Overrides {
        data_dir: options.data_dir.clone(),
        data_log_dir: options.data_log_dir.clone(),
        take_over_log_dir: options.take_over_log_dir.clone(),
        listen: options.listen.clone(),
        server_id: options.id,
        take_over_zookeeper: options.take_over_zookeeper,
        jvm_flags: JvmFlags::of_server(&environment, &options.properties),
    }
}

fn load(settings: &[String], options: &ServeOptions) -> Result<Loaded, ConfigError> {
    let overrides = overrides(options);
    match settings {
        [] => config::standalone_default(&overrides),
        [file] => config::read_file(Path::new(file), &overrides),
        arguments => config::from_arguments(arguments, &overrides),
    }
}

/// Prints a line to standard output, wrapped on a terminal, reporting a closed pipe as a failure.
pub(crate) fn print(text: &str) -> Exit {
    exit_after(ostler_cli::terminal::print_prose(&format!("{text}\n")))
}

/// Adds no line break.
pub(crate) fn print_bytes(bytes: &[u8]) -> Exit {
    exit_after(ostler_cli::terminal::print(&String::from_utf8_lossy(bytes)))
}

fn exit_after(printed: std::io::Result<()>) -> Exit {
    match printed {
        Ok(()) => Exit::Success,
        Err(error) => {
            eprintln!("ostler: cannot write the output: {error}");
            Exit::Failure
        }
    }
}

fn check(check: &Check) -> Exit {
    let log_dir = check.log_dir.as_deref().unwrap_or(&check.data_dir);
    let report = ostler_server::check(&check.data_dir, log_dir);
    let printed = if check.json { print(&report.to_json()) } else { print(&report.to_string()) };
    match printed {
        Exit::Success if report.good => Exit::Success,
        Exit::Success => Exit::DataUnusable,
        failed => failed,
    }
}

/// The phrase that confirms a recovery.
const CONFIRMATION: &str = "new cluster";

fn recover(recover: &Recover) -> Exit {
    let log_dir = recover.log_dir.as_deref().unwrap_or(&recover.data_dir);
    let done = match ostler_server::finish_interrupted(&recover.data_dir, log_dir) {
        Ok(Some(done)) => Ok(done),
        Ok(None) => match ostler_server::examine_damaged(&recover.data_dir, log_dir) {
            Ok(survivor) => {
                if let Some(warning) = survivor.lock_warning() {
                    eprintln!("ostler: warning: {warning}");
                }
                let report = survivor.report();
                let shown = if recover.json { print(&report.to_json()) } else { print(&report.to_string()) };
                if shown != Exit::Success || !(recover.accept_loss || is_confirmed()) {
                    eprintln!("ostler: nothing was changed");
                    return Exit::Failure;
                }
                survivor.found_new_cluster()
            }
            Err(error) => Err(error),
        },
        Err(error) => Err(error),
    };
    match done {
        Ok(done) if recover.json => print(&done.to_json()),
        Ok(done) => print(&done.to_string()),
        Err(error) => {
            eprintln!("ostler: {error}");
            Exit::DataUnusable
        }
    }
}

/// Prompts for the confirmation phrase.
fn is_confirmed() -> bool {
    eprint!("Type `{CONFIRMATION}` to continue: ");
    let mut line = String::new();
    std::io::stdin().read_line(&mut line).is_ok() && line.trim() == CONFIRMATION
}

fn import_zookeeper(import: ImportZookeeper) -> Exit {
    let ImportZookeeper { data_dir, log_dir, into, into_log_dir, accept_loss, json } = import;
    let options = ImportOptions { data_dir, log_dir, into, into_log_dir, accept_loss };
    make_data(|on_progress| {
        let report = if options.data_dir.is_file() {
            import_export(&options, on_progress)?
        } else {
            ostler_server::import_zookeeper(&options, on_progress)?
        };
        let is_the_same = report.tree_digest_matches != Some(false);
        Ok::<_, MigrationError>((if json { report.to_json() } else { report.to_string() }, is_the_same))
    })
}

/// Imports a file written by `ostler shell export --stats`.
fn import_export(options: &ImportOptions, on_progress: Tell<'_>) -> Result<ImportReport, MigrationError> {
    let znodes = ostler_cli::shell::read_export(&options.data_dir).map_err(MigrationError::Export)?;
    let seen = |ExportedZnode { path, data, acl, stat }| SeenZnode { path, data, acl, stat };
    ostler_server::import_seen(options, znodes.map(|znode| znode.map(seen)), on_progress)
}

fn export_zookeeper(export: ExportZookeeper) -> Exit {
    let ExportZookeeper { data_dir, log_dir, into, compare, accept_loss, json } = export;
    let data_log_dir = log_dir.unwrap_or_else(|| data_dir.clone());
    let options = ExportOptions { data_dir, data_log_dir, into, compare, accept_loss };
    let mut warnings = Vec::new();
    let exit = make_data(|on_progress| {
        let mut report = ostler_server::export_zookeeper(&options, on_progress)?;
        warnings.append(&mut report.warnings);
        Ok::<_, MigrationError>((if json { report.to_json() } else { report.to_string() }, true))
    });
    warnings.iter().for_each(|warning| eprintln!("ostler: warning: {warning}"));
    exit
}

/// Runs `work` with a progress indicator and prints its report. `work` also returns whether the result is a success.
pub(crate) fn make_data<E: Display>(work: impl FnOnce(Tell<'_>) -> Result<(String, bool), E>) -> Exit {
    let mut progress = ostler_cli::Progress::new();
    let done = work(&mut |text| progress.at(|| text.to_string()));
    drop(progress);
    match done {
        Ok((report, is_the_same)) => match print(&report) {
            // The report already describes the failure.
            Exit::Success if !is_the_same => Exit::Failure,
            printed => printed,
        },
        Err(error) => {
            eprintln!("ostler: {error}");
            Exit::DataUnusable
        }
    }
}

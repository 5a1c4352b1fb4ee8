//! `ostler proxy`: its arguments, and the process around [`Proxy`].

use std::ffi::OsString;
use std::io::Write as _;

use clap::Args;
use ostler_cli::access::{AccessArgs, ConnectString};
use ostler_proxy::machine::{Name, RelayOptions};
use ostler_proxy::{MAX_ZONE_BYTES, Proxy, ReloadRequest, Settings, StartError, TRIAL_OPTION};
use ostler_server::config::ListenAddress;
use ostler_server::{logging, service_manager};
use ostler_values::size;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use crate::arguments::{LogOptions, listen_address};
use crate::commands::Exit;

const EXAMPLES: &str = "\
Examples:
  ostler proxy zk1:2181,zk2:2181,zk3:2181
      then use 127.0.0.1:2181 as the application's connection string
  ostler proxy --zone eu-west-1a zk1,zk2,zk3
      prefer the servers of this availability zone
  ostler proxy --listen 127.0.0.1:2182 --http '*:7001' zk1,zk2,zk3
      another port, with /livez, /readyz and /metrics
  ostler proxy --client-configuration client.properties zk1:2281,zk2:2281
      TLS towards the servers
  ostler proxy --reload 4711
      upgrade the proxy with this process id, and keep its clients

Manual: docs/manual/proxy.md";

/// Run a proxy that hides the loss of a server from clients.
///
/// Runs beside an application, on its host or in its pod. When a server is killed, stopped, cut off or removed, the proxy continues
/// the session on another server. The client keeps its connection, watches and requests in flight, and sees only a slow reply. If
/// the proxy cannot continue a session exactly, it closes the client's connection and logs the reason.
#[derive(Args, Debug)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct ProxyArgs {
    /// Servers, as HOST:PORT separated by commas. The other members of their ensemble are discovered.
    #[arg(value_name = "SERVERS", env = "OSTLER_PROXY_SERVERS", value_parser = servers, required_unless_present = "reload")]
    connect: Option<Servers>,
    /// Address for clients.
    ///
    /// Every program that reaches it has the proxy's IP address and certificate towards the servers. Port 0 selects a free port.
    #[arg(long, value_name = "ADDRESS", env = "OSTLER_PROXY_LISTEN", default_value = "127.0.0.1:2181", value_parser = listen_address)]
    listen: ListenAddress,
    /// Serve /livez, /readyz and /metrics at this address.
    #[arg(long, value_name = "ADDRESS", env = "OSTLER_PROXY_HTTP", value_parser = listen_address)]
    http: Option<ListenAddress>,
    /// Prefer the servers whose ostler.availabilityZone is this.
    ///
    /// Sessions use other zones while these servers are down, degraded or full, and then return without a disconnect. An empty name
    /// sets no zone.
    #[arg(long, value_name = "ZONE", env = "OSTLER_PROXY_ZONE", value_parser = zone)]
    zone: Option<String>,
    /// Use only the listed servers, and not the ensemble's other members.
    #[arg(long)]
    no_discovery: bool,
    /// Do not move sessions from servers that are degraded, remote or in another zone, or have more than others.
    #[arg(long)]
    no_rebalance: bool,
    /// Show the servers' client addresses to clients that watch /zookeeper/config.
    ///
    /// By default they are removed, because Curator would connect to them and bypass the proxy.
    #[arg(long)]
    expose_servers: bool,
    /// Close the session of a local process as soon as it exits, if it runs one of these programs, such as java (Linux only).
    ///
    /// Its locks and ephemeral znodes are then free at once, whatever its session timeout. Do not list a program that resumes its
    /// session after a restart, hands it to another process, or relays the connections of others.
    #[arg(long, value_name = "PROGRAM,...", value_delimiter = ',', value_parser = program)]
    close_on_exit: Vec<String>,
    /// Limit for the memory of the proxy, in MiB or with a unit. Near it, the proxy reads less ahead, and hides fewer failures.
    #[arg(long, value_name = "MIB", default_value = "256", value_parser = memory)]
    max_memory: usize,
    /// Shut down when standard input is closed.
    #[arg(long)]
    stop_on_eof: bool,
    /// Reload the running proxy with this process id, and wait for the outcome (Linux only).
    ///
    /// The proxy executes the program that is now at its path, as on SIGHUP, and keeps its process id and its clients. Further
    /// arguments replace all of its own. If the new program or its settings do not work, the proxy continues as before.
    #[arg(long, value_name = "PID")]
    reload: Option<u32>,
    /// With --reload, replace the proxy's OSTLER_ environment variables by those of this command.
    #[arg(long, requires = "reload")]
    pass_environment: bool,
    #[arg(long = TRIAL_OPTION, hide = true, conflicts_with = "reload")]
    is_trial: bool,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    log: LogOptions,
}

#[derive(Clone, Debug)]
struct Servers(Vec<Name>);

fn servers(text: &str) -> Result<Servers, String> {
    let parsed = text.parse::<ConnectString>().map_err(|error| error.to_string())?;
    if parsed.chroot != Default::default() {
        return Err(format!(
            "the proxy takes no chroot; add it to the application's connection string: 127.0.0.1:2181{}",
            parsed.chroot
        ));
    }
    Ok(Servers(
        parsed.servers.into_iter().map(|server| Name { host: server.host, port: server.port }).collect(),
    ))
}

fn zone(text: &str) -> Result<String, String> {
    // As in zoo.cfg.
    let name = text.trim();
    if name.len() > MAX_ZONE_BYTES || name.contains(char::is_control) {
        return Err(format!("expected a name of at most {MAX_ZONE_BYTES} bytes, without control characters"));
    }
    Ok(name.to_owned())
}

fn memory(text: &str) -> Result<usize, &'static str> {
    const MIB: u64 = 1 << 20;
    match size::parse(text, MIB)? {
        ..MIB => Err("expected at least 1 MiB"),
        bytes => Ok(bytes.try_into().unwrap_or(usize::MAX)),
    }
}

fn program(name: &str) -> Result<String, &'static str> {
    let is_name = !name.is_empty() && !name.contains(['/', ':']);
    is_name
        .then(|| name.to_owned())
        .ok_or("expected the name of a program without its directory, as `ps -o comm` shows it")
}

pub(crate) fn run(args: &ProxyArgs) -> Exit {
    if let Some(pid) = args.reload {
        return reload(pid, args);
    }
    ostler_proxy::hold_signals();
    // The standard error of a trial is its verdict.
    if !args.is_trial
        && let Err(error) = args.log.start()
    {
        eprintln!("ostler: {error}");
        return Exit::Failure;
    }
    let result = serve(args);
    logging::finish();
    match result {
        Ok(()) => Exit::Success,
        Err(error) => {
            eprintln!("ostler: {error}");
            if matches!(error, StartError::Tls(_) | StartError::OwnAddress(_)) {
                Exit::Usage
            } else {
                Exit::Failure
            }
        }
    }
}

fn reload(pid: u32, args: &ProxyArgs) -> Exit {
    let (mut request, arguments) = (ReloadRequest::default(), new_arguments(std::env::args_os()));
    if !arguments.is_empty() {
        request = request.with_arguments(arguments);
    }
    if args.pass_environment {
        request = request.with_environment();
    }
    match request.send(pid) {
        Ok(summary) => {
            // The exit status tells the outcome too.
            let _ = writeln!(std::io::stdout(), "Ostler proxy is reloaded: {summary}");
            Exit::Success
        }
        Err(error) => {
            eprintln!("ostler: {error}");
            Exit::Failure
        }
    }
}

/// The words after `ostler proxy`, without the options of the reload itself.
fn new_arguments(words: impl Iterator<Item = OsString>) -> Vec<OsString> {
    let (mut words, mut arguments) = (words.skip_while(|word| word != "proxy").skip(1), Vec::new());
    while let Some(word) = words.next() {
        if word == "--reload" {
            words.next();
        } else if word != "--pass-environment" && !word.as_encoded_bytes().starts_with(b"--reload=") {
            arguments.push(word);
        }
    }
    arguments
}

fn serve(args: &ProxyArgs) -> Result<(), StartError> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let access = args.access.get();
    if access.logs_in() {
        tracing::warn!(
            "the SASL login in --client-configuration is not used: clients log in themselves, through the proxy"
        );
    }
    // Before release 1.35, Kubernetes gives a pod an empty zone.
    let zone = args.zone.clone().filter(|zone| !zone.is_empty());
    if zone != args.zone {
        tracing::info!("the proxy's zone is empty, so the nearest servers are used");
    }
    // The proxy holds its clients' passwords.
    ostler_server::forbid_core_dumps();
    let servers = args.connect.as_ref().map_or(&[][..], |servers| &servers.0);
    let settings = Settings {
        listen: args.listen.clone(),
        servers: servers.to_vec(),
        follows_members: !args.no_discovery,
        zone: zone.clone(),
        rebalances: !args.no_rebalance,
        tls: access.tls_settings().cloned(),
        http: args.http.clone(),
        max_memory: args.max_memory,
        close_on_exit: args.close_on_exit.clone(),
        relay: RelayOptions { hides_servers: !args.expose_servers },
    };
    if args.is_trial {
        return Proxy::rehearse(settings);
    }
    // A reload keeps the process id and the environment, so the new program takes over the notifications.
    service_manager::start();
    let proxy = Proxy::open(settings)?;
    service_manager::set_status(format!("listening on {}", proxy.address()));
    service_manager::watch(true);
    service_manager::ready();
    ostler_server::log_state_on_quit()?;
    let stopper = proxy.stopper();
    std::thread::Builder::new().name("ostler-signals".to_owned()).spawn(move || {
        for signal in signals.forever() {
            tracing::info!(signal, "stopping: finishing requests in flight; sessions stay open");
            service_manager::stopping();
            stopper.stop();
        }
    })?;
    if args.stop_on_eof {
        ostler_server::stop_when_input_ends();
    }
    if !proxy.is_reloaded() {
        print_banner(&proxy, servers, zone.as_deref());
    }
    Ok(proxy.run()?)
}

fn print_banner(proxy: &Proxy, servers: &[Name], zone: Option<&str>) {
    let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
    let zone = zone.map(|zone| format!("  zone:     {zone}\n"));
    let http = proxy.http_address().map(|address| format!("  metrics:  http://{address}/metrics\n"));
    // The proxy also works if its standard output is closed.
    let _ = write!(
        std::io::stdout(),
        "Ostler proxy is listening on {}\n  servers:  {}\n{}{}  stop:     Ctrl-C or SIGTERM\n",
        proxy.address(),
        servers.join(","),
        zone.unwrap_or_default(),
        http.unwrap_or_default()
    );
}

//! `ostler tls`: a private certificate authority (CA) that issues server and client certificates.
//! `docs/manual/security.md` describes how to enable TLS with them.

mod args;
pub(crate) mod ca_directory;
mod check;
mod instructions;
mod names;

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use ostler_tls::TlsError;
use serde_json::{Value, json};
use time::OffsetDateTime;

pub use args::{CheckArgs, CreateArgs, RenewArgs, RevokeArgs, TlsCommand};
pub(crate) use instructions::quoted;
pub use names::ServerNames;

use ca_directory::{CaDirectory, CertificateSet, Role};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Name of the client certificate that is created by default.
const DEFAULT_CLIENT: &str = "client";

/// Error from a certificate command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CertificateError {
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("cannot write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("{} already exists: use `ostler tls renew` to replace the certificate", .0.display())]
    Exists(PathBuf),
    #[error("{0} is listed twice: server and client names must be unique")]
    Duplicate(String),
    #[error(
        "{} has certificates, but their CA file {} is missing: restore it, or start over with another --dir",
        dir.display(), ca_directory::AUTHORITY
    )]
    NoAuthority { dir: PathBuf },
    #[error("{} has no certificates: run `ostler tls create`", .0.display())]
    Empty(PathBuf),
    #[error("certificate {name} not found in {}; available: {there}", dir.display())]
    Unknown { name: String, dir: PathBuf, there: String },
    #[error(
        "the CA in {} expired on {ended} and cannot issue trusted certificates: start over with another --dir",
        dir.display()
    )]
    AuthorityExpired { dir: PathBuf, ended: String },
    #[error("cannot write the output: {0}")]
    Output(io::Error),
}

type Result<T, E = CertificateError> = std::result::Result<T, E>;

/// Runs the command.
///
/// Exit status 0: success; 1: failure or, for `check`, a certificate that expires too soon.
pub fn run(command: &TlsCommand) -> ExitCode {
    let done = match command {
        TlsCommand::Create(args) => create(args).map(|()| true),
        TlsCommand::Renew(args) => renew(args).map(|()| true),
        TlsCommand::Revoke(args) => revoke(args).map(|()| true),
        TlsCommand::Check(args) => check::run(args),
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn create(args: &CreateArgs) -> Result<()> {
    let folder = CaDirectory::new(&args.dir)?;
    let mut clients = args.client.clone();
    if clients.is_empty() && folder.sets(Role::Client)?.is_empty() {
        clients.push(DEFAULT_CLIENT.to_owned());
    }
    // Check all names first, so that a conflict creates nothing.
    let servers = args.servers.iter().map(|names| (Role::Server, names.first()));
    let mut named = Vec::new();
    for new in servers.chain(clients.iter().map(|name| (Role::Client, name.as_str()))) {
        if named.contains(&new) {
            return Err(CertificateError::Duplicate(new.1.to_owned()));
        }
        folder.must_be_new(new.0, new.1)?;
        named.push(new);
    }
    let authority = folder.authority_or_new()?;
    let ends = authority.issued().info()?.ends;
    let lifetime = lifetime(&folder, ends, args.days)?;
    let mut made = Vec::new();
    for names in &args.servers {
        made.push(folder.add_server(&authority, &names.with_this_machine(), lifetime)?);
    }
    for name in &clients {
        made.push(folder.add_client(&authority, name, lifetime)?);
    }
    print(&match args.json {
        true => format!("{}\n", report(&folder, &made, ends)),
        false => wrapped(&instructions::after_create(&folder, &made, ends)?),
    })
}

fn renew(args: &RenewArgs) -> Result<()> {
    let folder = CaDirectory::new(&args.dir)?;
    let all = all_sets(&folder, &args.dir, &args.names)?;
    let due = SystemTime::now() + DAY * args.within;
    let is_due = |set: &CertificateSet| match args.names.is_empty() {
        true => args.all || set.info.ends <= due,
        false => args.names.contains(&set.name),
    };
    let (chosen, others): (Vec<_>, Vec<_>) = all.into_iter().partition(is_due);
    let authority = folder.authority()?;
    let ends = authority.issued().info()?.ends;
    let mut renewed = Vec::new();
    if !chosen.is_empty() {
        let lifetime = lifetime(&folder, ends, args.days)?;
        for set in &chosen {
            renewed.push(folder.renew(&authority, set, lifetime)?);
        }
    }
    print(&match args.json {
        true => format!("{}\n", report(&folder, &renewed, ends)),
        false => wrapped(&instructions::after_renew(&renewed, &others, args.within)),
    })
}

fn revoke(args: &RevokeArgs) -> Result<()> {
    let folder = CaDirectory::new(&args.dir)?;
    let mut sets = all_sets(&folder, &args.dir, &args.names)?;
    sets.retain(|set| args.names.contains(&set.name));
    let authority = folder.authority()?;
    let (file, own) = (folder.revoke(&authority, &sets)?, authority.issued().info()?);
    for set in sets.iter().filter(|set| !set.is_complete(&own)) {
        eprintln!(
            "warning: if a release before 0.6.0 has renewed {}, its earlier keys are not revoked, because that release kept no \
             record of them. To end their access, rotate the CA: see docs/manual/credentials.md",
            set.name
        );
    }
    if args.json {
        let mut report = report(&folder, &sets, own.ends);
        report["file"] = json!(file);
        return print(&format!("{report}\n"));
    }
    let names: Vec<_> = sets.iter().map(|set| format!("{} {}", set.role.name(), set.name)).collect();
    print(&wrapped(&format!(
        "Revoked {}. Copy {} to every server, and name it in ostler.ssl.crlFile and ostler.ssl.quorum.crlFile. No restart is \
         needed.\n`ostler tls renew NAME` issues a new key.\n",
        names.join(", "),
        file.display()
    )))
}

/// Returns all servers and clients. Fails unless `names` are among them.
fn all_sets(folder: &CaDirectory, dir: &Path, names: &[String]) -> Result<Vec<CertificateSet>> {
    let mut all = folder.sets(Role::Server)?;
    all.extend(folder.sets(Role::Client)?);
    if all.is_empty() {
        return Err(CertificateError::Empty(dir.to_owned()));
    }
    if let Some(unknown) = names.iter().find(|name| all.iter().all(|set| set.name != **name)) {
        let there = all.iter().map(|set| set.name.as_str()).collect::<Vec<_>>().join(", ");
        return Err(CertificateError::Unknown { name: unknown.clone(), dir: dir.to_owned(), there });
    }
    Ok(all)
}

/// Returns the validity period for new certificates, capped at the CA's expiry.
fn lifetime(folder: &CaDirectory, ends: SystemTime, days: u32) -> Result<Duration> {
    let Ok(left) = ends.duration_since(SystemTime::now()) else {
        return Err(CertificateError::AuthorityExpired { dir: folder.dir().to_owned(), ended: date(ends) });
    };
    let asked = DAY * days;
    if left < asked {
        eprintln!(
            "the new certificates expire on {}, together with the CA in {}",
            date(ends),
            folder.dir().display()
        );
    }
    Ok(asked.min(left))
}

fn report(folder: &CaDirectory, sets: &[CertificateSet], authority_ends: SystemTime) -> Value {
    let certificates = sets.iter().map(|set| {
        json!({
            "role": set.role.name(),
            "name": set.name,
            "subject": set.info.subject,
            "names": set.info.names,
            "ends": date(set.info.ends),
            "dir": set.dir,
        })
    });
    json!({
        "authority": { "file": folder.authority_file(), "ends": date(authority_ends) },
        "certificates": certificates.collect::<Vec<_>>(),
    })
}

/// The day in UTC, as in 2026-12-31.
fn date(time: SystemTime) -> String {
    OffsetDateTime::from(time).date().to_string()
}

/// Wraps instructions, except for the indented lines, which are commands and settings to copy.
fn wrapped(instructions: &str) -> String {
    let page = crate::page::Page::of_stdout();
    let line = |line: &str| if line.starts_with(' ') { line.to_owned() } else { page.prose(line) };
    instructions.split_inclusive('\n').map(line).collect()
}

fn print(text: &str) -> Result<()> {
    crate::terminal::print(text).map_err(CertificateError::Output)
}

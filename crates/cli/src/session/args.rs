//! Arguments of `ostler session`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use ostler_types::SessionId;

use crate::access::AccessArgs;

/// List, explain or kill sessions
///
/// Queries every server of the ensemble; the members are discovered from the first server. Requires the super user or a
/// user listed in ostler.admins. A server started without a configuration file allows all local clients.
///
/// Exit status 0: success; 1: failure, with the reason on standard error.
#[derive(Args, Clone, Debug)]
pub struct SessionArgs {
    #[command(subcommand)]
    pub(super) question: SessionCommand,
    #[command(flatten)]
    pub(super) servers: Servers,
}

/// Session subcommands, shared with the shell.
#[derive(Clone, Copy, Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// Show the history of an active or ended session, the most likely cause of its end, and the remedy
    Explain(OneSession),
    /// List active sessions, and sessions that recently ended without being closed
    List(ListFilter),
    /// Terminate a session and delete its ephemeral znodes (super user only)
    Kill(OneSession),
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct ListFilter {
    /// Only expired sessions
    #[arg(long, conflicts_with = "closed")]
    pub(super) expired: bool,
    /// Include sessions closed by their clients; each run of this command adds one
    #[arg(long)]
    pub(super) closed: bool,
}

#[derive(Args, Clone, Copy, Debug)]
pub(crate) struct OneSession {
    /// Session id, in hexadecimal as clients log it (0x10000003a0b0001) or in decimal (kazoo's client_id)
    #[arg(value_name = "SESSION", value_parser = session)]
    pub(super) session: SessionId,
}

/// Connection and output options.
#[derive(Args, Clone, Debug)]
pub(super) struct Servers {
    /// One or more ensemble members
    #[arg(
        long,
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        default_value = "127.0.0.1:2181",
        global = true
    )]
    pub(super) server: Vec<String>,
    /// File whose first line holds digest credentials as USER:PASSWORD
    #[arg(long, value_name = "FILE", global = true)]
    pub(super) auth_file: Option<PathBuf>,
    /// Print a line of JSON instead of text
    #[arg(long, global = true)]
    pub(super) json: bool,
    #[command(flatten)]
    pub(super) access: AccessArgs,
}

fn session(text: &str) -> Result<SessionId, &'static str> {
    let prefixed = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
    let digits = prefixed.unwrap_or(text);
    // The first byte is the server id, so a decimal id is always longer than 16 digits.
    let radix = if prefixed.is_none() && digits.len() > 16 { 10 } else { 16 };
    let is_number = digits.bytes().all(|byte| char::from(byte).is_digit(radix));
    let id = u64::from_str_radix(digits, radix).ok().filter(|&id| is_number && id != 0);
    id.map(|id| SessionId(id as i64))
        .ok_or("expected a session id, a hexadecimal number as in 0x10000003a0b0001")
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{CommandFactory, Parser};

    #[derive(Debug, Parser)]
    struct Program {
        #[command(flatten)]
        session: SessionArgs,
    }

    #[test]
    fn the_definition_is_consistent() {
        Program::command().debug_assert();
    }

    #[test]
    fn ids_are_taken_as_clients_print_them() {
        assert_eq!(session("0x1ff"), Ok(SessionId(0x1ff)));
        assert_eq!(session("ffffffffffffffff"), Ok(SessionId(-1)));
        assert_eq!(session("216172794998685704"), Ok(SessionId(0x0300_0003_0000_0008)));
        for wrong in ["", "0x", "0", "+1", "0x12345678901234567", "1234567890123456a", "/a"] {
            assert!(session(wrong).is_err(), "{wrong}");
        }
    }
}

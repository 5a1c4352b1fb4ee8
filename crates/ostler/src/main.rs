//! The `ostler` program: reads its arguments, and calls the server or the tools.

/// Replaces the macro of the standard library in this program, to escape control characters.
macro_rules! eprint {
    ($($argument:tt)*) => { ostler_cli::terminal::print_error(format_args!($($argument)*)) };
}

/// Replaces the macro of the standard library in this program, to escape control characters.
macro_rules! eprintln {
    ($($argument:tt)*) => { eprint!("{}\n", format_args!($($argument)*)) };
}

mod arguments;
mod commands;
mod manual;
mod snapshots;

use std::process::ExitCode;

use clap::Parser;

/// Gives memory back when a load has gone, and takes less for very many small things than the C library's.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[cfg(panic = "abort")]
compile_error!("build with panic = \"unwind\": otherwise a panic in backups or HTTP would end the server");

fn main() -> ExitCode {
    ostler_server::abort_on_panic();
    // For a server's clients, and for as many of `ostler bench`.
    ostler_server::raise_descriptor_limit();
    let words = ostler_cli::shell::with_zkcli_options(std::env::args_os());
    commands::run(arguments::Arguments::parse_from(words))
}

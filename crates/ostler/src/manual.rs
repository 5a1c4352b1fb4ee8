//! Shell completions and man pages, generated from the command-line definition.

use std::path::PathBuf;

use clap::{Args, Command};

use crate::arguments::Arguments;
use crate::commands::{Exit, print_bytes};

/// Print a shell completion script
///
/// bash: `ostler completions bash > /etc/bash_completion.d/ostler`; fish: `ostler completions fish >
/// ~/.config/fish/completions/ostler.fish`; zsh: `ostler completions zsh > /usr/local/share/zsh/site-functions/_ostler`
#[derive(Args, Debug)]
pub(crate) struct Completions {
    shell: clap_complete::Shell,
}

/// Print or install man pages
#[derive(Args, Debug)]
pub(crate) struct Man {
    /// Command to print the page for [default: the main page]
    #[arg(conflicts_with = "dir")]
    command: Option<String>,
    /// Write every page into this directory, such as /usr/local/share/man/man1
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(crate) fn completions(completions: &Completions) -> Exit {
    // Generate into a buffer: `clap_complete` panics on a write error.
    let mut script = Vec::new();
    clap_complete::generate(completions.shell, &mut Arguments::definition(), "ostler", &mut script);
    print_bytes(&script)
}

pub(crate) fn man(man: &Man) -> Exit {
    if let Some(dir) = &man.dir {
        return match clap_mangen::generate_to(Arguments::definition(), dir) {
            Ok(()) => Exit::Success,
            Err(error) => {
                eprintln!("ostler: cannot write to {}: {error}", dir.display());
                Exit::Failure
            }
        };
    }
    let Some(command) = page(man.command.as_deref()) else {
        eprintln!("ostler: unknown command; see `ostler --help`");
        return Exit::Usage;
    };
    let mut page = Vec::new();
    match clap_mangen::Man::new(command).render(&mut page) {
        Ok(()) => print_bytes(&page),
        Err(error) => {
            eprintln!("ostler: cannot render the man page: {error}");
            Exit::Failure
        }
    }
}

/// Returns the definition of the named subcommand, or of the whole program.
fn page(name: Option<&str>) -> Option<Command> {
    let mut program = Arguments::definition();
    program.build();
    match name {
        None => Some(program),
        Some(name) => program.find_subcommand(name).cloned(),
    }
}

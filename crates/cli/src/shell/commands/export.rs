//! `export`.

use std::fs::OpenOptions;
use std::io::{BufWriter, ErrorKind, Write};
use std::path::{Path, PathBuf};

use clap::Args;
use ostler_client::Client;

use crate::progress::Progress;
use crate::shell::failure::{Failure, Result};
use crate::shell::session::Session;
use crate::shell::subtree::{Subtree, Znode};
use crate::shell::{contents, dump};

/// Export a subtree as JSON lines, for `import`
///
/// Preserves all data and ACLs. Ephemeral znodes are skipped. The export is not atomic: concurrent changes may or may
/// not be included.
#[derive(Args, Debug)]
pub(crate) struct Export {
    /// Include each znode's stat, which `ostler import-zookeeper` restores
    #[arg(long)]
    stats: bool,
    /// Replace an existing file once the export is complete
    #[arg(short, long)]
    overwrite: bool,
    path: String,
    /// Output file; must not exist unless --overwrite is given [default: standard output]
    file: Option<PathBuf>,
}

/// A client and its chroot.
type Chrooted<'a> = (&'a Client, Option<String>);

impl Export {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        // Fail early. The check is repeated when the file is renamed into place.
        if let Some(file) = self.file.as_ref().filter(|file| !self.overwrite && is_regular(file)) {
            return Err(already_exists(file));
        }
        let client = session.client()?;
        let subtree = Subtree::read(&client, &self.path, usize::MAX).await?.without_system_znodes();
        let (znodes, ephemerals) = contents::non_ephemeral(&subtree);
        let source = (&client, session.chroot());
        match &self.file {
            None => self.write(source, &znodes, &mut session.out.text()).await?,
            // A pipe or a device is written to, not replaced.
            Some(file) if file.exists() && !is_regular(file) => {
                let failed = |source| Failure::File { path: file.clone(), source };
                let mut opened = BufWriter::new(OpenOptions::new().write(true).open(file).map_err(failed)?);
                self.write(source, &znodes, &mut opened).await?;
                opened.flush().map_err(failed)?;
            }
            Some(file) => self.write_file(source, &znodes, file).await?,
        }
        if ephemerals > 0 {
            eprintln!("ephemeral znodes skipped: {ephemerals}");
        }
        Ok(())
    }

    /// Writes the export to `file` atomically.
    async fn write_file(&self, source: Chrooted<'_>, znodes: &[&Znode], file: &Path) -> Result<()> {
        let failed = |source| Failure::File { path: file.to_owned(), source };
        let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty());
        let directory = directory.unwrap_or(Path::new("."));
        let mut written = BufWriter::new(tempfile::NamedTempFile::new_in(directory).map_err(failed)?);
        self.write(source, znodes, &mut written).await?;
        let written = written.into_inner().map_err(|error| failed(error.into_error()))?;
        written.as_file().sync_all().map_err(failed)?;
        let kept = if self.overwrite { written.persist(file) } else { written.persist_noclobber(file) };
        kept.map(drop).map_err(|error| match error.error.kind() {
            ErrorKind::AlreadyExists => already_exists(file),
            _ => failed(error.error),
        })
    }

    async fn write(
        &self,
        (client, chroot): Chrooted<'_>,
        znodes: &[&Znode],
        sink: &mut impl Write,
    ) -> Result<()> {
        let mut progress = Progress::new();
        let mut written = 0;
        let mut source = contents::Source::new(client, &self.path);
        dump::begin(sink, &self.path, chroot)?;
        for part in contents::in_parts(znodes.iter().copied(), |znode| contents::data_bytes(znode)) {
            for content in source.read(&part).await? {
                dump::znode(sink, &content, self.stats)?;
                written += 1;
            }
            progress.at(|| format!("{written} of {} znodes exported", znodes.len()));
        }
        Ok(dump::end(sink, written)?)
    }
}

fn is_regular(file: &Path) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.is_file())
}

fn already_exists(file: &Path) -> Failure {
    Failure::Message(format!("{} already exists: use --overwrite to replace it", file.display()))
}

//! `import`.

use std::fs::File;
use std::io::{self, Read, Seek as _, Write as _};
use std::path::PathBuf;

use clap::Args;
use ostler_client::Client;

use crate::progress::Progress;
use crate::shell::contents::{self, Content, Destination};
use crate::shell::dump::Reader;
use crate::shell::failure::{At, Failure, Result};
use crate::shell::import_check::ImportCheck;
use crate::shell::sequence_numbers::{CounterArgs, SequenceNumbers};
use crate::shell::session::Session;
use crate::shell::subtree::absolute;

/// Import a file written by `export`
///
/// The whole file is validated before any znode is created.
#[derive(Args, Debug)]
pub(crate) struct Import {
    /// Overwrite the data and ACL of existing znodes instead of failing
    #[arg(short, long)]
    overwrite: bool,
    #[command(flatten)]
    counters: CounterArgs,
    file: PathBuf,
    /// Destination of the exported root; missing parents are created [default: the path that was exported]
    path: Option<String>,
}

/// Copies what is read.
struct Tee<'f> {
    from: &'f File,
    to: Option<&'f File>,
}

impl Import {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let client = session.client()?;
        let failed = |source| Failure::File { path: self.file.clone(), source };
        let given = File::open(&self.file).map_err(failed)?;
        // A pipe can be read only once, so it is copied while it is validated.
        let is_file = given.metadata().map_err(failed)?.is_file();
        let copy = (!is_file).then(tempfile::tempfile).transpose().map_err(failed)?;
        let reader = self.read(Tee { from: &given, to: copy.as_ref() })?;
        let top = &self.destination(&reader, session.chroot())?;
        let (total, numbers) = self.validate(&client, reader, top).await?;
        if let Some((parent, _)) = top.rsplit_once('/').filter(|(parent, _)| !parent.is_empty()) {
            client.ensure_path(parent).await.at(parent)?;
        }

        let mut file = copy.unwrap_or(given);
        file.rewind().map_err(failed)?;
        let mut reader = self.read(file)?;
        let (mut progress, mut written) = (Progress::new(), 0);
        let destination = Destination::new((&client, session.chroot()), top, self.overwrite, total).await;
        let mut failure = Ok(());
        let read = std::iter::from_fn(|| self.next(&mut reader).map_err(|it| failure = Err(it)).ok()?).fuse();
        for part in contents::in_parts(read.filter(|it| !self.keeps_root(top, it)), |it| it.data.len()) {
            destination.write(&part).await?;
            written += part.len();
            progress.at(|| format!("{written} of {total} znodes imported"));
        }
        failure?;
        numbers.advance(&client).await
    }

    fn destination(&self, reader: &Reader<impl Read>, chroot: Option<String>) -> Result<String> {
        let doubt = match &self.path {
            Some(path) => return Ok(path.clone()),
            None if reader.top.is_empty() => "the file does not say which path was exported",
            None if self.overwrite && reader.chroot != chroot => "the file was exported under another chroot",
            // An older file may come from a chroot, and not say so.
            None if self.overwrite && reader.top == "/" && chroot.is_none() => {
                "this would overwrite the root"
            }
            None => return Ok(reader.top.clone()),
        };
        Err(self.wrong(1, format!("{doubt}: give the destination after the file's name")))
    }

    /// The root always exists, and is only modified with `--overwrite`.
    fn keeps_root(&self, top: &str, content: &Content) -> bool {
        top == "/" && content.path == "/" && !self.overwrite
    }

    /// Returns the number of znodes, and the counters to advance.
    async fn validate(
        &self,
        client: &Client,
        mut reader: Reader<impl Read>,
        top: &str,
    ) -> Result<(usize, SequenceNumbers)> {
        let mut numbers = SequenceNumbers::new(self.counters);
        let mut check = ImportCheck::new(client, &self.file, top);
        let (mut progress, mut total) = (Progress::new(), 0);
        while let Some(content) = self.next(&mut reader)? {
            if !self.keeps_root(top, &content) {
                check.add(&content, reader.line).await?;
            }
            numbers.add(&absolute(&content.path, top), content.stat.as_ref());
            total += 1;
            progress.at(|| format!("{total} znodes validated"));
        }
        check.finish(self.overwrite).await?;
        numbers.check()?;
        Ok((total, numbers))
    }

    fn read<R: Read>(&self, file: R) -> Result<Reader<R>> {
        Reader::new(file).map_err(|text| self.wrong(1, text))
    }

    fn next(&self, reader: &mut Reader<impl Read>) -> Result<Option<Content>> {
        reader.next().map_err(|text| self.wrong(reader.line, text))
    }

    fn wrong(&self, line: usize, text: String) -> Failure {
        Failure::Content { path: self.file.clone(), line, text }
    }
}

impl Read for Tee<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(bytes)?;
        self.to.map_or(Ok(()), |mut to| to.write_all(&bytes[..count]))?;
        Ok(count)
    }
}

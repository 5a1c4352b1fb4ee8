//! `import`.

use std::fs::File;
use std::io::{self, Seek as _};
use std::path::PathBuf;

use clap::Args;
use ostler_client::ErrorCode;
use ostler_client::pipeline::{self, WINDOW};

use crate::progress::Progress;
use crate::shell::contents::{self, Content};
use crate::shell::dump::Reader;
use crate::shell::failure::{At, Failure, Result};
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
    file: PathBuf,
    /// Destination of the exported root; missing parents are created
    #[arg(default_value = "/")]
    path: String,
}

impl Import {
    pub(crate) async fn run(&self, session: &mut Session) -> Result<()> {
        let client = session.client()?;
        let mut total = 0;
        // Checking the topmost znodes for conflicts is enough.
        let mut topmost = Vec::new();
        let file = self.open()?;
        let mut reader = self.read(&file)?;
        while let Some(content) = self.next(&mut reader)? {
            total += 1;
            let is_topmost =
                if self.path == "/" { content.path.matches('/').count() == 1 } else { total == 1 };
            if is_topmost && !self.keeps_top(&content) {
                topmost.push(absolute(&content.path, &self.path));
            }
        }
        if !self.overwrite {
            let ask = |path: &String| client.exists(path);
            pipeline::each(topmost, ask, |path, there| match there.at(&path)? {
                Some(_) => Err(Failure::Refused { code: ErrorCode::NodeExists, path }),
                None => Ok(()),
            })
            .await?;
        }
        if let Some((parent, _)) = self.path.rsplit_once('/').filter(|(parent, _)| !parent.is_empty()) {
            client.ensure_path(parent).await.at(parent)?;
        }

        let mut reader = self.read(&file)?;
        let (mut progress, mut written) = (Progress::new(), 0);
        let mut part = Vec::with_capacity(WINDOW);
        loop {
            let content = self.next(&mut reader)?;
            let is_last = content.is_none();
            part.extend(content.filter(|content| !self.keeps_top(content)));
            if part.len() == WINDOW || is_last {
                contents::write(&client, &self.path, &part, self.overwrite).await?;
                written += part.len();
                part.clear();
                progress.at(|| format!("{written} of {total} znodes imported"));
            }
            if is_last {
                return Ok(());
            }
        }
    }

    /// The root always exists, and is only modified with `--overwrite`.
    fn keeps_top(&self, content: &Content) -> bool {
        self.path == "/" && content.path == "/" && !self.overwrite
    }

    /// A pipe can be read only once, so it is copied to a file.
    fn open(&self) -> Result<File> {
        let open = || {
            let mut given = File::open(&self.file)?;
            if given.metadata()?.is_file() {
                return Ok(given);
            }
            let mut copy = tempfile::tempfile()?;
            io::copy(&mut given, &mut copy)?;
            Ok(copy)
        };
        open().map_err(|source| Failure::File { path: self.file.clone(), source })
    }

    /// Rewinds the file and returns a reader for it.
    fn read<'f>(&self, mut file: &'f File) -> Result<Reader<&'f File>> {
        file.rewind().map_err(|source| Failure::File { path: self.file.clone(), source })?;
        Reader::new(file).map_err(|text| self.wrong(1, text))
    }

    fn next(&self, reader: &mut Reader<&File>) -> Result<Option<Content>> {
        reader.next().map_err(|text| self.wrong(reader.line, text))
    }

    fn wrong(&self, line: usize, text: String) -> Failure {
        Failure::Content { path: self.file.clone(), line, text }
    }
}

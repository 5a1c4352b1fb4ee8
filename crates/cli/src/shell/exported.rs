//! Reads the file of `export --stats /`, from which `ostler import-zookeeper` builds a data directory.

use std::fs::File;
use std::path::Path;

use ostler_client::{Acl, Stat};

use super::contents::Content;
use super::dump::Reader;

/// A znode read from an export file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportedZnode {
    pub path: String,
    pub data: Vec<u8>,
    pub acl: Vec<Acl>,
    pub stat: Stat,
}

/// Reads the znodes, parents first, until the first error.
///
/// # Errors
/// The file cannot be opened or is not a full export. Errors in later lines are yielded by the iterator.
pub fn read_export(file: &Path) -> Result<impl Iterator<Item = Result<ExportedZnode, String>>, String> {
    let name = file.display().to_string();
    let opened = File::open(file).map_err(|error| format!("{name}: {error}"))?;
    let mut reader = Reader::new(opened).map_err(|error| format!("{name}: {error}"))?;
    if reader.top != "/" {
        return Err(format!("{name} contains only the subtree {}: export / instead", reader.top));
    }
    Ok(std::iter::from_fn(move || {
        let znode = reader.next().and_then(|content| content.map(with_stat).transpose()).transpose()?;
        Some(znode.map_err(|error| format!("{name}, line {}: {error}", reader.line)))
    }))
}

fn with_stat(content: Content) -> Result<ExportedZnode, String> {
    let Content { path, data, acl, stat } = content;
    let stat = stat.ok_or("the znode has no \"stat\": export with --stats")?;
    Ok(ExportedZnode { path, data, acl, stat })
}

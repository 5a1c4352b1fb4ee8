//! The file in `dataDir` that keeps a server drained across restarts.

use crate::{DataError, DataPaths, files};

const DRAINED_FILE: &str = "ostler-drained";

impl DataPaths {
    /// # Errors
    /// Fails on an I/O error.
    pub fn is_drained(&self) -> Result<bool, DataError> {
        self.has_marker(DRAINED_FILE)
    }

    /// # Errors
    /// Fails on an I/O error.
    pub fn set_drained(&self, is_drained: bool) -> Result<(), DataError> {
        self.set_marker(DRAINED_FILE, is_drained)
    }

    pub(crate) fn has_marker(&self, name: &str) -> Result<bool, DataError> {
        Ok(files::read(&*self.disk, &self.data_dir.join(name))?.is_some())
    }

    pub(crate) fn set_marker(&self, name: &str, is_set: bool) -> Result<(), DataError> {
        let file = self.data_dir.join(name);
        Ok(if is_set { files::write(&*self.disk, &file, "") } else { files::remove(&*self.disk, &file) }?)
    }
}

//! The progress of a migration from ZooKeeper, as far as it concerns a running server.

use parking_lot::Mutex;

/// Shared by the frontends, the reports and the agent of a live migration.
#[derive(Debug, Default)]
pub struct Migration(Mutex<Phase>);

#[derive(Debug, Default)]
struct Phase {
    is_trial: bool,
    note: Option<&'static str>,
}

impl Migration {
    /// `is_trial` is `ostler.migrationTrial`.
    pub fn new(is_trial: bool) -> Migration {
        Migration(Mutex::new(Phase { is_trial, note: None }))
    }

    /// Records the phase of a live migration.
    pub fn set(&self, is_trial: bool, note: &'static str) {
        *self.0.lock() = Phase { is_trial, note: Some(note) };
    }

    /// Whether sessions get the passwords that ZooKeeper derives from their ids, instead of random ones.
    pub fn is_trial(&self) -> bool {
        self.0.lock().is_trial
    }

    /// Returns the phase of a live migration, as a warning for operators.
    pub fn note(&self) -> Option<&'static str> {
        self.0.lock().note
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_live_migration_overrides_the_setting() {
        let migration = Migration::new(true);
        assert_eq!((migration.is_trial(), migration.note()), (true, None));
        migration.set(false, "finished");
        assert_eq!((migration.is_trial(), migration.note()), (false, Some("finished")));
    }
}

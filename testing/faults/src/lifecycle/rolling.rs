//! Planned changes of settings and credentials, as in `docs/manual/security.md`. `upgrade-check` must approve every restart.

use super::credentials::{KEYS, SECRET, TRUST, new_secret, replace};
use super::operator::Operator;
use super::step::{Change, Renewal};
use crate::Result;

impl Operator {
    pub fn uses_tls(&self) -> bool {
        self.settings.get("sslQuorum").is_some_and(|value| value == "true")
    }

    /// Gives all hosts their first key store and trust store.
    pub fn create_stores(&mut self) -> Result<()> {
        if self.authority.is_some() {
            return Ok(());
        }
        let authority = self.authority.insert("first-ca".into());
        self.site.distribute(TRUST, &self.site.authority(authority)?)?;
        for id in self.site.all_ids() {
            let keys = self.site.issue(id, authority, Renewal::Good)?;
            replace(&self.site.host(id).path(KEYS), &keys)?;
        }
        Ok(())
    }

    pub fn roll(&mut self, change: Change) -> Result<bool> {
        if !self.prepare_maintenance()? {
            return Ok(false);
        }
        match change {
            Change::Setting => {
                self.roll_setting("maxSessionTimeout", (30_000 + self.outcome.steps).to_string())?;
            }
            Change::Tls => {
                self.create_stores()?;
                let next = !self.uses_tls();
                for (key, value) in
                    [("portUnification", true), ("sslQuorum", next), ("portUnification", false)]
                {
                    self.roll_setting(key, value.to_string())?;
                }
            }
            Change::Secret => {
                let Some(old) = self.secret.clone() else { return Ok(false) };
                let new = self.secret.insert(new_secret()).clone();
                for lines in [old + &new, new] {
                    self.site.distribute(SECRET, &lines)?;
                    self.leader_last().into_iter().try_for_each(|id| self.require_approval(id))?;
                }
            }
        }
        Ok(true)
    }

    /// Adds a new authority, renews all certificates, and removes the old authority. In each phase, server `first` restarts
    /// while only it has the new file. It can rejoin only if the others have reloaded the files of the previous phase.
    pub fn rotate_authority(&mut self, first: u8) -> Result<bool> {
        let Some(old) = self.authority.clone() else { return Ok(false) };
        if !self.members.contains(first) || !self.prepare_maintenance()? {
            return Ok(false);
        }
        let new = self.authority.insert(format!("ca-of-step-{}", self.outcome.steps)).clone();
        let certificate = self.site.authority(&new)?;
        let mut ids = self.site.all_ids();
        ids.sort_by_key(|&id| id != first);
        for trusted in [Some(self.site.authority(&old)? + &certificate), None, Some(certificate)] {
            for &id in &ids {
                let (name, text) = match &trusted {
                    Some(trusted) => (TRUST, trusted.clone()),
                    None => (KEYS, self.site.issue(id, &new, Renewal::Good)?),
                };
                self.change_file(&self.site.host(id).path(name), &text)?;
                if id == first {
                    self.require_approval(id)?;
                }
            }
        }
        Ok(true)
    }

    pub fn leader_last(&self) -> Vec<u8> {
        let (mut ids, leader) = (self.members.ids(), self.site.leader());
        ids.sort_by_key(|&id| Some(id) == leader);
        ids
    }

    fn roll_setting(&mut self, key: &'static str, value: String) -> Result<()> {
        self.settings.insert(key, value);
        for id in self.leader_last() {
            self.write_file(id)?;
            self.require_approval(id)?;
        }
        Ok(())
    }
}

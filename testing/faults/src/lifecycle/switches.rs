//! Changes of TLS and SASL settings that may or may not work. Each server is restarted whatever `upgrade-check` says, so that both of
//! its answers are tried.

use std::fs::{self, File};
use std::io::Write as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use super::check::Check;
use super::command::COMMAND_INTERVAL;
use super::credentials::{KEYS, TRUST, replace};
use super::operator::Operator;
use super::site::{QUERY_INTERVAL, Site, TIMEOUT};
use super::step::{Adviser, Switch};
use crate::Result;
use crate::plans::plan::name;
use crate::server::file;

pub const JAAS: &str = "jaas.conf";
const LOGINS: &str = r#"
    Server { DigestLoginModule required user_ann="hers"; };
    Client { DigestLoginModule required username="ann" password="hers"; };
    QuorumServer { DigestLoginModule required user_zk="theirs"; };
    QuorumLearner { DigestLoginModule required username="zk" password="theirs"; };
"#;
/// With the EC keys of the hosts, these leave only TLS 1.3.
const RSA_SUITES: &str = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_AES_128_GCM_SHA256";
/// Time after which a server or a client that is not expected to work counts as failed.
const SHORT_WAIT: Duration = Duration::from_secs(5);
/// A refusal may have a passing cause.
const QUESTIONS: usize = 3;

impl Switch {
    /// Returns the setting and its value. [`Operator::ensemble_file`] completes those that name a host's ports and files.
    pub fn setting(self) -> (&'static str, &'static str) {
        match self {
            Switch::SecurePort => ("secureClientPort", ""),
            Switch::OptionalCertificates => ("ssl.clientAuth", "want"),
            Switch::Tls12 => ("ssl.enabledProtocols", "TLSv1.2"),
            Switch::Tls13 => ("ssl.enabledProtocols", "TLSv1.3"),
            Switch::RsaSuites => ("ssl.ciphersuites", RSA_SUITES),
            Switch::Logins => ("ostler.jaasFile", ""),
            Switch::RequiredLogins => ("sessionRequireClientSASLAuth", "true"),
            Switch::QuorumTls => ("sslQuorum", "true"),
            Switch::Unification => ("portUnification", "true"),
            Switch::QuorumTls12 => ("ssl.quorum.enabledProtocols", "TLSv1.2"),
            Switch::QuorumTls13 => ("ssl.quorum.enabledProtocols", "TLSv1.3"),
            Switch::QuorumRsaSuites => ("ssl.quorum.ciphersuites", RSA_SUITES),
            Switch::QuorumSasl => ("quorum.auth.enableSasl", "true"),
            Switch::LearnerSasl => ("quorum.auth.learnerRequireSasl", "true"),
            Switch::ServerSasl => ("quorum.auth.serverRequireSasl", "true"),
        }
    }
}

/// A client that stays connected to one server.
#[derive(Clone, Copy, Debug)]
enum Witness {
    AnyTls,
    OnlyTls12,
    WithoutCertificate,
    WithLogin,
}

struct Shell(Witness, Child);

impl Drop for Shell {
    fn drop(&mut self) {
        // It may have exited.
        let _ = self.1.kill().and_then(|()| self.1.wait());
    }
}

impl Operator {
    /// Toggles a setting in the files that are written from now on.
    pub fn toggle(&mut self, switch: Switch) -> Result<()> {
        self.create_stores()?;
        self.site.distribute(JAAS, LOGINS)?;
        let (key, value) = switch.setting();
        if self.settings.insert(key, value.to_owned()).is_some_and(|before| before == value) {
            self.settings.remove(key);
        }
        Ok(())
    }

    /// Toggles a setting on one server after another, and undoes that after the first failure.
    pub fn switch(&mut self, switch: Switch) -> Result<bool> {
        if !self.prepare_maintenance()? {
            return Ok(false);
        }
        let (before, ids) = (self.settings.clone(), self.leader_last());
        self.toggle(switch)?;
        // Each step has other clients, so that most changes work at some time.
        let all =
            [Witness::OnlyTls12, Witness::WithoutCertificate, Witness::WithLogin].into_iter().enumerate();
        let mut witnesses =
            Vec::from_iter(all.filter(|(bit, _)| self.outcome.steps >> bit & 1 == 1).map(|(_, it)| it));
        for (done, &id) in ids.iter().enumerate() {
            if !self.try_restart(id, switch, &mut witnesses)? {
                self.settings = before;
                self.site.stop(&[id])?;
                self.write_file(id)?;
                self.site.start(&[id])?;
                self.require_service(&[id], Check::Recovery)?;
                for &id in ids[..done].iter().rev() {
                    self.write_file(id)?;
                    self.require_approval(id)?;
                }
                break;
            }
        }
        Ok(true)
    }

    pub fn write_file(&self, id: u8) -> Result<()> {
        self.site.host(id).server.configure(&self.ensemble_file(id, &self.places(&self.members)))
    }

    /// Returns whether the server and its clients work with the new file. Keeps the witnesses that can connect before.
    fn try_restart(&mut self, id: u8, switch: Switch, witnesses: &mut Vec<Witness>) -> Result<bool> {
        self.require_service(&[id], Check::Recovery)?;
        self.is_approved(id, (TIMEOUT.as_millis() / COMMAND_INTERVAL.as_millis()) as usize)?;
        let shells = self.site.connect(id, witnesses, SHORT_WAIT)?;
        *witnesses = shells.iter().map(|shell| shell.0).collect();
        self.write_file(id)?;
        let is_approved = self.is_approved(id, QUESTIONS)?;
        drop(shells);
        self.outcome.stops += usize::from(is_approved);
        let limit = if is_approved { TIMEOUT } else { SHORT_WAIT };
        let config = self.site.host(id).server.config().display().to_string();
        // The supervisor would take an exit for a crash.
        let works = self.site.run(&["serve", &config, "--print-config"])?.succeeded && {
            self.site.stop(&[id])?;
            self.site.start(&[id])?;
            let members = self.members.ids();
            self.site.await_writes(&members, limit)?
                && self.site.connect(id, witnesses, limit)?.len() == witnesses.len()
                && self.has_usable_tls(id, limit)?
        };
        let details = format!("server {id} with `{}` toggled, and the clients {witnesses:?}", name(&switch));
        match (is_approved, works) {
            (true, false) => Err(Check::Rejoin.broken(details)),
            (false, true) => Err(Check::Veto.broken(details)),
            _ => Ok(works),
        }
    }

    fn is_approved(&mut self, id: u8, questions: usize) -> Result<bool> {
        for _ in 0..questions {
            if self.ask(Adviser::UpgradeCheck, id)? {
                return Ok(true);
            }
            self.site.sleep(COMMAND_INTERVAL)?;
        }
        Ok(false)
    }

    /// Whether a client with a certificate and all protocols can use the secure port, if there is one.
    fn has_usable_tls(&mut self, id: u8, limit: Duration) -> Result<bool> {
        let has_port = self.settings.contains_key(Switch::SecurePort.setting().0);
        Ok(!has_port || !self.site.connect(id, &[Witness::AnyTls], limit)?.is_empty())
    }
}

impl Site {
    /// Returns the clients that get a reply within the limit.
    fn connect(&mut self, id: u8, witnesses: &[Witness], limit: Duration) -> Result<Vec<Shell>> {
        let dir = self.dir.clone();
        let output = |witness: Witness| dir.join(format!("{witness:?}.out"));
        let mut shells = Vec::new();
        for &witness in witnesses {
            let (host, settings) = (self.host(id), dir.join(format!("{witness:?}.properties")));
            let [keys, trust, jaas] = [KEYS, TRUST, JAAS].map(|name| host.path(name).display().to_string());
            let anonymous =
                format!("zookeeper.client.secure=true\nzookeeper.ssl.trustStore.location={trust}\n");
            let any = format!("{anonymous}zookeeper.ssl.keyStore.location={keys}\n");
            let (text, address) = match witness {
                Witness::AnyTls => (any, host.standalone_address()),
                Witness::OnlyTls12 => {
                    (any + "zookeeper.ssl.enabledProtocols=TLSv1.2\n", host.standalone_address())
                }
                Witness::WithoutCertificate => (anonymous, host.standalone_address()),
                Witness::WithLogin => {
                    (format!("java.security.auth.login.config={jaas}\n"), host.server.address)
                }
            };
            replace(&settings, &text)?;
            let mut command = Command::new(&self.options.binary);
            command.args(["shell", &address.to_string(), "--client-configuration"]).arg(&settings);
            command
                .stdin(Stdio::piped())
                .stderr(Stdio::null())
                .stdout(file(&dir, File::create(output(witness)))?);
            let mut shell = Shell(witness, file(&self.options.binary, command.spawn())?);
            // A shell that cannot connect may have exited.
            let _ = shell.1.stdin.as_mut().expect("it is piped").write_all(b"ls /\n");
            shells.push(shell);
        }
        let has_reply =
            |witness| fs::read_to_string(output(witness)).is_ok_and(|text| text.contains("zookeeper"));
        let mut is_settled =
            |shell: &mut Shell| has_reply(shell.0) || !matches!(shell.1.try_wait(), Ok(None));
        self.wait(limit, QUERY_INTERVAL, |_| shells.iter_mut().all(&mut is_settled))?;
        shells.retain(|shell| has_reply(shell.0));
        Ok(shells)
    }
}

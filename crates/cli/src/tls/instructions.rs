//! Prints setup instructions for new certificates, with commands and settings to copy.

use std::fmt::Write as _;
use std::time::SystemTime;

use ostler_client::ServerAddress;

use super::ca_directory::{
    CLIENT_CONFIGURATION, CaDirectory, CertificateSet, JAVA_PASSWORD, KEYS, Role, TRUST,
};
use super::{Result, date};

/// Certificate directory on the servers, as used in the instructions.
const SERVER_TLS_DIR: &str = "/etc/ostler/tls";
const SECURE_PORT: u16 = 2281;

/// Returns the instructions after `create`. `made` are the new certificates.
pub(super) fn after_create(
    folder: &CaDirectory,
    made: &[CertificateSet],
    authority_ends: SystemTime,
) -> Result<String> {
    let mut text = format!(
        "The CA {} is valid until {}. Do not store it on a server.\n",
        folder.authority_file().display(),
        date(authority_ends)
    );
    for set in made {
        let _ = writeln!(
            text,
            "{} certificate `{}` is valid until {}: {}",
            if set.role == Role::Server { "Server" } else { "Client" },
            set.name,
            date(set.info.ends),
            set.dir.display()
        );
    }
    let servers: Vec<_> = made.iter().filter(|set| set.role == Role::Server).collect();
    if !servers.is_empty() {
        text += "\nCopy each directory to its server, readable by the user that runs the server:\n\n";
        for set in &servers {
            let _ = writeln!(
                text,
                "  scp -rp {} {}",
                quoted(&set.dir.to_string_lossy()),
                remote(&set.name, SERVER_TLS_DIR)
            );
        }
        let _ = write!(
            text,
            "\nAdd these lines to every server's configuration. To disable plaintext connections, remove \
             clientPort and the client port at the end of each server.N line.\n\n  \
             secureClientPort={SECURE_PORT}\n  \
             ssl.keyStore.location={SERVER_TLS_DIR}/{KEYS}\n  \
             ssl.trustStore.location={SERVER_TLS_DIR}/{TRUST}\n"
        );
        if folder.sets(Role::Server)?.len() > 1 {
            let _ = write!(
                text,
                "\nThese lines encrypt traffic between servers in a new ensemble. For a running ensemble, follow the \
                 steps in docs/manual/security.md.\n\n  \
                 sslQuorum=true\n  \
                 ssl.quorum.keyStore.location={SERVER_TLS_DIR}/{KEYS}\n  \
                 ssl.quorum.trustStore.location={SERVER_TLS_DIR}/{TRUST}\n"
            );
        }
    }
    // If only servers were added, show an existing client.
    let mut clients: Vec<_> = made.iter().filter(|set| set.role == Role::Client).cloned().collect();
    if clients.is_empty() {
        clients = folder.sets(Role::Client)?.into_iter().take(1).collect();
    }
    if let Some(client) = clients.first() {
        let all = if servers.is_empty() {
            folder.sets(Role::Server)?
        } else {
            servers.into_iter().cloned().collect()
        };
        text += &connecting(client, &all);
    }
    Ok(text)
}

fn connecting(client: &CertificateSet, servers: &[CertificateSet]) -> String {
    let addresses = servers.iter().map(|set| {
        // Replace a wildcard with a placeholder.
        let host = set.name.replace('*', "SERVER");
        ServerAddress { host, port: SECURE_PORT }.to_string()
    });
    let addresses = addresses.collect::<Vec<_>>().join(",");
    format!(
        "\nClients connect with the files in their directory, and ACLs match this client as x509:{}\n\n  \
         ostler shell {addresses} --client-configuration {}\n  \
         (cd {} && zkCli.sh -server {addresses} -client-configuration {CLIENT_CONFIGURATION})\n\n\
         The directory also has PKCS#12 stores for Java (password in {JAVA_PASSWORD}). For other clients, see docs/manual/security.md.\n",
        client.info.subject,
        quoted(&client.dir.join(CLIENT_CONFIGURATION).to_string_lossy()),
        quoted(&client.dir.to_string_lossy()),
    )
}

/// Returns the instructions after `renew`. `others` are the certificates that were not renewed.
pub(super) fn after_renew(renewed: &[CertificateSet], others: &[CertificateSet], within: u32) -> String {
    let mut text = String::new();
    for set in renewed {
        let _ =
            writeln!(text, "{} {} renewed, valid until {}", set.role.name(), set.name, date(set.info.ends));
    }
    if renewed.is_empty() {
        let next = others.iter().map(|set| set.info.ends).min();
        let next = next.map_or_else(String::new, |ends| format!("; the next expiry is on {}", date(ends)));
        return format!("No certificate expires within {within} days{next}. Use --all to renew now.\n");
    }
    text += "\nCopy the new keys over the old ones. Servers reload them without a restart.\n\n";
    for set in renewed.iter().filter(|set| set.role == Role::Server) {
        let keys = set.dir.join(KEYS);
        let place = remote(&set.name, &format!("{SERVER_TLS_DIR}/"));
        let _ = writeln!(text, "  scp -p {} {place}", quoted(&keys.to_string_lossy()));
    }
    for set in renewed.iter().filter(|set| set.role == Role::Client) {
        let _ = writeln!(text, "  {}", set.dir.display());
    }
    text
}

/// Formats a remote path for scp.
fn remote(host: &str, path: &str) -> String {
    let host = host.replace('*', "SERVER");
    if host.contains(':') { format!("'[{host}]:{path}'") } else { format!("{host}:{path}") }
}

/// Quotes `text` as one shell word.
pub(crate) fn quoted(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-+:@%".contains(c);
    if text.chars().all(is_plain) { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printed_paths_are_shell_quoted() {
        assert_eq!(quoted("/tmp/tls/zk1.example.com"), "/tmp/tls/zk1.example.com");
        assert_eq!(quoted("/tmp/Ann's files"), r"'/tmp/Ann'\''s files'");
        assert_eq!(remote("zk1", "/etc"), "zk1:/etc");
        assert_eq!(remote("fd00::1", "/etc"), "'[fd00::1]:/etc'");
    }
}

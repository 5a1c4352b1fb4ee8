//! Names of servers and clients, which become names in certificates and of directories.

use std::net::IpAddr;
use std::str::FromStr;

/// Loopback names added to every server certificate, for local clients such as health checks.
const THIS_MACHINE: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// The longest Common Name by RFC 5280.
const MAX_COMMON_NAME: usize = 64;

/// Host names and addresses of one server, at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerNames(Vec<String>);

impl ServerNames {
    pub(super) fn first(&self) -> &str {
        &self.0[0]
    }

    /// Returns the names with the loopback names appended.
    pub(super) fn with_this_machine(&self) -> Vec<String> {
        let more = THIS_MACHINE.into_iter().filter(|name| self.0.iter().all(|own| own != name));
        self.0.iter().cloned().chain(more.map(str::to_owned)).collect()
    }
}

impl FromStr for ServerNames {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = text.split(',').map(|name| {
            let name = name.trim();
            match name.parse::<IpAddr>() {
                Ok(address) => Ok(address.to_string()),
                Err(_) if is_host(name) => Ok(name.to_owned()),
                Err(_) => {
                    Err(format!("{name:?} is not a valid host name or IP address (do not include a port)"))
                }
            }
        });
        names.collect::<Result<_, _>>().map(ServerNames)
    }
}

/// Letters, digits, dashes and underscores between dots; the first part may be a `*`.
fn is_host(name: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
    };
    let rest = name.strip_prefix("*.").unwrap_or(name);
    name.len() <= 253 && rest.split('.').all(is_label)
}

/// Parses the name of a client.
pub(super) fn client_name(name: &str) -> Result<String, String> {
    let is_plain = |c: char| !c.is_control() && c != '/';
    if name.is_empty() || name.trim() != name || name.starts_with('.') || !name.chars().all(is_plain) {
        return Err(
            "a client name must be one line, without slashes, outer spaces or a leading dot".to_owned()
        );
    }
    match name.chars().count() {
        ..=MAX_COMMON_NAME => Ok(name.to_owned()),
        _ => Err(format!("a client name is limited to {MAX_COMMON_NAME} characters")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_has_names_and_addresses_and_no_ports() {
        let names: ServerNames = "zk1.example.com, 10.0.0.1,2001:DB8::1".parse().unwrap();
        assert_eq!(names.first(), "zk1.example.com");
        let all = ["zk1.example.com", "10.0.0.1", "2001:db8::1", "localhost", "127.0.0.1", "::1"];
        assert_eq!(names.with_this_machine(), all);
        assert_eq!("127.0.0.1".parse::<ServerNames>().unwrap().with_this_machine().len(), 3);
        assert!("*.zk.svc".parse::<ServerNames>().is_ok());
        for wrong in ["", "a,", "zk1:2181", "a b", "../a", "a/b", "-a", "a..b", "*", "a.*", "[::1]", "a\nb"] {
            assert!(wrong.parse::<ServerNames>().is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn a_clients_name_is_a_directory_too() {
        assert_eq!(client_name("Billing, Ltd").unwrap(), "Billing, Ltd");
        for wrong in ["", "a/b", "..", " a", "a\nb", &"x".repeat(65)] {
            assert!(client_name(wrong).is_err(), "{wrong:?}");
        }
    }
}

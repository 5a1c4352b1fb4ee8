//! Parses and prints ACLs in the form `scheme:id:permissions,...`.

use std::io::{self, Write};

use ostler_client::{Acl, Perms};
use ostler_types::split_acl_entries;
use ostler_types::text::OneLine;
use serde::Serialize;

use super::output::{Report, Text};

/// An ACL given as a command argument.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct AclList(pub(super) Vec<Acl>);

impl std::str::FromStr for AclList {
    type Err = String;

    fn from_str(text: &str) -> Result<AclList, String> {
        split_acl_entries(text).into_iter().map(entry).collect::<Result<_, _>>().map(AclList)
    }
}

/// Parses one `scheme:id:permissions`.
pub(super) fn entry(text: &str) -> Result<Acl, String> {
    // An id may contain colons, as digest ids do.
    let parts = text.split_once(':').and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once(':')?)));
    let Some((scheme, (id, letters))) = parts else {
        return Err(format!("{text} does not have the form scheme:id:perm"));
    };
    let perms = Perms::from_letters(letters)
        .map_err(|letter| format!("invalid permission {letter:?}: expected letters from \"cdrwa\""))?;
    Ok(Acl::new(perms, scheme, id))
}

/// Formats an entry as `scheme:id:permissions`.
pub(super) fn typed(acl: &Acl) -> String {
    format!("{}:{}:{}", acl.id.scheme, acl.id.id, acl.perms.letters())
}

/// Output of `getAcl`.
#[derive(Debug, Serialize)]
pub(super) struct AclOutput {
    acl: Vec<String>,
    #[serde(skip)]
    entries: Vec<Acl>,
}

impl From<Vec<Acl>> for AclOutput {
    fn from(entries: Vec<Acl>) -> AclOutput {
        AclOutput { acl: entries.iter().map(typed).collect(), entries }
    }
}

impl Report for AclOutput {
    fn text(&self, out: &mut Text<'_>) -> io::Result<()> {
        self.entries.iter().try_for_each(|Acl { perms, id }| {
            // The line break matches zkCli's output.
            writeln!(out, "'{},'{}\n: {}", OneLine(&id.scheme), OneLine(&id.id), perms.letters())
        })
    }
}

/// Returns an entry whose password hash the server has replaced, as it does for a reader without the permission ADMIN.
pub(super) fn masked(acl: &[Acl]) -> Option<String> {
    acl.iter().find(|entry| entry.id.scheme == "digest" && entry.id.id.ends_with(":x")).map(typed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_read_and_printed() {
        let text = "world:anyone:r,digest:user:5w9W4eL3797Y4Wq8AcKUPPk8ha4=:cdrwa";
        let AclList(list) = text.parse().unwrap();
        assert_eq!(list[1], Acl::new(Perms::ALL, "digest", "user:5w9W4eL3797Y4Wq8AcKUPPk8ha4="));
        assert_eq!(list.iter().map(typed).collect::<Vec<_>>().join(","), text);
        assert_eq!("auth::ar".parse::<AclList>().unwrap().0, [Acl::new(Perms(17), "auth", "")]);
        let error = |text: &str| text.parse::<AclList>().unwrap_err();
        assert_eq!(error("nonsense"), "nonsense does not have the form scheme:id:perm");
        assert_eq!(error("world:anyone"), "world:anyone does not have the form scheme:id:perm");
        assert!(error("world:anyone:rx").contains("'x'"));
    }

    #[test]
    fn a_certificate_name_may_have_commas() {
        let AclList(list) = "x509:CN=app,O=Example:cdrwa,world:anyone:r".parse().unwrap();
        assert_eq!(
            list,
            [Acl::new(Perms::ALL, "x509", "CN=app,O=Example"), Acl::new(Perms::READ, "world", "anyone")]
        );
    }

    #[test]
    fn control_characters_in_ids_are_escaped() {
        let shown = AclOutput::from(vec![Acl::new(Perms::READ, "digest", "\u{1b}[2J\n:x")]);
        assert_eq!(
            super::super::output::OutputFormat::default().render(&shown),
            "'digest,'\\u{1b}[2J\\n:x\n: r\n"
        );
    }
}

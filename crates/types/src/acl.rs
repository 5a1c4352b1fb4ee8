//! Access control entries (semantics, "ACLs").

/// Permission bits of an [`Acl`]. ZooKeeper accepts any 32-bit value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Perms(pub i32);

impl Perms {
    /// Read data, children and existence of the znode.
    pub const READ: Perms = Perms(1);
    /// Set the znode's data.
    pub const WRITE: Perms = Perms(2);
    /// Create children.
    pub const CREATE: Perms = Perms(4);
    /// Delete children.
    pub const DELETE: Perms = Perms(8);
    /// Change the ACL.
    pub const ADMIN: Perms = Perms(16);
    /// All of the above.
    pub const ALL: Perms = Perms(31);

    /// ZooKeeper's letters, in its order.
    const LETTERS: [(char, Perms); 5] = [
        ('c', Perms::CREATE),
        ('d', Perms::DELETE),
        ('r', Perms::READ),
        ('w', Perms::WRITE),
        ('a', Perms::ADMIN),
    ];

    /// Whether any of `wanted`'s bits is granted.
    pub fn intersects(self, wanted: Perms) -> bool {
        self.0 & wanted.0 != 0
    }

    /// Formats the permissions as letters of `cdrwa`.
    ///
    /// ```
    /// use ostler_types::Perms;
    /// assert_eq!((Perms::READ | Perms::CREATE).letters(), "cr");
    /// ```
    pub fn letters(self) -> String {
        Perms::LETTERS.iter().filter(|(_, perm)| self.intersects(*perm)).map(|(letter, _)| letter).collect()
    }

    /// The reverse of [`letters`](Self::letters), in any order.
    ///
    /// # Errors
    /// The first invalid letter.
    /// The first letter that is none of them.
    ///
    /// ```
    /// use ostler_types::Perms;
    /// assert_eq!(Perms::from_letters("rc"), Ok(Perms::READ | Perms::CREATE));
    /// assert_eq!(Perms::from_letters("rx"), Err('x'));
    /// ```
    pub fn from_letters(letters: &str) -> Result<Perms, char> {
        letters.chars().try_fold(Perms(0), |perms, letter| {
            let known = Perms::LETTERS.iter().find(|(known, _)| *known == letter);
            known.map(|(_, perm)| perms | *perm).ok_or(letter)
        })
    }
}

impl std::ops::BitOr for Perms {
    type Output = Perms;
    fn bitor(self, other: Perms) -> Perms {
        Perms(self.0 | other.0)
    }
}

/// An identity: a scheme, and a name in that scheme. Connections have identities, and ACL entries name them.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct AuthId {
    /// `world`, `ip`, `digest`, `auth`, `super`, ...
    pub scheme: String,
    /// Meaning depends on the scheme: `anyone`, an address, `user:hash`.
    pub id: String,
}

impl AuthId {
    /// An identity of `scheme` named `id`.
    pub fn new(scheme: impl Into<String>, id: impl Into<String>) -> Self {
        AuthId { scheme: scheme.into(), id: id.into() }
    }
}

/// One entry of an access control list.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Acl {
    /// The granted permissions.
    pub perms: Perms,
    pub id: AuthId,
}

impl Acl {
    /// `perms` for `scheme:id`.
    pub fn new(perms: Perms, scheme: impl Into<String>, id: impl Into<String>) -> Self {
        Acl { perms, id: AuthId::new(scheme, id) }
    }
}

/// The list `world:anyone:cdrwa`, ZooKeeper's `OPEN_ACL_UNSAFE`.
pub fn open_acl() -> Vec<Acl> {
    vec![Acl::new(Perms::ALL, "world", "anyone")]
}

/// Splits a comma-separated list of entries that begin with `scheme:`. The commas of an `x509` name belong to their entry.
///
/// ```
/// let entries = ostler_types::split_acl_entries("x509:CN=app,O=Example:cdrwa,world:anyone:r");
/// assert_eq!(entries, ["x509:CN=app,O=Example:cdrwa", "world:anyone:r"]);
/// ```
pub fn split_acl_entries(list: &str) -> Vec<&str> {
    let (mut entries, mut start, mut is_quoted, mut is_escaped) = (Vec::new(), 0, false, false);
    let is_name = |entry: &str| entry.trim_start().starts_with("x509:");
    // The next part of a name begins with `TYPE=`, the next entry with `scheme:`.
    let continues_name = |rest: &str| rest.chars().find(|c| ['=', ':', ','].contains(c)) == Some('=');
    let mut in_name = is_name(list);
    for (at, c) in list.char_indices() {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' if in_name => is_escaped = true,
            '"' if in_name => is_quoted = !is_quoted,
            ',' if in_name && (is_quoted || continues_name(&list[at + 1..])) => {}
            ',' => {
                entries.push(&list[start..at]);
                start = at + 1;
                in_name = is_name(&list[start..]);
            }
            _ => {}
        }
    }
    entries.push(&list[start..]);
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commas_of_a_certificate_name_do_not_split_a_list() {
        for entries in [
            &["x509:CN=app,OU=a b,O=Example:cdrwa", "digest:u:aGk=:r", "x509:CN=b,2.5.4.5=#130131:r"][..],
            &["ip:::1", r" x509:CN=app,O=Example\, Inc.:a\\", " sasl:bob"],
            &[r#"x509:O="a,b:c",C=US"#, "world:anyone"],
            &["x509:CN=spiffe://a,O=urn:b:r", "nonsense", ""],
            &[r"sasl:a\", "O=b"],
        ] {
            assert_eq!(split_acl_entries(&entries.join(",")), entries);
        }
    }
}

//! Scheme `sasl`: the user of a SASL login, such as `bob` or `app/host1@EXAMPLE.COM`.

/// The user that matches every `sasl` entry, but no entry of another scheme.
pub(super) const SUPER: &str = "super";

/// Whether `id` is a valid Kerberos name. Without a realm any text is valid; a realm must follow one or two components.
pub(super) fn accepts(id: &str) -> bool {
    match id.split_once('@') {
        Some((parts, realm)) => parts.matches('/').count() <= 1 && !realm.contains(['/', '@']),
        None => true,
    }
}

pub(super) fn matches(identity: &str, id: &str) -> bool {
    identity == id || identity == SUPER
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_kerberos() {
        for (id, expected) in [
            ("bob", true),
            ("", true),
            ("a/b/c", true),
            ("app/host1@EXAMPLE.COM", true),
            ("@", true),
            ("a/b/c@R", false),
            ("bob@R@S", false),
            ("bob@R/S", false),
        ] {
            assert_eq!(accepts(id), expected, "{id}");
        }
    }
}

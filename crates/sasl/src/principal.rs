//! Maps Kerberos principals to ZooKeeper users: `nn/host1@EXAMPLE.COM` may become `nn/host1@EXAMPLE.COM`,
//! `hdfs@EXAMPLE.COM` or `hdfs`.
//!
//! The rules come from `security.auth_to_local`, in Hadoop's syntax. The first matching rule produces the short name:
//!
//! ```
//! use ostler_sasl::principal::PrincipalRules;
//!
//! let mut rules = PrincipalRules::parse("RULE:[2:$1@$0](nn@.*)s/.*/hdfs/ DEFAULT", "EXAMPLE.COM")?;
//! rules.remove_host = true;
//! assert_eq!(rules.user("nn/host1@EXAMPLE.COM").as_deref(), Some("hdfs@EXAMPLE.COM"));
//! assert_eq!(rules.user("bob@EXAMPLE.COM").as_deref(), Some("bob@EXAMPLE.COM"));
//! assert_eq!(rules.user("bob@ELSEWHERE"), None);
//! # Ok::<(), ostler_sasl::principal::RuleError>(())
//! ```

mod rule;

use rule::Rule;

/// A parsed principal: `service/host@REALM`. A name without a realm is only a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Principal<'a> {
    /// The first component: a service or user name.
    pub service: &'a str,
    /// The component after the slash.
    pub host: Option<&'a str>,
    /// The component after the at sign.
    pub realm: Option<&'a str>,
}

impl<'a> Principal<'a> {
    /// Returns `None` if `name` has too many components. An identity in a `sasl` ACL is valid if it parses.
    pub fn parse(name: &'a str) -> Option<Principal<'a>> {
        let Some((parts, realm)) = name.split_once('@') else {
            return Some(Principal { service: name, host: None, realm: None });
        };
        let (service, host) = match parts.split_once('/') {
            Some((service, host)) => (service, Some(host)),
            None => (parts, None),
        };
        let is_simple = !realm.contains(['/', '@']) && !host.is_some_and(|host| host.contains('/'));
        is_simple.then_some(Principal { service, host, realm: Some(realm) })
    }
}

/// Rules that map principals to users.
#[derive(Clone, Debug)]
pub struct PrincipalRules {
    rules: Vec<Rule>,
    default_realm: String,
    /// `kerberos.removeHostFromPrincipal`: leave `/host` out of the user.
    pub remove_host: bool,
    /// `kerberos.removeRealmFromPrincipal`: leave `@REALM` out of the user.
    pub remove_realm: bool,
}

/// An invalid rule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid rule in security.auth_to_local: {problem}, at {rest:?}")]
pub struct RuleError {
    problem: &'static str,
    rest: String,
}

impl PrincipalRules {
    /// Parses the rules, which may be separated by whitespace. ZooKeeper's default is `DEFAULT`.
    pub fn parse(auth_to_local: &str, default_realm: &str) -> Result<PrincipalRules, RuleError> {
        let mut rules = Vec::new();
        let mut rest = auth_to_local.trim();
        while !rest.is_empty() {
            let (rule, after) =
                Rule::parse(rest).map_err(|problem| RuleError { problem, rest: rest.to_owned() })?;
            rules.push(rule);
            rest = after.trim_start();
        }
        Ok(PrincipalRules {
            rules,
            default_realm: default_realm.to_owned(),
            remove_host: false,
            remove_realm: false,
        })
    }

    #[cfg(feature = "gssapi")]
    pub(crate) fn set_default_realm(&mut self, realm: &str) {
        realm.clone_into(&mut self.default_realm);
    }

    /// Returns the user for a principal, or `None` if no rule matches, for example for a foreign realm. (In that case
    /// ZooKeeper trusts the identity that the client claims.)
    pub fn user(&self, principal: &str) -> Option<String> {
        // A backslash escapes a slash or an at sign within a component.
        let principal = Principal::parse(principal).filter(|_| !principal.contains('\\'))?;
        let short = match principal.realm {
            Some(realm) => {
                self.rules.iter().find_map(|rule| rule.apply(&principal, realm, &self.default_realm))?
            }
            None => principal.service.to_owned(),
        };
        if short.contains(['/', '@']) {
            return None;
        }
        let with = |mark, part: Option<&str>, removed: bool| match part {
            Some(part) if !removed => format!("{mark}{part}"),
            _ => String::new(),
        };
        let host = with('/', principal.host, self.remove_host);
        Some(short + &host + &with('@', principal.realm, self.remove_realm))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(rules: &str, principal: &str) -> Option<String> {
        PrincipalRules::parse(rules, "EXAMPLE.COM").unwrap().user(principal)
    }

    #[test]
    fn the_first_rule_that_fits_gives_the_short_name() {
        for (rules, principal, expected) in [
            ("DEFAULT", "bob@EXAMPLE.COM", Some("bob@EXAMPLE.COM")),
            ("DEFAULT", "kafka/h1@EXAMPLE.COM", Some("kafka/h1@EXAMPLE.COM")),
            ("DEFAULT", "bob@ELSEWHERE", None),
            ("DEFAULT", "bob", Some("bob")),
            ("DEFAULT", "a/b/c@EXAMPLE.COM", None),
            ("DEFAULT", r"bob\@ELSEWHERE@EXAMPLE.COM", None),
            ("", "bob@EXAMPLE.COM", None),
            ("RULE:[1:$1]", "bob@ELSEWHERE", Some("bob@ELSEWHERE")),
            ("RULE:[1:$1]", "kafka/h1@ELSEWHERE", None),
            ("RULE:[2:$1-$2]DEFAULT", "kafka/h1@ELSEWHERE", Some("kafka-h1/h1@ELSEWHERE")),
            ("RULE:[1:$1@$0](.*@ELSEWHERE)s/@.*//\n DEFAULT", "bob@ELSEWHERE", Some("bob@ELSEWHERE")),
            ("RULE:[1:$1@$0](.*@ELSE)s/@.*//", "bob@ELSEWHERE", None),
            ("RULE:[1:$1](b)", "bob@ELSEWHERE", None),
            ("RULE:[1:$1]s/(b)o/$1$1\\$/g", "bobo@X", Some("bb$bb$@X")),
            ("RULE:[1:$1]s/b/c/", "bob@X", Some("cob@X")),
            // The result could be mistaken for another principal.
            ("RULE:[1:$1@$0]", "bob@ELSEWHERE", None),
            // The client's name is not interpreted as rule syntax.
            ("RULE:[1:$1x]", "$0@X", Some("$0x@X")),
        ] {
            assert_eq!(user(rules, principal).as_deref(), expected, "{rules:?} {principal}");
        }
    }

    #[test]
    fn host_and_realm_can_be_removed() {
        let mut rules = PrincipalRules::parse("DEFAULT", "EXAMPLE.COM").unwrap();
        rules.remove_realm = true;
        assert_eq!(rules.user("kafka/h1@EXAMPLE.COM").as_deref(), Some("kafka/h1"));
        rules.remove_host = true;
        assert_eq!(rules.user("kafka/h1@EXAMPLE.COM").as_deref(), Some("kafka"));
    }

    #[test]
    fn wrong_rules_are_named() {
        for (rules, named) in [
            ("default", "DEFAULT or begins with RULE:["),
            ("DEFAULT RULE:[1:$1", "the ] is missing"),
            ("RULE:[1]", "no colon"),
            ("RULE:[a:$1]", "number of parts"),
            ("RULE:[1:$2]", "does not refer to a part"),
            ("RULE:[1:$]", "does not refer to a part"),
            ("RULE:[1:$1](a", "the ) is missing"),
            ("RULE:[1:$1](*)", "invalid regular expression"),
            ("RULE:[1:$1]s/a/b", "s/from/to/"),
            ("RULE:[1:$1]s/a/$1/", "does not refer to a group"),
            ("RULE:[1:$1]s/a/b/L", "DEFAULT or begins with RULE:["),
        ] {
            let error = PrincipalRules::parse(rules, "EXAMPLE.COM").expect_err(rules).to_string();
            assert!(error.contains(named), "{rules}: {error}");
        }
    }
}

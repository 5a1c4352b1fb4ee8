//! System properties in the values and the path of a JAAS file.

/// Replaces each `${name}` in `value` with the result of `property`, and `${/}` with a slash, as Java does. `${{...}}`
/// and an unterminated `${` are left unchanged. Returns `None` if a property is not set, or if the value consists of empty ones.
pub fn expand(value: &str, property: &dyn Fn(&str) -> Option<String>) -> Option<String> {
    let mut expanded = String::with_capacity(value.len());
    let mut rest = value;
    while let Some((before, from)) = rest.find("${").map(|at| rest.split_at(at)) {
        expanded.push_str(before);
        let kept = from.starts_with("${{");
        let end = if kept { from.find("}}").map(|at| at + 2) } else { from.find('}').map(|at| at + 1) };
        let Some((reference, after)) = end.map(|end| from.split_at(end)) else {
            rest = from;
            break;
        };
        match &reference[2..reference.len() - 1] {
            _ if kept => expanded.push_str(reference),
            "/" => expanded.push('/'),
            name => expanded.push_str(&property(name)?),
        }
        rest = after;
    }
    expanded.push_str(rest);
    (!expanded.is_empty() || value.is_empty()).then_some(expanded)
}

#[cfg(test)]
mod tests {
    use super::expand;

    #[test]
    fn properties_are_expanded_as_java_expands_them() {
        let property = |name: &str| match name {
            "dir" => Some("/etc".to_owned()),
            "none" => Some(String::new()),
            // Expansion is not recursive.
            "nested" => Some("${dir}".to_owned()),
            _ => None,
        };
        for (value, expected) in [
            ("", Some("")),
            ("plain $ }", Some("plain $ }")),
            ("${dir}${/}zk.keytab", Some("/etc/zk.keytab")),
            ("${nested}", Some("${dir}")),
            ("${{dir}} ${dir}", Some("${{dir}} /etc")),
            ("a${dir", Some("a${dir")),
            ("a${{dir}", Some("a${{dir}")),
            ("${none}", None),
            ("${missing}", None),
        ] {
            assert_eq!(expand(value, &property).as_deref(), expected, "{value}");
        }
    }
}

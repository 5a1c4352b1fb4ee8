//! The README's commands must work with sccache, with CRLF, and without executable bits.

use toml::Table;

use super::{read, root};

/// The other tables can name programs, such as a compiler wrapper, a linker or a runner. So can variables such as `CC`.
#[test]
fn the_configuration_of_cargo_names_no_program() {
    let configuration: Table = read(&root().join(".cargo/config.toml")).parse().unwrap();
    assert_eq!(Vec::from_iter(configuration.keys()), ["env"], "select programs in .ci/lib.sh");
    let variables = configuration["env"].as_table().unwrap();
    let paths = variables.iter().filter(|(_, value)| value.get("relative").is_some());
    // make only reads this file, and accepts CRLF.
    assert_eq!(
        Vec::from_iter(paths.map(|(name, _)| name)),
        ["MAKEFILES"],
        "variables with a path in the tree"
    );
}

#[test]
fn git_checks_out_text_with_lf() {
    assert!(read(&root().join(".gitattributes")).lines().any(|line| line == "* text=auto eol=lf"));
}

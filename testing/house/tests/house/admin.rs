//! Checks the layers of `admin`: the protocols are above everything that they report, and no folder is an import cycle.

use super::has_word;
use super::modules::{Imports, cyclic_part, imports, modules_of};

/// The top-level modules that speak a protocol.
const PROTOCOLS: [&str; 2] = ["four_letter", "http"];
const HTTP_LIBRARIES: [&str; 3] = ["http_body_util", "hyper", "hyper_util"];

/// The imports between the modules of a folder. The folder's own file counts as `lib`.
fn imports_within(folder: &str) -> Imports {
    let (path, inside) =
        (Vec::from_iter(folder.split("::").map(str::to_owned)), format!("crate::{folder}::"));
    let rebase = |(module, text): (Vec<String>, String)| {
        let rest = module.strip_prefix(&path[..])?;
        let parts = text.split(&inside).map(|part| part.replace("crate::", "outside::"));
        let text =
            Vec::from_iter(parts).join("crate::").replace(&"super::".repeat(rest.len() + 1), "outside::");
        Some((if rest.is_empty() { vec!["lib".to_owned()] } else { rest.to_vec() }, text))
    };
    imports(&Vec::from_iter(modules_of("admin").into_iter().filter_map(rebase)))
}

#[test]
fn only_the_protocols_know_the_protocols() {
    let modules = modules_of("admin");
    let imports = imports(&modules);
    assert!(
        imports["http"].contains("health") && imports["four_letter"].contains("health"),
        "no imports found"
    );
    for (module, imported) in imports.iter().filter(|(module, _)| !PROTOCOLS.contains(&module.as_str())) {
        assert!(
            PROTOCOLS.iter().all(|protocol| !imported.contains(*protocol)),
            "`{module}` imports {imported:?}"
        );
    }
    for (path, text) in modules.iter().filter(|(path, _)| path[0] != "http") {
        assert!(!HTTP_LIBRARIES.iter().any(|name| has_word(text, name)), "`{}` uses HTTP", path.join("::"));
    }
}

#[test]
fn the_files_of_a_folder_form_no_import_cycle() {
    for folder in
        ["credentials", "health", "history", "http", "http::access", "http::api", "next_start", "views"]
    {
        let imports = imports_within(folder);
        assert!(imports.values().any(|imported| !imported.is_empty()), "no imports found in `{folder}`");
        assert_eq!(cyclic_part(imports), Imports::new(), "import cycle in `{folder}`");
    }
}

#[test]
fn handlers_import_nothing_from_the_router() {
    let imports = imports_within("http::api");
    assert!(imports["lib"].contains("sessions"), "no imports found");
    for (module, imported) in imports {
        assert!(!imported.contains("lib"), "`http::api::{module}` imports from the router");
    }
}

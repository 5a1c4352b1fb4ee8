//! The web console for operators. This crate provides the static files to an HTTP server, and the page fetches all of
//! its data from that server's `/api/v1`.

use std::hash::{DefaultHasher, Hasher};
use std::sync::LazyLock;

/// Content Security Policy that allows only same-origin files and requests: no inline scripts, other sites or frames.
const POLICY: &str = include_str!("../page/policy.txt");

/// A static file of the console.
#[derive(Debug)]
pub struct File {
    path: &'static str,
    /// Value of the `Content-Type` header.
    pub content_type: &'static str,
    pub body: &'static [u8],
    /// Value of the `ETag` header, including the quotes. Derived from the contents.
    pub etag: String,
}

impl File {
    /// Returns the headers that the response must include.
    pub fn headers(&self) -> [(&'static str, &str); 6] {
        [
            ("content-type", self.content_type),
            ("etag", &self.etag),
            // After an upgrade a browser must not mix old files with new ones.
            ("cache-control", "no-cache"),
            ("content-security-policy", POLICY.trim_ascii_end()),
            ("x-content-type-options", "nosniff"),
            ("referrer-policy", "same-origin"),
        ]
    }
}

macro_rules! embedded {
    ($($path:literal)*) => {
        [$(($path, include_bytes!(concat!("../page/", $path)).as_slice())),*]
    };
}

static FILES: LazyLock<Vec<File>> = LazyLock::new(|| {
    let embedded = embedded![
        "api.js" "app.js" "changes.js" "chart.js" "data.js" "deletion.js" "diff.js" "edit.js" "ensemble.js" "event.js" "events.js"
        "findings.js" "format.js" "hot.js" "limits.js" "load.js" "lock.js"
        "history.js" "html.js" "icon.svg" "index.html" "login.js" "losses.js" "members.js" "overview.js" "parts.js" "period.js" "rates.js"
        "route.js" "server.js" "session.js" "sessions.js" "store.js" "style.css" "tenants.js" "theme.js" "tree.js" "vanished.js"
        "vendor/diff-array.js" "vendor/diff-base.js" "vendor/diff-yield.js" "vendor/hooks.js" "vendor/htm.js" "vendor/mono.woff2"
        "vendor/preact.js" "vendor/text.woff2" "znode.js"
    ];
    embedded
        .into_iter()
        .map(|(path, body)| File { path, content_type: content_type(path), body, etag: etag(body) })
        .collect()
});

/// Returns the file at `path`, relative to the console's URL. The empty path is `index.html`.
pub fn file(path: &str) -> Option<&'static File> {
    let path = if path.is_empty() { "index.html" } else { path };
    FILES.iter().find(|file| file.path == path)
}

fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        Some("woff2") => "font/woff2",
        _ => "application/octet-stream",
    }
}

fn etag(body: &[u8]) -> String {
    // The hasher is unseeded, so servers of the same version compute the same ETag.
    let mut hasher = DefaultHasher::new();
    hasher.write(body);
    format!("\"{:016x}\"", hasher.finish())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::path::Path;

    use super::*;

    /// Returns the servable files in a directory under `page/`.
    fn on_disk(folder: &str) -> BTreeSet<String> {
        let place = Path::new(env!("CARGO_MANIFEST_DIR")).join("page").join(folder);
        let names = std::fs::read_dir(place).unwrap().map(|entry| entry.unwrap().file_name());
        names
            .map(|name| format!("{folder}{}", name.into_string().unwrap()))
            .filter(|name| content_type(name) != "application/octet-stream")
            .collect()
    }

    #[test]
    fn every_file_of_the_page_is_embedded() {
        let embedded: BTreeSet<String> = FILES.iter().map(|file| file.path.to_owned()).collect();
        let mut wanted = on_disk("");
        wanted.extend(on_disk("vendor/"));
        assert_eq!(embedded, wanted);
    }

    #[test]
    fn the_index_preloads_every_module() {
        let page = std::str::from_utf8(file("").unwrap().body).unwrap();
        for module in FILES.iter().filter(|file| file.path.ends_with(".js")) {
            assert!(
                page.contains(&format!("\"{}\"", module.path)),
                "index.html does not preload {}",
                module.path
            );
        }
    }

    #[test]
    fn the_index_is_at_the_empty_path_and_unknown_paths_are_not_found() {
        let page = file("").unwrap();
        assert_eq!(page.content_type, "text/html; charset=utf-8");
        assert!(page.body.starts_with(b"<!doctype html>"));
        assert_ne!(page.etag, file("app.js").unwrap().etag);
        for path in ["policy.txt", "../Cargo.toml", "/app.js", "vendor", "vendor/", "types.d.ts"] {
            assert!(file(path).is_none(), "{path}");
        }
    }

    #[test]
    fn headers_are_one_line_each_and_forbid_foreign_scripts() {
        let headers = file("").unwrap().headers();
        assert!(headers.iter().all(|(_, value)| !value.contains(['\r', '\n'])));
        let (_, policy) = headers.iter().find(|(name, _)| *name == "content-security-policy").unwrap();
        assert!(policy.contains("default-src 'none'") && policy.contains("script-src 'self';"), "{policy}");
        assert!(!policy.contains("unsafe"), "{policy}");
    }
}

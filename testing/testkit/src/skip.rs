//! Tests that this machine cannot run, for lack of a privilege or a program.

use std::io::Write as _;

/// If this environment variable is set, a test fails instead of being skipped.
const NO_SKIP: &str = "OSTLER_TEST_NO_SKIP";

/// Reports that the current test, or a part of it, does not run. The caller then leaves it out.
///
/// # Panics
///
/// If `OSTLER_TEST_NO_SKIP` is set.
#[track_caller]
pub fn skip(reason: &str) {
    assert!(std::env::var_os(NO_SKIP).is_none(), "{NO_SKIP} is set, but this test cannot run: {reason}");
    let line = format!("SKIPPED {}: {reason}\n", std::thread::current().name().unwrap_or("a test"));
    // The test harness captures `eprintln!`, and discards the output of a test that passes.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

//! Tables of the outcome that each kind of caller must get.
//!
//! The first line names the callers. Every other has an entry, `|`, an outcome for each caller, and optionally `|` and an argument.
//! An entry may have several rows. The files are written by hand, so that each permission is a decision.

use std::collections::BTreeSet;
use std::fmt::Debug;

/// Asserts that the table has exactly the `entries` of the code, and that `outcome` returns each of its cells. The arguments of
/// `outcome` are the entry, the row's argument and the caller.
pub(super) fn check<C: Copy + Debug>(
    table: &'static str,
    entries: impl IntoIterator<Item = String>,
    callers: &[C],
    mut outcome: impl FnMut(&str, &'static str, C) -> String,
) {
    let lines = table.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let mut rows = lines.map(|line| {
        let mut fields = line.splitn(3, '|').map(str::trim);
        [(); 3].map(|()| fields.next().unwrap_or_default())
    });
    let header = Vec::from_iter(rows.next().unwrap()[1].split_whitespace());
    assert_eq!(header, Vec::from_iter(callers.iter().map(|caller| format!("{caller:?}"))));

    let (rows, entries) = (Vec::from_iter(rows), BTreeSet::from_iter(entries));
    let listed = BTreeSet::from_iter(rows.iter().map(|row| row[0].to_owned()));
    let mut faults = Vec::from_iter(entries.difference(&listed).map(|entry| format!("{entry} has no row")));
    faults.extend(listed.difference(&entries).map(|entry| format!("{entry} is not in the code")));
    for [entry, cells, argument] in rows.into_iter().filter(|row| entries.contains(row[0])) {
        assert_eq!(cells.split_whitespace().count(), callers.len(), "the number of outcomes of {entry}");
        for (&caller, expected) in callers.iter().zip(cells.split_whitespace()) {
            let actual = outcome(entry, argument, caller);
            if actual != expected {
                faults.push(format!("{entry} {argument} as {caller:?}: expected {expected}, got {actual}"));
            }
        }
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

//! Finds the subtree that a path is in, among a set of subtrees.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::ops::Bound;

/// Returns `path` or its nearest ancestor in `subtrees`. The root is "".
///
/// This takes one search for each level at which a member of the set branches off the path, instead of one for each ancestor.
pub fn enclosing_subtree<'p>(
    subtrees: &BTreeSet<impl Borrow<str> + Ord>,
    mut path: &'p str,
) -> Option<&'p str> {
    loop {
        let before: &str =
            subtrees.range::<str, _>((Bound::Unbounded, Bound::Included(path))).next_back()?.borrow();
        // Any ancestor in the set is also a prefix of `before`.
        let common = before.bytes().zip(path.bytes()).take_while(|(a, b)| a == b).count();
        if common == path.len() || common == before.len() && path.as_bytes()[common] == b'/' {
            return Some(&path[..common]);
        }
        path = &path[..path.as_bytes()[..=common].iter().rposition(|&byte| byte == b'/')?];
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn any_path() -> impl Strategy<Value = String> {
        vec(select(&["/a", "/a", "/", "-", "ä", "ö"][..]), 0..6).prop_map(|parts| parts.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn agrees_with_a_lookup_of_each_ancestor(subtrees in btree_set(any_path(), 0..20), path in any_path()) {
            let mut ancestors = std::iter::successors(Some(&*path), |path| Some(path.rsplit_once('/')?.0));
            prop_assert_eq!(enclosing_subtree(&subtrees, &path), ancestors.find(|it| subtrees.contains(*it)));
        }
    }
}

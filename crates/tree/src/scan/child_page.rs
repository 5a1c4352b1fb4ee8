//! Selects a page of a znode's children in the order of their names.

use std::collections::BinaryHeap;

use crate::view::{View, ZnodeKey};

/// One page of children.
#[derive(Debug, Default, PartialEq)]
pub struct Names {
    /// Sorted by name.
    pub names: Vec<(String, ZnodeKey)>,
    /// Number of children that match the prefix.
    pub total: usize,
    pub has_more: bool,
}

/// Selects a page of children.
#[derive(Clone, Copy, Debug, Default)]
pub struct Selection<'w> {
    pub prefix: &'w str,
    /// Only names that sort after this name are returned.
    pub after: &'w str,
    pub limit: usize,
}

/// Collects a page of names in one pass over the children. Memory use is bounded by the page size.
#[derive(Debug)]
pub struct ChildPage<'w> {
    selection: Selection<'w>,
    first: BinaryHeap<(String, ZnodeKey)>,
    total: usize,
}

impl<'w> ChildPage<'w> {
    pub fn new(selection: Selection<'w>) -> Self {
        ChildPage { selection, first: BinaryHeap::new(), total: 0 }
    }

    pub fn offer(&mut self, view: &View<'_>, child: ZnodeKey) {
        let ChildPage { selection, first, total } = self;
        let name = view.name(child);
        if !name.starts_with(selection.prefix) {
            return;
        }
        *total += 1;
        let is_wanted = name > selection.after || selection.after.is_empty();
        // Keep one extra name to detect whether another page follows.
        let fits = first.len() <= selection.limit || first.peek().is_some_and(|(last, _)| name < &**last);
        if is_wanted && fits {
            first.push((name.to_owned(), child));
            if first.len() > selection.limit + 1 {
                first.pop();
            }
        }
    }

    pub fn finish(self) -> Names {
        let mut names = self.first.into_sorted_vec();
        let has_more = names.len() > self.selection.limit;
        names.truncate(self.selection.limit);
        Names { names, total: self.total, has_more }
    }
}

//! Interns paths as small integers.
//!
//! A million watched znodes usually share a few directories. So the text up to the last slash is stored once per
//! directory, and a short name is stored inline, without an allocation.

use std::hash::BuildHasher;

use compact_str::CompactString;
use foldhash::fast::FixedState;

use crate::index::HashIndex;
use crate::slots::Slots;

/// The id of an interned path. Ids are reused after removal.
pub(super) type PathId = u32;
type DirectoryId = u32;

/// Memory of a path or directory excluding its text: its entry and its slot in the index.
const ENTRY_BYTES: usize = 56;

/// A table of interned paths, each with a value.
#[derive(Debug, Default)]
pub(super) struct Paths<T> {
    directories: Directories,
    index: HashIndex,
    entries: Slots<Entry<T>>,
    /// Memory of the paths without their directories.
    bytes: usize,
    /// Chunks from before the table was last empty, for [`release_chunk`](Self::release_chunk).
    retired: (Vec<Vec<Entry<T>>>, Vec<Vec<Directory>>),
}

#[derive(Debug, Default)]
pub(super) struct Entry<T> {
    directory: DirectoryId,
    name: CompactString,
    value: T,
}

impl<T: Default> Paths<T> {
    /// Estimated memory of all paths.
    pub(super) fn bytes(&self) -> usize {
        self.bytes + self.directories.bytes
    }

    pub(super) fn find(&self, path: &str) -> Option<PathId> {
        let (directory, name) = split(path);
        let directory = self.directories.find(directory)?;
        self.find_in(directory, name, hash(directory, name))
    }

    #[inline]
    fn find_in(&self, directory: DirectoryId, name: &str, hash: u64) -> Option<PathId> {
        let is_match = |id: PathId| {
            let entry = &self.entries[id];
            entry.directory == directory && entry.name == name
        };
        self.index.find(hash, is_match)
    }

    /// Returns the id of a path, inserting the path if necessary.
    pub(super) fn intern(&mut self, path: &str) -> PathId {
        let (directory, name) = split(path);
        let directory =
            self.directories.find(directory).unwrap_or_else(|| self.directories.insert(directory));
        self.directories.latest = Some(directory);
        let name_hash = hash(directory, name);
        if let Some(id) = self.find_in(directory, name, name_hash) {
            return id;
        }
        self.directories.entries[directory].uses += 1;
        self.bytes += ENTRY_BYTES + name.len();
        let entry = Entry { directory, name: name.into(), value: T::default() };
        let id = self.entries.insert(entry);
        let entries = &self.entries;
        self.index.insert(name_hash, id, |id| {
            let entry = &entries[id];
            hash(entry.directory, &entry.name)
        });
        id
    }

    pub(super) fn get(&self, id: PathId) -> &T {
        &self.entries[id].value
    }

    pub(super) fn get_mut(&mut self, id: PathId) -> &mut T {
        &mut self.entries[id].value
    }

    pub(super) fn text(&self, id: PathId) -> String {
        <[&str; 2]>::from(self.parts(id)).concat()
    }

    /// Returns the directory and the name.
    pub(super) fn parts(&self, id: PathId) -> (&str, &str) {
        let entry = &self.entries[id];
        (self.directories.text(entry.directory), &entry.name)
    }

    /// Returns an exclusive upper bound for all ids.
    pub(super) fn id_limit(&self) -> u32 {
        self.entries.id_limit()
    }

    /// Removes a path and returns its value.
    pub(super) fn remove(&mut self, id: PathId) -> T {
        let Entry { directory, name, value } = self.entries.remove(id);
        self.index.remove(hash(directory, &name), id);
        self.directories.release(directory);
        self.bytes -= ENTRY_BYTES + name.len();
        if self.entries.is_empty() {
            self.retire();
        }
        value
    }

    /// Gives up the capacity, which may have held millions of watches.
    fn retire(&mut self) {
        let Paths { entries, directories, retired, .. } = std::mem::take(self);
        self.retired = retired;
        self.retired.0.append(&mut entries.into_later_chunks());
        self.retired.1.append(&mut directories.entries.into_later_chunks());
    }

    /// Frees a part of the memory that the table had before it became empty.
    pub(super) fn release_chunk(&mut self) {
        self.retired.0.pop();
        self.retired.1.pop();
    }

    pub(super) fn has_chunks_to_release(&self) -> bool {
        !self.retired.0.is_empty() || !self.retired.1.is_empty()
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty() && self.directories.entries.is_empty()
    }
}

/// Splits a path after its last slash.
pub(super) fn split(path: &str) -> (&str, &str) {
    // For short names this is faster than `rfind`.
    path.split_at(path.bytes().rposition(|byte| byte == b'/').map_or(0, |slash| slash + 1))
}

fn hash(directory: DirectoryId, name: &str) -> u64 {
    FixedState::with_seed(0).hash_one((directory, name))
}

#[derive(Debug, Default)]
struct Directories {
    index: HashIndex,
    entries: Slots<Directory>,
    /// The directory of the latest path that was interned. The next one is often the same, and then needs no hash.
    latest: Option<DirectoryId>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Directory {
    text: Box<str>,
    /// Number of paths in the directory.
    uses: u32,
}

impl Directories {
    #[inline]
    fn find(&self, text: &str) -> Option<DirectoryId> {
        let is_match = |id| &*self.entries[id].text == text;
        self.latest.filter(|&id| is_match(id)).or_else(|| self.index.find(hash(0, text), is_match))
    }

    /// Inserts a directory without paths.
    fn insert(&mut self, text: &str) -> DirectoryId {
        self.bytes += ENTRY_BYTES + text.len();
        let directory = Directory { text: text.into(), uses: 0 };
        let id = self.entries.insert(directory);
        let entries = &self.entries;
        self.index.insert(hash(0, text), id, |id| hash(0, &entries[id].text));
        id
    }

    /// Decrements a directory's reference count, and removes the directory at zero.
    fn release(&mut self, id: DirectoryId) {
        let directory = &mut self.entries[id];
        directory.uses -= 1;
        if directory.uses == 0 {
            let text = self.entries.remove(id).text;
            self.bytes -= ENTRY_BYTES + text.len();
            self.index.remove(hash(0, &text), id);
            self.latest = None;
        }
    }

    fn text(&self, id: DirectoryId) -> &str {
        &self.entries[id].text
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn removed_directories_do_not_leak() {
        let mut paths = Paths::<u8>::default();
        let stays = paths.intern("/stays/x");
        for number in 0..100 {
            for id in ["a", "b"].map(|name| paths.intern(&format!("/{number}/{name}"))) {
                assert_eq!(paths.intern(&paths.text(id)), id);
                paths.remove(id);
            }
        }
        assert_eq!((paths.directories.entries.id_limit(), paths.id_limit()), (2, 3));
        assert_eq!(paths.directories.find("/99/"), None);
        paths.remove(stays);
        assert_eq!(paths.id_limit(), 0);
    }

    #[test]
    fn paths_keep_their_ids_in_a_table_of_several_chunks_and_shards() {
        let mut paths = Paths::<u8>::default();
        let text = |number: u32| format!("/{}/{number}", number / 2);
        let numbers = 0..100_000;
        assert!(numbers.clone().all(|number| paths.intern(&text(number)) == number));
        numbers.clone().filter(|number| number % 3 > 0).for_each(|number| _ = paths.remove(number));
        for number in numbers {
            let found = paths.find(&text(number)).map(|id| (id, paths.text(id)));
            assert_eq!(found, (number % 3 == 0).then(|| (number, text(number))));
        }
        assert_eq!(paths.intern("/new"), 99_998);
    }

    proptest! {
        #[test]
        fn behaves_like_a_map(steps in prop::collection::vec((any::<bool>(), 0usize..9, 0u8..100), 1..100)) {
            let long = format!("/a/{}", "é".repeat(40));
            let all = ["/", "/a", "/a/b", "/a/b/c", "/ab", "/a/012345678901234567890123", "/a/0123456789012345678901234", &long, "/é"];
            let (mut paths, mut model) = (Paths::<u8>::default(), BTreeMap::<&str, u8>::new());
            for (enters, path, value) in steps {
                let path = all[path];
                if enters {
                    let id = paths.intern(path);
                    prop_assert_eq!(*paths.get(id), model.get(path).copied().unwrap_or_default());
                    *paths.get_mut(id) = value;
                    model.insert(path, value);
                } else {
                    let removed = paths.find(path).map(|id| paths.remove(id));
                    prop_assert_eq!(removed, model.remove(path));
                }
                for path in all {
                    let found = paths.find(path);
                    prop_assert_eq!(found.map(|id| *paths.get(id)), model.get(path).copied());
                    if let Some(id) = found {
                        prop_assert_eq!(paths.text(id), path);
                    }
                }
                prop_assert_eq!(paths.is_empty(), model.is_empty());
            }
        }
    }
}

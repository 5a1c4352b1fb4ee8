//! Keeps new sequential names above the copied ones, for `cp`, `mv` and `import`.
//!
//! The counter of a copy starts at its number of children. A client can advance it only by creating more.

use std::collections::BTreeMap;

use clap::Args;
use ostler_client::{Client, CreateMode, CreateOptions, Stat, Version};

use super::failure::{Failure, Result};
use super::subtree::absolute;
use crate::random_text::random_text;
use crate::restore_subtree::parent;

/// Maximum number of sequence numbers that one command skips. Each adds a create and a delete to the log.
const MAX_SKIPPED: u64 = 100_000;
/// Approximate size of a request that skips numbers, in bytes.
const REQUEST_BYTES: usize = 32 << 10;
/// Without the parent's Stat, a name with a higher number is taken for a timestamp.
const LIKELY_END: u32 = 1_000_000_000;
/// Without the parent's Stat, a name with a higher number may be any identifier, such as a telephone number.
const CERTAIN_END: u32 = 100_000_000;

#[derive(Args, Clone, Copy, Debug)]
pub(super) struct CounterArgs {
    /// Do not advance sequence counters; new sequential names may then be lower than the copied ones
    #[arg(long)]
    reset_counters: bool,
}

/// Is shown the znodes of a copy, parents first, with their destinations.
pub(super) struct SequenceNumbers {
    args: CounterArgs,
    parents: BTreeMap<String, Parent>,
    /// Set until the first znode, whose name the user has chosen.
    is_at_top: bool,
}

#[derive(Default)]
struct Parent {
    /// The next number of the original, if its Stat is known.
    original: u32,
    children: u32,
    /// No sequential child has this number or a higher one.
    end: u32,
    /// The number after that of the last sequential child.
    next: u32,
    sequential_children: u32,
    /// The other children that have no Stat. Among many random names, a few look sequential.
    other_children: u32,
    /// Whether a child is known to be sequential. A guess refuses no copy.
    is_certain: bool,
    has_stat: bool,
}

/// Returns the low 31 bits of a znode's next sequence number. cversion is twice that number minus the number of children.
pub(crate) fn next_number(stat: &Stat) -> u32 {
    stat.cversion.wrapping_add(stat.num_children).cast_unsigned() / 2
}

impl SequenceNumbers {
    pub(super) fn new(args: CounterArgs) -> SequenceNumbers {
        SequenceNumbers { args, parents: BTreeMap::new(), is_at_top: true }
    }

    pub(super) fn add(&mut self, path: &str, stat: Option<&Stat>) {
        if self.args.reset_counters {
            return;
        }
        let ending_at = |end| Parent { end, ..Parent::default() };
        // An empty root has the cversion -1.
        if let Some(stat) = stat.filter(|stat| stat.num_children > 0 || ![0, -1].contains(&stat.cversion)) {
            self.parents.insert(
                path.to_owned(),
                Parent {
                    original: next_number(stat),
                    has_stat: true,
                    ..ending_at(stat.cversion.cast_unsigned())
                },
            );
        }
        let digits = &path[path.trim_end_matches(|c: char| c.is_ascii_digit()).len()..];
        let number = digits.len().checked_sub(10).and_then(|at| digits[at..].parse::<u32>().ok());
        let is_top = std::mem::replace(&mut self.is_at_top, false);
        let Some(parent) = parent(path) else { return };
        let parent = self.parents.entry(parent.to_owned()).or_insert_with(|| ending_at(LIKELY_END));
        // Without a Stat, a longer number is more likely an id.
        let number = number.filter(|_| parent.has_stat || digits.len() == 10);
        parent.children += 1;
        if let Some(number) = number.filter(|&number| number < parent.end) {
            parent.next = parent.next.max(number + 1);
            parent.sequential_children += 1;
            let has_prefix = !path[..path.len() - digits.len()].ends_with('/');
            parent.is_certain |= parent.has_stat || has_prefix && number < CERTAIN_END && !is_top;
        } else if stat.is_none() {
            parent.other_children += 1;
        }
    }

    /// Refuses a copy whose counters would take too long to advance.
    pub(super) fn check(&self) -> Result<()> {
        let gaps = || self.parents.iter().map(|(path, parent)| (u64::from(parent.gap()), path));
        match gaps().max() {
            Some((_, path)) if gaps().map(|(gap, _)| gap).sum::<u64>() > MAX_SKIPPED => {
                Err(Failure::Message(format!(
                    "new sequential names in {path} would be lower than the copied ones, so nothing was changed: accept that with --reset-counters"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Advances the counters of the finished copy past its names, and within the limit to those of the original.
    pub(super) async fn advance(&self, client: &Client) -> Result<()> {
        let mut spare =
            MAX_SKIPPED.saturating_sub(self.parents.values().map(|parent| u64::from(parent.gap())).sum());
        let (name, mut failures) = (format!("/{}", random_text()?), Vec::new());
        for (path, parent) in &self.parents {
            let needed = parent.children + parent.gap();
            let wanted = parent.original.max(parent.children + parent.likely_gap());
            let left = spare.checked_sub(wanted.saturating_sub(needed).into());
            let next = if left.is_some() { wanted } else { needed };
            spare = left.unwrap_or(spare);
            let skipped = if next > parent.children {
                skip_to(client, path, &absolute(&name, path), next).await
            } else {
                Ok(())
            };
            match skipped {
                Err(error) if parent.gap() > 0 => failures.push(format!("{path} ({error})")),
                Ok(()) if left.is_some() => {}
                _ if !parent.has_stat => {
                    eprintln!(
                        "warning: if the names in {path:?} are sequential, new ones may be lower than the copied ones"
                    );
                }
                _ => eprintln!(
                    "warning: new sequential names in {path:?} may repeat those of the original's deleted children"
                ),
            }
        }
        if failures.is_empty() {
            return Ok(());
        }
        let parents = failures.join(", ");
        Err(Failure::Message(format!(
            "the znodes were written, but new sequential names may be lower than the copied ones in {parents}"
        )))
    }
}

/// Creates and deletes `child` until its parent's next number is `next`. Other clients cannot read it.
async fn skip_to(client: &Client, parent: &str, child: &str, next: u32) -> std::result::Result<(), String> {
    let Some(stat) = client.exists(parent).await.map_err(|error| error.to_string())? else { return Ok(()) };
    let mut left = next.saturating_sub(next_number(&stat)) as usize;
    while left > 0 {
        let count = left.min(REQUEST_BYTES.div_ceil(2 * child.len() + 64));
        let multi = (0..count).fold(client.multi(), |multi, _| {
            multi.create(child, b"", CreateOptions::new(CreateMode::Persistent)).delete(child, Version::Any)
        });
        multi.commit().await.map_err(|error| error.to_string())?;
        left -= count;
    }
    Ok(())
}

impl Parent {
    fn gap(&self) -> u32 {
        if self.is_certain { self.likely_gap() } else { 0 }
    }

    fn likely_gap(&self) -> u32 {
        if self.other_children > self.sequential_children {
            0
        } else {
            self.next.saturating_sub(self.children)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_stats_a_minority_of_names_is_not_taken_for_sequential() {
        let mut numbers = SequenceNumbers::new(CounterArgs { reset_counters: false });
        numbers.add("/p", None);
        let is_accepted = ["/p/ab0087654321", "/p/ab00876543ef", "/p/cd00876543ef"].map(|path| {
            numbers.add(path, None);
            numbers.check().is_ok()
        });
        assert_eq!(is_accepted, [false, false, true]);
    }

    #[test]
    fn a_guess_refuses_no_copy() {
        let stat = Stat::default();
        for (paths, stat) in [
            (&["/p", "/p/0030123456", "/p/tel-0301234567"][..], None),
            (&["/a-1800500000000"], Some(&stat)),
            (&["/a-0005000000"], Some(&stat)),
        ] {
            let mut numbers = SequenceNumbers::new(CounterArgs { reset_counters: false });
            paths.iter().for_each(|path| numbers.add(path, stat));
            assert!(numbers.check().is_ok(), "{paths:?}");
        }
    }
}

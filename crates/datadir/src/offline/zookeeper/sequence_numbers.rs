//! Derives each parent's next sequence number from what the client protocol shows.
//!
//! ZooKeeper and Ostler report a cversion of twice that number less the children, in 32 bits. ClickHouse Keeper's is only known to be
//! no lower than the number: it also counts the changes of the children's data.

use std::collections::BTreeMap;

use ostler_types::Stat;

/// The first number that no name can have. As a stored cversion, it is negative.
const END: u32 = 1 << 31;
/// The digits of the names before and after a wrap are at least this. Those of timestamps and of most random numbers are not.
const NEAR_END: u32 = 2_000_000_000;

#[derive(Default)]
pub(super) struct SequenceNumbers {
    parents: BTreeMap<String, Parent>,
    /// Whether a Stat contradicts ZooKeeper's formula.
    is_keeper: bool,
}

struct Parent {
    cversion: i32,
    children: i32,
    /// By ZooKeeper's formula, corrected by the names of the children.
    next: u32,
    /// Whether a name may come from the end of the counter, or from beyond it.
    has_last_name: bool,
    /// The names with digits near the end, less those with other digits.
    near_end: i64,
}

impl SequenceNumbers {
    /// Adds a znode after its parent. The root's path is empty.
    pub(super) fn add(&mut self, path: &str, stat: &Stat) {
        let (cversion, children) = (stat.cversion, stat.num_children);
        let twice = cversion.wrapping_add(children).cast_unsigned();
        // The root has built-in children.
        self.is_keeper |= twice % 2 == 1 && !path.is_empty();
        // A count of 0 in a znode whose children have changed has lost its highest bit.
        let next = if twice == 0 && stat.pzxid > stat.czxid { END } else { twice.div_ceil(2) };
        if next > 0 || children > 0 {
            self.parents.insert(
                path.to_owned(),
                Parent { cversion, children, next, has_last_name: false, near_end: 0 },
            );
        }
        if let Some((parent, name)) = path.rsplit_once('/')
            && let Some(parent) = self.parents.get_mut(parent)
        {
            parent.add_child(name);
        }
    }

    /// Calls `set` with each parent and its stored cversion, unless one cannot be determined.
    pub(super) fn for_each(&self, mut set: impl FnMut(&str, i32)) -> Result<(), String> {
        for (path, &Parent { cversion, children, next, has_last_name, near_end }) in &self.parents {
            let next = if has_last_name && near_end > 0 { next | END } else { next };
            if self.is_keeper && cversion < 0 && next > 0 {
                return Err(format!(
                    "the next sequence number of {path}/ is unknown, because its cversion has overflowed: import the server's files instead"
                ));
            }
            set(path, if self.is_keeper { cversion.max(children) } else { next.cast_signed() });
        }
        Ok(())
    }
}

impl Parent {
    /// Digits that the counter cannot have produced, such as a timestamp, are ignored.
    fn add_child(&mut self, name: &str) {
        let Some((prefix, digits)) = name.len().checked_sub(10).and_then(|at| name.split_at_checked(at))
        else {
            return;
        };
        let Ok(number) = digits.parse::<u32>() else { return };
        self.near_end += if (NEAR_END..=END).contains(&number) { 1 } else { -1 };
        if !(self.next..=END).contains(&number) {
            return;
        }
        let has_wrapped = prefix.ends_with('-') && END - number < self.next;
        if number == END - 1 || has_wrapped {
            self.has_last_name = true;
        } else if i64::from(number) < i64::from(self.cversion) {
            self.next = number + 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use ostler_types::Zxid;

    use super::*;

    fn next_number(cversion: i32, children: &[&str]) -> Result<i32, String> {
        let (mut numbers, mut found) = (SequenceNumbers::default(), 0);
        numbers.add(
            "/p",
            &Stat { cversion, num_children: children.len() as i32, pzxid: Zxid(1), ..Stat::default() },
        );
        children.iter().for_each(|name| numbers.add(&format!("/p/{name}"), &Stat::default()));
        numbers.for_each(|_, next| found = next).map(|()| found)
    }

    #[test]
    fn the_counters_of_zookeeper_and_ostler_are_exact() {
        for (next, children) in [
            (7_i32, &["n0000000006", "at-1700000000", "é123456789"][..]),
            (1_100_000_001, &["n-1100000000"]),
            (i32::MAX, &["n-2147483646"]),
            (400_000_000, &["at-1800000000"]),
            (50_000, &["job-2147480000", "job-1234567890", "job-1000000007"]),
            (i32::MIN, &[]),
            (i32::MIN + 1, &["n2147483647"]),
            (i32::MIN + 9, &["n-2147483640"]),
        ] {
            assert_eq!(
                next_number(next.wrapping_mul(2).wrapping_sub(children.len() as i32), children),
                Ok(next)
            );
        }
    }

    #[test]
    fn the_counters_of_keeper_do_not_decrease() {
        assert_eq!(next_number(101, &[]), Ok(101));
        assert_eq!(next_number(101, &["n0000000100"]), Ok(101));
        assert!(next_number(-101, &[]).unwrap_err().contains("/p/ is unknown"));
    }
}

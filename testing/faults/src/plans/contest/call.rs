//! The calls of a contender, and the results that can belong to each.

pub const NO_NODE: &str = "-101";
pub const NODE_EXISTS: &str = "-110";
/// RuntimeInconsistency and MarshallingError, with which libraries report a reply that does not fit.
const UNREADABLE: [&str; 2] = ["-2", "-5"];
/// The data length of every ephemeral znode.
pub const EPHEMERAL_BYTES: usize = 1;
/// The data lengths of the persistent znodes that contenders read.
pub const SAMPLE_BYTES: [usize; 2] = [2, 3];

pub fn sample_path(bytes: usize) -> String {
    format!("/contest/sample-{bytes}")
}

#[derive(Clone, Copy, Debug)]
pub enum Call<'a> {
    /// Creates an ephemeral znode with a name that has never been used.
    Create(&'a str),
    Acquire(&'a str),
    /// Reads and watches a lock.
    Owner(&'a str),
    /// Deletes a lock that the session holds.
    Release(&'a str),
    /// Reads the sample of this length.
    Read(usize),
}

impl Call<'_> {
    /// Returns the caller's operation and its path.
    pub fn command(self) -> (&'static str, String) {
        match self {
            Call::Create(path) | Call::Acquire(path) => ("ephemeral", path.into()),
            Call::Owner(path) => ("owner", path.into()),
            Call::Release(path) => ("delete", path.into()),
            Call::Read(bytes) => ("owner", sample_path(bytes)),
        }
    }

    pub fn can_return(self, result: &str) -> bool {
        let words: Vec<_> = result.split(' ').collect();
        match (self, &words[..]) {
            (Call::Create(path) | Call::Acquire(path), &["0", created]) => created == path,
            (Call::Owner(_), ["0", _, length]) => length.parse() == Ok(EPHEMERAL_BYTES),
            (Call::Read(bytes), ["0", _, length]) => length.parse() == Ok(bytes),
            (Call::Release(_), ["0"]) | (Call::Acquire(_), [NODE_EXISTS]) | (Call::Owner(_), [NO_NODE]) => {
                true
            }
            _ => !is_definite(result) && !UNREADABLE.contains(&result),
        }
    }
}

pub fn is_success(result: &str) -> bool {
    result.split(' ').next() == Some("0")
}

/// Whether a result says something about the tree, unlike a lost connection.
pub fn is_definite(result: &str) -> bool {
    is_success(result) || [NO_NODE, NODE_EXISTS].contains(&result)
}

/// Returns the session in the result of [`Call::Owner`].
pub fn owner(result: &str) -> Option<u64> {
    u64::from_str_radix(result.strip_prefix("0 ")?.split(' ').next()?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_call_accepts_the_result_of_another() {
        let calls: [(Call, &[&str]); 6] = [
            (Call::Create("/a"), &["0 /a"]),
            (Call::Acquire("/l"), &["0 /l", NODE_EXISTS]),
            (Call::Owner("/l"), &["0 1f 1", NO_NODE]),
            (Call::Release("/l"), &["0"]),
            (Call::Read(2), &["0 0 2"]),
            (Call::Read(3), &["0 0 3"]),
        ];
        for (call, own) in calls {
            for result in calls.iter().flat_map(|other| other.1).chain(&UNREADABLE) {
                assert_eq!(call.can_return(result), own.contains(result), "{call:?} {result}");
            }
            assert!(call.can_return("-4"));
        }
    }
}

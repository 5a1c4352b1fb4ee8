//! Random identifiers.

/// A random number that is not 0, which stands for "none" in raft.
pub fn random_id() -> u64 {
    loop {
        let id = getrandom::u64().expect("the operating system has random numbers");
        if id != 0 {
            return id;
        }
    }
}

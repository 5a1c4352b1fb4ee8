//! Random identifiers.

/// Returns a random number other than 0, which means "none" in Raft.
pub fn random_id() -> u64 {
    loop {
        let id = getrandom::u64().expect("the operating system has random numbers");
        if id != 0 {
            return id;
        }
    }
}

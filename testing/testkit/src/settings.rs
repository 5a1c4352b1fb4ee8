//! Settings for the servers of tests.

/// With these lines, a pause of the machine of up to 3 s causes no election, and no report of a lost quorum or a slow server.
pub const STEADY: &str = "ostler.electionTicks=60\nostler.avoidBadLeader=false\nostler.slowRequestTime=1m\n";

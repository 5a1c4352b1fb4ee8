//! The named cases: one for each goal of the design, and for each way in which a release has been worse than ZooKeeper.

/// Names and plans.
pub const CASES: &[(&str, &str)] = &[
    ("leader-disk-200ms", "--condition slow-disk:on=leader,sync=200ms --goal calm,connected"),
    ("leader-disk-2s", "--condition slow-disk:on=leader,sync=2s --goal calm,connected"),
    ("leader-disk-stall", "--condition stalled-disk:on=leader --seconds 10 --goal calm,connected"),
    ("follower-disk-200ms", "--condition slow-disk:on=follower,sync=200ms --goal calm,connected"),
    ("follower-disk-2s", "--condition slow-disk:on=follower,sync=2s --goal calm,connected"),
    ("follower-disk-stall", "--condition stalled-disk:on=follower --seconds 10 --goal calm,connected"),
    ("follower-disk-stall-4s", "--condition stalled-disk:on=follower --seconds 4 --goal calm,connected"),
    ("leader-disk-decay", "--condition decaying-disk:on=leader,sync=2s --seconds 16 --goal calm,connected"),
    (
        "narrow-links",
        "--condition link:rtt=30ms,rate=1MB --load values:size=1MB,count=1 \
         --goal connected,no-election,answered",
    ),
    (
        "lossy-links",
        "--condition link:rtt=80ms,loss=1% --load values:size=300kB,count=2 --seconds 15 \
         --goal connected,no-election,answered",
    ),
    (
        "narrow-lossy-links",
        "--condition link:rtt=80ms,loss=1%,rate=1MB --load values:size=1MB,count=1 \
         --load values:size=100kB,count=2,on=leader --seconds 25 --timeout 30 \
         --goal connected,no-election,answered",
    ),
    (
        "catch-up",
        "--condition down:on=follower,for=3s --condition link:on=follower,rtt=80ms,rate=2MB \
         --load values:size=100kB,count=20,rest=0s,on=leader --seconds 15 \
         --goal catch-up,serving,no-election",
    ),
    (
        "catch-up-20mb",
        "--condition down:on=follower,for=3s --condition link:on=follower,rtt=30ms,rate=5MB \
         --load values:size=1MB,count=20,rest=0s,on=leader --seconds 15 \
         --goal catch-up,serving,no-election",
    ),
    ("outage-2s", "--condition outage:for=2s --goal connected"),
    ("outage-3s", "--condition outage:for=3s --goal connected"),
    // The end of a blackout is a race for each connection, so these cases have many.
    (
        "blackouts",
        "--condition blackout:for=500ms,every=1500ms,grow=50% \
         --load readers:clients=30,size=100B,rest=200ms --seconds 58",
    ),
    (
        "blackouts-3s",
        "--condition blackout:for=2s,every=5s,grow=8% \
         --load readers:clients=30,size=100B,rest=200ms --seconds 36 --timeout 30 --goal connected",
    ),
    (
        "lock-pauses",
        "--dead-client --condition pause:on=leader,at=2s,for=1200ms,every=8s --seconds 25 \
         --goal lock",
    ),
    (
        "lock-elections",
        "--dead-client --condition down:on=leader,at=2s,for=1s,every=6s --seconds 25 \
         --goal lock",
    ),
    // If each of these faults caused an election, the dead client's timeout would never run out.
    (
        "recurring-pauses",
        "--libraries --dead-client --condition pause:on=leader,at=8s,for=1500ms,every=10s --seconds 50 \
         --goal freed",
    ),
    (
        "recurring-outages",
        "--libraries --dead-client --condition outage:at=8s,for=1500ms,every=10s --seconds 50 --goal freed",
    ),
    ("lock-restart", "--dead-client --condition down:for=1s --servers 1 --timeout 30 --goal lock"),
    ("two-proxies", "--moving-client --timeout 30"),
    ("distant-leader", "--condition link:on=leader,rtt=80ms --seconds 35 --goal placed,connected"),
    ("throttled-leader", "--condition cpu:on=leader,share=20% --seconds 35 --goal placed,connected"),
    ("lossy-leader", "--condition link:on=leader,loss=10% --seconds 35 --goal placed"),
    (
        "equally-slow",
        "--condition slow-disk:sync=300ms --condition cpu:share=50% --seconds 35 --goal no-election",
    ),
    ("sync", "--condition link:rtt=200ms --goal sync"),
    (
        "dns",
        "--condition dns:on=others --condition down:on=follower,at=1s,for=2s --seconds 12 \
         --goal serving",
    ),
    (
        "slow-and-narrow",
        "--condition slow-disk:on=leader,sync=200ms --condition link:rtt=30ms,rate=1MB \
         --load values:size=500kB,count=3 --seconds 15 --goal connected,no-election,answered",
    ),
    // Busy clients resume while nothing can be committed for more than half of their timeout.
    (
        "resume-stalled",
        "--libraries --condition stalled-disk:on=follower,for=8s \
         --condition down:on=last-follower,at=500ms --seconds 10",
    ),
    // Only the leader and the memory of a follower know of the resumes, and both are lost.
    (
        "resume-forgotten",
        "--libraries --late-resume 13s --condition stalled-disk:on=follower,at=12s,for=3s \
         --condition outage:on=last-follower,at=12s,for=2500ms \
         --condition down:on=follower,at=14500ms,for=500ms --condition outage:on=leader,at=14500ms \
         --seconds 28 --timeout 15",
    ),
    // The resume is lost in the same way. The old connection's server is in the new majority, and gets a write.
    (
        "stale-write",
        "--libraries --moving-client --step resume:on=leader,at=500ms --step stale-delete:at=3500ms \
         --condition stalled-disk:on=follower,for=3500ms --condition outage:on=last-follower,for=3s \
         --condition down:on=follower,at=3s,for=500ms --condition outage:on=leader,at=3s,for=7s \
         --seconds 13 --timeout 24",
    ),
    // The old leader returns with two lost resumes and a write, after the client has resumed and read on the new majority.
    (
        "stale-write-returns",
        "--libraries --moving-client --step resume:on=leader,at=500ms --step resume:on=leader,at=1500ms \
         --step delete:at=2500ms --step resume:on=follower,at=4s \
         --condition stalled-disk:on=follower,for=3500ms --condition outage:on=last-follower,for=3s \
         --condition down:on=follower,at=3s,for=500ms --condition outage:on=leader,at=3s,for=7s \
         --seconds 14 --timeout 40",
    ),
    (
        "resume-slow-disk",
        "--libraries --condition slow-disk:on=follower,sync=3s --condition down:on=last-follower,at=1s \
         --seconds 14 --timeout 6",
    ),
    // Without writes, the servers do not know yet that their disks are slow.
    (
        "slow-disks-pause",
        "--libraries --idle 6s --condition slow-disk:sync=2s,at=2s --condition pause:on=leader,at=3s,for=2s \
         --seconds 18 --timeout 12 --goal no-election",
    ),
    (
        "slow-disks-outage",
        "--libraries --idle 6s --condition slow-disk:sync=2s,at=2s --condition outage:at=3s,for=2s \
         --seconds 18 --timeout 12 --goal no-election",
    ),
    (
        "outage-half-timeout",
        "--libraries --idle 22s --condition outage:at=2s,for=3s,every=7500ms \
         --condition slow-disk:sync=300ms,at=1s --seconds 24 --timeout 6 --goal connected",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plans::plan::Plan;

    #[test]
    fn every_case_is_a_valid_plan() {
        for (name, text) in CASES {
            assert_eq!(Plan::parse(text).err(), None, "{name}");
        }
    }
}

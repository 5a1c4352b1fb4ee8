//! The named cases: shrunk seeds, and sequences of steps that a release has got wrong.

/// Names and plans.
pub const CASES: &[(&str, &str)] = &[
    ("standalone-first", "standalone 1; standalone 2; standalone 3; form 1,2,3"),
    ("standalone-one-written", "standalone 1; standalone 2 written; standalone 3; form 1,2,3"),
    (
        "standalone-all-written",
        "standalone 1 written; standalone 2 written; standalone 3 written; form 1,2,3",
    ),
    ("reinstall", "form 1,2,3; reinstall 3"),
    ("reinstall-written", "form 1,2,3; reinstall 3 written"),
    ("expansion", "form 1; edit 1,2,3"),
    ("expansion-across-upgrade", "install old; form 1; edit 1,2,3 on 1; upgrade 1"),
    ("edit-rolled-back", "form 1,2,3; edit 1,2,3,4,5 on 4,5,1,2; await-edit; undo-edit"),
    ("leader-edited-out", "form 1,2,3; settle; move-leader 1; edit 2,3o,4,5 on 4,5,2,3"),
    (
        "observers-promoted",
        "form 1,2,3,4o,5o; fault 1 down:for=3s; reconfig 1,2,3,4,5; fault all down:for=200ms",
    ),
    (
        "hung-disk-upgrade-check",
        "form 1,2,3; settle; move-leader 1; fault 2 stalled-disk:for=1s; try upgrade-check 3",
    ),
    ("hung-disk-drain", "form 1,2,3; settle; move-leader 1; fault 2 stalled-disk:for=1s; try drain 3"),
    ("hung-disk-status", "form 1,2,3; settle; move-leader 1; fault 2 stalled-disk:for=1s; try status 3"),
    ("hung-disk-mntr", "form 1,2,3; settle; move-leader 1; fault 2 stalled-disk:for=1s; try mntr 3"),
    ("approvals", "form 1,2,3; settle; try upgrade-check 1; try status 2; try mntr 3; try drain 1"),
    ("wipe-in-turn", "form 1,2,3; settle; move-leader 1; wipe 2; try mntr 3"),
    ("backup", "form 1,2,3; settle; backup; restore 2"),
    ("upgrade", "install old; form 1,2,3; settle; upgrade 1; upgrade 2; upgrade 3"),
    ("take-over", "install zookeeper; form 1,2,3; settle; take-over"),
    ("export-from-hung-leader", "form 1,2,3; settle; fault leader stalled-disk:for=1s; export"),
    ("copy-in-a-lab", "with reconfig; form 1,2,3; lab 3 copy 3; fault 3 down:for=6s"),
    (
        "copy-grows",
        "with reconfig; with secret-file; form 1,2,3; lab 1,2,3 copy 1,2,3; in-lab members 1,2,4,5; reboot 10; reboot 10; \
         in-lab move-leader 5; in-lab mistake 4; mistake 1 lab",
    ),
    ("copy-of-a-majority", "form 1,2,3; lab 1,2,3 copy 1,3; in-lab members 1,2,3,4; in-lab wipe 1"),
    ("clone", "form 1,2,3; settle; move-leader 1; clone 3; partition 1,3 for 12s"),
    ("restore-on-all", "with reconfig; form 1,2,3; backup; restore 1,2,3; partition 3 for 8s"),
    ("recover-beside", "with reconfig; form 1,2,3; recover 3 beside 1,2; partition 3 for 4s; reboot 3"),
    ("old-host-boots", "with reconfig; form 1,2,3; settle; move-leader 1; move 3; partition 2,3 for 10s"),
    ("member-of-the-last-cluster", "form 1,2,3; save-disk 1; backup; restore 1; roll-back 1"),
    ("staging", "form 1,2,3; backup; lab 1,2,3 restore 1"),
    ("reused-address", "with secret-file; form 1,2,3; reuse 3"),
    ("new-disk-under-scripts", "with scripts; with reconfig; form 1; reconfig 1,2,3; wipe 1"),
    (
        "rolled-back-to-one",
        "with reconfig; form 1; save-disk 1; reconfig 1,2,3; roll-back 1; partition 1 for 4s; reboot 1",
    ),
    ("renewal-by-other-ca", "with tls; form 1,2,3; renew 1,2,3 other-ca; reset-links; try upgrade-check 1"),
    (
        "renewal-without-client-auth",
        "with tls; form 1,2,3; renew 1,2,3 no-client-auth; reset-links; try upgrade-check 2",
    ),
    (
        "other-bad-renewals",
        "with tls; form 1,2,3; renew 1 expired; renew 2 wrong-host; renew 3 other-trust; reset-links; \
         try upgrade-check 1; try upgrade-check 2; try upgrade-check 3",
    ),
    ("misspelt-key-path", "with tls; form 1,2,3; damage 1 key-path; try upgrade-check 1"),
    ("truncated-key", "with tls; form 1,2,3; damage 2 key; try upgrade-check 2"),
    (
        "cannot-start",
        "with secret-file; form 1,2,3; damage 1 config; damage 2 myid; damage 3 no-secret; \
         try upgrade-check 1; try upgrade-check 2; try upgrade-check 3",
    ),
    (
        "cannot-rejoin",
        "with secret-file; with tls; form 1,2,3; damage 1 secret; damage 2 ssl-quorum; \
         try upgrade-check 1; try upgrade-check 2",
    ),
    ("large-packets", "form 1,2,3; settle; move-leader 1; filter large-packets; try upgrade-check 1"),
    ("observer-behind-leader", "form 1,2,3,4o; settle; move-leader 1; filter observers; try upgrade-check 1"),
    ("ca-rotation", "with tls; form 1,2,3; renew 1,2,3 good; rotate-ca 1; reset-links"),
    (
        "unusable-cipher-suites",
        "preset secure-port; preset tls12; form 1,2,3; switch rsa-suites; switch tls13; switch required-logins",
    ),
    (
        "quorum-sasl-off",
        "preset logins; preset quorum-sasl; preset learner-sasl; preset server-sasl; form 1,2,3; \
         switch server-sasl; switch learner-sasl; switch quorum-sasl",
    ),
    ("rolling-changes", "form 1,2,3; roll setting; roll tls"),
    (
        "clones-behind-a-firewall",
        "with reconfig; with secret-file; with listen-all; form 1,2,3; image 1,2,3; firewall on; protect 6,7,8; \
         start 6,7,8; lines 6,7,8; stop 6; start 6; stop 7; start 7; stop 8; start 8; await-service 6,7,8; join 9; \
         await-service 9; firewall off; stop 1,2,3; start 1,2,3; await-service 1,2,3",
    ),
    (
        "copy-names-two-originals",
        "form 1,2,3,4,5; stop 1,2,3,4,5; image 1,2,3; lines 6,7,8 naming 4,5; start 6,7,8; await-service 6,7,8; \
         start 4,5; start 1,2,3; await-service 1,2,3,4,5",
    ),
    (
        "renumbered-with-old-files",
        "with reconfig; with secret-file; with listen-all; form 1,2,3; transfer 1,2,3; start 6,7,8; lines 6,7,8; \
         stop 6; start 6; stop 7; start 7; stop 8; start 8; stop 6,7,8; start 6,7,8; await-service 6,7,8",
    ),
    (
        "move-called-off",
        "with reconfig; with secret-file; form 1,2,3; transfer 1,2,3; lines 6,7,8; crash 6,7,8; transfer 6,7,8; right-lines",
    ),
    ("one-new-host", "with reconfig; with secret-file; form 1,2,3; stop 1,2,3; transfer 3; right-lines"),
    (
        "three-of-five-move",
        "with reconfig; with secret-file; form 1,2,3,4,5; stop 1,2,3,4,5; transfer 1,2,3; abandon 4,5; stop 8; await-service 6,7",
    ),
    (
        "old-volumes-return",
        "with reconfig; with secret-file; form 1,2,3; restart 2; restart 3; swap-volume 2; swap-volume 3; swap-volume 2,3",
    ),
    ("two-of-five-are-given-up", "with reconfig; with secret-file; form 1,2,3,4,5; settle; abandon 4,5"),
    ("invalid-names", "with reconfig; with secret-file; with invalid-names; form 1,2,3; settle; restart 1"),
    (
        "disk-left-behind",
        "with reconfig; with read-only; form 1,2,3; settle; move-leader 1; move 3; partition 2,3 for 10s; reboot 2",
    ),
    ("restore-beside-a-clone", "form 1,2,3; clone 2; backup; restore 2"),
    ("standalone-clone-shares-store", "with store; form 1; image 1; start 6; await-service 1,6"),
    (
        "upgrade-relocated",
        "install old; with reconfig; form 1,2,3; transfer 1,2,3; lines 6,7,8; start 6,7,8; await-service 6,7,8; upgrade-all",
    ),
    (
        "upgrade-with-placeholder",
        "install old; with reconfig; form 1,2,3,4,5; stop 1,2,3,4,5; transfer 1,2,3,4,5; lines 6,7,8,9,10; start 6,7,8,9; \
         await-service 6,7,8,9; upgrade-all",
    ),
    (
        "upgrade-with-outdated-files",
        "install old; with reconfig; with read-only; form 1,2,3; reconfig 3,4,5; upgrade-all",
    ),
    (
        "staging-beside-production",
        "with reconfig; with secret-file; with store; form 1,2,3; lab 1,2,3 copy 1,2,3; in-lab members 1,2,3,4,5; curator",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lifecycle::plan::Plan;

    #[test]
    fn every_case_is_a_valid_plan() {
        for (name, text) in CASES {
            assert_eq!(text.parse::<Plan>().err(), None, "{name}");
        }
    }
}

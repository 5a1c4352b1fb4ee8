# Alerts for Prometheus. Jobs whose names begin with "ostler" are the ensembles, one job for each.
# docs/manual/monitoring.md tells how to load them; `promtool test rules ostler.rules.test.yml` tests them.
groups:
  - name: ostler
    rules:
      # Whether servers answer. These three look at what Prometheus itself knows, and so speak up also when every server is gone.
      - alert: OstlerGone
        expr: absent(up{job=~"ostler.*"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No server of Ostler answers Prometheus.
          action: Run "ostler status" against the servers. If they are well, look at the targets of Prometheus, whose job must be named "ostler".
      - alert: OstlerNoLeader
        expr: count by (job) (up{job=~"ostler.*"}) unless count by (job) (ostler_server_state{server_state=~"leader|standalone"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No server of {{ $labels.job }} leads, so that writes wait and sessions are at risk.
          action: Start the servers that are down; a majority must run and reach each other. "ostler status --verbose" shows what each server lacks.
      - alert: OstlerServerDown
        expr: up{job=~"ostler.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The server {{ $labels.instance }} does not answer.
          action: Look at its machine, then at the last lines of its log. Exit status 3 means that its data cannot be used, and the log names the remedy.

      # The ensemble. The right side of the first rule is the number of voters that count; older releases have these metrics too.
      - alert: OstlerMemberBehind
        expr: quorum_size > 1 + synced_followers - synced_non_voting_followers
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A voting member of {{ $labels.job }} is away, behind or lacks a link. If more fail, writes stop.
          action: '"ostler members" shows which one. Start it, or look at its disk and its network. If its disk is lost, start it with an empty one.'
      - alert: OstlerLeaderChanges
        expr: increase(ostler_leader_changes[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value | humanize }} changes of leader in 15 minutes."
          action: Look for pauses of the machines, slow disks (fsynctime) and lost packets between the servers.
      - alert: OstlerStateDiffers
        expr: increase(digest_mismatches_count[1h]) > 0
        labels: {severity: critical}
        annotations:
          summary: The data of a server differ from those of {{ $labels.instance }}, which leads.
          action: The server that most others contradict ends, and takes their data at its next start. Its own is kept in "ostler.damaged-..." in dataDir, for the bug report.

      # Sessions.
      - alert: OstlerSessionsAboutToExpire
        expr: ostler_expiry_alarm == 1
        labels: {severity: critical}
        annotations:
          summary: A large share of all sessions is about to expire.
          action: Look now at the network between the clients and the servers, and at the hosts of the clients. docs/manual/troubleshooting.md has more.
      - alert: OstlerSessionsLost
        expr: sum by (job) (increase(ostler_sessions_ended_total{key="expired"}[5m])) > 100
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} sessions of {{ $labels.job }} have expired in 5 minutes."
          action: The console's page of sessions shows whose they were and why they ended; "ostler session explain ID" tells it for one.

      # Disks.
      - alert: OstlerWritesRefused
        expr: ostler_log_has_room == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes, because its log cannot grow."
          action: '"ostler status --verbose" names the cause. Make room on the disk of dataLogDir, but delete nothing below "ostler/". No restart is needed.'
      - alert: OstlerDiskFillsUp
        expr: ostler_disk_free_bytes < 1073741824 or predict_linear(ostler_disk_free_bytes[6h], 14400) < 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.key }} on {{ $labels.instance }} is nearly full, or will be in 4 hours.
          action: Make room or enlarge the disk. Set autopurge.purgeInterval if old snapshots fill it.
      - alert: OstlerDiskFullInDays
        expr: predict_linear(ostler_disk_free_bytes[1d], 259200) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.key }} on {{ $labels.instance }} will be full in three days, if it goes on as in the last day.
          action: Enlarge the disk, or find out what grows; "ostler status" tells when it will be full.
      - alert: OstlerSnapshotsFail
        expr: increase(snapshot_error_count[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write snapshots, so that its log grows without end."
          action: '"ostler status --verbose" names the cause, which most often is a full disk of dataDir.'
      - alert: OstlerDiskSlow
        expr: max_over_time(ostler_slow_disk[2m]) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: The log's disk of {{ $labels.instance }} is slow or not responding.
          action: Give dataLogDir a disk of its own, or find out what else keeps this one busy.
      - alert: OstlerDataSetAside
        expr: time() - ostler_data_set_aside_timestamp_seconds < 86400
        labels: {severity: warning}
        annotations:
          summary: The data of {{ $labels.instance }} could not be used, and everything came from the other servers.
          action: The server is well again. Look for faults of its disk, then remove the directory "ostler.damaged-..." in dataDir.

      # Backups, where ostler.backup.to is set. One server writes for all, and every server knows what is in the store.
      - alert: OstlerNoBackup
        expr: min by (job) (ostler_backup_age_seconds) > 3600 + 2 * max by (job) (ostler_backup_interval_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The newest good backup of {{ $labels.job }} is {{ $value | humanizeDuration }} old.
          action: '"ostler status --verbose" names the cause, which most often is the store, its credentials or its room.'
      - alert: OstlerLogNotArchived
        expr: min by (job) (ostler_backup_log_age_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: If {{ $labels.job }} loses its disks now, the changes of {{ $value | humanizeDuration }} are lost.
          action: '"ostler status --verbose" names the cause. The log is archived from where it was left when the store can be written again.'

      # Memory.
      - alert: OstlerMemoryShort
        expr: ostler_memory_has_room == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses creates, because a server is short of memory."
          action: '"ostler status" names the server. Delete znodes, or give the servers more memory. Deletes, reads and sessions go on.'
      - alert: OstlerMemoryLow
        expr: ostler_memory_used_bytes / ostler_memory_limit_bytes > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the memory that it may have."
          action: Raise the limit of its container, or find out what grows; the console shows the largest subtrees.

      # Clients.
      - alert: OstlerSlowWrites
        expr: max without (key) (max_over_time(ostler_slow_requests[2m])) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Requests at {{ $labels.instance }} take longer than ostler.slowRequestTime.
          action: '"ostler status --verbose" names the slowest stage and its server.'
      - alert: OstlerVerySlowWrites
        expr: max without (key) (ostler_slow_requests) > 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Requests at {{ $labels.instance }} take five times ostler.slowRequestTime, or hang.
          action: '"ostler status --verbose" names the slowest stage and its server.'
      - alert: OstlerStillDrained
        expr: ostler_drained == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is drained."
          action: Run "ostler undrain" when the maintenance is over.
      - alert: OstlerConnectionsRefused
        expr: increase(connection_rejected[5m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} turns connections away."
          action: Raise maxClientCnxns, maxCnxns or connection_throttle_tokens, or find the client that opens so many. The log names addresses.
      - alert: OstlerTenantRefused
        # A tenant's series begins with its first request on a server, so the first sample may already count refusals.
        expr: |
          sum by (job, key) (
            increase(ostler_tenant_refused_total[10m]) > 0
            or (ostler_tenant_refused_total > 0 unless ostler_tenant_refused_total offset 10m) and on (job, instance) up offset 10m == 1
          )
        labels: {severity: warning}
        annotations:
          summary: Requests of tenant {{ $labels.key }} are refused at one of its limits.
          action: '"ostler events --kind tenant_refused" and "ostler tenant list" show its use. If that is intended, raise the limit with "ostler tenant set".'
      - alert: OstlerFilesRunOut
        expr: open_file_descriptor_count / max_file_descriptor_count > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of the files and connections that it may open."
          action: Raise LimitNOFILE of the systemd unit, or "--ulimit nofile" of the container, and restart the server.

      # Early warnings. Several servers can report the same znode, so a limit has one alert for each ensemble and kind.
      - alert: OstlerLimitApproaching
        expr: >-
          max by (job, key) (ostler_limits_approaching{key!~"server_certificate|authority_certificate|old_password"}) > 0
          unless sum by (job, key) (ostler_limits_approaching) == sum by (job, key) (ostler_limits_distant)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A znode or client of {{ $labels.job }} is near a limit ({{ $labels.key }}).
          action: '"sudo ostler status --verbose" on a server names it, with what is left and the remedy.'
      - alert: OstlerCannotRestart
        expr: ostler_next_start_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not start or rejoin after a restart."
          action: Do not restart it. Correct the file or setting that "ostler status --verbose" names.
      - alert: OstlerReloadFailed
        # A damaged file also prevents the next start.
        expr: ostler_reload_failures > 0 unless ostler_next_start_problems > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has refused a changed file, and still uses its previous credentials."
          action: Correct the file that "ostler status --verbose" names. The server tries again by itself.
      - alert: OstlerSettingsDiffer
        # A rolling restart of seven servers can wait ten minutes for each.
        expr: max by (job) (ostler_differing_settings) > 0
        for: 90m
        labels: {severity: warning}
        annotations:
          summary: The servers of {{ $labels.job }} differ in settings or credentials that must agree.
          action: '"ostler status --verbose" names the setting and the servers. Finish the change on all of them, or undo it.'

      # Security.
      - alert: OstlerCertificateEnds
        # Both sides have the same labels, and so give one alert. Releases before 0.6.0 have only the second metric.
        expr: min without (key) (ostler_limit_seconds_left{key=~"server_certificate|authority_certificate"}) or ostler_certificate_seconds_left < 604800
        labels: {severity: warning}
        annotations:
          summary: A certificate of {{ $labels.instance }} or of its CA ends in {{ $value | humanizeDuration }}.
          action: '"ostler status" names it. Renew it or rotate the CA, as in docs/manual/credentials.md. No restart is needed.'
      - alert: OstlerOldPasswordInUse
        # This is normal while a new password is rolled out.
        expr: max by (job) (ostler_limits_approaching{key="old_password"}) > 0
        for: 90m
        labels: {severity: warning}
        annotations:
          summary: Clients of {{ $labels.job }} are logged in with a password that has been replaced.
          action: '"sudo ostler status --verbose" on a server lists them. Give them the new password, or end their sessions with "ostler session kill".'
      - alert: OstlerAuditLinesLost
        expr: increase(ostler_audit_lines_lost_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: Lines are missing in the audit log of {{ $labels.instance }}.
          action: Make room on its disk, or give it a faster one.

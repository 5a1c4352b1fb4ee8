# promtool test rules ostler.rules.test.yml
rule_files: [ostler.rules.yml]
evaluation_interval: 1m
tests:
  - name: all three servers go, one after the other
    interval: 1m
    input_series:
      - {series: 'up{job="ostler", instance="a"}', values: "1x9 0x20"}
      - {series: 'up{job="ostler", instance="b"}', values: "1x19 0x10"}
      - {series: 'up{job="ostler", instance="c"}', values: "1x19 0x10"}
      - {series: 'ostler_server_state{job="ostler", instance="a", server_state="follower"}', values: "1x9 stale"}
      - {series: 'ostler_server_state{job="ostler", instance="b", server_state="leader"}', values: "1x19 stale"}
      - {series: 'ostler_server_state{job="ostler", instance="c", server_state="follower"}', values: "1x19 stale"}
    promql_expr_test:
      - expr: &firing count by (alertname, instance, job) (ALERTS{alertstate="firing"})
        eval_time: 9m
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="OstlerServerDown", instance="a", job="ostler"}', value: 1}
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="OstlerGone"}', value: 1}
          - {labels: '{alertname="OstlerNoLeader", job="ostler"}', value: 1}
          - {labels: '{alertname="OstlerServerDown", instance="a", job="ostler"}', value: 1}
          - {labels: '{alertname="OstlerServerDown", instance="b", job="ostler"}', value: 1}
          - {labels: '{alertname="OstlerServerDown", instance="c", job="ostler"}', value: 1}

  - name: Prometheus does not know any server
    interval: 1m
    input_series:
      - {series: 'up{job="node"}', values: "1x9"}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="OstlerGone"}', value: 1}

  - name: of two ensembles one has no leader
    interval: 1m
    input_series:
      - {series: 'up{job="ostler-a", instance="a"}', values: "1x9"}
      - {series: 'up{job="ostler-b", instance="b"}', values: "1x9"}
      - {series: 'ostler_server_state{job="ostler-a", instance="a", server_state="looking"}', values: "1x9"}
      - {series: 'ostler_server_state{job="ostler-b", instance="b", server_state="standalone"}', values: "1x9"}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="OstlerNoLeader", job="ostler-a"}', value: 1}

  # Every other alert, with a server that has the trouble and one that nearly has it.
  - name: troubles of single servers
    interval: 1m
    input_series:
      - {series: 'up{job="ostler", instance="sick"}', values: "1x40"}
      - {series: 'ostler_server_state{job="ostler", instance="sick", server_state="leader"}', values: "1x40"}
      - {series: 'quorum_size{instance="sick"}', values: "3x40"}
      - {series: 'synced_followers{instance="sick"}', values: "2x40"}
      - {series: 'synced_non_voting_followers{instance="sick"}', values: "1x40"}
      - {series: 'quorum_size{instance="well"}', values: "3x40"}
      - {series: 'synced_followers{instance="well"}', values: "2x40"}
      - {series: 'synced_non_voting_followers{instance="well"}', values: "0x40"}
      - {series: 'ostler_leader_changes{instance="sick"}', values: "1+1x40"}
      - {series: 'ostler_leader_changes{instance="well"}', values: "1x30 2x10"}
      - {series: 'digest_mismatches_count{instance="sick"}', values: "0x20 1x20"}
      - {series: 'digest_mismatches_count{instance="well"}', values: "0x40"}
      - {series: 'ostler_expiry_alarm{instance="sick"}', values: "1x40"}
      - {series: 'ostler_expiry_alarm{instance="well"}', values: "0x40"}
      - {series: 'ostler_log_has_room{instance="sick"}', values: "0x40"}
      - {series: 'ostler_log_has_room{instance="well"}', values: "1x40"}
      - {series: 'ostler_disk_free_bytes{instance="sick", key="dataDir"}', values: "1000000000x40"}
      # 0.1 of 10 GB are used in each minute.
      - {series: 'ostler_disk_free_bytes{instance="soon", key="dataDir"}', values: "10000000000-100000000x40"}
      - {series: 'ostler_disk_free_bytes{instance="well", key="dataDir"}', values: "10000000000-10000000x40"}
      - {series: 'ostler_memory_has_room{instance="sick"}', values: "0x40"}
      - {series: 'ostler_memory_has_room{instance="well"}', values: "1x40"}
      - {series: 'ostler_memory_used_bytes{instance="sick"}', values: "58000000x40"}
      - {series: 'ostler_memory_limit_bytes{instance="sick"}', values: "67108864x40"}
      - {series: 'ostler_memory_used_bytes{instance="well"}', values: "50000000x40"}
      - {series: 'ostler_memory_limit_bytes{instance="well"}', values: "67108864x40"}
      - {series: 'snapshot_error_count{instance="sick"}', values: "0+1x40"}
      - {series: 'snapshot_error_count{instance="well"}', values: "0x30 1x10"}
      - {series: 'ostler_slow_disk{instance="sick"}', values: "1x40"}
      - {series: 'ostler_slow_disk{instance="well"}', values: "2x10 0x30"}
      - {series: 'ostler_slow_requests{instance="sick", key="disk"}', values: "2x40"}
      - {series: 'ostler_slow_requests{instance="sick", key="queue"}', values: "0x40"}
      - {series: 'ostler_slow_requests{instance="well", key="disk"}', values: "0x40"}
      - {series: 'ostler_drained{instance="sick"}', values: "1x40"}
      - {series: 'ostler_drained{instance="well"}', values: "0x20 1x20"}
      - {series: 'connection_rejected{instance="sick"}', values: "0+1x40"}
      - {series: 'connection_rejected{instance="well"}', values: "7x40"}
      - {series: 'open_file_descriptor_count{instance="sick"}', values: "950x40"}
      - {series: 'max_file_descriptor_count{instance="sick"}', values: "1000x40"}
      - {series: 'open_file_descriptor_count{instance="well"}', values: "850x40"}
      - {series: 'max_file_descriptor_count{instance="well"}', values: "1000x40"}
      - {series: 'ostler_certificate_seconds_left{instance="sick"}', values: "-60x40"}
      - {series: 'ostler_certificate_seconds_left{instance="well"}', values: "700000x40"}
      # Time begins at 0.
      - {series: 'ostler_data_set_aside_timestamp_seconds{instance="sick"}', values: "0x40"}
      - {series: 'ostler_data_set_aside_timestamp_seconds{instance="well"}', values: "-86400x40"}
      - {series: 'ostler_audit_lines_lost_total{instance="sick"}', values: "0+1x40"}
      - {series: 'ostler_audit_lines_lost_total{instance="well"}', values: "5x40"}
      # Of the sessions of an ensemble each leader counts a part.
      - {series: 'ostler_sessions_ended_total{job="sick", instance="a", key="expired"}', values: "0+15x40"}
      - {series: 'ostler_sessions_ended_total{job="sick", instance="b", key="expired"}', values: "0+15x40"}
      - {series: 'ostler_sessions_ended_total{job="well", instance="a", key="expired"}', values: "0+15x40"}
      - {series: 'ostler_sessions_ended_total{job="well", instance="a", key="closed"}', values: "0+1500x40"}
      # One server of an ensemble that writes backups is enough.
      - {series: 'ostler_backup_age_seconds{job="sick", instance="a"}', values: "50000+60x40"}
      - {series: 'ostler_backup_age_seconds{job="sick", instance="b"}', values: "90000+60x40"}
      - {series: 'ostler_backup_interval_seconds{job="sick", instance="a"}', values: "21600x40"}
      - {series: 'ostler_backup_age_seconds{job="well", instance="a"}', values: "90000+60x40"}
      - {series: 'ostler_backup_age_seconds{job="well", instance="b"}', values: "40000+60x40"}
      - {series: 'ostler_backup_interval_seconds{job="well", instance="a"}', values: "21600x40"}
      - {series: 'ostler_backup_log_age_seconds{job="sick", instance="a"}', values: "0+60x40"}
      - {series: 'ostler_backup_log_age_seconds{job="sick", instance="b"}', values: "600+60x40"}
      - {series: 'ostler_backup_log_age_seconds{job="well", instance="a"}', values: "600+60x40"}
      - {series: 'ostler_backup_log_age_seconds{job="well", instance="b"}', values: "11x40"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", job=""})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="OstlerAuditLinesLost", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerCertificateEnds", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerConnectionsRefused", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerDataSetAside", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerDiskFillsUp", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerDiskFillsUp", instance="soon"}', value: 1}
          - {labels: '{alertname="OstlerDiskSlow", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerFilesRunOut", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerLeaderChanges", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerMemberBehind", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerMemoryLow", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerMemoryShort", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerSessionsAboutToExpire", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerSlowWrites", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerSnapshotsFail", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerStateDiffers", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerStillDrained", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerVerySlowWrites", instance="sick"}', value: 1}
          - {labels: '{alertname="OstlerWritesRefused", instance="sick"}', value: 1}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing", job!=""})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="OstlerLogNotArchived", job="sick"}', value: 1}
          - {labels: '{alertname="OstlerNoBackup", job="sick"}', value: 1}
          - {labels: '{alertname="OstlerSessionsLost", job="sick"}', value: 1}

  - name: a tenant has requests refused
    interval: 1m
    input_series:
      - {series: 'up{job="ostler", instance="a"}', values: "1x60"}
      - {series: 'ostler_tenant_refused_total{job="ostler", instance="a", key="burst"}', values: "0x19 851x40"}
      - {series: 'ostler_tenant_refused_total{job="ostler", instance="a", key="new"}', values: "_x20 851x40"}
      - {series: 'ostler_tenant_refused_total{job="ostler", instance="a", key="earlier"}', values: "851x60"}
      - {series: 'ostler_tenant_refused_total{job="ostler", instance="a", key="never"}', values: "_x20 0x40"}
    promql_expr_test:
      - expr: count by (key) (ALERTS{alertname="OstlerTenantRefused", alertstate="firing"})
        eval_time: 5m
        exp_samples: []
      - expr: count by (key) (ALERTS{alertname="OstlerTenantRefused", alertstate="firing"})
        eval_time: 22m
        exp_samples:
          - {labels: '{key="burst"}', value: 1}
          - {labels: '{key="new"}', value: 1}
      - expr: count by (key) (ALERTS{alertname="OstlerTenantRefused", alertstate="firing"})
        eval_time: 40m
        exp_samples: []

  - name: a disk fills up within days
    interval: 10m
    input_series:
      - {series: 'up{job="ostler", instance="a"}', values: "1x200"}
      - {series: 'ostler_server_state{job="ostler", instance="a", server_state="standalone"}', values: "1x200"}
      # 2 GB go in an hour, and 1.
      - {series: 'ostler_disk_free_bytes{instance="fast", key="dataDir"}', values: "150000000000-333333333x200"}
      - {series: 'ostler_disk_free_bytes{instance="slow", key="dataDir"}', values: "150000000000-166666666x200"}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", job=""})
        eval_time: 1500m
        exp_samples:
          - {labels: '{alertname="OstlerDiskFullInDays", instance="fast"}', value: 1}

  - name: a limit has one alert for each kind, until it is remedied
    interval: 1m
    input_series:
      - {series: 'ostler_limits_approaching{job="ostler", instance="a", key="list_size"}', values: "1x9 stale"}
      - {series: 'ostler_limits_approaching{job="ostler", instance="b", key="list_size"}', values: "2x9 stale"}
      - {series: 'ostler_limits_approaching{job="ostler", instance="b", key="xids"}', values: "2x9 stale"}
      - {series: 'ostler_limits_distant{job="ostler", instance="b", key="xids"}', values: "1x9 stale"}
      - {series: 'ostler_limits_approaching{job="ostler", instance="b", key="sequence_numbers"}', values: "1x9 stale"}
      - {series: 'ostler_limits_distant{job="ostler", instance="b", key="sequence_numbers"}', values: "1x9 stale"}
      - {series: 'ostler_limits_approaching{job="ostler", instance="b", key="client_certificate"}', values: "1x9 stale"}
      - {series: 'ostler_limit_seconds_left{job="ostler", instance="b", key="client_certificate"}', values: "3600x9 stale"}
    promql_expr_test:
      - expr: &warnings count by (alertname, instance, key) (ALERTS{alertstate="firing", job="ostler"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="OstlerLimitApproaching", key="client_certificate"}', value: 1}
          - {labels: '{alertname="OstlerLimitApproaching", key="list_size"}', value: 1}
          - {labels: '{alertname="OstlerLimitApproaching", key="xids"}', value: 1}
      - expr: *warnings
        eval_time: 11m

  - name: a server has one alert for its certificates
    interval: 1m
    input_series:
      - {series: 'ostler_certificate_seconds_left{job="ostler", instance="days"}', values: "172800x9"}
      - {series: 'ostler_limit_seconds_left{job="ostler", instance="days", key="authority_certificate"}', values: "172800x9"}
      - {series: 'ostler_limits_approaching{job="ostler", instance="days", key="authority_certificate"}', values: "1x9"}
      - {series: 'ostler_limit_seconds_left{job="ostler", instance="days", key="server_certificate"}', values: "172800x9"}
      - {series: 'ostler_limits_approaching{job="ostler", instance="days", key="server_certificate"}', values: "1x9"}
      - {series: 'ostler_certificate_seconds_left{job="ostler", instance="weeks"}', values: "2000000x9"}
      - {series: 'ostler_limit_seconds_left{job="ostler", instance="weeks", key="server_certificate"}', values: "2000000x9"}
      - {series: 'ostler_limits_approaching{job="ostler", instance="weeks", key="server_certificate"}', values: "1x9"}
    promql_expr_test:
      - expr: *warnings
        eval_time: 9m
        exp_samples:
          - {labels: '{alertname="OstlerCertificateEnds", instance="days"}', value: 1}
          - {labels: '{alertname="OstlerCertificateEnds", instance="weeks"}', value: 1}

  - name: a bad file has one alert, unless it is corrected at once
    interval: 1m
    input_series:
      - {series: 'ostler_next_start_problems{job="ostler", instance="damaged"}', values: "1x9"}
      - {series: 'ostler_reload_failures{job="ostler", instance="damaged"}', values: "1x9"}
      - {series: 'ostler_next_start_problems{job="ostler", instance="refused"}', values: "0x9"}
      - {series: 'ostler_reload_failures{job="ostler", instance="refused"}', values: "1x9"}
      - {series: 'ostler_next_start_problems{job="ostler", instance="corrected"}', values: "0x4 1x2 0x2"}
      - {series: 'ostler_reload_failures{job="ostler", instance="corrected"}', values: "0x4 1x2 0x2"}
    promql_expr_test:
      - expr: *warnings
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="OstlerCannotRestart", instance="damaged"}', value: 1}
          - {labels: '{alertname="OstlerReloadFailed", instance="refused"}', value: 1}

  - name: a rolling change has an alert only if it is left unfinished
    interval: 1m
    input_series:
      - {series: 'ostler_differing_settings{job="ostler", instance="a"}', values: "1x100 0x9"}
      - {series: 'ostler_differing_settings{job="ostler", instance="b"}', values: "1x100 0x9"}
      - {series: 'ostler_limits_approaching{job="ostler", instance="a", key="old_password"}', values: "3x100 stale"}
    promql_expr_test:
      - expr: *warnings
        eval_time: 70m
      - expr: *warnings
        eval_time: 95m
        exp_samples:
          - {labels: '{alertname="OstlerOldPasswordInUse"}', value: 1}
          - {labels: '{alertname="OstlerSettingsDiffer"}', value: 1}
      - expr: *warnings
        eval_time: 105m

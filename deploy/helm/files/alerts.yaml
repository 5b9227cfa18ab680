# Alert rules for Prometheus. MoonDown expects "moon" in the name of the scrape job.
groups:
  - name: moon
    rules:
      - alert: MoonDown
        expr: up{job=~".*moon.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer scrapes. See its log."
      - alert: MoonNotReady
        expr: avg_over_time(moon_ready[10m]) < 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was not ready for most of ten minutes. `moonctl health` says why."
      - alert: MoonRestarting
        expr: changes(moon_start_time_seconds[30m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps restarting. See its log, and `moonctl doctor` for its memory limit."
      - alert: MoonWritesRefused
        expr: moon_aof_last_write_status == 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot write its log and refuses writes. Check the disk."
      - alert: MoonSaveFailing
        expr: moon_aof_last_bgrewrite_status == 0 or moon_rdb_last_bgsave_status == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot write a checkpoint or RDB file. Check the disk."
      - alert: MoonMemoryNearlyFull
        expr: moon_used_memory_bytes / (moon_max_memory_bytes > 0) > 0.9 and moon_eviction_disabled == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will soon refuse writes. Raise maxmemory, or see `moonctl keys big`."
      - alert: MoonTooManyClients
        expr: moon_connected_clients / moon_max_clients > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} will soon turn clients away. Raise maxclients, or see CLIENT LIST."
      - alert: MoonSlowCommands
        expr: histogram_quantile(0.99, sum without (cmd) (rate(moon_command_duration_seconds_bucket[5m]))) > 0.016
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} takes over 16 ms for one command in a hundred. See SLOWLOG GET."
      - alert: MoonReplicaDisconnected
        expr: moon_primary_link_up == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not follow its primary. See `moonctl status`."
      - alert: MoonReplicaLagging
        expr: moon_replication_lag_bytes > 64 * 2^20
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a replica over 64 MiB behind. See `moonctl status`."
      - alert: MoonClusterDown
        expr: moon_cluster_state == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees slots that nobody serves. See `moonctl status`."
      - alert: MoonNoRaftLeader
        expr: moon_cluster_raft_has_leader == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows no leader of the Raft log, so nothing can fail over. See `moonctl health`."
      - alert: MoonNodeSlow
        expr: moon_cluster_nodes_slow > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees a node that hangs or is mostly blocked. `moonctl health` names it."
      - alert: MoonLinkBad
        expr: moon_cluster_nodes_with_bad_links > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} knows of a slow or cut link between nodes. `moonctl health` names it."
      - alert: MoonGroupRefusesWrites
        expr: moon_cluster_groups_refusing > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} sees a group that refuses writes. `moonctl health` says why."
      - alert: MoonGroupShort
        expr: moon_cluster_groups_short > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees a group with too few copies in sync. `moonctl health` names it."
      - alert: MoonCopiesInOnePlace
        expr: moon_cluster_groups_in_one_place > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees a group with all copies in one zone or on one machine. See `moonctl cluster plan`."
      - alert: MoonShapeNotMet
        expr: moon_cluster_shape_met == 0
        for: 25m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sees a cluster that does not reach its declared shape. See `moonctl cluster jobs`."
      - alert: MoonBackupOld
        expr: moon_backup_age_seconds > 2 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} was last backed up more than two days ago. See whether `moonctl backup` still runs."
      - alert: MoonNeverBackedUp
        expr: moon_backup_age_seconds == -1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has never been backed up. Run `moonctl backup create`."
      - alert: MoonDiskNearlyFull
        expr: moon_disk_free_bytes < 0.1 * moon_disk_total_bytes or moon_disk_low == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has little free disk, and refuses writes below its reserve. Enlarge the disk, or delete keys."
      - alert: MoonFilesSetAside
        expr: moon_aside_copies > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has set files aside that may hold lost writes. See `moonctl data list`."
      - alert: MoonCopyDamaged
        expr: moon_scrub_damage_left > 0 or moon_scrub_offload_blocks_damaged > 0 or moon_compare_slots_left > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has damaged files or differs from its primary, and has not healed. See `moonctl health`."
      - alert: MoonSecondSiteBehind
        expr: moon_site_lag_seconds > 60 or moon_site_slots_incomplete > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} belongs to a second site that lags or is incomplete. See `moonctl import status`."
      - alert: MoonChangeConsumerBehind
        expr: moon_cdc_lag_seconds > 600 or moon_cdc_lag_bytes > 1e9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps changes for a consumer that lags. Restart it, or drop its slot."
      - alert: MoonCAExpiring
        expr: moon_tls_ca_expires_in_seconds < 30 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a certificate whose CA ends within 30 days. Renew the CA and all certificates."
      - alert: MoonArchiveBehind
        # Nodes keep their WAL for ten minutes while the archiver is absent, so this fires before the archive has a gap.
        expr: moon_backup_archive_age_seconds > 300 and moon_backup_archive_age_seconds < 7 * 86400
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The log of {{ $labels.instance }} is no longer archived. See the output of `moonctl backup run`."
      - alert: MoonArchiveGap
        expr: moon_backup_archive_gap_age_seconds >= 0 and moon_backup_archive_gap_age_seconds < 3600
        labels: {severity: warning}
        annotations:
          summary: "The archive of {{ $labels.instance }} has a gap, whose moments cannot be restored. See the output of `moonctl backup run`."
      - alert: MoonBackupUnproven
        expr: moon_backup_proof_failed == 1 or moon_backup_proven_age_seconds > 3 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The trial restore of {{ $labels.instance }} has failed, cannot run or is overdue. See the output of `moonctl backup run`."
      - alert: MoonTransactionInDoubt
        expr: moon_txn_across_in_doubt > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A transaction across nodes keeps keys of {{ $labels.instance }} from being used. See `moonctl cluster transactions`."
      - alert: MoonChangeSlotBroken
        expr: moon_cdc_slots_broken > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a slot whose consumer fell too far behind. See `CDC.SLOT LIST`."
      - alert: MoonCertificateExpiring
        expr: moon_tls_certificate_expires_in_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} shows a certificate that ends within two weeks. Renew its files."

# Prometheus alert rules for CairnFS. Every metric is described in docs/metrics.md.
#
# Jobs are expected to be called cairn-ROLE, such as cairn-namenode (deploy/prometheus.yml has an example).
groups:
  - name: cairn
    rules:
      - alert: CairnDataMissing
        expr: max(cairn_chunks_missing) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} chunks have no good replica in reach"
          description: "Files cannot be read. `cairn fsck` names them; bring the datanodes back that hold them."
      - alert: CairnNoLeader
        expr: (sum(cairn_raft_leader) or vector(0)) < 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No namenode leads"
          description: "Nothing can be read or written by name. A majority of the namenodes must run and reach each other."
      - alert: CairnUnderReplicated
        expr: max(cairn_chunks_under_replicated) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} chunks lack replicas for half an hour"
          description: "Repair does not get done: are there enough live datanodes with space? `cairn status` says."
      - alert: CairnDatanodeDead
        expr: max by (liveness) (cairn_datanodes{liveness="dead"}) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} datanodes are dead"
          description: "What they held is copied from others. `cairn status` names them."
      - alert: CairnNamenodeUnreachable
        expr: min by (peer, address) (cairn_raft_peer_reachable) < 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The leader does not hear namenode {{ $labels.peer }} at {{ $labels.address }}"
          description: "One more such loss may stop the cluster."
      - alert: CairnNamenodeLags
        expr: max by (peer, address) (cairn_raft_peer_lag_entries) > 10000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Namenode {{ $labels.peer }} is {{ $value }} entries behind"
      - alert: CairnNotReady
        expr: cairn_namenode_ready == 0 or cairn_datanode_ready == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} runs but is not ready"
          description: "/readyz on it says why."
      - alert: CairnDown
        expr: up{job=~"cairn-.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} ({{ $labels.job }}) does not answer"
      - alert: CairnDirectoryFailed
        expr: cairn_datanode_failed_directories > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} data directories of {{ $labels.instance }} failed"
          description: "`cairn status` names them with the cause. Repair or replace the disk, and run `cairn join --disks DIR` on its machine."
      - alert: CairnBadReplicas
        expr: increase(cairn_datanode_bad_replicas_found_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} found {{ $value }} damaged replicas within an hour"
          description: "They are replaced from good ones; a disk that goes on like this should be replaced too."
      - alert: CairnSpaceLow
        expr: max(cairn_available_bytes) / max(cairn_capacity_bytes) < 0.1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Less than a tenth of the space is left"
      - alert: CairnClassSpaceLow
        expr: max by (class) (cairn_class_available_bytes / cairn_class_capacity_bytes) < 0.1 and on () count(cairn_class_capacity_bytes) > 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Less than a tenth of the storage class {{ $labels.class }} is left"
          description: "Once it is full, its data goes to other classes. Add disks, or let data age sooner."
      - alert: CairnDiskLow
        expr: cairn_disk_step >= 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A disk of {{ $labels.role }} {{ $labels.address }} is low on bytes or inodes"
          description: "Remove files, run `cairn balance`, or add space."
      - alert: CairnDiskRestricted
        expr: cairn_disk_step >= 2
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A disk of {{ $labels.role }} {{ $labels.address }} is restricted"
          description: "It takes no backups and no balancing."
      - alert: CairnDatanodeDiskFull
        expr: cairn_disk_step{role="datanode"} == 3
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "A disk of {{ $labels.role }} {{ $labels.address }} is full"
          description: "It takes no new data."
      - alert: CairnNamenodeDiskFull
        expr: cairn_disk_step{role="namenode"} == 3
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A disk of {{ $labels.role }} {{ $labels.address }} is full"
          description: "The cluster serves only reads and removals. Enlarge the disk, or remove files."
      - alert: CairnRestoreUnaccepted
        expr: max(cairn_restore_unaccepted) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "A restore of the metadata waits for an administrator"
          description: "No older replica is deleted until `cairn metadata accept`."
      - alert: CairnBackupOverdue
        expr: max(cairn_backup_overdue) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "A scheduled backup of the metadata is late, or has failed"
          description: "`cairn metadata schedule` names the namenode and the cause."
      - alert: CairnBackupHoldBroken
        expr: max(cairn_backup_hold_broken) > 0
        labels: { severity: warning }
        annotations:
          summary: "Chunks that the newest backup names were purged for space"
          description: "Free space or add disks, then take a new backup."
      - alert: CairnSnapshotsOverdue
        expr: max(cairn_snapshot_schedules_overdue) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} schedules of snapshots are late"
          description: "`cairn snapshot schedule` names the directories."
      - alert: CairnCertificateEnds
        expr: max(cairn_health_reason{code="CERTIFICATE_ENDS"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The certificate of a node or of the authority ends soon"
          description: "`cairn status` names it, and `cairn doctor --explain CERTIFICATE_ENDS` has the remedy."
      - alert: CairnCertificateExpired
        expr: max(cairn_health_reason{code="CERTIFICATE_EXPIRED"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "The certificate of a node or of the authority has ended"
          description: "Nobody can connect to such a node. `cairn status` names it."
      - alert: CairnSafeMode
        expr: max(cairn_health_reason{code="SAFE_MODE"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The cluster is in safe mode, and rejects all changes"
          description: "`cairn events` says who has turned it on; `cairn config set safe_mode off` ends it."
      - alert: CairnWritesBlocked
        expr: max(cairn_health_reason{code="WRITES_BLOCKED"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Writes wait, because too few datanodes take new data"
          description: "`cairn status` names the datanodes that are down or in maintenance."
      # Every health code that has no rule of its own.
      - alert: CairnDegraded
        expr: >-
          max by (code) (cairn_health_reason{code!~"CHUNKS_(MISSING|UNDER_REPLICATED)|DATANODES_DEAD|DIRECTORIES_FAILED|NAMENODES_UNREACHABLE|SAFE_MODE|WRITES_BLOCKED|RESTORE_.*|BACKUP_.*|SNAPSHOTS_.*|CERTIFICATE_.*"}) > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "The cluster is degraded: {{ $labels.code }}"
          description: "`cairn status` has the details, and `cairn doctor --explain {{ $labels.code }}` the remedy."
      # For mirrors with a round at least once a day.
      - alert: CairnMirrorOld
        expr: max by (directory) (cairn_mirror_age_seconds) > 2 * 86400
        labels: { severity: warning }
        annotations:
          summary: "The mirror {{ $labels.directory }} is more than two days behind its source"
      # From the node exporter's textfile collector (docs/backup.md). The range keeps the alert when that machine is down.
      - alert: CairnResticBackupOld
        expr: time() - max by (directory) (max_over_time(restic_cairn_last_success_timestamp_seconds[14d])) > 2 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.directory }} has no successful backup from the last two days"
          description: "`journalctl -u 'cairn-restic@*'` on the backup machine has the cause."
      - alert: CairnSlowCommits
        expr: >-
          histogram_quantile(0.99, sum by (le) (rate(cairn_raft_commit_duration_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "One change in a hundred takes longer than half a second"
          description: "The disks of the namenodes, or the network between them, are slow."
      - alert: CairnDescriptorsLow
        expr: process_open_fds{job=~"cairn-.*"} / process_max_fds{job=~"cairn-.*"} > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has used four fifths of its file descriptors"

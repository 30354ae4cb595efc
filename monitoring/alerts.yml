# Prometheus alert rules for DistriFS, with one job per cluster. See docs/MONITORING.md.
groups:
  - name: distrifs-cluster
    rules:
      - alert: DistriFSNoLeader
        expr: max by (job) (distrifs_master_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leading master, so clients wait."
          description: "Start the stopped masters. 'distrifs masters list' says which are missing."
      - alert: DistriFSChunksMissing
        expr: distrifs_cluster_chunks_missing > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} chunks of {{ $labels.job }} have no readable replica, or too few shards."
          description: "Start the dead chunkservers. 'distrifs fsck' lists the affected files."
      - alert: DistriFSNotWritable
        expr: distrifs_cluster_writable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has too few chunkservers in service for writes."
          description: "Start or add chunkservers, or end their maintenance."
      - alert: DistriFSChunkserverDown
        expr: distrifs_cluster_chunkserver_up == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "Chunkserver {{ $labels.node }} of {{ $labels.job }} is dead."
          description: "Start it, or decommission it if it is gone for good. 'distrifs status' has its address."
      - alert: DistriFSChunkserverUnreachable
        expr: distrifs_cluster_chunkserver_unreachable == 1
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: "Chunkserver {{ $labels.node }} of {{ $labels.job }} sends heartbeats but cannot exchange data."
          description: "Check its MTU, switch port and firewall. 'distrifs status' has its address."
      - alert: DistriFSUnderReplicated
        expr: distrifs_cluster_chunks_under_replicated > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks of {{ $labels.job }} have too few replicas or shards."
          description: "See 'distrifs status'. If repair makes no progress, add a chunkserver or free space."
      - alert: DistriFSRepairPaused
        expr: distrifs_cluster_repair_paused > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Copies of {{ $value }} chunks of {{ $labels.job }} are paused to leave the last space to writers."
          description: "Delete files, or add disks or chunkservers. 'distrifs health' names the chunkservers."
      - alert: DistriFSMisplaced
        expr: distrifs_cluster_chunks_misplaced > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} chunks of {{ $labels.job }} are not placed as their policy asks."
          description: "Start or add hosts or racks, free space on them, or correct a chunkserver's label. 'distrifs fsck' lists the files."
      - alert: DistriFSSpaceLow
        expr: distrifs_cluster_free_bytes / distrifs_cluster_size_bytes < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Only {{ $value | humanizePercentage }} of the space in {{ $labels.job }} is free."
          description: "Delete files or add chunkservers. Repair also needs free space."
      - alert: DistriFSSpaceFull
        expr: distrifs_cluster_free_bytes / distrifs_cluster_size_bytes < 0.03
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} is nearly out of space."
          description: "Delete files or add chunkservers."
      - alert: DistriFSInodesLow
        expr: distrifs_cluster_free_inodes < 0.1 * sum without (type) (distrifs_cluster_inodes)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} can take only {{ $value }} more files."
          description: "Delete files or add disks. Each replica takes one inode of its disk."
      - alert: DistriFSQuotaNearLimit
        expr: distrifs_cluster_volume_quotas_near_limit > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} volume quotas of {{ $labels.job }} are at least 90% used."
          description: "'distrifs health' names them. Delete files there, or raise the limits."

  # Every problem that 'distrifs health' reports has an alert: its own, or one of these.
  - name: distrifs-health
    rules:
      - alert: DistriFSHealthCritical
        expr: distrifs_cluster_problem{code!~"missing_chunks|log_fault"} == 2
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has the critical problem {{ $labels.code }}."
          description: "'distrifs health' gives the details and the remedy."
      - alert: DistriFSHealthWarning
        expr: >-
          distrifs_cluster_problem{
            code!~"under_replicated|repair_paused|misplaced|corrupt_replicas|failed_disks|sick_disks",
            code!~"quota_near_limit|backup_failed|backup_overdue|schedule_failed|mirror_failed|mirror_late"
          } == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has had the problem {{ $labels.code }} for 30 minutes."
          description: "'distrifs health' gives the details and the remedy."

  - name: distrifs-masters
    rules:
      - alert: DistriFSMasterDown
        expr: >-
          distrifs_master_raft_voters - distrifs_master_raft_voters_available > 0 and
          distrifs_master_leader == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} masters of {{ $labels.job }} are unreachable or have a failing disk."
          description: "Start or replace them. 'distrifs masters list' says which."
      - alert: DistriFSMastersDiverged
        expr: distrifs_master_raft_diverged_members > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The metadata on {{ $labels.instance }} differs from that of another master."
          description: "Take a backup, then replace the master that 'distrifs masters list' marks."
      - alert: DistriFSFrequentElections
        expr: max by (job) (changes(distrifs_master_raft_term[15m])) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} has had {{ $value }} elections in 15 minutes."
          description: "Check the masters' network, disks and processor load."
      - alert: DistriFSMasterDiskFull
        expr: distrifs_master_log_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of master {{ $labels.instance }} is full."
          description: "Free space on the filesystem of the master's --dir."
      - alert: DistriFSMasterDiskSlow
        expr: distrifs_master_disk_slow == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of master {{ $labels.instance }} takes 100 ms or more for a sync."
          description: "Check the disk and what else uses it. 'distrifs masters list' gives the time."
      - alert: DistriFSCheckpointFailing
        expr: distrifs_master_checkpoint_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} cannot write checkpoints, so its log keeps growing."
          description: "The master's log output gives the reason."
      - alert: DistriFSBackupFailing
        expr: distrifs_master_backup_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} cannot write its scheduled backup."
          description: "Check its --backup-dir. The master's log output gives the reason."
      - alert: DistriFSBackupOverdue
        expr: >-
          distrifs_master_backup_age_seconds > 2 * distrifs_master_backup_interval_seconds + 60
          or (distrifs_master_backup_interval_seconds unless distrifs_master_backup_age_seconds)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} has no recent backup."
          description: "Check that its --backup-dir responds, and that it keeps up with the leader."
      - alert: DistriFSSnapshotScheduleFailing
        expr: distrifs_cluster_snapshot_schedules_failing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }} cannot take some of its scheduled snapshots."
          description: "'distrifs health' names the volume and the reason."
      - alert: DistriFSMirrorLate
        expr: distrifs_cluster_mirrors_late > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} mirrors from or to {{ $labels.job }} lag by more than three intervals."
          description: "'distrifs health' names the volume and its lag. Check that 'distrifs mirror' runs."
      - alert: DistriFSMirrorFailing
        expr: distrifs_cluster_mirrors_failing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The rounds of {{ $value }} mirrors from or to {{ $labels.job }} fail."
          description: "'distrifs health' names the volume and the reason."

  - name: distrifs-chunkservers
    rules:
      - alert: DistriFSDiskUnhealthy
        expr: distrifs_chunkserver_disk_healthy == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of chunkserver {{ $labels.instance }} has failed or is slow."
          description: "Replace the disk. 'distrifs status' has its path and the fault."
      - alert: DistriFSCorruptReplicas
        expr: increase(distrifs_chunkserver_corrupt_replicas_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Chunkserver {{ $labels.instance }} has found corrupt replicas."
          description: "They are repaired from good ones. Check the host's disks and memory."
      - alert: DistriFSScrubOverdue
        expr: >-
          time() - (distrifs_chunkserver_scrub_finished_timestamp_seconds
          or distrifs_chunkserver_scrub_started_timestamp_seconds) > ignoring (disk)
          group_left 2 * distrifs_chunkserver_scrub_period_seconds
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Disk {{ $labels.disk }} of chunkserver {{ $labels.instance }} is not scrubbed in time."
          description: "Reduce its load or raise --scrub-period."

  - name: distrifs-mounts
    rules:
      - alert: DistriFSMountIOErrors
        expr: increase(distrifs_mount_io_errors_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Mount {{ $labels.instance }} has returned I/O errors to programs."
          description: "See the mount's log, and run 'distrifs health'."
      - alert: DistriFSSessionExpired
        expr: increase(distrifs_mount_sessions_expired_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Mount {{ $labels.instance }} has lost its session and its file locks."
          description: "Check the host's network. The mount's log says whether writes were lost."

  - name: distrifs-processes
    rules:
      - alert: DistriFSTargetDown
        expr: up{job=~"distrifs.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          description: "Check that the process runs and has --http."
      - alert: DistriFSAllMastersDown
        expr: count by (job) (up{job=~"distrifs.*"}) unless count by (job) (distrifs_master_leader)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No master of {{ $labels.job }} reports metrics."
          description: "Start the masters, and check that the job lists them."
      - alert: DistriFSNotReady
        expr: distrifs_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.role }} at {{ $labels.instance }} runs but does not serve."
          description: "http://{{ $labels.instance }}/readyz gives the reason."
      - alert: DistriFSCertificateExpiring
        expr: distrifs_certificate_expiry_timestamp_seconds - time() < 7 * 24 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} has not been renewed."
          description: "Its log gives the reason. Check its clock, and that it reaches a master."

# Prometheus alert rules for DistriFS, with one job per cluster. See docs/MONITORING.md.
groups:
  # Only the leader exports the cluster's metrics. These rules drop its labels and repeat the last
  # values during a failover, so that no alert ends or starts anew.
  - name: distrifs-cluster
    rules:
      # A leader is new for a minute. Endless elections must not keep it so.
      - record: job:distrifs:new_leader
        expr: >-
          group by (job) (
            distrifs_master_leader == 1 unless distrifs_master_leader offset 1m == 1
            or changes(distrifs_master_raft_term[1m]) > 0 and changes(distrifs_master_raft_term[15m]) <= 5
          )
      # A failover lasts until it has also heard from the chunkservers and counted the chunks.
      - record: job:distrifs:failover
        expr: >-
          group by (job) (up{job=~"distrifs.*"} or last_over_time(distrifs_master_leader[10m]))
          unless on (job) (
            distrifs_master_leader == 1 unless on (job) job:distrifs:new_leader
            unless ignoring (state) distrifs_cluster_chunkservers{state="awaited"} > 0
            unless (distrifs_cluster_chunks unless distrifs_cluster_chunks_missing)
          )

      # A new leader exports these only once it knows them.
      - record: job:distrifs:chunks_missing
        expr: >-
          max by (job) (distrifs_cluster_chunks_missing)
          or job:distrifs:chunks_missing and on (job) job:distrifs:failover
      - record: job:distrifs:writable
        expr: >-
          max by (job) (distrifs_cluster_writable)
          or job:distrifs:writable and on (job) job:distrifs:failover
      - record: job:distrifs:chunkserver_up
        expr: >-
          max by (job, node) (distrifs_cluster_chunkserver_up)
          or job:distrifs:chunkserver_up and on (job) job:distrifs:failover
      - record: job:distrifs:chunks_under_replicated
        expr: >-
          max by (job) (distrifs_cluster_chunks_under_replicated)
          or job:distrifs:chunks_under_replicated and on (job) job:distrifs:failover
      - record: job:distrifs:chunks_misplaced
        expr: >-
          max by (job) (distrifs_cluster_chunks_misplaced)
          or job:distrifs:chunks_misplaced and on (job) job:distrifs:failover
      - record: job:distrifs:free_bytes
        expr: >-
          max by (job) (distrifs_cluster_free_bytes)
          or job:distrifs:free_bytes and on (job) job:distrifs:failover
      - record: job:distrifs:size_bytes
        expr: >-
          max by (job) (distrifs_cluster_size_bytes)
          or job:distrifs:size_bytes and on (job) job:distrifs:failover
      - record: job:distrifs:free_inodes
        expr: >-
          max by (job) (distrifs_cluster_free_inodes)
          or job:distrifs:free_inodes and on (job) job:distrifs:failover
      - record: job:distrifs:inodes
        expr: >-
          max by (job) (sum without (type) (distrifs_cluster_inodes))
          or job:distrifs:inodes and on (job) job:distrifs:failover
      - record: job:distrifs:volume_quotas_near_limit
        expr: >-
          max by (job) (distrifs_cluster_volume_quotas_near_limit)
          or job:distrifs:volume_quotas_near_limit and on (job) job:distrifs:failover
      - record: job:distrifs:memory_used_ratio
        expr: >-
          max by (job) (distrifs_cluster_memory_used_ratio)
          or job:distrifs:memory_used_ratio and on (job) job:distrifs:failover
      - record: job:distrifs:mirrors_late
        expr: >-
          max by (job) (distrifs_cluster_mirrors_late)
          or job:distrifs:mirrors_late and on (job) job:distrifs:failover
      - record: job:distrifs:mirrors_failing
        expr: >-
          max by (job) (distrifs_cluster_mirrors_failing)
          or job:distrifs:mirrors_failing and on (job) job:distrifs:failover

      # A new leader reports none of these until it has met them itself, so the last value wins.
      - record: job:distrifs:chunkserver_unreachable
        expr: >-
          job:distrifs:chunkserver_unreachable > 0 and on (job) job:distrifs:new_leader
          or max by (job, node) (distrifs_cluster_chunkserver_unreachable)
          or job:distrifs:chunkserver_unreachable and on (job) job:distrifs:failover
      - record: job:distrifs:repair_paused
        expr: >-
          job:distrifs:repair_paused > 0 and on (job) job:distrifs:new_leader
          or max by (job) (distrifs_cluster_repair_paused)
          or job:distrifs:repair_paused and on (job) job:distrifs:failover
      - record: job:distrifs:problem
        expr: >-
          job:distrifs:problem > 0 and on (job) job:distrifs:new_leader
          or max by (job, code) (distrifs_cluster_problem)
          or job:distrifs:problem and on (job) job:distrifs:failover
      - record: job:distrifs:snapshot_schedules_failing
        expr: >-
          job:distrifs:snapshot_schedules_failing > 0 and on (job) job:distrifs:new_leader
          or max by (job) (distrifs_cluster_snapshot_schedules_failing)
          or job:distrifs:snapshot_schedules_failing and on (job) job:distrifs:failover
      - record: job:distrifs:masters_down
        expr: >-
          job:distrifs:masters_down > 0 and on (job) job:distrifs:new_leader
          or max by (job) (
            distrifs_master_raft_voters - distrifs_master_raft_voters_available
            and distrifs_master_leader == 1
          )
          or job:distrifs:masters_down and on (job) job:distrifs:failover

      - alert: DistriFSNoLeader
        expr: max by (job) (distrifs_master_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          runbook: "docs/MASTERS.md#what-happens-when"
          summary: "{{ $labels.job }} has no leading master, so clients wait."
          description: "Start the stopped masters. 'distrifs masters list' says which are missing."
      - alert: DistriFSChunksMissing
        expr: job:distrifs:chunks_missing > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: "docs/OPERATIONS.md#damaged-files"
          summary: "{{ $value }} chunks of {{ $labels.job }} have no readable replica, or too few shards."
          description: "Start the dead chunkservers. 'distrifs fsck' lists the affected files."
      - alert: DistriFSNotWritable
        expr: job:distrifs:writable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: "docs/TROUBLESHOOTING.md#a-chunkserver-is-dead"
          summary: "{{ $labels.job }} has too few chunkservers in service for writes."
          description: "Start or add chunkservers, or end their maintenance."
      - alert: DistriFSChunkserverDown
        expr: job:distrifs:chunkserver_up == 0
        for: 10s
        labels: {severity: warning}
        annotations:
          runbook: "docs/TROUBLESHOOTING.md#a-chunkserver-is-dead"
          summary: "Chunkserver {{ $labels.node }} of {{ $labels.job }} is dead."
          description: "'distrifs hosts' names its host. Start it, or run 'distrifs hosts retire HOST' if it is gone for good."
      - alert: DistriFSChunkserverUnreachable
        expr: job:distrifs:chunkserver_unreachable == 1
        for: 10s
        labels: {severity: warning}
        annotations:
          runbook: "docs/OPERATIONS.md#automatic-recovery"
          summary: "Chunkserver {{ $labels.node }} of {{ $labels.job }} sends heartbeats but cannot exchange data."
          description: "Check its MTU, switch port and firewall. 'distrifs status' has its address."
      - alert: DistriFSUnderReplicated
        expr: job:distrifs:chunks_under_replicated > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: "docs/OPERATIONS.md#automatic-recovery"
          summary: "{{ $value }} chunks of {{ $labels.job }} have too few replicas or shards."
          description: "See 'distrifs status'. If repair makes no progress, add a chunkserver or free space."
      - alert: DistriFSRepairPaused
        expr: job:distrifs:repair_paused > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: "docs/SPACE.md#free-space"
          summary: "Copies of {{ $value }} chunks of {{ $labels.job }} are paused to leave the last space to writers."
          description: "Delete files, or add disks or chunkservers. 'distrifs health' names the chunkservers."
      - alert: DistriFSMisplaced
        expr: job:distrifs:chunks_misplaced > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          runbook: "docs/POLICIES.md#placement"
          summary: "{{ $value }} chunks of {{ $labels.job }} are not placed as their policy asks."
          description: "Start or add hosts or racks, free space on them, or correct a chunkserver's label. 'distrifs fsck' lists the files."
      - alert: DistriFSSpaceLow
        expr: job:distrifs:free_bytes / job:distrifs:size_bytes < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: "docs/SPACE.md#free-space"
          summary: "Only {{ $value | humanizePercentage }} of the space in {{ $labels.job }} is free."
          description: "Delete files or add chunkservers. Repair also needs free space."
      - alert: DistriFSSpaceFull
        expr: job:distrifs:free_bytes / job:distrifs:size_bytes < 0.03
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: "docs/SPACE.md#free-space"
          summary: "{{ $labels.job }} is nearly out of space."
          description: "Delete files or add chunkservers."
      - alert: DistriFSInodesLow
        expr: job:distrifs:free_inodes < 0.1 * job:distrifs:inodes
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: "docs/SPACE.md#free-space"
          summary: "{{ $labels.job }} can take only {{ $value }} more files."
          description: "Delete files or add disks. Each replica takes one inode of its disk."
      - alert: DistriFSMemoryNearLimit
        expr: job:distrifs:memory_used_ratio >= 0.75
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: "docs/LIMITS.md#metadata"
          summary: "The metadata of {{ $labels.job }} takes {{ $value | humanizePercentage }} of what the masters' memory allows."
          description: "'distrifs health' names the heaviest user and volume. Delete files or snapshots, or add memory."
      - alert: DistriFSQuotaNearLimit
        expr: job:distrifs:volume_quotas_near_limit > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          runbook: "docs/VOLUMES.md#quotas"
          summary: "{{ $value }} volume quotas of {{ $labels.job }} are at least 90% used."
          description: "'distrifs health' names them. Delete files there, or raise the limits."
      - alert: DistriFSMasterDown
        expr: job:distrifs:masters_down > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: "docs/MASTERS.md#what-happens-when"
          summary: "{{ $value }} masters of {{ $labels.job }} are unreachable or have a failing disk."
          description: "'distrifs hosts' names their hosts. Start them, or run 'distrifs hosts retire HOST' for one that is gone for good."
      - alert: DistriFSSnapshotScheduleFailing
        expr: job:distrifs:snapshot_schedules_failing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: "docs/SNAPSHOTS.md#schedules"
          summary: "{{ $labels.job }} cannot take some of its scheduled snapshots."
          description: "'distrifs health' names the volume and the reason."
      - alert: DistriFSMirrorLate
        expr: job:distrifs:mirrors_late > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: "docs/MIRRORING.md"
          summary: "{{ $value }} mirrors from or to {{ $labels.job }} lag by more than three intervals."
          description: "'distrifs health' names the volume and its lag. Check that 'distrifs mirror' runs."
      - alert: DistriFSMirrorFailing
        expr: job:distrifs:mirrors_failing > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: "docs/MIRRORING.md"
          summary: "The rounds of {{ $value }} mirrors from or to {{ $labels.job }} fail."
          description: "'distrifs health' names the volume and the reason."

      # Every problem that 'distrifs health' reports has an alert: its own, or one of these.
      - alert: DistriFSHealthCritical
        expr: job:distrifs:problem{code!~"missing_chunks|log_fault"} == 2
        for: 2m
        labels: {severity: critical}
        annotations:
          runbook: "docs/MONITORING.md#health-codes"
          summary: "{{ $labels.job }} has the critical problem {{ $labels.code }}."
          description: "'distrifs health' gives the details and the remedy."
      - alert: DistriFSHealthWarning
        expr: >-
          job:distrifs:problem{
            code!~"under_replicated|repair_paused|misplaced|corrupt_replicas|failed_disks|sick_disks",
            code!~"memory_near_limit|quota_near_limit|backup_failed|backup_overdue|schedule_failed|mirror_failed|mirror_late"
          } == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook: "docs/MONITORING.md#health-codes"
          summary: "{{ $labels.job }} has had the problem {{ $labels.code }} for 30 minutes."
          description: "'distrifs health' gives the details and the remedy."

  - name: distrifs-masters
    rules:
      - alert: DistriFSMastersDiverged
        expr: distrifs_master_raft_diverged_members > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: "docs/MASTERS.md#what-happens-when"
          summary: "The metadata on {{ $labels.instance }} differs from that of another master."
          description: "Take a backup, then replace the master that 'distrifs masters list' marks."
      - alert: DistriFSFrequentElections
        expr: group by (job) (distrifs_master_recent_elections > 5 or distrifs_master_election_timeout_seconds > 0.5)
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: "docs/MASTERS.md#what-happens-when"
          summary: "The masters of {{ $labels.job }} keep losing their leader, for a moment or for good."
          description: "Check the masters' network, disks and processor load."
      - alert: DistriFSMasterDiskFull
        expr: distrifs_master_log_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          runbook: "docs/TROUBLESHOOTING.md#the-masters-disk-is-full"
          summary: "The disk of master {{ $labels.instance }} is full."
          description: "Free space on the filesystem of the master's --dir."
      - alert: DistriFSMasterDiskSlow
        expr: distrifs_master_disk_slow == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: "docs/MASTERS.md#what-happens-when"
          summary: "The disk of master {{ $labels.instance }} takes 100 ms or more for a sync."
          description: "Check the disk and what else uses it. 'distrifs masters list' gives the time."
      - alert: DistriFSCheckpointFailing
        expr: distrifs_master_checkpoint_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: "docs/TROUBLESHOOTING.md#the-masters-disk-is-full"
          summary: "Master {{ $labels.instance }} cannot write checkpoints, so its log keeps growing."
          description: "The master's log output gives the reason."
      - alert: DistriFSBackupFailing
        expr: distrifs_master_backup_failing == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          runbook: "docs/BACKUP.md#taking-backups"
          summary: "Master {{ $labels.instance }} cannot write its scheduled backup."
          description: "Check its --backup-dir. The master's log output gives the reason."
      - alert: DistriFSBackupOverdue
        expr: >-
          distrifs_master_backup_age_seconds > 2 * distrifs_master_backup_interval_seconds + 60
          or (distrifs_master_backup_interval_seconds unless distrifs_master_backup_age_seconds)
        for: 30m
        labels: {severity: warning}
        annotations:
          runbook: "docs/BACKUP.md#taking-backups"
          summary: "Master {{ $labels.instance }} has no recent backup."
          description: "Check that its --backup-dir responds, and that it keeps up with the leader."

  - name: distrifs-chunkservers
    rules:
      - alert: DistriFSDiskUnhealthy
        expr: distrifs_chunkserver_disk_healthy == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          runbook: "docs/OPERATIONS.md#a-disk-fails"
          summary: "Disk {{ $labels.disk }} of chunkserver {{ $labels.instance }} has failed or is slow."
          description: "Replace the disk. 'distrifs status' has its path and the fault."
      - alert: DistriFSCorruptReplicas
        expr: increase(distrifs_chunkserver_corrupt_replicas_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          runbook: "docs/OPERATIONS.md#automatic-recovery"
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
          runbook: "docs/OPERATIONS.md#automatic-recovery"
          summary: "Disk {{ $labels.disk }} of chunkserver {{ $labels.instance }} is not scrubbed in time."
          description: "Reduce its load or raise --scrub-period."

  - name: distrifs-mounts
    rules:
      - alert: DistriFSMountIOErrors
        expr: increase(distrifs_mount_io_errors_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          runbook: "docs/TROUBLESHOOTING.md#client-problems"
          summary: "Mount {{ $labels.instance }} has returned I/O errors to programs."
          description: "See the mount's log, and run 'distrifs health'."
      - alert: DistriFSMountCrashing
        expr: increase(distrifs_mount_crashes_total[1h]) >= 3
        labels: {severity: warning}
        annotations:
          runbook: "docs/MOUNTING.md#after-a-crash"
          summary: "The worker of mount {{ $labels.instance }} keeps crashing."
          description: "The mount's log gives the cause. If the worker is killed, check its memory limit."
      - alert: DistriFSSessionExpired
        expr: increase(distrifs_mount_sessions_expired_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          runbook: "docs/GUARANTEES.md#session-expiry"
          summary: "Mount {{ $labels.instance }} has lost its session and its file locks."
          description: "Check the host's network. The mount's log says whether writes were lost."

  - name: distrifs-processes
    rules:
      - alert: DistriFSTargetDown
        expr: up{job=~"distrifs.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          runbook: "docs/MONITORING.md#http-endpoints"
          summary: "Prometheus cannot scrape {{ $labels.instance }}."
          description: "Check that the process runs and has --http."
      - alert: DistriFSAllMastersDown
        expr: count by (job) (up{job=~"distrifs.*"}) unless count by (job) (distrifs_master_leader)
        for: 2m
        labels: {severity: critical}
        annotations:
          runbook: "docs/MASTERS.md#what-happens-when"
          summary: "No master of {{ $labels.job }} reports metrics."
          description: "Start the masters, and check that the job lists them."
      - alert: DistriFSNotReady
        expr: distrifs_ready == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          runbook: "docs/MONITORING.md#http-endpoints"
          summary: "The {{ $labels.role }} at {{ $labels.instance }} runs but does not serve."
          description: "http://{{ $labels.instance }}/readyz gives the reason."
      - alert: DistriFSCertificateExpiring
        expr: distrifs_certificate_expiry_timestamp_seconds - time() < 7 * 24 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          runbook: "docs/SECURITY.md#certificates-and-revocation"
          summary: "The certificate of {{ $labels.instance }} has not been renewed."
          description: "Its log gives the reason. Check its clock, and that it reaches a master."

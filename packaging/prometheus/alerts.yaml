# Prometheus alert rules for Holdfast. Each cluster is one job, named `holdfast` (scrape.yaml) or
# `holdfast/...` (the Helm chart). Other job names work too, but HoldfastClusterDown then resolves
# one day after the last successful scrape.
# Every node reports every erasure set, so `min by` selects the worst report.
groups:
  - name: holdfast
    rules:
      # In Kubernetes, the targets themselves disappear when their pods are deleted or pending.
      - alert: HoldfastClusterDown
        expr: >-
          (group by (job) (up{job=~"holdfast(/.*)?"} or last_over_time(holdfast_build_info[1d]))
          unless group by (job) (up == 1 or holdfast_build_info))
          or absent(up{job=~"holdfast(/.*)?"} or last_over_time(holdfast_build_info[1d]))
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: No node of the Holdfast cluster {{ $labels.job }} reports metrics
          description: >-
            All nodes are down or still starting, or Prometheus cannot scrape them. Check the nodes'
            logs, and the error on Prometheus's targets page.

      # This rule covers every problem that needs a person. The rules below add thresholds and name
      # the parts, so some faults raise both. Abandoned uploads matter only above their threshold.
      - alert: HoldfastProblem
        expr: >-
          max by (job, code, severity)
          (holdfast_problems{severity!="risk",remedy!="automatic",code!="uploads-abandoned"}) > 0
        for: 10m
        annotations:
          summary: 'The cluster has the problem {{ $labels.code }}'
          description: >-
            `adminctl status problems` shows its cause and its fix, and the troubleshooting page
            explains the code.

      - alert: HoldfastProblemsUnknown
        expr: max by (job) (holdfast_problems_known) == 0
        for: 15m
        annotations:
          summary: No node of the cluster {{ $labels.job }} reports its problems
          description: >-
            HoldfastProblem cannot fire. Run `adminctl status problems`, and check that Prometheus
            scrapes every node, and that all nodes are upgraded.

      - alert: HoldfastWritesStopped
        expr: min by (job, pool, set) (holdfast_set_write_failures_left) < 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Erasure set {{ $labels.set }} has lost write quorum
          description: >-
            Too few of its drives are online. Run `adminctl cluster info` for the next step.

      - alert: HoldfastReadsStopped
        expr: min by (job, pool, set) (holdfast_set_read_failures_left) < 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Erasure set {{ $labels.set }} has lost read quorum
          description: >-
            Bring its drives back online; no data is lost while they still exist. `adminctl drive
            list` shows which drives are offline.

      - alert: HoldfastVersionsAtRisk
        expr: sum by (job) (holdfast_quarantine_versions) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} object versions have too few intact shards'
          description: >-
            Bring back every drive that still has some of their shards. `adminctl quarantine list`
            shows the objects.

      - alert: HoldfastNodeDown
        expr: >-
          up{job=~"holdfast(/.*)?"} == 0
          or (up == 0 and on (job) last_over_time(holdfast_build_info[1d]))
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: 'Node {{ $labels.instance }} is down'
          description: >-
            The cluster keeps working as long as every erasure set has quorum. Check the node's log,
            and run `adminctl status` on another node.

      - alert: HoldfastLastFailure
        expr: >-
          min by (job, pool, set) (holdfast_set_write_failures_left == 0
          and holdfast_set_drives_serving < holdfast_set_drives) == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Erasure set {{ $labels.set }} will lose write quorum if one more drive fails
          description: Replace the failed drives, or bring their nodes back online.

      - alert: HoldfastDriveDown
        expr: holdfast_drive_state{state=~"offline|faulty"} == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Drive {{ $labels.path }} on {{ $labels.instance }} is {{ $labels.state }}'
          description: Run `adminctl drive list` for the cause and the fix.

      - alert: HoldfastDriveSlow
        expr: holdfast_drive_state{state="suspect"} == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: 'Drive {{ $labels.path }} on {{ $labels.instance }} is slower than the other drives'
          description: >-
            Check the kernel log and the disk's SMART data. `adminctl status` says how to replace it.

      - alert: HoldfastBadSectors
        expr: holdfast_drive_bad_sectors > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'Drive {{ $labels.path }} on {{ $labels.instance }} has {{ $value }} bad sectors'
          description: >-
            Run `adminctl status`, which says whether the disk can be swapped or must be copied.

      - alert: HoldfastDriveFull
        expr: holdfast_drive_free_bytes / holdfast_drive_capacity_bytes < 0.1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: 'Drive {{ $labels.path }} on {{ $labels.instance }} has less than 10% free space'
          description: >-
            A full drive accepts only deletes. Free space in its file system, add a pool, or delete
            objects.

      - alert: HoldfastClusterAlmostFull
        expr: max by (job) (1 - holdfast_cluster_usable_free_bytes / holdfast_cluster_usable_bytes) >= 0.85
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'The cluster is {{ $value | humanizePercentage }} full'
          description: >-
            `adminctl status capacity` shows how many bytes of objects still fit, and
            `adminctl pool add` adds capacity.

      - alert: HoldfastMoveBlocked
        expr: max by (job) (holdfast_move_blockers) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: A move between pools is blocked
          description: '`adminctl pool status` names the drives or keys that block it.'

      - alert: HoldfastMoveStalled
        expr: >-
          max by (job) (min_over_time(holdfast_move_in_progress[1h])) == 1
          and max by (job) (changes(holdfast_move_moved_bytes[1h]) + changes(holdfast_move_buckets_left[1h])) == 0
          and max by (job) (max_over_time(holdfast_move_paused[1h])) == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: A move between pools has made no progress for an hour
          description: '`adminctl pool status` shows what it is waiting for.'

      - alert: HoldfastDriveLowOnInodes
        expr: holdfast_drive_free_inodes < 1000
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Drive {{ $labels.path }} on {{ $labels.instance }} has {{ $value }} free inodes'
          description: Without inodes the drive cannot grow. Delete other files in its file system.

      - alert: HoldfastAbandonedUploads
        expr: max by (job) (holdfast_abandoned_upload_bytes / holdfast_cluster_usable_bytes) > 0.05
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Abandoned multipart uploads occupy {{ $value | humanizePercentage }} of the cluster'
          description: Abort them, or set HOLDFAST_STALE_UPLOADS_EXPIRY.

      - alert: HoldfastCertificateExpiresSoon
        expr: holdfast_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Certificate {{ $labels.path }} on {{ $labels.instance }} expires within 14 days'
          description: Replace the file. The node loads it without a restart.

      - alert: HoldfastCertificateExpiresNow
        expr: holdfast_tls_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'Certificate {{ $labels.path }} on {{ $labels.instance }} has less than 2 days left'
          description: Clients and other nodes cannot connect once it has expired. Replace the file.

      - alert: HoldfastEncryptionKeyUnavailable
        expr: holdfast_kms_keys_unavailable > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} cannot unwrap {{ $value }} encryption keys'
          description: Requests that need them fail once the cached keys expire. Run `adminctl kms status`.

      - alert: HoldfastKeyRingNeedsRewrap
        expr: max by (job) (holdfast_kms_rewrap_pending) > 0
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: The key ring still depends on an old root key
          description: Run `adminctl kms rewrap` before you remove that key from the settings.

      - alert: HoldfastServerErrors
        expr: >-
          sum by (job) (rate(holdfast_s3_requests_total{outcome="server_error"}[5m]))
          / sum by (job) (rate(holdfast_s3_requests_total[5m])) > 0.01
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value | humanizePercentage }} of S3 requests fail with a server error'
          description: The nodes log each server error with its cause.

      - alert: HoldfastRequestsRefused
        expr: sum by (job, instance, reason) (rate(holdfast_s3_refused_total[5m])) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Node {{ $labels.instance }} is overloaded and rejects requests ({{ $labels.reason }})'
          description: >-
            Clients retry these requests. If this continues, spread the clients over more nodes, or
            give the node more memory (HOLDFAST_MEMORY).

      - alert: HoldfastPeerLost
        expr: holdfast_peer_up == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Node {{ $labels.instance }} cannot reach {{ $labels.peer }}'
          description: If the other node is running, check the network between the two.

      - alert: HoldfastHealingFails
        expr: holdfast_heal_failing == 1
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'The {{ $labels.worker }} on {{ $labels.instance }} keeps failing'
          description: Run `adminctl heal status` to see the last error.

      - alert: HoldfastRedundancyReduced
        expr: max by (job, pool, set) (holdfast_set_redundancy_reduced) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'Objects in set {{ $labels.set }} lack shards on drives that are online'
          description: >-
            The set tolerates fewer failures than usual. `adminctl status problems` shows the cause.

      - alert: HoldfastRedundancyNotMeasured
        expr: time() - max by (job, pool, set) (holdfast_set_comparison_timestamp_seconds) > 21 * 86400
        for: 2d
        labels: { severity: warning }
        annotations:
          summary: 'The drives of set {{ $labels.set }} have not been compared for three weeks, or ever'
          description: >-
            They are normally compared every week. `adminctl heal status` shows whether healing is
            paused or limited.

      - alert: HoldfastScrubLate
        expr: time() - holdfast_scrub_complete_timestamp_seconds > 21 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'Drive {{ $labels.path }} on {{ $labels.instance }} has had no full scrub for three weeks'
          description: >-
            A scrub normally takes one week. `adminctl scrub status` shows whether it is paused or
            too slow.

      - alert: HoldfastEventTargetFailing
        expr: min by (job, target) (holdfast_events_target_up) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'Notification target {{ $labels.target }} does not accept events'
          description: >-
            Its events are kept and sent again. `adminctl events status` shows the error.

      - alert: HoldfastEventsWaiting
        expr: max by (job, target) (holdfast_events_oldest_seconds) > 600
        labels: { severity: warning }
        annotations:
          summary: 'Events for {{ $labels.target }} have waited for more than ten minutes'
          description: >-
            The backlog takes space until the target accepts it. `adminctl events status` shows its
            size, and `adminctl events drop` discards it.

      - alert: HoldfastReplicationBehind
        expr: max by (job, destination) (holdfast_replication_lag_seconds) > 900
        labels: { severity: warning }
        annotations:
          summary: 'Replication to {{ $labels.destination }} is more than 15 minutes behind'
          description: >-
            Writes since the recovery point may exist only in this cluster.
            `adminctl replicate status` shows the backlog and the failing keys.

      - alert: HoldfastRecoveryPointUnknown
        expr: min by (job, destination) (holdfast_replication_recovery_point_known) == 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: 'Replication to {{ $labels.destination }} has had no recovery point for an hour'
          description: >-
            The destination may lack objects of any age, which is expected during the first copy of
            a large bucket. `adminctl replicate status` shows the reason and the progress.

      - alert: HoldfastWorkerFailing
        expr: max by (job, worker) (holdfast_background_failing_seconds) > 600
        labels: { severity: warning }
        annotations:
          summary: 'Worker {{ $labels.worker }} has been failing for more than ten minutes'
          description: >-
            `adminctl status workers` shows the node, the error, and whether another node has taken
            over.

      # The purger and re-encoding wait for a whole rebuild or backup, and no data is at risk meanwhile.
      - alert: HoldfastWorkHeldUp
        expr: max by (job, worker) (holdfast_background_waiting_seconds{worker!~"purger|re-encoding"}) > 3600
        labels: { severity: warning }
        annotations:
          summary: 'Worker {{ $labels.worker }} has made no progress for more than an hour'
          description: >-
            `adminctl status problems` shows what it waits for, and how to end that.

      - alert: HoldfastWorkerPanicked
        expr: increase(holdfast_background_panics_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: 'Worker {{ $labels.worker }} on {{ $labels.instance }} had an internal error'
          description: >-
            The worker was restarted. Report this bug with the node's log.

      - alert: HoldfastHubTagStale
        expr: max by (job) (holdfast_hub_tag_stale_seconds) > 3600
        labels: { severity: warning }
        annotations:
          summary: 'A tag in the model hub has not followed upstream for more than an hour'
          description: >-
            Clients still get the stored commit. `adminctl hub status` shows the tag and the cause.

      # A cache that is not scraped raises no alert, because GPU nodes come and go.
      - alert: HoldfastCacheCannotReachStore
        expr: max by (job, instance) (holdfast_cache_upstream_up) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'The cache {{ $labels.instance }} reaches no node of its store'
          description: No model loads on its machine. The cache's log has the cause.

      - alert: HoldfastCacheDiskUnhealthy
        expr: holdfast_disk_cache_healthy == 0 and on (job, instance) holdfast_cache_build_info
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'The disk of the cache {{ $labels.instance }} is failing, full or slow'
          description: Models load over the network meanwhile. The cache's log has the cause.

      - alert: HoldfastCacheReportFailing
        expr: holdfast_cache_report_failed == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'The cache {{ $labels.instance }} cannot report to its store'
          description: >-
            `adminctl cache warm` does not reach it. Check its key; the cache's log has the cause.

      - alert: HoldfastCachePinFailed
        expr: holdfast_disk_cache_failed_pins > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: 'A pinned model is incomplete on {{ $labels.instance }}'
          description: Its log and `adminctl cache status` have the cause.

      - alert: HoldfastDescriptorsShort
        expr: holdfast_process_open_fds / holdfast_process_max_fds > 0.9
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: 'Node {{ $labels.instance }} is running out of file descriptors'
          description: >-
            Raise the limit on open files (LimitNOFILE or `ulimit -n`) and restart the node.

      - alert: HoldfastLogLinesDropped
        expr: increase(holdfast_process_log_lines_dropped_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: 'Node {{ $labels.instance }} is dropping log lines'
          description: >-
            The node keeps serving. Check journald or the container's log driver, and the free space
            on the log's disk.

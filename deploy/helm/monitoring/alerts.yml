# Alerts for Prometheus (`rule_files`). The chart installs them with metrics.prometheusRule.enabled. Series without a label
# `namespace` are grouped by `job` alone.
groups:
  - name: roadstead
    rules:
      - alert: RoadsteadDown
        expr: up == 0 and on (job, instance) last_over_time(roadstead_build_info[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: Prometheus cannot read its metrics. Of three metadata members, the next loss stops pushes.

      - alert: RoadsteadErrors
        expr: |
          sum by (namespace, job) (rate(registry_http_requests_total{code=~"5.."}[5m]))
            / sum by (namespace, job) (rate(registry_http_requests_total[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests fail"
          description: "The log has the reasons: lines with `response completed with error` and a status of 500 or more."

      - alert: RoadsteadOverloaded
        expr: sum by (namespace, job) (rate(roadstead_admission_refused_requests_total{reason="overload"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Requests are refused because of overload
          description: The log names the clients. Limit them (limits.clients), or add capacity.

      - alert: RoadsteadStorageSlow
        expr: |
          histogram_quantile(0.9, sum by (namespace, job, le) (rate(registry_storage_action_seconds_bucket{action="Stat"}[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The storage needs {{ $value | humanizeDuration }} to look up a file"
          description: Each pull and push waits for several look-ups. Check the disk, the network or the bucket.

      - alert: RoadsteadStorageOutage
        expr: roadstead_storage_degraded == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is degraded: its bucket fails"
          description: "It serves what it last knew, and refuses pushes. The log has the cause, under `storage outage`."

      - alert: RoadsteadStorageRefusesPushes
        expr: roadstead_storage_refuses_pushes == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The storage of {{ $labels.instance }} refuses an operation that pushes need"
          description: "Pulls work. Status in the web UI, `/readyz` and the log have the cause, such as a full disk or a missing permission."

      - alert: RoadsteadStorageLow
        expr: |
          roadstead_storage_free_bytes < clamp_max(roadstead_storage_size_bytes / 10, 1e10)
          or roadstead_storage_free_inodes < clamp_max(roadstead_storage_inodes / 10, 1e5)
          or roadstead_storage_free_bytes < roadstead_storage_free_bytes offset 1d / 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The storage of {{ $labels.instance }} is running out of space or inodes"
          description: "Little is free, or half as much as a day ago. `roadstead usage` shows what holds the space."

      - alert: RoadsteadQuotaFull
        expr: |
          max by (namespace, job, prefix) (roadstead_quota_used_bytes / roadstead_quota_limit_bytes) >= 0.9
          or sum by (namespace, job, prefix) (increase(roadstead_quota_refusals_total[30m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The quota of {{ $labels.prefix }} is nearly full, or refuses pushes"
          description: "Delete images, or raise the quota. `roadstead usage` lists the largest repositories."

      - alert: RoadsteadRetentionWaits
        expr: max by (namespace, job) (roadstead_retention_waiting_tags) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Retention waits for a confirmation of {{ $value }} removals"
          description: "`roadstead retention preview` lists them, and `roadstead retention run` confirms them."

      - alert: RoadsteadRetentionFails
        expr: increase(roadstead_retention_failures_total[1h]) > 2
        labels: {severity: warning}
        annotations:
          summary: "Runs of retention at {{ $labels.instance }} fail"
          description: "Status in the web UI and the log have the reason."

      - alert: RoadsteadNeedsOperator
        # These kinds have alerts of their own.
        expr: max by (namespace, job, kind) (roadstead_problems{kind!~"storage|quota|configuration|damage|peer|retention confirmation"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The registry has a problem: {{ $labels.kind }}"
          description: "`roadstead status`, the web UI and the log have the reason and the remedy."

      - alert: RoadsteadDoubtfulSettings
        expr: roadstead_doubtful_settings > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has a doubtful setting in {{ $labels.section }}"
          description: "With auth, clients may have too many rights. Other sections remove nothing, so the storage grows. `roadstead check` names the line and the remedy: correct it, and restart."

      - alert: RoadsteadCertificateExpires
        expr: roadstead_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate {{ $labels.certificate }} expires in {{ $value | humanizeDuration }}"
          description: Its renewal has failed, or nothing renews it.

      - alert: RoadsteadRobotTokenExpires
        expr: min by (namespace, job) (roadstead_token_next_expiry_timestamp_seconds{kind="robot"}) - time() < 14 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The access token of a robot expires in {{ $value | humanizeDuration }}"
          description: "`roadstead token list` shows which one. Renew it and update its clients, or revoke it."

      - alert: RoadsteadNotificationsWait
        expr: min_over_time(registry_notifications_pending_total[15m]) > 100
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} notifications wait for {{ $labels.endpoint }}"
          description: The endpoint does not answer, or is too slow. The events stay queued.

      - alert: RoadsteadNotificationsSetAside
        expr: sum by (job, endpoint) (roadstead_notifications_set_aside) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.endpoint }} refuses {{ $value }} notifications, but accepts others"
          description: The log names each event and the endpoint's answer. They are retried until they are 7 days old.

      - alert: RoadsteadNotificationsOrphaned
        expr: max by (job) (roadstead_notifications_orphaned) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} notifications wait for an endpoint that was renamed or removed"
          description: Configure the former name to deliver them. After 7 days they are dropped.

      - alert: RoadsteadNotificationsDropped
        expr: increase(roadstead_notifications_dropped_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "Notifications for {{ $labels.endpoint }} were dropped"
          description: Their queue was full, the disk failed, or the endpoint has refused them for 7 days. See the log.

      - alert: RoadsteadRedisDown
        # Without Redis, the first is 0 and the second does not exist.
        expr: roadstead_cache_redis_up == 0 and on (job, instance) registry_storage_cache_redis_seconds_count
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not use Redis, since it failed"
          description: The registry works without it, with more requests to the storage.

      - alert: RoadsteadDiskCacheDown
        expr: roadstead_disk_cache_up == 0 and roadstead_disk_cache_limit_bytes > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk cache of {{ $labels.instance }} has failed"
          description: Blobs come from the bucket. The log has the cause.

      - alert: RoadsteadPinnedImagesDoNotFit
        expr: roadstead_disk_cache_pinned_excess_bytes > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Pinned images do not fit into the disk cache of {{ $labels.instance }}"
          description: Some cannot be pulled during an outage. Raise storage.cache.disk.maxsize, or pin fewer repositories.

      - alert: RoadsteadContentDamaged
        expr: max by (namespace, job) (roadstead_verify_damaged_blobs + roadstead_verify_broken_references) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} files in the storage are damaged or missing, so images cannot be pulled"
          description: "`roadstead verify` names the affected tags and the remedy. Run it again afterwards."

      - alert: RoadsteadVerificationFails
        expr: increase(roadstead_verify_failures_total[3h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not check all of the storage for damage"
          description: Its log has the reason, as has `roadstead verify`.

      - alert: RoadsteadCollectionFails
        expr: increase(roadstead_collection_failures_total[1h]) > 5
        labels: {severity: warning}
        annotations:
          summary: "Steps of the garbage collection at {{ $labels.instance }} fail"
          description: Nothing is removed meanwhile. The log lines that begin with `garbage collection` have the reason.

  - name: roadstead-replication
    rules:
      - alert: RoadsteadReplicationLag
        expr: |
          min by (namespace, job, peer) (roadstead_replication_lag_seconds - roadstead_replication_expected_lag_seconds) > 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Replication from {{ $labels.peer }} is {{ $value | humanizeDuration }} late"
          description: Later pushes may be missing here if that site fails. `roadstead replication status` has the reason.

      - alert: RoadsteadReplicationFails
        expr: max by (namespace, job, peer) (roadstead_replication_peer_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Images or access tokens are not copied from {{ $labels.peer }}
          description: The peer fails or refuses the login, or no node replicates. `roadstead replication status` has the reason.

      - alert: RoadsteadReplicationImagesFail
        expr: max by (namespace, job, peer) (roadstead_replication_failing_images) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} images cannot be copied from {{ $labels.peer }}"
          description: They are retried. `roadstead replication status` names them, with their errors.

      - alert: RoadsteadReplicationWaits
        expr: |
          max by (namespace, job, peer) (roadstead_replication_waiting_conflicts + roadstead_replication_held_deletions) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} changes from {{ $labels.peer }} wait for an operator"
          description: Immutable tags differ, or the peer has unusually many deletions or seems restored from a backup. `roadstead replication status` has the commands.

      - alert: RoadsteadReplicationConflict
        expr: max by (namespace, job, peer) (roadstead_replication_recent_conflicts) > 0
        labels: {severity: info}
        annotations:
          summary: "{{ $value }} tags were changed here and at {{ $labels.peer }} at the same time"
          description: One change has won. `roadstead replication status` lists the other images, which can be restored for a time.

  - name: roadstead-cluster
    rules:
      - alert: RoadsteadNoLeader
        expr: max by (namespace, job) (roadstead_raft_role{role="leader"}) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: The metadata service has no leader, so pushes are refused
          description: "Pulls continue. `roadstead cluster status` names the missing members: start them again."

      - alert: RoadsteadMemberWithoutLeader
        expr: roadstead_raft_leader == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The metadata member {{ $labels.instance }} knows no leader
          description: The leader cannot call it, or it waits to be added. Of three members, the next loss stops pushes.

      - alert: RoadsteadMemberBehind
        expr: roadstead_raft_member_behind_entries > 1000
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The metadata member {{ $labels.member }} lacks {{ $value }} log entries
          description: Its disk, processor or network cannot keep up with the leader.

      - alert: RoadsteadMemberDiskSlow
        expr: |
          histogram_quantile(0.99, sum by (namespace, job, instance, le) (rate(roadstead_raft_sync_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of the metadata member {{ $labels.instance }} needs {{ $value | humanizeDuration }} for a sync"
          description: An election starts after 0.9 s without an answer. Use a disk with faster syncs.

      - alert: RoadsteadElections
        expr: max by (namespace, job) (increase(roadstead_raft_term[1h])) > 3
        labels: {severity: warning}
        annotations:
          summary: The metadata service has elected a leader {{ $value | humanize }} times in an hour
          description: A bad network or disk interrupts it. Each election delays pushes.

      - alert: RoadsteadNodeWithoutLease
        expr: roadstead_lease_held == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has no lease, so it refuses pushes"
          description: It cannot reach the metadata service. Pulls continue.

      - alert: RoadsteadClockWrong
        expr: abs(roadstead_clock_offset_seconds) >= 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} differs from the cluster's time by {{ $value | humanizeDuration }}
          description: Logins work while most clocks are right. Set all clocks by NTP.

      - alert: RoadsteadPushesRefused
        expr: sum by (namespace, job) (rate(roadstead_metadata_proposal_seconds_count{outcome="unavailable"}[5m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Pushes were refused, since the metadata service did not answer
          description: "`roadstead cluster status` shows its members."

      - alert: RoadsteadNodeUnhealthy
        expr: max by (namespace, job, node) (roadstead_gateway_node_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: No gateway sends requests to the node {{ $labels.node }}
          description: Its health check fails. The gateways' logs have the reason.

      - alert: RoadsteadNodeNotReady
        expr: |
          max by (namespace, job, node) (roadstead_gateway_node_ready) == 0
          and max by (namespace, job, node) (roadstead_gateway_node_up) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The gateways avoid the node {{ $labels.node }}
          description: It is drained or degraded, its /readyz answers 503, or it fails requests that other nodes serve. The gateways' logs have the reason.

      - alert: RoadsteadGatewayRefuses
        expr: sum by (namespace, job) (rate(roadstead_gateway_shed_total[5m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The gateways refuse requests
          description: No node is healthy, or there are more requests than gateway.limits.requests.

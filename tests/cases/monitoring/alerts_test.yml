# `promtool test rules`: each alert in deploy/helm/monitoring/alerts.yml fires for its cause, and no other one does.
rule_files: [../../../deploy/helm/monitoring/alerts.yml]
evaluation_interval: 15s

tests:
  - name: a healthy cluster, with a member restarted and a node added
    interval: 15s
    input_series:
      - {series: 'up{job="r", instance="node"}', values: '1x480'}
      - {series: 'up{job="r", instance="member"}', values: '1x100 0x4 1x376'}
      - {series: 'roadstead_build_info{job="r", instance="member"}', values: '1x100 _x4 1x376'}
      - {series: 'registry_http_requests_total{job="r", code="200"}', values: '0+100x480'}
      - {series: 'registry_http_requests_total{job="r", code="404"}', values: '0+100x480'}
      - {series: 'registry_http_requests_total{job="r", code="503"}', values: '0+1x480'}
      - {series: 'registry_storage_action_seconds_bucket{job="r", action="Stat", le="0.1"}', values: '0+100x480'}
      - {series: 'registry_storage_action_seconds_bucket{job="r", action="Stat", le="+Inf"}', values: '0+101x480'}
      - {series: 'roadstead_storage_degraded{job="r", instance="node"}', values: '0x10 1x2 0x468'}
      - {series: 'roadstead_storage_refuses_pushes{job="r", instance="node"}', values: '0x480'}
      - {series: 'roadstead_doubtful_settings{job="r", section="gc"}', values: '0x480'}
      - {series: 'roadstead_certificate_expiry_timestamp_seconds{job="r"}', values: '2592000x480'}
      - {series: 'roadstead_token_next_expiry_timestamp_seconds{job="r", kind="robot"}', values: '2592000x480'}
      - {series: 'roadstead_token_next_expiry_timestamp_seconds{job="r", kind="personal"}', values: '864000x480'}
      - {series: 'registry_notifications_pending_total{job="r", endpoint="ci"}', values: '0x10 500x10 0x460'}
      - {series: 'roadstead_notifications_set_aside{job="r", endpoint="ci"}', values: '0x10 1x2 0x468'}
      - {series: 'roadstead_notifications_orphaned{job="r"}', values: '0x10 9x20 0x450'}
      - {series: 'roadstead_notifications_dropped_total{job="r", endpoint="ci"}', values: '3x480'}
      - {series: 'roadstead_disk_cache_up{job="r"}', values: '0x480'}
      - {series: 'roadstead_disk_cache_limit_bytes{job="r"}', values: '0x480'}
      - {series: 'roadstead_cache_redis_up{job="r", instance="with Redis"}', values: '1x480'}
      - {series: 'registry_storage_cache_redis_seconds_count{job="r", instance="with Redis"}', values: '1x480'}
      - {series: 'roadstead_cache_redis_up{job="r", instance="without Redis"}', values: '0x480'}
      - {series: 'roadstead_collection_failures_total{job="r"}', values: '0x100 2x380'}
      - {series: 'roadstead_raft_role{job="r", instance="member", role="leader"}', values: '1x100 0x380'}
      - {series: 'roadstead_raft_role{job="r", instance="other", role="leader"}', values: '0x101 1x379'}
      - {series: 'roadstead_raft_term{job="r", instance="member"}', values: '4x100 5x380'}
      - {series: 'roadstead_raft_leader{job="r", instance="member"}', values: '1x100 0x1 2x379'}
      - {series: 'roadstead_raft_member_behind_entries{job="r", member="3"}', values: '0x100 5000x2 0x378'}
      - {series: 'roadstead_raft_sync_seconds_bucket{job="r", instance="member", le="0.005"}', values: '0+100x480'}
      - {series: 'roadstead_raft_sync_seconds_bucket{job="r", instance="member", le="+Inf"}', values: '0+100x480'}
      - {series: 'roadstead_lease_held{job="r", instance="node"}', values: '1x480'}
      - {series: 'roadstead_metadata_proposal_seconds_count{job="r", outcome="appended"}', values: '0+10x480'}
      - {series: 'roadstead_metadata_proposal_seconds_count{job="r", outcome="unavailable"}', values: '0x480'}
      - {series: 'roadstead_gateway_node_up{job="r", instance="gateway", node="a"}', values: '1x480'}
      - {series: 'roadstead_gateway_node_up{job="r", instance="other", node="a"}', values: '0x480'}
      - {series: 'roadstead_gateway_shed_total{job="r"}', values: '3x480'}
      - {series: 'roadstead_admission_refused_requests_total{job="r", reason="limit"}', values: '0+9x480'}
      - {series: 'roadstead_admission_refused_requests_total{job="r", reason="overload"}', values: '0x100 5x380'}
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[2h]))
        eval_time: 2h

  - name: a registry that failed, whose storage is slow and whose certificate expires
    interval: 15s
    input_series:
      - {series: 'up{job="r", instance="a"}', values: '1x20 0x300'}
      - {series: 'up{job="another program", instance="a"}', values: '0x320'}
      - {series: 'roadstead_build_info{job="r", instance="a"}', values: '1x20'}
      - {series: 'registry_http_requests_total{job="r", instance="b", code="200"}', values: '0+90x320'}
      - {series: 'registry_http_requests_total{job="r", instance="b", code="500"}', values: '0+10x320'}
      - {series: 'registry_storage_action_seconds_bucket{job="r", action="Stat", le="1"}', values: '0+10x320'}
      - {series: 'registry_storage_action_seconds_bucket{job="r", action="Stat", le="10"}', values: '0+100x320'}
      - {series: 'registry_storage_action_seconds_bucket{job="r", action="Stat", le="+Inf"}', values: '0+100x320'}
      - {series: 'roadstead_admission_refused_requests_total{job="r", reason="overload"}', values: '0+1x320'}
      - {series: 'roadstead_storage_degraded{job="r", instance="b"}', values: '1x320'}
      - {series: 'roadstead_storage_refuses_pushes{job="r", instance="b"}', values: '1x320'}
      - {series: 'roadstead_doubtful_settings{job="r", section="retention"}', values: '1x320'}
      - {series: 'roadstead_certificate_expiry_timestamp_seconds{job="r", certificate="/tls.crt"}', values: '864000x320'}
      - {series: 'roadstead_token_next_expiry_timestamp_seconds{job="r", kind="robot"}', values: '864000x320'}
      - {series: 'registry_notifications_pending_total{job="r", endpoint="ci"}', values: '0+10x320'}
      - {series: 'roadstead_notifications_set_aside{job="r", endpoint="ci"}', values: '1x320'}
      - {series: 'roadstead_notifications_orphaned{job="r"}', values: '9x320'}
      - {series: 'roadstead_notifications_dropped_total{job="r", endpoint="ci"}', values: '0x280 5x40'}
      - {series: 'roadstead_disk_cache_up{job="r"}', values: '0x320'}
      - {series: 'roadstead_disk_cache_limit_bytes{job="r"}', values: '9x320'}
      - {series: 'roadstead_disk_cache_pinned_excess_bytes{job="r"}', values: '9x320'}
      - {series: 'roadstead_cache_redis_up{job="r"}', values: '0x320'}
      - {series: 'registry_storage_cache_redis_seconds_count{job="r", operation="Stat"}', values: '1x320'}
      - {series: 'roadstead_collection_failures_total{job="r"}', values: '0+1x320'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 75m
        exp_samples:
          - {labels: '{alertname="RoadsteadDown"}', value: 1}
          - {labels: '{alertname="RoadsteadErrors"}', value: 1}
          - {labels: '{alertname="RoadsteadOverloaded"}', value: 1}
          - {labels: '{alertname="RoadsteadStorageSlow"}', value: 1}
          - {labels: '{alertname="RoadsteadStorageOutage"}', value: 1}
          - {labels: '{alertname="RoadsteadStorageRefusesPushes"}', value: 1}
          - {labels: '{alertname="RoadsteadDoubtfulSettings"}', value: 1}
          - {labels: '{alertname="RoadsteadCertificateExpires"}', value: 1}
          - {labels: '{alertname="RoadsteadRobotTokenExpires"}', value: 1}
          - {labels: '{alertname="RoadsteadNotificationsWait"}', value: 1}
          - {labels: '{alertname="RoadsteadNotificationsSetAside"}', value: 1}
          - {labels: '{alertname="RoadsteadNotificationsOrphaned"}', value: 1}
          - {labels: '{alertname="RoadsteadNotificationsDropped"}', value: 1}
          - {labels: '{alertname="RoadsteadRedisDown"}', value: 1}
          - {labels: '{alertname="RoadsteadDiskCacheDown"}', value: 1}
          - {labels: '{alertname="RoadsteadPinnedImagesDoNotFit"}', value: 1}
          - {labels: '{alertname="RoadsteadCollectionFails"}', value: 1}
    alert_rule_test:
      - eval_time: 75m
        alertname: RoadsteadErrors
        exp_alerts:
          - exp_labels: {severity: critical, job: r}
            exp_annotations:
              summary: 10% of the requests fail
              description: "The log has the reasons: lines with `response completed with error` and a status of 500 or more."

  - name: damage in the storage
    interval: 1m
    input_series:
      - {series: 'roadstead_verify_damaged_blobs{job="flipped", instance="a"}', values: '0x5 1x5'}
      - {series: 'roadstead_verify_broken_references{job="flipped", instance="a"}', values: '0x11'}
      - {series: 'roadstead_verify_damaged_blobs{job="missing", instance="a"}', values: '0x11'}
      - {series: 'roadstead_verify_broken_references{job="missing", instance="a"}', values: '0x5 2x5'}
      - {series: 'roadstead_verify_damaged_blobs{job="healed", instance="a"}', values: '1x5 0x5'}
      - {series: 'roadstead_verify_broken_references{job="healed", instance="a"}', values: '0x11'}
      - {series: 'roadstead_verify_failures_total{job="healed", instance="a"}', values: '1x11'}
      - {series: 'roadstead_verify_failures_total{job="unreadable", instance="a"}', values: '0x5 1x5'}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RoadsteadContentDamaged", job="flipped"}', value: 1}
          - {labels: '{alertname="RoadsteadContentDamaged", job="missing"}', value: 1}
          - {labels: '{alertname="RoadsteadVerificationFails", job="unreadable"}', value: 1}

  - name: replication from peers that work, are silent, or need an operator
    interval: 1m
    input_series:
      - {series: 'roadstead_replication_lag_seconds{job="r", instance="a", peer="listed"}', values: '0+60x30'}
      - {series: 'roadstead_replication_expected_lag_seconds{job="r", instance="a", peer="listed"}', values: '3600x30'}
      - {series: 'roadstead_replication_lag_seconds{job="r", instance="a", peer="restarted"}', values: '5x10 65 125 5x18'}
      - {series: 'roadstead_replication_expected_lag_seconds{job="r", instance="a", peer="restarted"}', values: '0x30'}
      - {series: 'roadstead_replication_peer_up{job="r", instance="a", peer="restarted"}', values: '1x17 0x2 1x9'}
      - {series: 'roadstead_replication_failing_images{job="r", instance="a", peer="restarted"}', values: '0x17 4x2 0x9'}
      - {series: 'roadstead_replication_lag_seconds{job="r", instance="a", peer="silent"}', values: '0+60x30'}
      - {series: 'roadstead_replication_expected_lag_seconds{job="r", instance="a", peer="silent"}', values: '0x30'}
      - {series: 'roadstead_replication_lag_seconds{job="r", instance="b", peer="silent"}', values: '0+60x30'}
      - {series: 'roadstead_replication_expected_lag_seconds{job="r", instance="b", peer="silent"}', values: '0x30'}
      - {series: 'roadstead_replication_peer_up{job="r", instance="a", peer="silent"}', values: '0x30'}
      - {series: 'roadstead_replication_failing_images{job="r", instance="a", peer="damaged"}', values: '1x30'}
      - {series: 'roadstead_replication_waiting_conflicts{job="r", instance="a", peer="emptied"}', values: '0x30'}
      - {series: 'roadstead_replication_held_deletions{job="r", instance="a", peer="emptied"}', values: '900x30'}
      - {series: 'roadstead_replication_waiting_conflicts{job="r", instance="a", peer="immutable"}', values: '1x30'}
      - {series: 'roadstead_replication_held_deletions{job="r", instance="a", peer="immutable"}', values: '0x30'}
      - {series: 'roadstead_replication_recent_conflicts{job="r", instance="a", peer="writable"}', values: '0x10 1x19'}
    promql_expr_test:
      - expr: count by (alertname, peer) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RoadsteadReplicationLag", peer="silent"}', value: 1}
          - {labels: '{alertname="RoadsteadReplicationFails", peer="silent"}', value: 1}
          - {labels: '{alertname="RoadsteadReplicationImagesFail", peer="damaged"}', value: 1}
          - {labels: '{alertname="RoadsteadReplicationWaits", peer="emptied"}', value: 1}
          - {labels: '{alertname="RoadsteadReplicationWaits", peer="immutable"}', value: 1}
          - {labels: '{alertname="RoadsteadReplicationConflict", peer="writable"}', value: 1}

  - name: a cluster without a quorum
    interval: 15s
    input_series:
      - {series: 'roadstead_raft_role{namespace="n", job="r", instance="m1", role="leader"}', values: '0x40'}
      - {series: 'roadstead_raft_role{namespace="other", job="r", instance="m1", role="leader"}', values: '1x40'}
      - {series: 'roadstead_raft_leader{namespace="n", job="r", instance="m1"}', values: '0x40'}
      - {series: 'roadstead_lease_held{namespace="n", job="r", instance="node"}', values: '0x40'}
      - {series: 'roadstead_metadata_proposal_seconds_count{namespace="n", job="r", outcome="unavailable"}', values: '0+1x40'}
      - {series: 'roadstead_gateway_node_up{namespace="n", job="r", instance="g1", node="a"}', values: '0x40'}
      - {series: 'roadstead_gateway_node_up{namespace="n", job="r", instance="g2", node="a"}', values: '0x40'}
      - {series: 'roadstead_gateway_node_ready{namespace="n", job="r", instance="g1", node="a"}', values: '0x40'}
      - {series: 'roadstead_gateway_node_up{namespace="n", job="r", instance="g1", node="b"}', values: '1x40'}
      - {series: 'roadstead_gateway_node_ready{namespace="n", job="r", instance="g1", node="b"}', values: '0x40'}
      - {series: 'roadstead_gateway_shed_total{namespace="n", job="r"}', values: '0+1x40'}
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RoadsteadNoLeader", namespace="n"}', value: 1}
          - {labels: '{alertname="RoadsteadMemberWithoutLeader", namespace="n"}', value: 1}
          - {labels: '{alertname="RoadsteadNodeWithoutLease", namespace="n"}', value: 1}
          - {labels: '{alertname="RoadsteadPushesRefused", namespace="n"}', value: 1}
          - {labels: '{alertname="RoadsteadNodeNotReady", namespace="n"}', value: 1}
          - {labels: '{alertname="RoadsteadNodeUnhealthy", namespace="n"}', value: 1}
          - {labels: '{alertname="RoadsteadGatewayRefuses", namespace="n"}', value: 1}

  - name: a node with a wrong clock
    interval: 15s
    input_series:
      - {series: 'roadstead_clock_offset_seconds{job="r", instance="behind"}', values: '-400x40'}
      - {series: 'roadstead_clock_offset_seconds{job="r", instance="right"}', values: '3x40'}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="RoadsteadClockWrong", instance="behind"}', value: 1}

  - name: a member with a bad disk
    interval: 15s
    input_series:
      - {series: 'roadstead_raft_member_behind_entries{job="r", member="3"}', values: '0+500x240'}
      - {series: 'roadstead_raft_sync_seconds_bucket{job="r", instance="m3", le="0.1"}', values: '0+90x240'}
      - {series: 'roadstead_raft_sync_seconds_bucket{job="r", instance="m3", le="0.5"}', values: '0+100x240'}
      - {series: 'roadstead_raft_sync_seconds_bucket{job="r", instance="m3", le="+Inf"}', values: '0+100x240'}
      - {series: 'roadstead_raft_term{job="r", instance="m3"}', values: '1x60 3x60 5x60 7x60'}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="RoadsteadMemberBehind"}', value: 1}
          - {labels: '{alertname="RoadsteadMemberDiskSlow"}', value: 1}
          - {labels: '{alertname="RoadsteadElections"}', value: 1}

  - name: little space, and safeguards that wait
    interval: 1m
    input_series:
      - {series: 'roadstead_storage_free_bytes{job="bytes"}', values: '9x30'}
      - {series: 'roadstead_storage_size_bytes{job="bytes"}', values: '100x30'}
      - {series: 'roadstead_storage_free_inodes{job="inodes"}', values: '9x30'}
      - {series: 'roadstead_storage_inodes{job="inodes"}', values: '100x30'}
      - {series: 'roadstead_storage_free_bytes{job="well"}', values: '50x30'}
      - {series: 'roadstead_storage_size_bytes{job="well"}', values: '100x30'}
      - {series: 'roadstead_storage_free_inodes{job="well"}', values: '0x30'}
      - {series: 'roadstead_storage_inodes{job="well"}', values: '0x30'}
      - {series: 'roadstead_problems{job="well"}', values: '0x30'}
      - {series: 'roadstead_quota_used_bytes{job="r"}', values: '95x30'}
      - {series: 'roadstead_quota_limit_bytes{job="r"}', values: '100x30'}
      - {series: 'roadstead_quota_refusals_total{job="refused"}', values: '0 1x30'}
      - {series: 'roadstead_retention_waiting_tags{job="r"}', values: '101x30'}
      - {series: 'roadstead_retention_failures_total{job="r"}', values: '0+1x30'}
      - {series: 'roadstead_problems{job="r"}', values: '1x30'}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="RoadsteadStorageLow", job="bytes"}', value: 1}
          - {labels: '{alertname="RoadsteadStorageLow", job="inodes"}', value: 1}
          - {labels: '{alertname="RoadsteadQuotaFull", job="r"}', value: 1}
          - {labels: '{alertname="RoadsteadQuotaFull", job="refused"}', value: 1}
          - {labels: '{alertname="RoadsteadRetentionWaits", job="r"}', value: 1}
          - {labels: '{alertname="RoadsteadRetentionFails", job="r"}', value: 1}
          - {labels: '{alertname="RoadsteadNeedsOperator", job="r"}', value: 1}

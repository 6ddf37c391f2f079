# Prometheus alerting rules for Cairn. docs/operations/runbooks.md has an entry for each.
# Every selector starts with the job matcher of the gateways, the operator or the COSI driver, which the Helm chart replaces with its own.
groups:
  - name: cairn
    rules:
      - alert: CairnDown
        expr: up{job="cairn"} == 0 or cairn_ready{job="cairn"} == 0 or absent(up{job="cairn"})
        for: 1m
        labels: {severity: page}
        annotations: {summary: "The gateway is down or cannot accept writes."}
      - alert: CairnWaitingForVault
        expr: cairn_vault_waiting{job="cairn"} == 1
        for: 1m
        labels: {severity: page}
        annotations: {summary: "A gateway cannot start until Vault unwraps its master key. Do not restart the others."}
      - alert: CairnVaultRejectsMasterKey
        expr: cairn_vault_unwrap_failing{job="cairn", cause="rejected"} == 1
        labels: {severity: page}
        annotations: {summary: "Vault can no longer unwrap the master key. Running gateways hold the last copy: do not stop them."}
      - alert: CairnVaultUnavailable
        expr: cairn_vault_unwrap_failing{job="cairn", cause="unavailable"} == 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Vault is unreachable, sealed or denies access. A gateway that stops cannot start again."}
      - alert: CairnDataWithoutCopy
        # Only the state covers the catalog and the key shares of an embedded store. In this rule and the next, the last term
        # keeps an active alert until the figures are complete.
        expr: |
          cairn_chunks_without_copy{job="cairn"} > 0
            or max without (state) (cairn_data_state{job="cairn", state="unreadable"}) == 1
            or (max without (state) (cairn_data_state{job="cairn"})
              and on (namespace, job, instance) ALERTS{alertname="CairnDataWithoutCopy"}
              unless on (namespace, job, instance) cairn_data_bytes{job="cairn"})
        labels: {severity: page}
        annotations: {summary: "Some data has no valid copy. Bring offline zones back and delete nothing."}
      - alert: CairnWrongObjects
        expr: max by (namespace, job) (cairn_wrong_versions{job="cairn"}) > 0
        labels: {severity: page}
        annotations: {summary: "An audit has found objects with other bytes than were stored."}
      - alert: CairnDataAtRisk
        expr: |
          max by (namespace, job) (cairn_data_bytes{job="cairn", condition="at_risk"}) > 0
            or max by (namespace, job) (cairn_data_state{job="cairn", state="at_risk"}) == 1
            or (max by (namespace, job) (cairn_data_state{job="cairn"})
              and on (namespace, job) ALERTS{alertname="CairnDataAtRisk"}
              unless on (namespace, job) cairn_data_bytes{job="cairn"})
        for: 15m
        labels: {severity: page}
        annotations: {summary: "Some data would be unreadable after the loss of one more zone."}
      - alert: CairnVolumesUnhealthy
        expr: max by (namespace, job, zone, state) (cairn_zone_unhealthy_volumes{job="cairn"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Zone {{ $labels.zone }} has {{ $labels.state }} SeaweedFS volumes."}
      - alert: CairnDataStateUnknown
        expr: |
          cairn_data_state{job="cairn", state="unknown"} == 1
            unless on (namespace, job, instance) delta(cairn_zone_unchecked_segments{job="cairn"}[15m]) < 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "The gateway does not know whether all data is readable."}
      - alert: CairnZoneNotVoting
        expr: sum by (namespace, job, instance, zone) (cairn_zone_state{job="cairn", state=~"voting|serving"}) == 0
        for: 5m
        labels: {severity: page}
        annotations: {summary: "Zone {{ $labels.zone }} does not vote or serve; the store depends on the other two."}
      - alert: CairnZoneLostItsMemory
        expr: changes(cairn_zone_incarnation{job="cairn"}[1h]) > 0
        labels: {severity: warning}
        annotations: {summary: "Zone {{ $labels.zone }} lost its data and is being rebuilt."}
      - alert: CairnRepairStuck
        expr: |
          max by (namespace, job) (cairn_repair_incomplete_blobs{job="cairn"}) > 0
            and sum by (namespace, job) (increase(cairn_repair_copies_total{job="cairn", result="made"}[1h])) == 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "Blobs have been under-replicated for an hour and repair makes no progress."}
      - alert: CairnDamageFound
        expr: increase(cairn_damage_found_total{job="cairn"}[1d]) > 0
        labels: {severity: warning}
        annotations: {summary: "Corrupt copies were found and are being repaired. Check the disk."}
      - alert: CairnSpaceShort
        expr: |
          cairn_zone_free_bytes{job="cairn"}
            / (cairn_zone_free_bytes{job="cairn"} + cairn_zone_stored_bytes{job="cairn"}) < 0.1
            or cairn_zone_free_bytes{job="cairn"} < 10e9
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Zone {{ $labels.zone }} has less than 10 % or 10 GB of free space."}
      - alert: CairnZoneTakesNoWrites
        expr: cairn_zone_takes_writes{job="cairn"} == 0
        for: 10m
        labels: {severity: page}
        annotations: {summary: "Zone {{ $labels.zone }} is full, slow or offline; new objects get two copies."}
      - alert: CairnZoneFlapping
        expr: |
          changes(cairn_zone_takes_writes{job="cairn"}[30m]) >= 6
            or changes(cairn_zone_takes_reads{job="cairn"}[30m]) >= 6
        for: 5m
        labels: {severity: warning}
        annotations: {summary: "Zone {{ $labels.zone }} was skipped as slow or failing three times in 30 minutes."}
      - alert: CairnDiskSlowerThanPeers
        expr: count_over_time((max by (namespace, job, zone, disk) (cairn_zone_slow_disk{job="cairn"}))[1h:1m]) >= 10
        labels: {severity: warning}
        annotations: {summary: "{{ $labels.disk }} in zone {{ $labels.zone }} was slow for 10 of the last 60 minutes."}
      - alert: CairnZoneReadOnly
        expr: cairn_zone_read_only{job="cairn"} == 1
        for: 1m
        labels: {severity: page}
        annotations: {summary: "The disk of zone {{ $labels.zone }} is read-only; do not restart the gateway yet."}
      - alert: CairnUnsupportedVolumeServer
        expr: max by (namespace, job, zone) (cairn_zone_unsupported_servers{job="cairn"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Zone {{ $labels.zone }} has a SeaweedFS volume server whose writes may not be durable."}
      - alert: CairnZoneWithoutTls
        expr: max by (namespace, job, zone) (cairn_zone_awaits_tls{job="cairn"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "The SeaweedFS servers of zone {{ $labels.zone }} have no TLS until they are restarted."}
      - alert: CairnStandbyDown
        # In this rule and the next two, the average covers a member that keeps crashing, and the scrapes without a count. The
        # minimum ignores a gateway that is cut off from a member.
        expr: min by (namespace, job, database) (avg_over_time(cairn_catalog_quorum_missing_members{job="cairn", kind="postgresql"}[5m])) > 0.5
        for: 10m
        labels: {severity: page}
        annotations: {summary: "A PostgreSQL standby of catalog database {{ $labels.database }} is down or behind. Writes stop if another server fails."}
      - alert: CairnEtcdMemberDown
        expr: min by (namespace, job, database) (avg_over_time(cairn_catalog_quorum_missing_members{job="cairn", kind="etcd"}[5m])) > 0.5
        for: 10m
        labels: {severity: page}
        annotations: {summary: "An etcd member of catalog database {{ $labels.database }} is down. Writes stop if etcd loses its majority."}
      - alert: CairnGateWatcherDown
        expr: min by (namespace, job, database) (avg_over_time(cairn_catalog_quorum_missing_members{job="cairn", kind="watchers"}[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A promotion gate watcher of catalog database {{ $labels.database }} is down, so a failover may not finish."}
      - alert: CairnRedundancyUnknown
        expr: max by (namespace, job, database, kind) (cairn_catalog_quorum_known{job="cairn"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "No gateway can count the members ({{ $labels.kind }}) of catalog database {{ $labels.database }}."}
      - alert: CairnPromotionBlocked
        expr: max by (namespace, job, database) (cairn_catalog_gate_blocked{job="cairn"}) == 1
        for: 2m
        labels: {severity: page}
        annotations: {summary: "The promotion gate approves no PostgreSQL server as the primary, so gateways that need it serve no writes. `cairn status` says why."}
      - alert: CairnPromotionGateOff
        expr: max by (namespace, job, database) (cairn_catalog_gate_protects{job="cairn"}) == 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "The promotion gate does not protect catalog database {{ $labels.database }}. `cairn status` says why."}
      - alert: CairnPrimaryHeld
        expr: max by (namespace, job) (cairn_catalog_primary_held{job="cairn"}) == 1
        labels: {severity: page}
        annotations: {summary: "Requests fail: the PostgreSQL primary lacks acknowledged changes that another server has."}
      - alert: CairnServerAhead
        expr: max by (namespace, job) (cairn_catalog_servers_ahead{job="cairn"}) > 0
        for: 5m
        labels: {severity: page}
        annotations: {summary: "A diverged PostgreSQL server could win the next election, which would lose writes."}
      - alert: CairnCatalogNeedsReview
        expr: max by (namespace, job) (cairn_catalog_needs_review{job="cairn"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The catalog may be a copy or may have lost writes, and garbage collection is paused."}
      - alert: CairnCatalogDatabaseUnavailable
        expr: min by (namespace, job, database) (cairn_catalog_database_available{job="cairn"}) == 0
        for: 5m
        labels: {severity: page}
        annotations: {summary: "An additional catalog database is unavailable, so requests for its buckets fail."}
      - alert: CairnUnreconciledNames
        expr: max by (namespace, job) (cairn_catalog_unreconciled_databases{job="cairn"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "CreateBucket fails, because the bucket names are not reconciled since a restore."}
      - alert: CairnUnreachableBuckets
        expr: max by (namespace, job) (cairn_unreachable_buckets{job="cairn"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The restore of a catalog database has left buckets that no client can reach."}
      - alert: CairnCatalogBackup
        expr: time() - max by (namespace, job) (cairn_catalog_restorable_timestamp_seconds{job="cairn"}) > 15 * 60
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The catalog has no backup, or its latest restorable point is over 15 minutes old."}
      - alert: CairnCatalogBackupRisk
        expr: max by (namespace, job) (cairn_catalog_backup_risks{job="cairn"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "The catalog's backup could prolong a failover, or fail to restore."}
      - alert: CairnCatalogWalFilling
        expr: min by (namespace, job) (cairn_catalog_wal_remaining_seconds{job="cairn"}) < 24 * 3600
        for: 5m
        labels: {severity: page}
        annotations: {summary: "Unarchived WAL will fill the catalog's volume in {{ $value | humanizeDuration }}, which stops the store."}
      - alert: CairnStandbyReadsDisabled
        expr: cairn_catalog_standby_reads_disabled{job="cairn"} == 1
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "If the PostgreSQL primary is lost, reads will wait for a full failover."}
      - alert: CairnStandbyStuck
        # The series is absent after a comparison that failed.
        expr: max by (namespace, job) (max_over_time(cairn_catalog_stuck_standbys{job="cairn", state="waiting"}[2m])) > 0
        for: 20m
        labels: {severity: warning}
        annotations: {summary: "A PostgreSQL standby cannot follow the primary, and has not been repaired."}
      - alert: CairnStandbyKept
        expr: max by (namespace, job) (max_over_time(cairn_catalog_stuck_standbys{job="cairn", state="kept"}[2m])) > 0
        for: 3m
        labels: {severity: critical}
        annotations: {summary: "A PostgreSQL standby cannot follow the primary, and may have writes that the primary lacks."}
      - alert: CairnEarlyFailoverAtRisk
        # The second part applies when no replica is up, if one reported early failover in the past week.
        expr: |
          sum by (namespace, job) (cairn_operator_early_failover_ready{job="cairn-operator"}) < 2
          or (
            0 * sum by (namespace, job) (last_over_time(cairn_operator_early_failover_ready{job="cairn-operator"}[7d]))
            unless on (namespace, job) up{job="cairn-operator"} == 1
          )
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Fewer than two operator replicas can start an early failover."}
      - alert: CairnCloudNativePgAtRisk
        expr: max by (namespace, job, risk) (cairn_operator_cloudnativepg_risk{job="cairn-operator"}) == 1
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "CloudNativePG may not fail over, or may lose writes when it does: {{ $labels.risk }}."}
      - alert: CairnCosiFailing
        expr: |
          up{job="cairn-cosi"} == 0
          or sum without (method, code) (increase(cairn_cosi_calls_total{job="cairn-cosi", code="Unavailable"}[5m])) > 0
          or increase(cairn_cosi_cleanup_failures_total{job="cairn-cosi"}[5m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The COSI driver cannot provision buckets or revoke keys."}
      - alert: CairnLifecycleLag
        expr: max by (namespace, job) (cairn_lifecycle_lag_seconds{job="cairn"}) > 86400
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "A bucket's lifecycle rules have not been fully applied for a day."}
      - alert: CairnUndoShortened
        expr: max by (namespace, job) (cairn_undo_shortened_buckets{job="cairn"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "A bucket cannot be rewound for its whole undo period."}
      - alert: CairnScrubTooSlow
        expr: max by (namespace, job) (cairn_scrub_estimated_period_seconds{job="cairn"} > cairn_scrub_period_seconds{job="cairn"})
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "The scrub cannot read all data within its period."}
      - alert: CairnDrainStuck
        expr: |
          max by (namespace, job, zone) (cairn_zone_draining_volumes{job="cairn"}) > 0
            and on (namespace, job) sum by (namespace, job) (increase(cairn_drain_moved_bytes_total{job="cairn"}[1h])) == 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "The drain of a volume server makes no progress."}
      - alert: CairnShardsShareDisks
        expr: max by (namespace, job) (cairn_unaccepted_shared_disk_bytes{job="cairn"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "Erasure-coded data would not survive the loss of a zone and one more disk."}
      - alert: CairnSharedPlacement
        expr: max by (namespace, job) (cairn_placement_findings{job="cairn", kind=~"shared_.*"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "Two zones or two PostgreSQL servers share a datacentre or a host."}
      - alert: CairnConversionFailing
        expr: |
          sum by (namespace, job) (increase(cairn_conversion_failures_total{job="cairn"}[1h])) > 0
            and sum by (namespace, job) (increase(cairn_conversion_bytes_total{job="cairn"}[1h])) == 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Objects are not converted to the layout of their storage class."}
      - alert: CairnChangeBacklog
        expr: max by (namespace, job) (cairn_changes_backlog_percent{job="cairn"}) >= 25 or max by (namespace, job) (cairn_events_lag_seconds{job="cairn"}) > 900
        labels: {severity: warning}
        annotations: {summary: "A remote does not accept changes, or accepts them too slowly."}
      - alert: CairnEventsDropped
        expr: sum by (namespace, job) (increase(cairn_events_dropped_total{job="cairn"}[1h])) > 0
        labels: {severity: critical}
        annotations: {summary: "Event notifications were dropped at a remote's backlog limit."}
      - alert: CairnEventsRejected
        expr: max by (namespace, job) (cairn_events_set_aside{job="cairn"}) > 0
        labels: {severity: warning}
        annotations: {summary: "A webhook has rejected events, which wait for an administrator."}
      - alert: CairnReplicationLag
        expr: max by (namespace, job) (cairn_replication_lag_seconds{job="cairn"}) > 900
        labels: {severity: warning}
        annotations: {summary: "A bucket's replica lacks changes that are more than 15 minutes old."}
      - alert: CairnReplicationFailed
        expr: max by (namespace, job) (cairn_replication_failed_changes{job="cairn"}) > 0 or sum by (namespace, job) (increase(cairn_replication_failures_total{job="cairn"}[1h])) > 0
        labels: {severity: warning}
        annotations: {summary: "Object versions could not be replicated."}
      - alert: CairnReplicaDiffers
        expr: max by (namespace, job) (cairn_replication_differences{job="cairn"}) > 0
        labels: {severity: warning}
        annotations: {summary: "The last verification of a replica has found differences."}
      - alert: CairnReplicaNotVerified
        expr: max by (namespace, job) (cairn_replication_verify_overdue_seconds{job="cairn"}) > 6 * 3600
        labels: {severity: warning}
        annotations: {summary: "A scheduled verification of a replica has not finished for six hours."}
      - alert: CairnImportFailing
        expr: max by (namespace, job) (cairn_import_failing_buckets{job="cairn"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "An import cannot continue, or fails for some keys."}
      - alert: CairnUsageNotSaved
        expr: cairn_metering_unsaved_seconds{job="cairn"} > 300
        labels: {severity: warning}
        annotations: {summary: "The gateway cannot save its request counts, and would lose them in a restart."}
      - alert: CairnManifestFailing
        expr: cairn_manifest_failed_buckets{job="cairn"} > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A gateway cannot create the buckets or keys of its manifests."}
      - alert: CairnLogLinesDropped
        expr: |
          increase(cairn_log_lines_dropped_total{job="cairn"}[15m]) > 0
          or increase(cairn_log_lines_dropped_total{job="cairn-operator"}[15m]) > 0
          or increase(cairn_log_lines_dropped_total{job="cairn-cosi"}[15m]) > 0
        labels: {severity: warning}
        annotations: {summary: "A process has dropped lines of its log."}
      - alert: CairnLogStalled
        expr: |
          cairn_log_stalled_seconds{job="cairn"} > 60
          or cairn_log_stalled_seconds{job="cairn-operator"} > 60
          or cairn_log_stalled_seconds{job="cairn-cosi"} > 60
        labels: {severity: warning}
        annotations: {summary: "A process cannot write its log, and would lose the waiting lines in a restart."}
      - alert: CairnBucketLogLag
        expr: cairn_bucket_log_lag_seconds{job="cairn"} > 300
        labels: {severity: warning}
        annotations: {summary: "The gateway cannot write server access logs, and would lose their lines in a restart."}
      - alert: CairnBucketLogLinesLost
        expr: sum by (namespace, job, cause) (increase(cairn_bucket_log_lines_lost_total{job="cairn"}[1h])) > 0
        labels: {severity: warning}
        annotations: {summary: "Lines of a bucket's server access log were lost."}
      - alert: CairnHistoryEntriesLost
        expr: sum by (namespace, job) (increase(cairn_history_entries_lost_total{job="cairn"}[1h])) > 0
        labels: {severity: warning}
        annotations: {summary: "Deletions are missing from the bucket history."}
      - alert: CairnTenantQuota
        expr: |
          max by (namespace, job, tenant) (cairn_tenant_size_bytes{job="cairn"})
            > 0.9 * max by (namespace, job, tenant) (cairn_tenant_quota_bytes{job="cairn"})
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The tenant {{ $labels.tenant }} has used more than 90 % of its quota."}
      - alert: CairnTenantDeletion
        expr: max by (namespace, job, tenant) (cairn_tenant_deletion_timestamp_seconds{job="cairn"}) - time() < 3 * 86400
        labels: {severity: warning}
        annotations: {summary: "The tenant {{ $labels.tenant }} will be deleted within three days, or its deletion is overdue."}
      - alert: CairnPersonKeysExpiring
        expr: max by (namespace, job) (cairn_person_keys_expiring{job="cairn"}) > 0
        labels: {severity: warning}
        annotations: {summary: "Access keys expire within 14 days, unless their owners sign in to the console."}
      - alert: CairnSignOnFailing
        expr: |
          increase(cairn_console_sign_ons_total{job="cairn", result="failed"}[1h]) > 0
            unless ignoring (result) increase(cairn_console_sign_ons_total{job="cairn", result="succeeded"}[1h]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Single sign-on has failed on a gateway, and has not succeeded there for an hour."}
      - alert: CairnIamRequestsFailing
        expr: |
          sum by (namespace, job) (increase(cairn_s3_requests_total{job="cairn", operation="Iam", status=~"4xx|5xx"}[15m])) > 5
            unless sum by (namespace, job) (increase(cairn_s3_requests_total{job="cairn", operation="Iam", status="2xx"}[15m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations: {summary: "Requests to the IAM API have kept failing for half an hour, and none has succeeded."}
      - alert: CairnJobPaused
        expr: max by (namespace, job, name) (cairn_job_paused{job="cairn"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations: {summary: "A background job has been paused for an hour."}
      - alert: CairnJobStalled
        expr: max by (namespace, job, name) (cairn_job_stalled_seconds{job="cairn"}) > 1800
        labels: {severity: warning}
        annotations: {summary: "A background job has work and has made no progress for 30 minutes."}
      - alert: CairnJobPanicked
        # The second clause finds a panic before the first scrape.
        expr: >-
          increase(cairn_job_panics_total{job="cairn"}[6h]) > 0
          or cairn_job_panics_total{job="cairn"} > 0 unless cairn_job_panics_total{job="cairn"} offset 6h
        labels: {severity: warning}
        annotations: {summary: "A background job panicked and was restarted."}
      - alert: CairnCatalogTimeLag
        expr: max by (namespace, job) (abs(cairn_catalog_time_lag_seconds{job="cairn"})) > 3600
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "Catalog time and the clock differ by over an hour: a clock is wrong, or the store was stopped."}
      - alert: CairnBackupFailing
        expr: >-
          cairn_backup_failed{job="cairn"} == 1
          or time() - (cairn_backup_last_success_timestamp_seconds{job="cairn"} > 0) > 2 * 86400
        labels: {severity: warning}
        annotations: {summary: "The latest backup failed or lacks its master key, or the last complete one is over two days old."}
      - alert: CairnProxyProtocolRejected
        expr: rate(cairn_s3_proxy_protocol_rejected_total{job="cairn"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The PROXY protocol port keeps closing connections, which may be those of a load balancer."}
      - alert: CairnCertificate
        # The last part gives more time for a certificate that lasts long, which a person usually renews.
        expr: >-
          cairn_tls_stale{job="cairn"} == 1
          or cairn_tls_not_after_seconds{job="cairn"} - time() < 7 * 86400
          or cairn_tls_not_after_seconds{job="cairn"} - time()
          < (cairn_tls_not_after_seconds{job="cairn"} - cairn_tls_not_before_seconds{job="cairn"}) / 10
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The {{ $labels.listener }} certificate expires soon or cannot be reloaded."}
      - alert: CairnSlowsDown
        expr: rate(cairn_s3_requests_slowed_down_total{job="cairn"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "The gateway is overloaded and responds with SlowDown."}
      - alert: CairnWritesSlow
        expr: |
          histogram_quantile(0.9,
            sum by (namespace, job, stage, le) (rate(cairn_catalog_commit_duration_seconds_bucket{job="cairn"}[2m]))) > 1
        for: 3m
        labels: {severity: warning}
        annotations: {summary: "A tenth of the writes are {{ $labels.stage }} in the catalog for over 1 s."}
      - alert: CairnServerErrors
        expr: |
          sum by (namespace, job) (rate(cairn_s3_requests_total{job="cairn", status="5xx", operation!~"NotImplemented|RateLimited"}[5m]))
            - sum by (namespace, job) (rate(cairn_s3_requests_slowed_down_total{job="cairn"}[5m]))
            > 0.01 * sum by (namespace, job) (rate(cairn_s3_requests_total{job="cairn"}[5m]))
        for: 10m
        labels: {severity: page}
        annotations: {summary: "More than 1 % of requests fail."}
      - alert: CairnDiskSlow
        expr: |
          histogram_quantile(0.99,
            sum by (namespace, job, zone, le) (rate(cairn_zone_catalog_sync_seconds_bucket{job="cairn"}[5m]))) > 0.5
        for: 15m
        labels: {severity: warning}
        annotations: {summary: "The catalog log in {{ $labels.zone }} takes over 0.5 s to sync."}
      - alert: CairnMemoryShort
        expr: process_resident_memory_bytes{job="cairn"} / cairn_memory_budget_bytes{job="cairn"} > 0.9
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "A gateway uses over 90 % of its memory budget."}
      - alert: CairnFilesShort
        expr: process_open_fds{job="cairn"} / process_max_fds{job="cairn"} > 0.8
        for: 10m
        labels: {severity: warning}
        annotations: {summary: "Raise the open file limit (ulimit -n, or LimitNOFILE=)."}
  # Cozystack bills from these names. Two gateways can report a bucket while the sampling moves between them.
  - name: cairn-bucket-sizes
    rules:
      - record: SeaweedFS_s3_bucket_size_bytes
        expr: sum by (namespace, bucket) (max by (namespace, tenant, bucket) (cairn_bucket_size_bytes{job="cairn"}))
      - record: SeaweedFS_s3_bucket_physical_size_bytes
        expr: sum by (namespace, bucket) (max by (namespace, tenant, bucket) (cairn_bucket_physical_size_bytes{job="cairn"}))

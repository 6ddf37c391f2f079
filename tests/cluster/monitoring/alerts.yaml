# Tests of charts/cairn/files/alerts.yaml for `promtool test rules`. The suite `monitoring` also runs them on the chart's rules.
rule_files: [rules.yaml]
evaluation_interval: 5m
tests:
  - name: no alert fires for two healthy hours, and each fires after its fault
    interval: 1m
    input_series:
      - series: 'up{job="cairn"}'
        values: 1+0x240
      - series: 'cairn_ready{job="cairn"}'
        values: 1+0x119 0+0x120
      - series: 'cairn_vault_unwrap_failing{job="cairn", cause="rejected"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_vault_unwrap_failing{job="cairn", cause="unavailable"}'
        values: 0+0x59 1+0x9 0+0x49 1+0x120
      - series: 'cairn_vault_waiting{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_chunks_without_copy{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_data_bytes{job="cairn", condition="at_risk"}'
        values: 0+0x59 9+0x9 0+0x49 9+0x120
      - series: 'cairn_data_state{job="cairn", state="unknown"}'
        values: 0+0x59 1+0x29 0+0x29 1+0x120
      - series: 'cairn_zone_unhealthy_volumes{job="cairn", zone="a", state="missing"}'
        values: 0+0x59 2+0x9 0+0x49 2+0x120
      - series: 'cairn_zone_state{job="cairn", zone="a", state="serving"}'
        values: 1+0x119 0+0x120
      - series: 'cairn_zone_state{job="cairn", zone="a", state="voting"}'
        values: 0+0x240
      - series: 'cairn_zone_incarnation{job="cairn", zone="a"}'
        values: 1+0x219 2+0x20
      - series: 'cairn_repair_incomplete_blobs{job="cairn"}'
        values: 5+0x240
      - series: 'cairn_repair_copies_total{job="cairn", result="made"}'
        values: 0+1x99 100+0x140
      - series: 'cairn_damage_found_total{job="cairn"}'
        values: 3+0x119 4+0x120
      - series: 'cairn_zone_free_bytes{job="cairn", zone="a"}'
        values: 500e9+0x119 50e9+0x120
      - series: 'cairn_zone_stored_bytes{job="cairn", zone="a"}'
        values: 900e9+0x240
      - series: 'cairn_zone_read_only{job="cairn", zone="a"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_zone_takes_writes{job="cairn", zone="a"}'
        values: 1+0x119 0+0x120
      - series: 'cairn_zone_takes_writes{job="cairn", zone="flapping"}'
        values: 1+0x59 0 1+0x154 0 1 1 0 1 1 0 1+0x17
      - series: 'cairn_zone_slow_disk{job="cairn", zone="a", disk="lasting", operation="write"}'
        values: _x60 1+0x4 stale _x54 1+0x120
      - series: 'cairn_zone_slow_disk{job="cairn", zone="a", disk="flapping", operation="read"}'
        values: _x200 1+0x3 stale _x5 1+0x3 stale _x5 1+0x3 stale
      - series: 'cairn_zone_awaits_tls{job="cairn", zone="a"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_zone_unsupported_servers{job="cairn", zone="a"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_catalog_quorum_missing_members{job="cairn", database="0", kind="postgresql"}'
        values: 0+0x59 1+0x5 0+0x53 1+0x120
      - series: 'cairn_catalog_quorum_missing_members{job="cairn", database="0", kind="etcd"}'
        values: 0+0x59 1+0x5 0+0x53 1+0x120
      - series: 'cairn_catalog_quorum_missing_members{job="cairn", database="0", kind="watchers"}'
        values: 0+0x59 1+0x5 0+0x53 1+0x120
      - series: 'cairn_catalog_quorum_known{job="cairn", database="1", kind="etcd"}'
        values: 1+0x59 0+0x9 1+0x49 0+0x120
      - series: 'cairn_catalog_gate_blocked{job="cairn", database="0"}'
        values: 0+0x59 1 0+0x58 1+0x120
      - series: 'cairn_catalog_gate_protects{job="cairn", database="0"}'
        values: 0+0x29 1+0x89 0+0x120
      - series: 'cairn_catalog_primary_held{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_catalog_servers_ahead{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_catalog_needs_review{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_catalog_database_available{job="cairn", database="1"}'
        values: 1+0x59 0+0x2 1+0x56 0+0x120
      - series: 'cairn_catalog_unreconciled_databases{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_unreachable_buckets{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_catalog_restorable_timestamp_seconds{job="cairn"}'
        values: 0+60x119 7140+0x120
      - series: 'cairn_catalog_backup_risks{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_catalog_wal_remaining_seconds{job="cairn"}'
        values: 93600-60x240
      - series: 'cairn_catalog_standby_reads_disabled{job="cairn"}'
        values: 0+0x59 1+0x9 0+0x49 1+0x120
      - series: 'cairn_changes_backlog_percent{job="cairn"}'
        values: 10+0x119 25+0x120
      - series: 'cairn_events_dropped_total{job="cairn"}'
        values: 0+0x119 1+1x120
      - series: 'cairn_replication_lag_seconds{job="cairn"}'
        values: 60+0x119 901+60x120
      - series: 'cairn_replication_failures_total{job="cairn"}'
        values: 0+0x119 1+1x120
      - series: 'cairn_events_set_aside{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_replication_differences{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_replication_verify_overdue_seconds{job="cairn"}'
        values: 3600+0x119 21601+60x120
      - series: 'cairn_import_failing_buckets{job="cairn"}'
        values: 0+0x59 1+0x9 0+0x49 1+0x120
      - series: 'cairn_scrub_period_seconds{job="cairn"}'
        values: 2592000+0x240
      - series: 'cairn_scrub_estimated_period_seconds{job="cairn"}'
        values: 2000000+0x119 3000000+0x120
      - series: 'cairn_zone_draining_volumes{job="cairn", zone="a"}'
        values: 64+0x240
      - series: 'cairn_unaccepted_shared_disk_bytes{job="cairn"}'
        values: 0+0x119 5000000+0x120
      - series: 'cairn_placement_findings{job="cairn", kind="shared_datacentre"}'
        values: 0+0x59 1+0x9 0+0x49 1+0x120
      - series: 'cairn_placement_findings{job="cairn", kind="unknown"}'
        values: 1+0x240
      - series: 'cairn_conversion_failures_total{job="cairn"}'
        values: 0+0x119 1+1x120
      - series: 'cairn_conversion_bytes_total{job="cairn"}'
        values: 0+0x240
      - series: 'cairn_drain_moved_bytes_total{job="cairn"}'
        values: 0+1000x99 99000+0x140
      - series: 'cairn_undo_shortened_buckets{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_lifecycle_lag_seconds{job="cairn"}'
        values: 600+0x119 90000+0x120
      - series: 'cairn_metering_unsaved_seconds{job="cairn"}'
        values: 4+0x119 0+60x120
      - series: 'cairn_log_lines_dropped_total{job="cairn", log="audit"}'
        values: 7+0x119 7+1x120
      - series: 'cairn_manifest_failed_buckets{job="cairn"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_log_stalled_seconds{job="cairn"}'
        values: 5+0x119 0+60x120
      - series: 'cairn_bucket_log_lag_seconds{job="cairn"}'
        values: 240+0x119 0+60x120
      - series: 'cairn_bucket_log_lines_lost_total{job="cairn", cause="refused"}'
        values: 7+0x119 7+1x120
      - series: 'cairn_history_entries_lost_total{job="cairn"}'
        values: 0+0x119 0+1x120
      - series: 'cairn_tenant_size_bytes{job="cairn", tenant="acme"}'
        values: 80+0x119 95+0x120
      - series: 'cairn_tenant_quota_bytes{job="cairn", tenant="acme"}'
        values: 100+0x240
      - series: 'cairn_tenant_deletion_timestamp_seconds{job="cairn", tenant="acme"}'
        values: 270000+0x240
      - series: 'cairn_s3_requests_total{job="cairn", operation="RateLimited", status="5xx"}'
        values: 0+6000x119 714000+0x120
      - series: 'cairn_person_keys_expiring{job="cairn"}'
        values: 0+0x119 2+0x120
      - series: 'cairn_console_sign_ons_total{job="cairn", result="succeeded"}'
        values: 0+1x119 119+0x120
      - series: 'cairn_console_sign_ons_total{job="cairn", result="failed"}'
        values: 0+1x240
      - series: 'cairn_job_paused{job="cairn", name="scrub"}'
        values: 0+0x29 1+0x29 0+0x59 1+0x120
      - series: 'cairn_job_stalled_seconds{job="cairn", name="repair"}'
        values: 20+0x119 0+60x120
      - series: 'cairn_job_panics_total{job="cairn", name="repair"}'
        values: 0+0x119 1+0x120
      - series: 'cairn_s3_proxy_protocol_rejected_total{job="cairn"}'
        values: 0+0x29 1+0x89 1+1x120
      - series: 'cairn_tls_not_after_seconds{job="cairn", listener="s3"}'
        values: 612000+0x240
      - series: 'cairn_s3_requests_slowed_down_total{job="cairn"}'
        values: 0+0x119 0+1x120
      - series: 'cairn_s3_requests_total{job="cairn", operation="GetObject", status="2xx"}'
        values: 0+1000x240
      - series: 'cairn_s3_requests_total{job="cairn", operation="GetObject", status="5xx"}'
        values: 0+1x119 120+50x120
      - series: 'cairn_s3_requests_total{job="cairn", operation="NotImplemented", status="5xx"}'
        values: 0+100x240
      - series: 'cairn_zone_catalog_sync_seconds_bucket{job="cairn", zone="a", le="0.1"}'
        values: 0+10x119 1190+0x120
      - series: 'cairn_zone_catalog_sync_seconds_bucket{job="cairn", zone="a", le="1"}'
        values: 0+10x240
      - series: 'cairn_zone_catalog_sync_seconds_bucket{job="cairn", zone="a", le="+Inf"}'
        values: 0+10x240
      - series: 'cairn_catalog_commit_duration_seconds_bucket{job="cairn", stage="queued", le="1"}'
        values: 0+95x119 11305+50x120
      - series: 'cairn_catalog_commit_duration_seconds_bucket{job="cairn", stage="queued", le="2.5"}'
        values: 0+100x240
      - series: 'cairn_catalog_commit_duration_seconds_bucket{job="cairn", stage="queued", le="+Inf"}'
        values: 0+100x240
      - series: 'cairn_wrong_versions{job="cairn"}'
        values: 0+0x119 3+0x120
      - series: 'cairn_catalog_time_lag_seconds{job="cairn"}'
        values: 90+0x119 -7200+0x120
      - series: 'process_resident_memory_bytes{job="cairn"}'
        values: 800+0x119 950+0x120
      - series: 'cairn_memory_budget_bytes{job="cairn"}'
        values: 1000+0x240
      - series: 'process_open_fds{job="cairn"}'
        values: 100+0x119 900+0x120
      - series: 'process_max_fds{job="cairn"}'
        values: 1000+0x240
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[2h])', eval_time: 115m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{job="cairn", alertstate="firing"})
        eval_time: 4h
        exp_samples:
          - {labels: '{alertname="CairnDown"}', value: 1}
          - {labels: '{alertname="CairnWaitingForVault"}', value: 1}
          - {labels: '{alertname="CairnVaultRejectsMasterKey"}', value: 1}
          - {labels: '{alertname="CairnVaultUnavailable"}', value: 1}
          - {labels: '{alertname="CairnDataWithoutCopy"}', value: 1}
          - {labels: '{alertname="CairnWrongObjects"}', value: 1}
          - {labels: '{alertname="CairnZoneNotVoting"}', value: 1}
          - {labels: '{alertname="CairnZoneLostItsMemory"}', value: 1}
          - {labels: '{alertname="CairnDataAtRisk"}', value: 1}
          - {labels: '{alertname="CairnVolumesUnhealthy"}', value: 1}
          - {labels: '{alertname="CairnDataStateUnknown"}', value: 1}
          - {labels: '{alertname="CairnRepairStuck"}', value: 1}
          - {labels: '{alertname="CairnDamageFound"}', value: 1}
          - {labels: '{alertname="CairnSpaceShort"}', value: 1}
          - {labels: '{alertname="CairnZoneTakesNoWrites"}', value: 1}
          - {labels: '{alertname="CairnZoneFlapping"}', value: 1}
          - {labels: '{alertname="CairnDiskSlowerThanPeers"}', value: 2}
          - {labels: '{alertname="CairnZoneReadOnly"}', value: 1}
          - {labels: '{alertname="CairnUnsupportedVolumeServer"}', value: 1}
          - {labels: '{alertname="CairnZoneWithoutTls"}', value: 1}
          - {labels: '{alertname="CairnStandbyDown"}', value: 1}
          - {labels: '{alertname="CairnEtcdMemberDown"}', value: 1}
          - {labels: '{alertname="CairnGateWatcherDown"}', value: 1}
          - {labels: '{alertname="CairnRedundancyUnknown"}', value: 1}
          - {labels: '{alertname="CairnPromotionBlocked"}', value: 1}
          - {labels: '{alertname="CairnPromotionGateOff"}', value: 1}
          - {labels: '{alertname="CairnPrimaryHeld"}', value: 1}
          - {labels: '{alertname="CairnServerAhead"}', value: 1}
          - {labels: '{alertname="CairnCatalogNeedsReview"}', value: 1}
          - {labels: '{alertname="CairnCatalogDatabaseUnavailable"}', value: 1}
          - {labels: '{alertname="CairnUnreconciledNames"}', value: 1}
          - {labels: '{alertname="CairnUnreachableBuckets"}', value: 1}
          - {labels: '{alertname="CairnCatalogBackup"}', value: 1}
          - {labels: '{alertname="CairnCatalogBackupRisk"}', value: 1}
          - {labels: '{alertname="CairnCatalogWalFilling"}', value: 1}
          - {labels: '{alertname="CairnStandbyReadsDisabled"}', value: 1}
          - {labels: '{alertname="CairnLifecycleLag"}', value: 1}
          - {labels: '{alertname="CairnUndoShortened"}', value: 1}
          - {labels: '{alertname="CairnScrubTooSlow"}', value: 1}
          - {labels: '{alertname="CairnDrainStuck"}', value: 1}
          - {labels: '{alertname="CairnShardsShareDisks"}', value: 1}
          - {labels: '{alertname="CairnSharedPlacement"}', value: 1}
          - {labels: '{alertname="CairnConversionFailing"}', value: 1}
          - {labels: '{alertname="CairnChangeBacklog"}', value: 1}
          - {labels: '{alertname="CairnEventsDropped"}', value: 1}
          - {labels: '{alertname="CairnReplicationLag"}', value: 1}
          - {labels: '{alertname="CairnReplicationFailed"}', value: 1}
          - {labels: '{alertname="CairnEventsRejected"}', value: 1}
          - {labels: '{alertname="CairnReplicaDiffers"}', value: 1}
          - {labels: '{alertname="CairnReplicaNotVerified"}', value: 1}
          - {labels: '{alertname="CairnImportFailing"}', value: 1}
          - {labels: '{alertname="CairnUsageNotSaved"}', value: 1}
          - {labels: '{alertname="CairnLogLinesDropped"}', value: 1}
          - {labels: '{alertname="CairnManifestFailing"}', value: 1}
          - {labels: '{alertname="CairnLogStalled"}', value: 1}
          - {labels: '{alertname="CairnBucketLogLag"}', value: 1}
          - {labels: '{alertname="CairnBucketLogLinesLost"}', value: 1}
          - {labels: '{alertname="CairnHistoryEntriesLost"}', value: 1}
          - {labels: '{alertname="CairnTenantQuota"}', value: 1}
          - {labels: '{alertname="CairnTenantDeletion"}', value: 1}
          - {labels: '{alertname="CairnPersonKeysExpiring"}', value: 1}
          - {labels: '{alertname="CairnSignOnFailing"}', value: 1}
          - {labels: '{alertname="CairnJobPaused"}', value: 1}
          - {labels: '{alertname="CairnJobStalled"}', value: 1}
          - {labels: '{alertname="CairnJobPanicked"}', value: 1}
          - {labels: '{alertname="CairnCatalogTimeLag"}', value: 1}
          - {labels: '{alertname="CairnProxyProtocolRejected"}', value: 1}
          - {labels: '{alertname="CairnCertificate"}', value: 1}
          - {labels: '{alertname="CairnSlowsDown"}', value: 1}
          - {labels: '{alertname="CairnWritesSlow"}', value: 1}
          - {labels: '{alertname="CairnServerErrors"}', value: 1}
          - {labels: '{alertname="CairnDiskSlow"}', value: 1}
          - {labels: '{alertname="CairnMemoryShort"}', value: 1}
          - {labels: '{alertname="CairnFilesShort"}', value: 1}
  - name: the verdict raises its alert although no chunk is affected
    interval: 1m
    input_series:
      - {series: 'cairn_chunks_without_copy{job="cairn"}', values: 0+0x60}
      - {series: 'cairn_data_bytes{job="cairn", condition="at_risk"}', values: 0+0x60}
      - {series: 'cairn_data_state{job="cairn", state="at_risk"}', values: 1+0x39 0+0x20}
      - {series: 'cairn_data_state{job="cairn", state="unreadable"}', values: 0+0x39 1+0x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname=~"CairnData.*", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="CairnDataAtRisk"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertname=~"CairnData.*", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{alertname="CairnDataWithoutCopy"}', value: 1}]
  - name: partial figures raise an alert, and only complete ones clear it
    interval: 1m
    input_series:
      - {series: 'cairn_data_state{job="cairn", state="unknown"}', values: 1+0x9 0+0x19 1+0x29 0+0x20}
      - {series: 'cairn_data_state{job="cairn", state="at_risk"}', values: 0+0x9 1+0x9 0+0x60}
      - {series: 'cairn_data_state{job="cairn", state="unreadable"}', values: 0+0x19 1+0x9 0+0x50}
      - {series: 'cairn_data_bytes{job="cairn", condition="at_risk"}', values: _x60 0+0x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname=~"CairnData(AtRisk|WithoutCopy)"})', eval_time: 5m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertname=~"CairnData.*", alertstate="firing"})
        eval_time: 55m
        exp_samples:
          - {labels: '{alertname="CairnDataAtRisk"}', value: 1}
          - {labels: '{alertname="CairnDataWithoutCopy"}', value: 1}
      - {expr: 'count(ALERTS{alertname=~"CairnData.*"})', eval_time: 65m, exp_samples: []}
  - name: a member that keeps crashing raises its own alert, and a gateway that is cut off raises none
    interval: 1m
    input_series:
      - series: 'cairn_catalog_quorum_missing_members{job="cairn", instance="a", database="1", kind="postgresql"}'
        values: 1 1 1 stale 1 0 1 1 1 1 0 1 1 1 1 0 1 1 1 1 0 1 1 1 1 0 1 1 1 1 0
      - series: 'cairn_catalog_quorum_missing_members{job="cairn", instance="a", database="0", kind="postgresql"}'
        values: 0+0x30
      - {series: 'cairn_catalog_quorum_missing_members{job="cairn", instance="a", database="0", kind="etcd"}', values: 0+0x30}
      - {series: 'cairn_catalog_quorum_missing_members{job="cairn", instance="b", database="0", kind="etcd"}', values: 1+0x30}
      - {series: 'cairn_catalog_quorum_known{job="cairn", instance="a", database="0", kind="watchers"}', values: 1+0x30}
      - {series: 'cairn_catalog_quorum_known{job="cairn", instance="b", database="0", kind="watchers"}', values: 0+0x30}
    promql_expr_test:
      - expr: count by (alertname, database) (ALERTS{alertname!="CairnDown", alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{alertname="CairnStandbyDown", database="1"}', value: 1}]
  - name: an overdue deletion raises an alert, and one that is a month away does not
    interval: 1m
    input_series:
      - {series: 'cairn_tenant_deletion_timestamp_seconds{job="cairn", tenant="overdue"}', values: 60+0x60}
      - {series: 'cairn_tenant_deletion_timestamp_seconds{job="cairn", tenant="later"}', values: 2592000+0x60}
    promql_expr_test:
      - expr: count by (tenant) (ALERTS{alertname="CairnTenantDeletion", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{tenant="overdue"}', value: 1}]
  - name: requests to the IAM API raise an alert only if none succeeds
    interval: 1m
    input_series:
      - {series: 'cairn_s3_requests_total{job="cairn", operation="Iam", status="4xx"}', values: 0+1x120}
      - {series: 'cairn_s3_requests_total{job="cairn", operation="Iam", status="2xx"}', values: 0+1x59 60+0x60}
    promql_expr_test:
      - expr: count(ALERTS{alertname="CairnIamRequestsFailing", alertstate="firing"})
        eval_time: 1h
        exp_samples: []
      - expr: count(ALERTS{alertname="CairnIamRequestsFailing", alertstate="firing"})
        eval_time: 2h
        exp_samples: [{labels: '{}', value: 1}]
  - name: a backup that failed or is two days old raises an alert, and a store without backups does not
    interval: 1h
    input_series:
      - {series: 'cairn_backup_last_success_timestamp_seconds{job="cairn", instance="old"}', values: 3600+0x50}
      - {series: 'cairn_backup_last_success_timestamp_seconds{job="cairn", instance="none"}', values: 0+0x50}
      - {series: 'cairn_backup_failed{job="cairn", instance="failed"}', values: 0 1 0+0x48}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="CairnBackupFailing", alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{instance="failed"}', value: 1}]
      - {expr: 'ALERTS{alertname="CairnBackupFailing"}', eval_time: 48h, exp_samples: []}
      - expr: count by (instance) (ALERTS{alertname="CairnBackupFailing", alertstate="firing"})
        eval_time: 50h
        exp_samples: [{labels: '{instance="old"}', value: 1}]
  - name: a certificate that lasts long raises its alert early, and a short one does not
    interval: 1m
    input_series:
      - {series: 'cairn_tls_not_after_seconds{job="cairn", listener="long"}', values: 6000000+0x30}
      - {series: 'cairn_tls_not_before_seconds{job="cairn", listener="long"}', values: -64000000+0x30}
      - {series: 'cairn_tls_not_after_seconds{job="cairn", listener="short"}', values: 2500000+0x30}
      - {series: 'cairn_tls_not_before_seconds{job="cairn", listener="short"}', values: -5000000+0x30}
    promql_expr_test:
      - expr: count by (listener) (ALERTS{alertname="CairnCertificate", alertstate="firing"})
        eval_time: 25m
        exp_samples: [{labels: '{listener="long"}', value: 1}]
  - name: the COSI driver fails when it is down or cannot reach a server, and not when it refuses a call
    interval: 1m
    input_series:
      - {series: 'up{job="cairn-cosi", instance="down"}', values: 1+0x29 0+0x30}
      - {series: 'cairn_cosi_calls_total{job="cairn-cosi", instance="calls", code="Unavailable"}', values: 0+0x29 1+1x30}
      - {series: 'cairn_cosi_calls_total{job="cairn-cosi", instance="refuses", code="PermissionDenied"}', values: 0+1x60}
      - {series: 'cairn_cosi_cleanup_failures_total{job="cairn-cosi", instance="cleanup"}', values: 0+0x29 1+1x30}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="CairnCosiFailing"}', eval_time: 25m, exp_samples: []}
      - expr: count by (instance) (ALERTS{alertname="CairnCosiFailing", alertstate="firing"})
        eval_time: 55m
        exp_samples:
          - {labels: '{instance="down"}', value: 1}
          - {labels: '{instance="calls"}', value: 1}
          - {labels: '{instance="cleanup"}', value: 1}
  - name: an early failover is at risk with one operator replica
    interval: 1m
    input_series:
      - {series: 'cairn_operator_early_failover_ready{job="cairn-operator", instance="a"}', values: 1+0x60}
      - {series: 'cairn_operator_early_failover_ready{job="cairn-operator", instance="b"}', values: 1+0x29 0+0x30}
      - {series: 'up{job="cairn-operator", instance="a"}', values: 1+0x60}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="CairnEarlyFailoverAtRisk"}', eval_time: 25m, exp_samples: []}
      - expr: count(ALERTS{alertname="CairnEarlyFailoverAtRisk", alertstate="firing"})
        eval_time: 55m
        exp_samples: [{labels: '{}', value: 1}]
  - name: an early failover is at risk when every operator replica is down or gone
    interval: 1m
    input_series:
      - {series: 'cairn_operator_early_failover_ready{job="cairn-operator", instance="a"}', values: 1+0x29 stale}
      - {series: 'cairn_operator_early_failover_ready{job="cairn-operator", instance="b"}', values: 1+0x29 stale}
      - {series: 'up{job="cairn-operator", instance="a"}', values: 1+0x29 0+0x30 stale}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="CairnEarlyFailoverAtRisk"}', eval_time: 25m, exp_samples: []}
      - expr: count(ALERTS{alertname="CairnEarlyFailoverAtRisk", alertstate="firing"})
        eval_time: 55m
        exp_samples: [{labels: '{}', value: 1}]
      - expr: count(ALERTS{alertname="CairnEarlyFailoverAtRisk", alertstate="firing"})
        eval_time: 90m
        exp_samples: [{labels: '{}', value: 1}]
  - name: a lasting risk of CloudNativePG is reported once, and a restart of its operator is not
    interval: 1m
    input_series:
      - {series: 'cairn_operator_cloudnativepg_risk{job="cairn-operator", instance="a", risk="failover_quorum"}', values: 1+0x30}
      - {series: 'cairn_operator_cloudnativepg_risk{job="cairn-operator", instance="b", risk="failover_quorum"}', values: 1+0x30}
      - {series: 'cairn_operator_cloudnativepg_risk{job="cairn-operator", instance="a", risk="one_zone"}', values: 0+0x14 1+0x15}
    promql_expr_test:
      - expr: count by (risk) (ALERTS{alertname="CairnCloudNativePgAtRisk", alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{risk="failover_quorum"}', value: 1}]
  - name: a kept standby is reported despite a failed comparison, and one that waits has time for its clone
    interval: 1m
    input_series:
      - {series: 'cairn_catalog_stuck_standbys{job="cairn", instance="a", state="kept"}', values: 1 1 stale 1 1 1 0+0x24}
      - {series: 'cairn_catalog_stuck_standbys{job="cairn", instance="a", state="waiting"}', values: 1+0x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname=~"CairnStandby.*", alertstate="firing"})
        eval_time: 5m
        exp_samples: [{labels: '{alertname="CairnStandbyKept"}', value: 1}]
      - {expr: 'ALERTS{alertname=~"CairnStandby.*", alertstate="firing"}', eval_time: 15m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertname=~"CairnStandby.*", alertstate="firing"})
        eval_time: 25m
        exp_samples: [{labels: '{alertname="CairnStandbyStuck"}', value: 1}]
  - name: an early failover that was turned off is not at risk
    interval: 1m
    input_series:
      - {series: 'cairn_operator_early_failover_ready{job="cairn-operator", instance="a"}', values: 1+0x9 stale}
      - {series: 'cairn_operator_early_failover_ready{job="cairn-operator", instance="b"}', values: 1+0x9 stale}
      - {series: 'up{job="cairn-operator", instance="a"}', values: 1+0x60}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="CairnEarlyFailoverAtRisk"}', eval_time: 55m, exp_samples: []}
  - name: a bucket that two gateways report is recorded once
    interval: 1m
    input_series:
      - {series: 'cairn_bucket_size_bytes{job="cairn", instance="a", tenant="acme", bucket="data"}', values: 10+0x10}
      - {series: 'cairn_bucket_size_bytes{job="cairn", instance="b", tenant="acme", bucket="data"}', values: 10+0x10}
      - {series: 'cairn_bucket_physical_size_bytes{job="cairn", instance="a", tenant="acme", bucket="data"}', values: 30+0x10}
    promql_expr_test:
      - expr: sum by (bucket) (SeaweedFS_s3_bucket_size_bytes + SeaweedFS_s3_bucket_physical_size_bytes)
        eval_time: 5m
        exp_samples: [{labels: '{bucket="data"}', value: 40}]
  - name: a store without any target is down, and other jobs raise no alert
    interval: 1m
    input_series:
      - {series: 'up{job="other"}', values: 1+0x30}
      - {series: 'up{job="cairn-operator"}', values: 0+0x30}
      - {series: 'process_open_fds{job="other"}', values: 999+0x30}
      - {series: 'process_max_fds{job="other"}', values: 1000+0x30}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="CairnDown"}', value: 1}

  - name: an unknown verdict alerts only after the check of the segments has stalled
    interval: 1m
    input_series:
      - {series: 'cairn_data_state{job="cairn", state="unknown"}', values: 1+0x200}
      - {series: 'cairn_zone_unchecked_segments{job="cairn", zone="a"}', values: 900-1x100 800+0x99}
    promql_expr_test:
      - expr: count(ALERTS{alertname="CairnDataStateUnknown", alertstate="firing"})
        eval_time: 100m
        exp_samples: []
      - expr: count(ALERTS{alertname="CairnDataStateUnknown", alertstate="firing"})
        eval_time: 200m
        exp_samples: [{labels: '{}', value: 1}]

//! Declares every metric with its name, labels and description. A test checks `docs/reference/metrics.md` against this list.

use cairn_metrics::{Family, Kind};

macro_rules! families {
    ($($constant:ident = $name:literal $kind:ident [$($label:literal),*] $help:literal;)*) => {
        $(
            #[doc = $help]
            pub static $constant: Family = Family { name: $name, kind: Kind::$kind, labels: &[$($label),*], help: $help };
        )*
        /// Every declared family.
        #[cfg(test)]
        pub static ALL: &[&Family] = &[$(&$constant),*];
    };
}

pub(crate) use families;

families! {
    INFO = "cairn_info" Gauge ["version"] "Always 1; the label holds the running version.";
    READY = "cairn_ready" Gauge [] "1 if the gateway can accept writes, otherwise 0.";
    VAULT_WAITING = "cairn_vault_waiting" Gauge []
        "1 while the starting gateway waits for Vault to unwrap its master keys, otherwise 0.";
    VAULT_FAILING = "cairn_vault_unwrap_failing" Gauge ["cause"]
        "1 if Vault no longer unwraps the running gateway's master keys, otherwise 0. The cause is rejected or unavailable.";

    S3_REQUESTS = "cairn_s3_requests_total" Counter ["operation", "status"]
        "Completed S3 requests by operation and status class; abandoned means that the client disconnected before the response.";
    S3_TIMES = "cairn_s3_request_duration_seconds" Histogram ["operation"]
        "Time from the end of the request headers to the end of the response, including time spent waiting for the client.";
    S3_RECEIVED = "cairn_s3_received_bytes_total" Counter ["operation"]
        "Request body bytes received on the wire, for requests that got a response.";
    S3_SENT = "cairn_s3_sent_bytes_total" Counter ["operation"] "Response body bytes sent.";
    S3_RUNNING = "cairn_s3_requests_running" Gauge [] "S3 requests in progress.";
    S3_SLOWED_DOWN = "cairn_s3_requests_slowed_down_total" Counter []
        "Requests rejected with SlowDown by admission control or by the commit queue.";
    S3_WAITING = "cairn_s3_requests_waiting" Gauge [] "S3 requests queued for admission.";
    S3_BODY_MEMORY = "cairn_s3_body_memory_bytes" Gauge []
        "Memory reserved for incoming request bodies, excluding the store's write buffers.";
    S3_TIMEOUTS = "cairn_s3_timeouts_total" Counter ["waited_for"]
        "Client timeouts while waiting for a TLS handshake, request headers (head), a request body, or the client to read (reader).";
    S3_BROKEN_OFF = "cairn_s3_answers_broken_off_total" Counter [] "Responses whose body was not sent completely.";
    S3_CONNECTIONS_REFUSED = "cairn_s3_connections_refused_total" Counter []
        "Connections closed because the client address had reached its connection limit.";
    S3_PROXY_PROTOCOL_REJECTED = "cairn_s3_proxy_protocol_rejected_total" Counter []
        "Connections to the PROXY protocol port that were closed because of their address, or for lack of a valid header.";
    S3_HANDSHAKES_FAILED = "cairn_s3_handshakes_failed_total" Counter [] "Failed TLS handshakes.";
    S3_CONNECTIONS = "cairn_s3_connections" Gauge [] "Open S3 connections.";
    TLS_RELOADS = "cairn_tls_reloads_total" Counter ["listener", "result"]
        "Reloads of changed TLS files, by result: replaced or failed.";
    TLS_STALE = "cairn_tls_stale" Gauge ["listener"]
        "1 if the TLS files are unreadable or invalid and the previous certificates are still in use.";
    TLS_NOT_AFTER = "cairn_tls_not_after_seconds" Gauge ["listener"]
        "Expiry of the certificate in use, in seconds since the Unix epoch.";
    TLS_NOT_BEFORE = "cairn_tls_not_before_seconds" Gauge ["listener"]
        "Start of the validity of the certificate in use, in seconds since the Unix epoch.";
    LOG_DROPPED = "cairn_access_log_lines_dropped_total" Counter []
        "Access log lines dropped because standard error was too slow or failed.";
    LOG_LINES_DROPPED = "cairn_log_lines_dropped_total" Counter ["log"]
        "Lines dropped because the process's output was too slow or failed, by log: access, general or audit.";
    MANIFEST_FAILURES = "cairn_manifest_failed_buckets" Gauge []
        "Buckets of --manifest and --buckets that this gateway could not create, narrow, or give their keys.";
    LOG_STALLED = "cairn_log_stalled_seconds" Gauge [] "For how long lines have waited while standard error has accepted none.";
    ADMIN_REFUSED = "cairn_admin_refused_requests_total" Counter []
        "Admin requests and console pages that got status 429, because too many of their tenant were waiting.";
    SIGN_ONS = "cairn_console_sign_ons_total" Counter ["result"]
        "Attempts at single sign-on, by result: succeeded, refused (no role, cancelled or invalid) or failed (a server's fault).";

    BUCKET_REQUESTS = "cairn_bucket_requests_total" Counter ["tenant", "bucket", "status"]
        "Authorized S3 requests to existing buckets; the bucket _other sums all buckets without their own metrics.";
    BUCKET_RECEIVED = "cairn_bucket_received_bytes_total" Counter ["tenant", "bucket"] "Request body bytes received, per bucket.";
    BUCKET_SENT = "cairn_bucket_sent_bytes_total" Counter ["tenant", "bucket"] "Response body bytes sent, per bucket.";
    BUCKET_OBJECTS = "cairn_bucket_objects" Gauge ["tenant", "bucket"]
        "Objects in the bucket, as counted for its quota. Not reported for _other.";
    BUCKET_BYTES = "cairn_bucket_bytes" Gauge ["tenant", "bucket"]
        "Bytes of all versions and open multipart uploads in the bucket, as counted for its quota. Not reported for _other.";

    BUCKET_SIZE = "cairn_bucket_size_bytes" Gauge ["tenant", "bucket"]
        "Bytes of all versions and open multipart uploads, for every bucket. Only at /metrics/buckets.";
    BUCKET_PHYSICAL_SIZE = "cairn_bucket_physical_size_bytes" Gauge ["tenant", "bucket"]
        "An estimate of the bucket's copies and shards in all zones. Only at /metrics/buckets.";
    TENANT_SIZE = "cairn_tenant_size_bytes" Gauge ["tenant"] "Bytes of the tenant's buckets. Only at /metrics/buckets.";
    TENANT_QUOTA = "cairn_tenant_quota_bytes" Gauge ["tenant"] "The tenant's size quota, if it has one. Only at /metrics/buckets.";
    TENANT_DELETION = "cairn_tenant_deletion_timestamp_seconds" Gauge ["tenant"]
        "When the grace period of a terminated tenant ends. Only at /metrics/buckets.";
    TENANT_SUSPENDED = "cairn_tenant_suspended" Gauge ["tenant"]
        "1 if the tenant is suspended or read-only. Only at /metrics/buckets, for tenants with a bucket.";
    PERSON_KEYS_EXPIRING = "cairn_person_keys_expiring" Gauge []
        "Access keys that expire within 14 days unless their owners sign in. Only at /metrics/buckets.";
    METERING_UNSAVED = "cairn_metering_unsaved_seconds" Gauge []
        "Age of the oldest request count that this gateway has not saved in the usage history.";
    BUCKET_LOG_LINES = "cairn_bucket_log_lines_total" Counter []
        "Lines of server access logs that this gateway has written to their target buckets.";
    BUCKET_LOG_LOST = "cairn_bucket_log_lines_lost_total" Counter ["cause"]
        "Lost lines of server access logs, by cause: refused (by the target bucket) or memory (too many were waiting).";
    BUCKET_LOG_CAPPED = "cairn_bucket_log_lines_capped_total" Counter []
        "Lines left out of server access logs because a bucket had too many denied requests.";
    BUCKET_LOG_LAG = "cairn_bucket_log_lag_seconds" Gauge []
        "Age of the oldest line of a server access log that this gateway has not written.";
    HISTORY_LOST = "cairn_history_entries_lost_total" Counter []
        "Deletions and changes of settings that this gateway could not save in the bucket history.";

    ZONE_STATE = "cairn_zone_state" Gauge ["zone", "state"]
        "1 for the zone's current state, 0 for the others. A healthy zone is voting in embedded mode and serving in clustered mode.";
    ZONE_INCARNATION = "cairn_zone_incarnation" Gauge ["zone"]
        "The zone's incarnation number; it increases when the zone has lost its data.";
    ZONE_TAKES_WRITES = "cairn_zone_takes_writes" Gauge ["zone"] "1 if the gateway sends writes to the zone normally.";
    ZONE_TAKES_READS = "cairn_zone_takes_reads" Gauge ["zone"] "1 if the gateway sends reads to the zone normally.";
    ZONE_REBUILDING = "cairn_zone_rebuilding" Gauge ["zone"]
        "1 while the zone's catalog or chunks are being rebuilt from the other zones.";
    ZONE_OPENING = "cairn_zone_opening" Gauge ["zone"] "1 until the zone has opened and has checked its segment files.";
    ZONE_UNCHECKED = "cairn_zone_unchecked_segments" Gauge ["zone"] "Segment files that the opening zone has yet to check.";
    ZONE_READ_ONLY = "cairn_zone_read_only" Gauge ["zone"] "1 while the zone serves only reads, because its disk is read-only.";
    ZONE_DRAINING = "cairn_zone_draining_volumes" Gauge ["zone"] "Volumes still in use on servers that are being drained.";
    ZONE_CHUNKS = "cairn_zone_chunks" Gauge ["zone"] "Live chunks in the zone; absent while its chunk store is offline.";
    ZONE_STORED = "cairn_zone_stored_bytes" Gauge ["zone"] "Stored bytes of the zone's live chunks.";
    ZONE_FREE = "cairn_zone_free_bytes" Gauge ["zone"] "Free space in the zone.";
    ZONE_TIMES = "cairn_zone_operation_duration_seconds" Histogram ["zone", "operation"]
        "Latency of successful chunk writes and reads.";
    ZONE_BYTES = "cairn_zone_operation_bytes_total" Counter ["zone", "operation"]
        "Stored bytes transferred by successful chunk writes and reads.";
    ZONE_FAILED = "cairn_zone_operations_failed_total" Counter ["zone", "operation", "reason"]
        "Unsuccessful chunk writes and reads: an error or timeout (failed), or cancelled before the response (abandoned).";
    ZONE_UNANSWERED = "cairn_zone_unanswered_write_bytes" Gauge ["zone"] "Bytes of chunk writes in flight to the zone.";
    ZONE_SLOW_DISK = "cairn_zone_slow_disk" Gauge ["zone", "disk", "operation"]
        "1 for each volume server or local disk whose writes or reads are much slower than its peers'. Absent for the others.";
    ZONE_AWAITS_TLS = "cairn_zone_awaits_tls" Gauge ["zone"]
        "1 if the zone's SeaweedFS servers speak plain text until their next restart.";
    ZONE_UNSUPPORTED = "cairn_zone_unsupported_servers" Gauge ["zone"]
        "SeaweedFS volume servers of an unsupported kind that the zone uses or has refused.";
    ZONE_VOLUMES = "cairn_zone_unhealthy_volumes" Gauge ["zone", "state"]
        "SeaweedFS volumes that no server has or can read (missing), or that have lost data and are being verified (quarantined).";
    ZONE_LAG = "cairn_zone_catalog_lag_batches" Gauge ["zone"]
        "Catalog log batches that are not yet known to be durable in the zone.";
    ZONE_SYNCS = "cairn_zone_catalog_sync_seconds" Histogram ["zone"] "Latency of fdatasync on the zone's catalog log.";

    COMMIT_TIMES = "cairn_catalog_commit_duration_seconds" Histogram ["stage"]
        "Time that the commits of S3 clients spent waiting for their turn (queued) and in the catalog (running).";
    COMMITS_WAITING = "cairn_catalog_commits_waiting" Gauge ["tenant"]
        "Commits of S3 clients that wait for their turn. A tenant other than default appears only while it has some.";
    COMMITS_LIMIT = "cairn_catalog_commits_limit" Gauge []
        "How many commits of S3 clients may run at once. It falls while commits take more than 0.5 s.";
    POOL_WAITS = "cairn_catalog_pool_wait_seconds" Histogram ["access"]
        "Time that a read or a write waited for a PostgreSQL connection, including a failover. Empty in embedded mode.";
    CONNECTION_ATTEMPTS = "cairn_catalog_connection_attempts_total" Counter []
        "Attempts to open a PostgreSQL connection for the pool or for heartbeats. Always 0 in embedded mode.";
    LEASE_LAPSES = "cairn_catalog_lease_lapses_total" Counter []
        "Times that the gateway had no verified primary, counted when it has one again. Always 0 in embedded mode.";
    STUCK_STANDBYS = "cairn_catalog_stuck_standbys" Gauge ["state"]
        "CloudNativePG standbys that cannot follow: waiting, or kept because they may have unique commits. Absent if unknown.";
    STANDBY_REWINDS = "cairn_catalog_standby_rewinds_total" Counter []
        "Times that this gateway requested the rewind of a diverged standby. Always 0 without CloudNativePG.";
    CATALOG_COMMANDS = "cairn_catalog_batch_commands" Histogram [] "Commands per batch of the catalog log.";
    CATALOG_BYTES = "cairn_catalog_batch_bytes" Histogram [] "Bytes per batch of the catalog log.";
    CATALOG_APPENDED = "cairn_catalog_appended_bytes_total" Counter [] "Bytes appended to the catalog log, per copy.";
    CATALOG_BATCH = "cairn_catalog_last_batch" Gauge [] "Sequence number of the latest batch.";
    CATALOG_KEPT = "cairn_catalog_kept_batches" Gauge [] "Batches that the log retains for lagging zones.";
    CATALOG_EPOCH = "cairn_catalog_epoch" Gauge [] "The catalog log's epoch; it increases with every start.";
    CATALOG_PRIMARY = "cairn_catalog_has_primary" Gauge []
        "1 if the gateway has a verified primary for every catalog database; otherwise requests wait. Always 1 in embedded mode.";
    CATALOG_DATABASE_AVAILABLE = "cairn_catalog_database_available" Gauge ["database"]
        "1 if the gateway can read an additional catalog database. While it is 0, sums over the databases may lack its share.";
    UNRECONCILED_DATABASES = "cairn_catalog_unreconciled_databases" Gauge []
        "Databases whose bucket names are not reconciled since a restore; CreateBucket then gets 503. Absent if unknown.";
    UNREACHABLE_BUCKETS = "cairn_unreachable_buckets" Gauge []
        "Buckets that the restore of a catalog database has left without a name, a tenant or contents. Absent if unknown.";
    CATALOG_STANDBY_READS_DISABLED = "cairn_catalog_standby_reads_disabled" Gauge []
        "1 if standby reads and early failover would not work if a PostgreSQL primary were lost now. Always 0 in embedded mode.";
    CATALOG_GATE_PROTECTS = "cairn_catalog_gate_protects" Gauge ["database"]
        "1 if the promotion gate protects a catalog database. Absent if that is unknown, or if its failover is external.";
    CATALOG_GATE_BLOCKED = "cairn_catalog_gate_blocked" Gauge ["database"]
        "1 while the promotion gate has no record or can approve no server, or an election has lasted over 30 s.";
    CATALOG_QUORUM_MISSING = "cairn_catalog_quorum_missing_members" Gauge ["database", "kind"]
        "Members that do not work, by kind: postgresql, etcd, or the promotion gate's watchers. Absent if unknown.";
    CATALOG_QUORUM_KNOWN = "cairn_catalog_quorum_known" Gauge ["database", "kind"]
        "1 if the gateway could count those members. Absent if the database has none of that kind, or waives replication.";
    CATALOG_HELD = "cairn_catalog_primary_held" Gauge []
        "1 while requests fail because a PostgreSQL primary lacks acknowledged changes that another server has.";
    CATALOG_SERVERS_AHEAD = "cairn_catalog_servers_ahead" Gauge []
        "Diverged PostgreSQL servers that are more than 1 GiB of WAL ahead of their primary.";
    CATALOG_NEEDS_REVIEW = "cairn_catalog_needs_review" Gauge []
        "1 while garbage collection is paused because the catalog awaits a review or differs from a zone. Absent if unknown.";
    CATALOG_RESTORABLE = "cairn_catalog_restorable_timestamp_seconds" Gauge []
        "The latest time to which all PostgreSQL catalog databases can be restored, in Unix seconds; 0 if no backup is known.";
    CATALOG_BACKUP_RISKS = "cairn_catalog_backup_risks" Gauge []
        "Risks that the catalog's backup tool reports, such as slow WAL lookups. `cairn admin catalog status` lists them.";
    CATALOG_WAL_REMAINING = "cairn_catalog_wal_remaining_seconds" Gauge []
        "Estimated time until unarchived WAL fills a PostgreSQL primary's volume. Absent unless the backup tool reports growth.";
    CATALOG_TIME_LAG = "cairn_catalog_time_lag_seconds" Gauge []
        "How far catalog time is behind the gateway's clock, for example after downtime; negative if it is ahead.";
    BACKUP_TIME = "cairn_backup_last_success_timestamp_seconds" Gauge []
        "When the last complete or partial backup began, in Unix seconds; 0 if there is none.";
    BACKUP_FAILED = "cairn_backup_failed" Gauge []
        "1 if the most recent backup failed, was stopped, or needs a master key that is not saved.";
    BACKUP_LACKING = "cairn_backup_lacking_objects" Gauge []
        "The lost objects that the most recent backup lacks.";

    REPAIR_KNOWN = "cairn_repair_known" Gauge []
        "1 if the repair backlog could be read from the catalog; otherwise the rebuilding and incomplete_blobs metrics are absent.";
    REPAIR_REBUILDING = "cairn_repair_rebuilding" Gauge [] "1 while Cairn scans the catalog for the copies that a zone has lost.";
    REPAIR_INCOMPLETE = "cairn_repair_incomplete_blobs" Gauge []
        "Objects and parts whose data has fewer than three copies, counted up to 1,000.";
    REPAIR_SECONDS_LEFT = "cairn_repair_remaining_seconds" Gauge []
        "Estimated time until all chunks have three copies; absent while that is unknown.";
    REPAIR_RATE = "cairn_repair_bytes_per_second" Gauge []
        "Rate of repair on all gateways in the last 10 s, estimated from this gateway's share.";
    REPAIR_LIMIT = "cairn_repair_limit_bytes_per_second" Gauge []
        "This gateway's current rate limit for repair, summed over the catalog databases.";
    REPAIR_COPIES = "cairn_repair_copies_total" Counter ["result"] "Copy attempts by repair, by result: made or failed.";
    REPAIR_BYTES = "cairn_repair_copied_bytes_total" Counter [] "Stored bytes copied by repair.";
    WITHOUT_COPY = "cairn_chunks_without_copy" Gauge []
        "Chunks that are known to be unreadable, apart from accepted losses. Any value above 0 needs an administrator.";
    WRONG_VERSIONS = "cairn_wrong_versions" Gauge []
        "Object versions in which an audit has found other bytes than were stored. Any value above 0 needs an administrator.";
    DATA_STATE = "cairn_data_state" Gauge ["state"]
        "1 for the health of the stored data, and 0 for the other states: healthy, degraded, at_risk, unknown or unreadable.";
    DATA_BYTES = "cairn_data_bytes" Gauge ["condition"]
        "Data that is not fully protected: unreadable, at_risk, degraded or accepted (as lost). Absent while unknown.";
    DATA_AGE = "cairn_data_figures_age_seconds" Gauge [] "The age of cairn_data_bytes. Absent while unknown.";
    DAMAGE_FOUND = "cairn_damage_found_total" Counter [] "Corrupt copies detected, each counted once.";
    DAMAGE_WAITING = "cairn_damage_waiting" Gauge [] "Corrupt copies waiting for repair.";
    DAMAGE_CLEARED = "cairn_damage_cleared_total" Counter [] "Corrupt copies removed from the catalog's records.";
    CLASS_BYTES = "cairn_storage_class_bytes" Gauge ["class", "kind"]
        "Bytes of a storage class at the last scan, by kind: logical, physical, erasure_coded, waiting (for conversion) or shared_disks.";
    SHARED_DISKS = "cairn_unaccepted_shared_disk_bytes" Gauge []
        "Erasure-coded data with two shards of a chunk on one disk, in classes that do not accept that.";
    PLACEMENT = "cairn_placement_findings" Gauge ["kind"]
        "Sets of zones or PostgreSQL servers by kind: shared_datacentre, shared_host or unknown. Absent in embedded mode.";
    CONVERSION_BYTES = "cairn_conversion_bytes_total" Counter [] "Data that this gateway has converted, or spread over more disks.";
    CONVERSION_FAILURES = "cairn_conversion_failures_total" Counter [] "Conversions that failed. The next scan queues them again.";
    GARBAGE_DELETED = "cairn_garbage_deleted_total" Counter []
        "Copies of deleted or overwritten data that garbage collection has removed.";
    GARBAGE_OVERDUE = "cairn_garbage_overdue_seconds" Gauge []
        "Time since the grace period ended for the data that this gateway is deleting. The deletion rate rises with it.";
    COMPACTION_CHUNKS = "cairn_compaction_chunks_total" Counter ["result"]
        "Chunk moves by compaction, by result: moved, refused (the chunk's record had changed) or failed (retried later).";
    COMPACTION_BYTES = "cairn_compaction_moved_bytes_total" Counter [] "Stored bytes moved by compaction.";
    COMPACTION_WAITING = "cairn_compaction_waiting" Gauge [] "Copies replaced by compaction and pending deletion.";
    JOB_PAUSED = "cairn_job_paused" Gauge ["name"]
        "1 while an administrator has paused the background job.";
    JOB_ASSIGNED_RATE = "cairn_job_assigned_rate" Gauge ["name"]
        "The rate that an administrator has set for the job, in bytes or actions per second; 0 if none is set.";
    JOB_STALLED = "cairn_job_stalled_seconds" Gauge ["name"]
        "How long the job has had work and made no progress on this gateway.";
    JOB_ERRORS = "cairn_job_errors_total" Counter ["name"]
        "Errors of the job, including panics.";
    JOB_PANICS = "cairn_job_panics_total" Counter ["name"]
        "Panics of the job and of its child tasks. Each one restarts the task.";
    CHANGES_DELIVERED = "cairn_changes_delivered_total" Counter []
        "Changes that were sent as events or applied to a replica.";
    CHANGES_WAITING = "cairn_changes_waiting" Gauge []
        "Changes in the queues that have been busy for more than a second.";
    CHANGES_BACKLOG = "cairn_changes_backlog_percent" Gauge []
        "The largest backlog of a remote, in percent of its limit.";
    EVENTS_DROPPED = "cairn_events_dropped_total" Counter []
        "Notifications that were dropped at a remote's backlog limit.";
    EVENTS_LAG = "cairn_events_lag_seconds" Gauge []
        "The age of the oldest notification that has not arrived.";
    REPLICATION_LAG = "cairn_replication_lag_seconds" Gauge []
        "The age of the oldest change that a destination bucket may lack.";
    REPLICATION_BYTES = "cairn_replication_bytes_total" Counter []
        "Bytes that were sent to destination buckets.";
    REPLICATION_FAILURES = "cairn_replication_failures_total" Counter []
        "Attempts that gave a version the replication status FAILED.";
    EVENTS_SET_ASIDE = "cairn_events_set_aside" Gauge []
        "Notifications that a webhook has rejected, and the later ones of their keys.";
    REPLICATION_REJECTED = "cairn_replication_failed_changes" Gauge []
        "Versions and delete markers that have failed since the last comparison started.";
    REPLICATION_DIFFERENCES = "cairn_replication_differences" Gauge []
        "Differences that the last verification of each replica has found, without pending changes and extra objects.";
    REPLICATION_LOCKS_UNKNOWN = "cairn_replication_unknown_lock_buckets" Gauge []
        "Replicated buckets whose locks at the destination no recorded verification has checked.";
    REPLICATION_VERIFY_AGE = "cairn_replication_verify_age_seconds" Gauge []
        "The highest age of a replica's last verification. A replica that was never verified does not count.";
    REPLICATION_VERIFY_OVERDUE = "cairn_replication_verify_overdue_seconds" Gauge []
        "The longest time for which a scheduled verification has been due and has not finished.";
    IMPORT_BYTES = "cairn_import_bytes_total" Counter []
        "Bytes that the import job has read from sources.";
    IMPORT_KEYS = "cairn_import_keys_total" Counter []
        "Keys that passes of imports have copied or compared.";
    IMPORT_SWITCHED = "cairn_import_switched_buckets" Gauge []
        "Buckets that clients use and that still depend on the source of their import.";
    IMPORT_FAILING = "cairn_import_failing_buckets" Gauge []
        "Buckets whose import has an error, failed for some keys in its last pass, or may have lost an object.";
    LIFECYCLE_BUCKETS = "cairn_lifecycle_buckets" Gauge []
        "Buckets that have an enabled lifecycle rule.";
    LIFECYCLE_LAG = "cairn_lifecycle_lag_seconds" Gauge []
        "How long the most overdue lifecycle pass has been due; 0 if every pass is complete.";
    LIFECYCLE_EXAMINED = "cairn_lifecycle_examined_total" Counter []
        "Versions, delete markers and uploads evaluated by lifecycle passes.";
    LIFECYCLE_ACTIONS = "cairn_lifecycle_actions_total" Counter ["result"]
        "Due lifecycle actions: deleted, hidden, marker_removed, upload_aborted, transitioned, locked or skipped.";
    LIFECYCLE_BYTES = "cairn_lifecycle_deleted_bytes_total" Counter []
        "Size of the versions that lifecycle rules deleted.";
    LIFECYCLE_FAILURES = "cairn_lifecycle_failures_total" Counter []
        "Lifecycle scans and commits that failed. They are retried.";
    KEPT_VERSIONS = "cairn_kept_versions" Gauge [] "Removed versions and delete markers that a rewind can restore.";
    KEPT_BYTES = "cairn_kept_bytes" Gauge [] "Size of the kept versions, with their rows in the catalog.";
    KEPT_RELEASED = "cairn_kept_versions_released_total" Counter ["cause"]
        "Kept versions that were released: expired, or gave_way to writes.";
    UNDO_SHORTENED = "cairn_undo_shortened_buckets" Gauge []
        "Buckets whose kept versions gave way within their undo period.";
    DRAIN_BYTES = "cairn_drain_moved_bytes_total" Counter [] "Stored bytes moved off volume servers that are being drained.";
    SCRUB_BYTES = "cairn_scrub_read_bytes_total" Counter [] "Stored bytes read by the scrub.";
    SCRUB_PERIOD = "cairn_scrub_period_seconds" Gauge [] "The time in which the scrub should read every chunk once.";
    SCRUB_ESTIMATE = "cairn_scrub_estimated_period_seconds" Gauge [] "The time that the scrub needs for that at its pace.";
    SCRUB_SCANS = "cairn_scrub_walks_total" Counter [] "Completed scrub passes.";
    ORPHANS_DELETED = "cairn_orphans_deleted_total" Counter [] "Orphaned copies, which no object references, that were deleted.";

    CHUNKS_WRITTEN = "cairn_chunks_written_total" Counter ["result"]
        "Chunks of new objects that became durable in two zones (safe) or did not (failed).";
    HINTED_READS_SENT = "cairn_hinted_reads_sent_total" Counter [] "Zone reads that downloads sent during their catalog lookup.";
    HINTED_READS_USED = "cairn_hinted_reads_used_total" Counter [] "Hinted reads that the version from the lookup needed.";
    READS_HEDGED = "cairn_reads_hedged_total" Counter [] "Reads that were also sent to a second zone because the first was slow.";
    CHUNK_READS = "cairn_chunk_read_bytes_total" Counter ["from"] "Bytes of large objects read, by source: cache or zones.";
    WRITE_MEMORY = "cairn_write_memory_bytes" Gauge ["state"] "The store's write buffer memory, by state: used or free.";
    UPLOADS_RUNNING = "cairn_uploads_running" Gauge [] "Uploads in progress.";

    MEMORY_BUDGET = "cairn_memory_budget_bytes" Gauge [] "The memory from which the gateway derives its caches and buffers.";
    PROCESS_CPU = "process_cpu_seconds_total" Counter [] "User and system CPU time of the process.";
    PROCESS_RESIDENT = "process_resident_memory_bytes" Gauge [] "Resident memory size.";
    PROCESS_VIRTUAL = "process_virtual_memory_bytes" Gauge [] "Virtual memory size.";
    PROCESS_FILES = "process_open_fds" Gauge [] "Open file descriptors.";
    PROCESS_FILES_MAX = "process_max_fds" Gauge [] "Maximum number of open file descriptors.";
    PROCESS_THREADS = "process_threads" Gauge [] "Threads of the process.";
    PROCESS_START = "process_start_time_seconds" Gauge [] "Start time of the process, in seconds since the Unix epoch.";
}

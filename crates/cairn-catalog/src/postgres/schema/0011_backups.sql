-- Verified restores (ADR 81) and WAL switches on demand (ADR 82). Each applies only to a server that has its parameter, which the
-- Helm chart sets. Every released gateway runs on this schema, and it needs no finalization.

-- Whether the restore that the parameter `cairn.restore` names has replayed its whole archive. A restored catalog starts with the
-- row of its source, which has another name.
CREATE TABLE restore_report (
    single boolean PRIMARY KEY DEFAULT true CHECK (single),
    name text NOT NULL,
    state text NOT NULL CHECK (state IN ('complete', 'incomplete', 'unknown')),
    detail text NOT NULL,
    closed boolean NOT NULL         -- an administrator has reviewed or accepted it, and may delete the archive
);

-- The verdict on the restore, or no row if none awaits a review.
CREATE FUNCTION pending_restore() RETURNS TABLE (state text, detail text) LANGUAGE sql SET search_path FROM CURRENT AS $$
    SELECT coalesce(r.state, 'unknown'), coalesce(r.detail, 'the backup reporter has not compared it with the archive yet')
    FROM current_setting('cairn.restore', true) AS s (name) LEFT JOIN restore_report r USING (name)
    WHERE s.name <> '' AND r.closed IS NOT TRUE
$$;

-- A restore starts a timeline that only a review attests. So this also closes a restore that release 0.5.0 has reviewed.
CREATE FUNCTION report_restore(state text, detail text, accepted boolean DEFAULT false) RETURNS void
LANGUAGE sql SET search_path FROM CURRENT AS $$
    INSERT INTO restore_report AS r
    SELECT true, current_setting('cairn.restore', true), $1, $2,
        $3 OR (may_lack() = 0 AND EXISTS (SELECT FROM timelines t JOIN identity USING (system) WHERE t.timeline = timeline()))
    FROM pending_restore()
    ON CONFLICT (single) DO UPDATE SET name = excluded.name, state = excluded.state, detail = excluded.detail, closed = excluded.closed
        WHERE r.name <> excluded.name OR NOT r.closed
$$;

CREATE FUNCTION require_complete_restore() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    verdict record;
BEGIN
    SELECT * INTO verdict FROM pending_restore() p WHERE p.state <> 'complete' AND may_lack() = 1;
    IF FOUND THEN
        RAISE EXCEPTION 'the review is refused, because the restore % incomplete: %. See `cairn admin catalog status`',
            CASE verdict.state WHEN 'unknown' THEN 'may be' ELSE 'is' END, verdict.detail USING ERRCODE = 'CN011';
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER require_complete_restore BEFORE UPDATE OF reviewed ON identity
    FOR EACH ROW EXECUTE FUNCTION require_complete_restore();

ALTER TABLE backup_report
    ADD wal_full_at timestamptz,    -- when unarchived WAL will fill the primary's volume; null unless it grows
    ADD risks jsonb,                -- a sentence for each kind of risk
    ADD risks_reported timestamptz;

-- Unlike report_backup, this is also called while the repository is unreachable.
CREATE FUNCTION report_backup_risks(wal_full_at timestamptz, risks jsonb) RETURNS void
LANGUAGE sql SET search_path FROM CURRENT AS $$
    INSERT INTO backup_report
    SELECT true, NULL, now(), CASE WHEN isfinite($1) THEN $1 END, jsonb_object_agg(key, value), now()
    FROM jsonb_each_text(jsonb_strip_nulls($2))
    ON CONFLICT (single) DO UPDATE SET wal_full_at = excluded.wal_full_at, risks = excluded.risks, risks_reported = now()
$$;

-- What switch_wal_if_due has last seen. One row.
CREATE TABLE wal_switch (
    single boolean PRIMARY KEY DEFAULT true CHECK (single),
    changes text,                   -- differs after any change of the catalog's content
    changed timestamptz,
    segment text,
    segment_seen timestamptz,
    archived timestamptz            -- the archiver's last success before the last switch
) WITH (fillfactor = 10);
INSERT INTO wal_switch DEFAULT VALUES;

-- Has the effect of a change, for a backup tool that waits for the current segment.
CREATE FUNCTION request_wal_switch() RETURNS void LANGUAGE sql SET search_path FROM CURRENT AS $$
    UPDATE wal_switch SET changed = now()
$$;

-- Completes a WAL segment that is older than the parameter `cairn.archive_timeout`. Unlike PostgreSQL's own timeout, it does
-- nothing while the store is idle or the archiver is stuck. Every gateway calls it every few seconds.
CREATE FUNCTION switch_wal_if_due() RETURNS void LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    timeout interval := nullif(nullif(current_setting('cairn.archive_timeout', true), '')::interval, '0');
    stored wal_switch;
    seen wal_switch;
    archiver record;
    moment timestamptz;
BEGIN
    IF timeout IS NULL THEN
        RETURN;
    ELSIF NOT pg_try_advisory_xact_lock('wal_switch'::regclass::oid::integer, 0) THEN
        RETURN;
    END IF;
    SELECT * INTO stored FROM wal_switch;
    SELECT a.stats_reset, coalesce(a.last_archived_time, a.stats_reset, now()) AS progress INTO archiver FROM pg_stat_archiver a;
    seen := stored;
    moment := clock_timestamp();
    -- The statistics cover the commits of every gateway, at no cost to them. An idle store writes the omitted tables too.
    SELECT concat_ws(' ', extract(epoch FROM archiver.stats_reset),
            sum(pg_stat_get_tuples_inserted(c.oid) + pg_stat_get_tuples_updated(c.oid) + pg_stat_get_tuples_deleted(c.oid)))
        INTO seen.changes FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
        WHERE n.nspname = current_schema AND c.relkind = 'r' AND c.relname NOT IN ('backup_report', 'clock', 'demands',
            'lanes', 'leases', 'meters', 'note_entries', 'notes', 'receipts', 'sessions', 'usage_deltas', 'wal_switch');
    IF seen.changes IS DISTINCT FROM stored.changes OR NOT current_setting('track_counts')::boolean THEN
        seen.changed := moment;
    END IF;
    -- A change is followed by several switches, so that the backup tool can report a point after it. The clock may have gone
    -- back. If the archiver has been stuck for longer, the change's segment is still completed when it resumes.
    IF (seen.changed > moment - 3 * timeout OR seen.changed >= stored.segment_seen)
        AND moment NOT BETWEEN stored.segment_seen AND stored.segment_seen + timeout
        AND archiver.progress IS DISTINCT FROM stored.archived
    THEN
        -- pg_switch_wal would need a privilege that an existing database lacks.
        WHILE pg_walfile_name(pg_current_wal_insert_lsn()) = stored.segment LOOP
            PERFORM pg_logical_emit_message(false, 'cairn', repeat('.', 32768));
            seen.archived := archiver.progress;
        END LOOP;
    END IF;
    seen.segment := pg_walfile_name(pg_current_wal_insert_lsn());
    IF seen.segment IS DISTINCT FROM stored.segment THEN
        seen.segment_seen := moment;
    END IF;
    -- This commit also flushes the filler.
    IF seen IS DISTINCT FROM stored THEN
        UPDATE wal_switch w SET changes = seen.changes, changed = seen.changed, segment = seen.segment,
            segment_seen = seen.segment_seen, archived = seen.archived;
    END IF;
END $$;

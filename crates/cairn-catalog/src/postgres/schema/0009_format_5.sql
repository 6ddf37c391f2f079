-- Gives store format 5 a schema version (ADR 24). Release 0.4.0 knows eight migrations. It keeps working until raise_fence marks
-- this version as required, and then exits at start-up (U2).

-- A standby that has replayed past this timeline's fork reports its position on the old timeline as flushed. PostgreSQL then
-- acknowledges commits up to that position, although it sends the standby nothing after the fork (P3).
CREATE OR REPLACE FUNCTION was_awaited() RETURNS boolean LANGUAGE sql VOLATILE AS $$
    SELECT EXISTS (SELECT FROM pg_stat_replication r WHERE r.sync_state IN ('sync', 'quorum')
        AND r.flush_lsn >= current_setting('cairn.position')::pg_lsn
        AND r.sent_lsn >= current_setting('cairn.position')::pg_lsn)
$$;

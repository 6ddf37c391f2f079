-- Lets Cairn examine and repair the standbys (ADRs 65, 80, 123). Run it as postgres in the database cairn. It can run again.
DROP SCHEMA IF EXISTS cloudnativepg CASCADE;
CREATE SCHEMA cloudnativepg;

-- Restarts a WAL receiver that waits for a hung primary.
-- It sends no messages, because a caller that does not read them could delay the signal until the process ID is reused.
CREATE FUNCTION cloudnativepg.restart_wal_receiver() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $body$
DECLARE
    stuck integer;
BEGIN
    -- A transaction keeps its first view of the processes, and an old process ID may have been reused.
    PERFORM pg_stat_clear_snapshot();
    -- A lost DNS server costs 5 s. Later attempts get more time, so that a slow handshake completes in the end.
    SELECT pid INTO stuck FROM pg_stat_activity
    WHERE backend_type = 'walreceiver' AND clock_timestamp() - backend_start
            > least(greatest(interval '7 s', (backend_start - pg_last_xact_replay_timestamp()) / 2), interval '1 min')
        AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status <> 'connecting' OR sender_host IS NOT NULL);
    IF FOUND THEN
        -- pg_terminate_backend does not signal a WAL receiver.
        EXECUTE format('COPY (SELECT WHERE false) TO PROGRAM %L', 'kill ' || stuck);
    END IF;
    RETURN stuck IS NOT NULL;
END
$body$;

-- Where the history of a timeline leaves each earlier one, in bytes. Empty if this server lacks the history file.
CREATE FUNCTION cloudnativepg.forks(timeline bigint) RETURNS TABLE (parent bigint, fork bigint)
LANGUAGE sql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $body$
    SELECT entry[1]::bigint, (entry[2]::pg_lsn - '0/0')::bigint
    FROM regexp_matches(pg_read_file('pg_wal/' || lpad(upper(to_hex(timeline)), 8, '0') || '.history', 0, 1048576, true),
        '^([0-9]+)[[:blank:]]+([0-9A-F]+/[0-9A-F]+)', 'gn') entry
$body$;

-- Whether the primary still has the segment with this position.
CREATE FUNCTION cloudnativepg.keeps_wal(needed bigint) RETURNS boolean
LANGUAGE sql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $body$
    SELECT EXISTS (SELECT FROM pg_ls_waldir() WHERE substr(name, 9) = substr(pg_walfile_name('0/1'::pg_lsn + needed), 9))
$body$;

-- Replaces an instance's invalidated slot. The new one retains no WAL until the standby uses it.
CREATE FUNCTION cloudnativepg.renew_slot(suffix text) RETURNS boolean
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $body$
DECLARE
    lost name;
BEGIN
    SELECT slot_name INTO lost FROM pg_replication_slots
    WHERE slot_type = 'physical' AND wal_status = 'lost' AND NOT active AND right(slot_name, length(suffix)) = suffix;
    IF FOUND THEN
        PERFORM pg_drop_replication_slot(lost);
        PERFORM pg_create_physical_replication_slot(lost);
    END IF;
    RETURN lost IS NOT NULL;
END
$body$;

-- Stops a standby that is still at the position `replayed`, beyond the fork of the primary's timeline. When its container
-- restarts, CloudNativePG rewinds a directory without standby.signal. The caller must have the proof of rule P13.
CREATE FUNCTION cloudnativepg.request_rewind(timeline bigint, replayed bigint) RETURNS boolean
LANGUAGE plpgsql STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $body$
DECLARE
    postmaster integer := split_part(pg_read_file('postmaster.pid'), chr(10), 1);
BEGIN
    IF NOT pg_is_in_recovery() OR pg_last_wal_replay_lsn() - '0/0' <> replayed OR pg_stat_file('standby.signal', true) IS NULL
        -- The control file can lag behind a standby that has followed the new timeline.
        OR EXISTS (SELECT FROM pg_ls_waldir() WHERE length(name) = 24 AND left(name, 8) = lpad(upper(to_hex(timeline)), 8, '0'))
        OR NOT EXISTS (SELECT FROM cloudnativepg.forks(timeline), pg_control_checkpoint() c, pg_control_recovery() r
            WHERE parent = greatest(c.timeline_id, r.min_recovery_end_timeline) AND fork < replayed)
    THEN
        RETURN false;
    END IF;
    EXECUTE format('COPY (SELECT WHERE false) TO PROGRAM %L', 'rm standby.signal && kill -INT ' || postmaster);
    RETURN true;
END
$body$;

-- Whether the volume has room for the two WAL segments that a promotion can need. It writes nothing.
CREATE FUNCTION cloudnativepg.has_wal_space() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $body$
BEGIN
    EXECUTE format('COPY (SELECT WHERE false) TO PROGRAM %L', format(
        'set -- $(stat -f -c "%%a %%S" pg_wal/); [ $# != 2 ] || [ $(($1 * $2)) -ge %s ]',
        2 * pg_size_bytes(current_setting('wal_segment_size'))));
    RETURN true;
EXCEPTION WHEN external_routine_exception THEN
    RETURN false;
END
$body$;

REVOKE ALL ON ALL FUNCTIONS IN SCHEMA cloudnativepg FROM PUBLIC;
GRANT USAGE ON SCHEMA cloudnativepg TO cairn;
GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA cloudnativepg TO cairn;

-- Lets the gateways restart a WAL receiver that waits for a hung primary (ADR 65). Run it as postgres in the database cairn.
DROP SCHEMA IF EXISTS cloudnativepg CASCADE;
CREATE SCHEMA cloudnativepg;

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

REVOKE ALL ON FUNCTION cloudnativepg.restart_wal_receiver() FROM PUBLIC;
GRANT USAGE ON SCHEMA cloudnativepg TO cairn;
GRANT EXECUTE ON FUNCTION cloudnativepg.restart_wal_receiver() TO cairn;

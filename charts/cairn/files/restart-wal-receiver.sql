-- Lets the gateways restart a WAL receiver that waits for a hung primary (ADR 65). Run it as postgres in the database cairn.
DROP SCHEMA IF EXISTS cloudnativepg CASCADE;
CREATE SCHEMA cloudnativepg;

CREATE FUNCTION cloudnativepg.restart_wal_receiver() RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $body$
DECLARE
    stuck integer;
BEGIN
    -- A transaction keeps its first view of the processes, and an old process ID may have been reused.
    PERFORM pg_stat_clear_snapshot();
    -- A slow handshake or a lost DNS server takes less time, and must not be interrupted again and again.
    SELECT pid INTO stuck FROM pg_stat_activity
    WHERE backend_type = 'walreceiver' AND backend_start < clock_timestamp() - interval '10 s'
        AND NOT EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status <> 'connecting');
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

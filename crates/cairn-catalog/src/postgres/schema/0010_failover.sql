-- Keeps acknowledged commits across successive failovers (ADR 79). Every released gateway runs on this schema, and gets these
-- safeguards through beat and was_awaited. They need no finalization.

-- A role that may not write the filler fails here, and not during a failover.
SELECT pg_logical_emit_message(false, 'cairn', '');

-- Writes filler until the WAL is 1 MiB beyond the end of the segment that contains `rival` (P11). That margin covers a server that
-- has switched to the next segment for its archive. pg_switch_wal would need a privilege.
CREATE FUNCTION overtake(rival pg_lsn) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    segment_bytes numeric := pg_size_bytes(current_setting('wal_segment_size'));
    goal pg_lsn := '0/100000'::pg_lsn + (div(rival - '0/0', segment_bytes) + 1) * segment_bytes;
BEGIN
    WHILE pg_current_wal_insert_lsn() < goal LOOP
        PERFORM pg_logical_emit_message(false, 'cairn', repeat('.', 32768));
    END LOOP;
END $$;

-- A diverged standby can acknowledge only positions in the segment of the fork. A heartbeat takes the position that it must prove
-- after the row of its timeline exists, so no lease begins in that segment.
CREATE FUNCTION leave_fork() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    PERFORM overtake(pg_current_wal_insert_lsn());
    RETURN NULL;
END $$;
CREATE TRIGGER leave_fork AFTER INSERT ON timelines FOR EACH ROW WHEN (NEW.timeline > 1) EXECUTE FUNCTION leave_fork();

-- The store may be in the segment of a fork now.
SELECT overtake(pg_current_wal_insert_lsn()) WHERE timeline() > 1;

-- The latest changes that a gateway has acknowledged to its clients (P12), by the lane of the heartbeat that stored them. The
-- arrays have one element for each change.
CREATE TABLE receipts (
    lane bigint PRIMARY KEY,
    stored_ms bigint NOT NULL,
    format integer NOT NULL,        -- of the gateway, whose lanes a later format's fence deletes
    lanes bigint[] NOT NULL,
    numbers bigint[] NOT NULL,
    times_ms bigint[] NOT NULL
) WITH (fillfactor = 50);

-- Part of a heartbeat. It does nothing if the arrays are null. Old rows are deleted only when a newer one replaces them.
CREATE FUNCTION store_receipts(own_lane bigint, now_ms bigint, new_lanes bigint[], new_numbers bigint[], new_times_ms bigint[])
RETURNS void LANGUAGE plpgsql STRICT AS $$
BEGIN
    UPDATE receipts r SET stored_ms = now_ms, lanes = new_lanes, numbers = new_numbers, times_ms = new_times_ms WHERE r.lane = own_lane;
    IF NOT FOUND THEN
        DELETE FROM receipts r WHERE r.lane IN (SELECT o.lane FROM receipts o WHERE o.stored_ms < now_ms - 3600000 FOR UPDATE SKIP LOCKED);
        INSERT INTO receipts SELECT l.id, now_ms, l.format, new_lanes, new_numbers, new_times_ms FROM lanes l WHERE l.id = own_lane;
    END IF;
END $$;

-- The servers that have acknowledged changes which this primary lacks (P12). `until_ms` is the server's catalog time. A hold whose
-- loss an administrator has accepted stays, so that the same receipts cause no other.
CREATE TABLE holds (
    server text NOT NULL,
    until_ms bigint NOT NULL,
    is_accepted boolean NOT NULL DEFAULT false,
    PRIMARY KEY (server, until_ms)
);

CREATE FUNCTION is_held() RETURNS boolean LANGUAGE sql SET search_path FROM CURRENT AS
    $$ SELECT EXISTS (SELECT FROM holds h WHERE NOT h.is_accepted) $$;

-- Gives up the changes that this primary lacks, and asks for a review (P5). Returns whether there was a hold. A held primary may
-- have no standby, so the commit waits for none. No gateway opens a session during a hold, so any lock will do for has_forgotten.
CREATE FUNCTION accept_loss() RETURNS boolean LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    SET LOCAL synchronous_commit = local;
    UPDATE holds h SET is_accepted = true WHERE NOT h.is_accepted;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM has_forgotten(0);
    RETURN true;
END $$;

-- A held primary proves nothing. Neither does one with a standby that claims more WAL than exists: that standby has another
-- history with the same timeline number, and commits do not wait until the primary has overtaken it (P3).
CREATE OR REPLACE FUNCTION was_awaited() RETURNS boolean LANGUAGE sql VOLATILE AS $$
    SELECT coalesce(bool_or(r.flush_lsn >= current_setting('cairn.position')::pg_lsn AND r.sent_lsn >= current_setting('cairn.position')::pg_lsn)
            AND max(r.flush_lsn) <= pg_current_wal_insert_lsn(), false)
        AND NOT EXISTS (SELECT FROM holds h WHERE NOT h.is_accepted)
    FROM pg_stat_replication r WHERE r.sync_state IN ('sync', 'quorum')
$$;

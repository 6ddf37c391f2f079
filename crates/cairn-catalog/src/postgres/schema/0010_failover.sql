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

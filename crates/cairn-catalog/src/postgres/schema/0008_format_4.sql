-- Gives store format 4 a schema version (ADR 24). Release 0.3.0 knows seven migrations. It keeps working until raise_fence marks
-- this version as required, and then exits at start-up (U2).

-- The changes that a remote has rejected (ADR 52).
CREATE TABLE set_aside (key bytea PRIMARY KEY, value bytea NOT NULL);

-- For each bucket, the time from which a rewind finds every version (ADR 52).
CREATE TABLE history_starts (key bytea PRIMARY KEY, value bytea NOT NULL);

-- Users, groups and managed policies (ADR 55).
CREATE TABLE entities (key bytea PRIMARY KEY, value bytea NOT NULL);

-- The latest point in time to which a backup can restore this database, as the backup tool last reported it (ADR 54).
CREATE TABLE backup_report (
    single boolean PRIMARY KEY DEFAULT true CHECK (single),
    restorable_to timestamptz,      -- null if nothing can be restored
    reported timestamptz NOT NULL
);

CREATE FUNCTION report_backup(restorable_to timestamptz) RETURNS void LANGUAGE sql SET search_path FROM CURRENT AS $$
    INSERT INTO backup_report VALUES (true, CASE WHEN isfinite($1) THEN least($1, now()) END, now())
    ON CONFLICT (single) DO UPDATE SET restorable_to = excluded.restorable_to, reported = excluded.reported
$$;

-- Gives store format 4 a schema version (ADR 24). Release 0.3.0 knows seven migrations. It keeps working until raise_fence marks
-- this version as required, and then exits at start-up (U2).

-- The changes that a remote has rejected (ADR 52).
CREATE TABLE set_aside (key bytea PRIMARY KEY, value bytea NOT NULL);

-- For each bucket, the time from which a rewind finds every version (ADR 52).
CREATE TABLE history_starts (key bytea PRIMARY KEY, value bytea NOT NULL);

-- Gives store format 4 a schema version (ADR 24). Release 0.3.0 knows seven migrations. It keeps working until raise_fence marks
-- this version as required, and then exits at start-up (U2).

-- The changes that a remote has rejected (ADR 52).
CREATE TABLE set_aside (key bytea PRIMARY KEY, value bytea NOT NULL);

-- For each bucket, the time from which a rewind finds every version (ADR 52).
CREATE TABLE history_starts (key bytea PRIMARY KEY, value bytea NOT NULL);

-- Users, groups and managed policies (ADR 55).
CREATE TABLE entities (key bytea PRIMARY KEY, value bytea NOT NULL);

-- The bytes of the keys and attributes of a bucket's rows (ADR 57). Adding the column rewrites no row.
ALTER TABLE usage_deltas ADD COLUMN text_bytes bigint NOT NULL DEFAULT 0;

-- The text bytes of the row that put_version or delete_key would remove, or NULL before format 4. `locks` is the result of
-- check_fast_path. It passes through, so that the check runs before this function and the write after it.
CREATE FUNCTION replaced_text(INOUT locks bigint[], bucket_key bytea, row_key bytea, others_key bytea, key_bytes bigint, OUT bytes bigint)
LANGUAGE plpgsql AS $$
DECLARE
    kept smallint;
BEGIN
    SELECT b.versioning INTO kept FROM buckets b, meta m
        WHERE b.key = bucket_key AND m.key = 'format' AND m.value >= int8send(4::bigint);
    IF NOT FOUND THEN RETURN; END IF;
    -- Unless versioning is enabled, the write removes the null version or marker.
    IF kept <> 1 THEN
        SELECT key_bytes + octet_length(v.attributes) INTO bytes FROM current_versions v WHERE v.key = row_key AND NOT v.has_id;
    END IF;
    IF kept = 2 AND bytes IS NULL THEN
        SELECT key_bytes + coalesce(octet_length(v.attributes), 0) INTO bytes FROM other_versions v
            WHERE v.key = (SELECT null_version_key(others_key, n.value) FROM null_versions n WHERE n.key = row_key);
    END IF;
    bytes := coalesce(bytes, 0);
END $$;

-- The key in other_versions that a row of null_versions points to. It converts a number, and reads no record.
CREATE FUNCTION null_version_key(others_key bytea, sequence bytea) RETURNS bytea LANGUAGE sql AS $$
    SELECT others_key || int8send(~ ('x' || encode(sequence, 'hex'))::bit(64)::bigint)
$$;

-- Counts the row that put_version or delete_key has just added, without the one that it replaced. `attributes` is NULL for a deletion.
CREATE FUNCTION count_text(
    status smallint, kept smallint, stripe smallint, bucket_key bytea, key_bytes bigint, attributes bytea, replaced bigint
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    change bigint := coalesce(key_bytes + octet_length(attributes), CASE WHEN kept = 0 THEN 0 ELSE key_bytes END) - replaced;
BEGIN
    IF status = 0 AND change <> 0 THEN
        UPDATE usage_deltas u SET text_bytes = u.text_bytes + change WHERE u.key = bucket_key AND u.stripe = count_text.stripe;
    END IF;
END $$;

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

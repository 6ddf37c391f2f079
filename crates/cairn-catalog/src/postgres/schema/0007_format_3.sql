-- Gives store format 3 a schema version (ADR 24), and adds imports and the allow-list of the fast path (allow_list.rs).
-- Release 0.2.0 knows six migrations. It keeps working until raise_fence marks this version as required, and then exits at
-- start-up (U2). It does not call check_fast_path, which is safe: until then, the store contains nothing that it does not know.

-- The id of an imported version, which is not derived from its sequence (ADR 40). Adding these columns rewrites no row.
ALTER TABLE current_versions ADD COLUMN foreign_id bytea;
ALTER TABLE other_versions ADD COLUMN foreign_id bytea;
CREATE TABLE foreign_ids (key bytea PRIMARY KEY, value bytea NOT NULL);
CREATE TABLE imports (key bytea PRIMARY KEY, value bytea NOT NULL);
CREATE TABLE imported_keys (key bytea PRIMARY KEY, value bytea NOT NULL);
CREATE TABLE import_reports (key bytea PRIMARY KEY, value bytea NOT NULL);

-- The entries of the zones' volumes, and the index of blobs by volume (ADR 41).
CREATE TABLE note_entries (key bytea PRIMARY KEY, value bytea NOT NULL);

-- Reads the varint at offset `at` of a record, and returns it with the offset after it.
CREATE FUNCTION read_varint(bytes bytea, INOUT at integer, OUT value bigint) LANGUAGE plpgsql AS $$
BEGIN
    value := 0;
    FOR shift IN 0 .. 63 BY 7 LOOP
        value := value | ((get_byte(bytes, at) & 127)::bigint << shift);
        at := at + 1;
        EXIT WHEN get_byte(bytes, at - 1) < 128;
    END LOOP;
END $$;

-- Declines if the ObjectMetadata at offset `at` has an extended attribute that is not in `kinds`, or if the presence of kind 3,
-- encryption, differs from `is_encrypted` (C1, C3). NULL accepts either.
CREATE FUNCTION check_metadata(bytes bytea, at integer, kinds bytea, is_encrypted boolean) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    -- One bit for each of seven headers. The highest bit is set if there are extended attributes.
    present integer := get_byte(bytes, at);
    has_encryption boolean := false;
    strings integer;
    field record;
BEGIN
    IF present >= 128 THEN
        -- Skips the headers and the user metadata. Each string starts with its length, and each list with its count.
        field := read_varint(bytes, at + 1);
        FOR header IN 1 .. bit_count(present::bit(7)) LOOP field := read_varint(bytes, field.at + field.value::integer); END LOOP;
        strings := 2 * field.value;
        field := read_varint(bytes, field.at);
        FOR string IN 1 .. strings LOOP field := read_varint(bytes, field.at + field.value::integer); END LOOP;
        at := field.at;
        FOR attribute IN 1 .. field.value LOOP
            IF position(substring(bytes FROM at + 1 FOR 1) IN kinds) = 0 THEN PERFORM other_case('unknown attribute'); END IF;
            has_encryption := has_encryption OR get_byte(bytes, at) = 3;
            field := read_varint(bytes, at + 1);
            at := field.at + field.value;
        END LOOP;
    END IF;
    IF has_encryption <> is_encrypted THEN PERFORM other_case('the data does not match its encryption'); END IF;
END $$;

CREATE FUNCTION check_version(body smallint, attributes bytea, kinds bytea, is_encrypted boolean) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    IF body > 3 OR get_byte(attributes, 0) <> 1 THEN PERFORM other_case('unknown body or format of a version'); END IF;
    PERFORM check_metadata(attributes, 1, kinds, is_encrypted);
END $$;

-- Takes a command's locks, and declines unless the fast path knows its bucket, its upload and every version that it writes,
-- replaces or copies. A key that does not apply is empty. Returns the locks that are left to take: none.
CREATE FUNCTION check_fast_path(
    ids bigint[], are_shared boolean[], bucket_kinds bytea, version_kinds bytea, required_format bigint, bucket_key bytea,
    row_key bytea, others_key bytea, source_row bytea, source_other bytea, upload_key bytea, new_attributes bytea,
    is_encrypted boolean
) RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE
    bucket record;
BEGIN
    PERFORM take_locks(ids, are_shared);
    SELECT b.versioning, b.is_judged OR b.versioning > 2 OR get_byte(b.value, 0) > 2 OR EXISTS (
        SELECT FROM bucket_config c WHERE c.key > bucket_key AND c.key <= bucket_key || '\xff'::bytea
            AND position(substring(c.key FROM 9) IN bucket_kinds) = 0
    ) AS is_declined INTO bucket FROM buckets b WHERE b.key = bucket_key;
    IF bucket.is_declined THEN PERFORM other_case('the bucket needs the state machine'); END IF;
    IF required_format > 1 THEN
        PERFORM FROM meta m WHERE m.key = 'format' AND m.value >= int8send(required_format);
        IF NOT FOUND THEN PERFORM other_case('the store format is too old (U1)'); END IF;
    END IF;
    IF new_attributes IS NOT NULL THEN PERFORM check_version(NULL, new_attributes, version_kinds, is_encrypted); END IF;
    IF upload_key <> '' THEN
        -- The metadata follows the format, the nonce, the initiator and two timestamps.
        PERFORM CASE WHEN get_byte(u.value, 0) > 2 THEN other_case('unknown format of an upload')
            ELSE check_metadata(u.value, (read_varint(u.value, (read_varint(u.value, 41)).at)).at, version_kinds, is_encrypted) END
            FROM uploads u WHERE u.key = upload_key;
        RETURN '{}';
    END IF;
    PERFORM CASE WHEN v.foreign_id IS NOT NULL THEN other_case('the version was imported')
        ELSE check_version(v.body, v.attributes, version_kinds, NULL) END FROM current_versions v WHERE v.key = row_key;
    -- While versioning is suspended, a write also replaces a noncurrent null version.
    IF bucket.versioning = 2 THEN
        PERFORM check_version(v.body, v.attributes, version_kinds, NULL) FROM other_versions v WHERE v.key = (
            SELECT others_key || int8send(~ ('x' || encode(n.value, 'hex'))::bit(64)::bigint) FROM null_versions n
                WHERE n.key = row_key);
    END IF;
    IF source_row <> '' THEN
        PERFORM check_version(v.body, v.attributes, version_kinds, is_encrypted) FROM other_versions v WHERE v.key = source_other;
        IF NOT FOUND THEN
            PERFORM check_version(v.body, v.attributes, version_kinds, is_encrypted) FROM current_versions v WHERE v.key = source_row;
        END IF;
    END IF;
    RETURN '{}';
END $$;

-- Now also declines a blob of an unknown record format or layout. The check is here because it needs the row's lock.
CREATE OR REPLACE FUNCTION count_blobs(named bytea, sign integer, due bigint, pieces_max integer) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    id bytea;
    change bigint;
BEGIN
    IF named IS NULL OR length(named) > 16 * pieces_max THEN PERFORM other_case('inline extents, or too many'); END IF;
    -- In key order, like every statement that locks several blobs.
    FOR id, change IN
        SELECT substring(named FROM at FOR 16), sign * count(*) FROM generate_series(1, length(named), 16) at GROUP BY 1 ORDER BY 1
    LOOP
        -- `content` starts with format 1, three fields that are zero because they have columns, and a known layout.
        UPDATE blobs b SET refs = b.refs + change, due_ms = CASE WHEN b.refs = -change THEN due END,
            remaining = CASE WHEN b.refs = -change THEN 7 END, missing = CASE WHEN b.refs = -change THEN 0 ELSE b.missing END
            WHERE b.key = id AND b.due_ms IS NULL AND b.refs >= -change
                AND substring(b.content FOR 5) IN ('\x0100000001', '\x0100000002');
        IF NOT FOUND THEN PERFORM other_case('a blob is missing, unreferenced or of an unknown layout'); END IF;
    END LOOP;
END $$;

-- The queues of changes for notifications and replication (ADR 43). Nearly every row of `changes` is deleted within a second, so
-- a fixed number of dead rows starts a vacuum. Truncating the table would lock out commits.
CREATE TABLE subscribers (key bytea PRIMARY KEY, value bytea NOT NULL);
CREATE TABLE queues (key bytea PRIMARY KEY, value bytea NOT NULL);
CREATE TABLE changes (key bytea PRIMARY KEY, value bytea NOT NULL)
    WITH (autovacuum_vacuum_scale_factor = 0.01, autovacuum_vacuum_threshold = 5000, vacuum_truncate = false);

CREATE FUNCTION varint(value bigint, OUT bytes bytea) LANGUAGE plpgsql IMMUTABLE AS $$
BEGIN
    bytes := '';
    WHILE value >= 128 LOOP
        bytes := bytes || set_byte('\x00', 0, (value & 127 | 128)::integer);
        value := value >> 7;
    END LOOP;
    bytes := bytes || set_byte('\x00', 0, value::integer);
END $$;

-- Adds the change that put_version or delete_key has just made to each queue that subscribes to it (N1). The first five
-- parameters are their result. `event` is NULL for a deletion, and `rest` is the end of the ChangeRecord: the key and the ETag.
CREATE FUNCTION log_change(
    status smallint, sequence bigint, wall_ms bigint, kept smallint, size bigint, bucket_key bytea, object_key bytea,
    event integer, rest bytea
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    subscriptions bytea;
    queue record;
    events record;
    prefix record;
    suffix record;
    at integer;
BEGIN
    SELECT s.value INTO subscriptions FROM subscribers s WHERE s.key = bucket_key;
    IF NOT FOUND OR status <> 0 THEN RETURN; END IF;
    IF get_byte(subscriptions, 0) <> 1 THEN PERFORM other_case('unknown format of the subscribers'); END IF;
    event := coalesce(event, CASE WHEN kept = 0 THEN 4 ELSE 5 END);
    IF sequence IS NULL THEN sequence := nextval('numbers'); END IF;
    queue := read_varint(subscriptions, 1);
    at := queue.at;
    WHILE at < length(subscriptions) LOOP
        queue := read_varint(subscriptions, at);
        events := read_varint(subscriptions, queue.at);
        prefix := read_varint(subscriptions, events.at);
        suffix := read_varint(subscriptions, prefix.at + prefix.value::integer);
        at := suffix.at + suffix.value;
        IF events.value >> event & 1 = 1
            AND substring(object_key FOR prefix.value::integer) = substring(subscriptions FROM prefix.at + 1 FOR prefix.value::integer)
            AND substring(object_key FROM greatest(length(object_key) - suffix.value::integer, 0) + 1)
                = substring(subscriptions FROM suffix.at + 1 FOR suffix.value::integer)
        THEN
            INSERT INTO changes (key, value) VALUES (
                int8send(queue.value) || int8send(sequence),
                set_byte(set_byte('\x010000', 1, event), 2, kept) || varint(wall_ms) || varint(coalesce(size, 0)) || rest
            ) ON CONFLICT DO NOTHING;
        END IF;
    END LOOP;
END $$;

-- The usage history, and the demand under rate limits (ADR 45). Only the current day's rows change, so the size of the table must
-- not delay its vacuum.
CREATE TABLE meters (key bytea PRIMARY KEY, value bytea NOT NULL) WITH (autovacuum_vacuum_scale_factor = 0.01);
CREATE TABLE demands (key bytea PRIMARY KEY, value bytea NOT NULL);

-- Store format 6 (ADR 24). Release 0.7.0 knows 14 migrations. It keeps working until raise_fence marks this version as required,
-- and then exits at start-up (U2).

-- Kept versions (V1). Commits write them once `meta` has the row 'kept', which needs format 6.
CREATE TABLE kept_versions (LIKE other_versions, PRIMARY KEY (key)) WITH (
    autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, vacuum_index_cleanup = on, vacuum_truncate = false
);
CREATE TABLE kept_queue (key bytea PRIMARY KEY, value bytea NOT NULL) WITH (
    autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 5000, vacuum_index_cleanup = on, vacuum_truncate = false
);
CREATE TABLE kept_gaps (key bytea PRIMARY KEY, value bytea NOT NULL);
ALTER TABLE usage_deltas ADD kept_versions bigint NOT NULL DEFAULT 0, ADD kept_chunk_bytes bigint NOT NULL DEFAULT 0,
    ADD kept_catalog_bytes bigint NOT NULL DEFAULT 0;

-- Keeps the row `gone`, if there is one. The commit has already written the bucket's usage row of this stripe. KeptKey and
-- KeptSize define the keys and the sizes.
CREATE FUNCTION keep_version(
    gone other_versions, own_stripe smallint, bucket_key bytea, others_key bytea, key_bytes bigint, now_ms bigint, wall_ms bigint
) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF gone.key IS NULL THEN RETURN; END IF;
    gone.key := others_key || int8send(~ gone.sequence) || int8send(wall_ms) || int8send(now_ms);
    WITH kept AS (INSERT INTO kept_versions VALUES (gone.*)),
        queued AS (INSERT INTO kept_queue VALUES (bucket_key || int8send(~ now_ms) || int8send(~ gone.sequence) || gone.key, ''))
    UPDATE usage_deltas u SET kept_versions = u.kept_versions + 1,
        kept_chunk_bytes = u.kept_chunk_bytes + CASE WHEN gone.body > 1 THEN gone.length ELSE 0 END,
        kept_catalog_bytes = u.kept_catalog_bytes + 256 + 2 * key_bytes + coalesce(octet_length(gone.attributes), 0)
            + CASE WHEN gone.body = 1 THEN gone.length ELSE 0 END
        WHERE u.key = bucket_key AND u.stripe = own_stripe;
END $$;

-- Releases the data of a removed version. A kept version has no due time, and its data stays.
CREATE OR REPLACE FUNCTION let_go(body smallint, owner bigint, named bytea, due bigint, pieces_max integer, abandoned_value bytea)
RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    left_over bigint;
BEGIN
    IF due IS NULL THEN
        RETURN;
    ELSIF body = 1 THEN
        DELETE FROM inline_bodies i WHERE i.key = int8send(owner);
    ELSIF body = 2 THEN
        PERFORM count_blobs(named, -1, due, pieces_max);
    ELSIF body = 3 THEN
        UPDATE manifests m SET refs = m.refs - 1 WHERE m.key = int8send(owner) AND m.refs > 0 RETURNING m.refs INTO left_over;
        IF NOT FOUND THEN
            PERFORM other_case('a manifest is not there');
        END IF;
        IF left_over = 0 THEN
            INSERT INTO abandoned (key, value) VALUES (int8send(due) || int8send(owner), abandoned_value);
        END IF;
    END IF;
END $$;

-- The row that put_version or delete_key would remove, and whether it is kept. `locks` is the result of check_fast_path. It passes
-- through, so that the check runs before this function and the write after it.
CREATE FUNCTION replaced_version(
    INOUT locks bigint[], bucket_key bytea, row_key bytea, others_key bytea,
    OUT gone other_versions, OUT is_kept boolean, OUT has_overwritten boolean
) LANGUAGE plpgsql AS $$
DECLARE
    versioning smallint;
    old current_versions;
BEGIN
    SELECT b.versioning, EXISTS (SELECT FROM meta m WHERE m.key = 'kept') INTO versioning, is_kept
        FROM buckets b WHERE b.key = bucket_key;
    SELECT * INTO old FROM current_versions v WHERE v.key = row_key;
    has_overwritten := FOUND;
    -- Unless versioning is enabled, the write removes the null version or marker.
    IF versioning <> 1 AND NOT old.has_id THEN
        gone := ROW(old.*)::other_versions;
    ELSIF versioning = 2 THEN
        SELECT * INTO gone FROM other_versions v
            WHERE v.key = (SELECT null_version_key(others_key, n.value) FROM null_versions n WHERE n.key = row_key);
    END IF;
END $$;

-- Follows put_version or delete_key. It counts the new row without the one that it replaced, and keeps that one. `attributes` is
-- NULL for a deletion.
CREATE FUNCTION settle_replaced(
    status smallint, kept smallint, wall_ms bigint, stripe smallint, bucket_key bytea, row_key bytea, others_key bytea,
    key_bytes bigint, attributes bytea, gone other_versions, is_kept boolean
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    done boolean;
BEGIN
    done := count_text(status, kept, stripe, bucket_key, key_bytes, attributes,
        CASE WHEN gone.key IS NULL THEN 0 ELSE key_bytes + coalesce(octet_length(gone.attributes), 0) END) IS NULL;
    IF status = 0 AND is_kept THEN
        done := keep_version(gone, stripe, bucket_key, others_key, key_bytes, (SELECT c.catalog_ms FROM clock c), wall_ms) IS NULL;
    END IF;
END $$;

CREATE TYPE put_result AS (status smallint, sequence bigint, wall_ms bigint, kept smallint, length bigint, has_overwritten boolean);

-- A PUT. It differs from put_version_2, which release 0.7.0 calls, in keeping the version that it removes.
CREATE FUNCTION put_version_3(
    lane bigint, number bigint, own_stripe smallint, ids bigint[], are_shared boolean[], required_format bigint, requester bytea,
    bucket_key bytea, row_key bytea, others_key bytea, condition smallint, etags bytea[], grace_ms bigint, pieces_max integer,
    abandoned_value bytea, session_key bytea, session_lane bigint, new_etag bytea, new_checksum bytea, new_class smallint,
    new_attributes bytea, kind smallint, bytes bytea, incarnations bigint[], blob_keys bytea[], blob_missing smallint[],
    blob_contents bytea[], new_extents bytea, new_length bigint,
    known_config bytea[], unknown_bucket bytea, version_kinds bytea, object_key bytea, event integer, change bytea
) RETURNS put_result LANGUAGE plpgsql AS $$
DECLARE
    done boolean;
    kept smallint;
    is_declined boolean;
    is_bounded boolean;
    has_subscribers boolean;
    has_session boolean;
    store_format bytea;
    now_ms bigint;
    wall_ms bigint;
    new_sequence bigint;
    new_owner bigint;
    named bytea;
    old current_versions;
    room record;
    replaced record;
    gone other_versions;
    is_kept boolean := false;
    due bigint;
    more_objects bigint := 1;
    more_bytes bigint := new_length;
    more_noncurrent bigint := 0;
    more_noncurrent_bytes bigint := 0;
    more_markers bigint := 0;
    more_text bigint := octet_length(object_key) + octet_length(new_attributes);
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'a commit runs at read committed' USING ERRCODE = 'CN001';
    END IF;
    FOR place IN 1 .. cardinality(ids) LOOP
        done := CASE WHEN are_shared[place] THEN pg_advisory_xact_lock_shared(ids[place]) ELSE pg_advisory_xact_lock(ids[place]) END IS NULL;
    END LOOP;
    -- This statement takes its snapshot after the locks (P1).
    SELECT b.versioning,
        b.is_judged OR b.versioning > 2 OR b.value >= unknown_bucket OR EXISTS (
            SELECT FROM bucket_config c WHERE c.key > bucket_key AND c.key <= bucket_key || '\xff'::bytea AND c.key <> ALL (known_config)),
        b.objects_max IS NOT NULL OR b.bytes_max IS NOT NULL,
        EXISTS (SELECT FROM subscribers s WHERE s.key = bucket_key),
        EXISTS (SELECT FROM sessions s WHERE s.key = session_key AND (session_lane IS NULL OR s.lane = session_lane)),
        coalesce((SELECT m.value FROM meta m WHERE m.key = 'format'), int8send(1::bigint)),
        (SELECT c.catalog_ms FROM clock c)
        INTO kept, is_declined, is_bounded, has_subscribers, has_session, store_format, now_ms
        FROM buckets b WHERE b.key = bucket_key;
    IF NOT FOUND OR is_declined OR NOT has_session OR store_format < int8send(required_format) THEN
        IF is_declined OR (required_format > 1 AND coalesce(store_format < int8send(required_format), true)) THEN
            PERFORM other_case('the bucket or the store format needs the state machine');
        END IF;
        RETURN (CASE WHEN kept IS NULL THEN 2 ELSE 3 END, NULL, NULL, NULL, NULL, NULL)::put_result;
    END IF;
    SELECT * INTO old FROM current_versions v WHERE v.key = row_key;
    IF FOUND OR kept = 2 OR condition <> 0 THEN
        -- Attributes that equal the new ones are known.
        IF kept = 2 OR old.attributes <> new_attributes OR old.body > 3 OR old.foreign_id IS NOT NULL THEN
            done := check_fast_path('{}', '{}', NULL, version_kinds, 1, bucket_key, row_key, others_key, '', '', '', NULL, NULL) IS NULL;
        END IF;
        IF old.key IS NULL THEN
            IF condition >= 2 THEN RETURN (5, NULL, NULL, NULL, NULL, NULL)::put_result; END IF;
        ELSIF condition = 1 OR (condition = 3 AND NOT old.etag = ANY (etags)) THEN
            RETURN (4, NULL, NULL, NULL, NULL, NULL)::put_result;
        END IF;
    END IF;

    wall_ms := (extract(epoch FROM clock_timestamp()) * 1000)::bigint;
    -- Allocated under the key's lock, so it exceeds the numbers of all the key's versions (R2).
    new_sequence := nextval('numbers') + 1;
    IF kind = 1 THEN
        new_owner := new_sequence - 1;
        INSERT INTO inline_bodies (key, value) VALUES (int8send(new_owner), bytes);
    ELSIF kind = 2 THEN
        named := string_agg(key, ''::bytea) FROM unnest(blob_keys) AS key;
        done := commit_blobs(incarnations, blob_keys, blob_missing, blob_contents) IS NULL;
    END IF;
    IF old.key IS NOT NULL OR kept = 2 THEN
        IF kept = 0 AND NOT old.has_id THEN
            gone := ROW(old.*)::other_versions;
            is_kept := EXISTS (SELECT FROM meta m WHERE m.key = 'kept');
        ELSIF kept = 2 THEN
            replaced := replaced_version('{}', bucket_key, row_key, others_key);
            gone := replaced.gone;
            is_kept := replaced.is_kept;
        END IF;
        IF gone.key IS NOT NULL THEN
            more_text := octet_length(new_attributes) - coalesce(octet_length(gone.attributes), 0);
        END IF;
        due := CASE WHEN NOT is_kept THEN now_ms + grace_ms END;
        IF kept = 0 AND NOT old.has_id AND old.object_lock IS NULL THEN
            IF NOT is_kept THEN
                done := let_go(old.body, old.owner, old.blobs, due, pieces_max, abandoned_value) IS NULL;
            END IF;
            more_objects := 0;
            more_bytes := new_length - old.length;
        ELSE
            room := make_room(kept, old, row_key, others_key, due, pieces_max, abandoned_value);
            more_objects := 1 + room.objects;
            more_bytes := new_length + room.object_bytes;
            more_noncurrent := room.noncurrent;
            more_noncurrent_bytes := room.noncurrent_bytes;
            more_markers := room.markers;
        END IF;
    END IF;
    IF old.key IS NULL THEN
        INSERT INTO current_versions (key, sequence, has_id, modified_ms, created_ms, length, etag, checksum, storage_class, body, owner,
                extents, blobs, attributes)
            VALUES (row_key, new_sequence, kept = 1, wall_ms, now_ms, new_length, new_etag, new_checksum, new_class, kind, new_owner,
                new_extents, named, new_attributes);
    ELSE
        UPDATE current_versions v SET sequence = new_sequence, has_id = kept = 1, modified_ms = wall_ms, created_ms = now_ms,
            length = new_length, etag = new_etag, checksum = new_checksum, storage_class = new_class, body = kind, owner = new_owner,
            part_count = NULL, extents = new_extents, blobs = named, attributes = new_attributes, object_lock = NULL
            WHERE v.key = row_key;
    END IF;

    -- An UPDATE is cheaper than an INSERT that conflicts. The row is missing at first, and after merge_usage.
    LOOP
        UPDATE usage_deltas u SET objects = u.objects + more_objects, object_bytes = u.object_bytes + more_bytes,
            noncurrent_versions = u.noncurrent_versions + more_noncurrent, noncurrent_bytes = u.noncurrent_bytes + more_noncurrent_bytes,
            delete_markers = u.delete_markers + more_markers, text_bytes = u.text_bytes + more_text
            WHERE u.key = bucket_key AND u.stripe = own_stripe;
        EXIT WHEN FOUND;
        INSERT INTO usage_deltas
            VALUES (bucket_key, own_stripe, more_objects, more_bytes, more_noncurrent, more_noncurrent_bytes, more_markers, 0, 0, 0, more_text)
            ON CONFLICT DO NOTHING;
        EXIT WHEN FOUND;
    END LOOP;
    IF is_kept THEN
        done := keep_version(gone, own_stripe, bucket_key, others_key, octet_length(object_key), now_ms, wall_ms) IS NULL;
    END IF;
    IF is_bounded THEN
        done := check_quota(bucket_key, more_objects + more_noncurrent, more_objects, more_bytes + more_noncurrent_bytes) IS NULL;
    END IF;
    IF has_subscribers THEN
        done := log_change(0::smallint, new_sequence, wall_ms, kept, new_length, bucket_key, object_key, event, change || requester) IS NULL;
    END IF;
    -- As in end_commit (P2).
    UPDATE lanes l SET committed = number, used_ms = now_ms, answer_sequence = new_sequence, answer_ms = wall_ms, answer_kept = kept,
        answer_length = new_length WHERE l.id = put_version_3.lane AND l.fence < number;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'this lane is fenced off' USING ERRCODE = 'CN002';
    END IF;
    RETURN (0, new_sequence, wall_ms, kept, new_length, old.key IS NOT NULL)::put_result;
END $$;

-- Also sums the columns of the kept versions.
CREATE OR REPLACE FUNCTION merge_usage(bucket_keys bytea[], horizon bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    bucket_key bytea;
    idle smallint[];
BEGIN
    FOREACH bucket_key IN ARRAY bucket_keys LOOP
        idle := ARRAY (SELECT u.stripe FROM usage_deltas u WHERE u.key = bucket_key AND is_older(u.xmin, horizon)
            ORDER BY u.stripe FOR UPDATE SKIP LOCKED);
        CONTINUE WHEN cardinality(idle) < 2;
        WITH gone AS (DELETE FROM usage_deltas u WHERE u.key = bucket_key AND u.stripe = ANY (idle[2:]) RETURNING u.*)
        UPDATE usage_deltas u
            SET (objects, object_bytes, noncurrent_versions, noncurrent_bytes, delete_markers, uploads, parts, part_bytes, text_bytes,
                kept_versions, kept_chunk_bytes, kept_catalog_bytes) = (
                SELECT u.objects + sum(g.objects), u.object_bytes + sum(g.object_bytes), u.noncurrent_versions + sum(g.noncurrent_versions),
                    u.noncurrent_bytes + sum(g.noncurrent_bytes), u.delete_markers + sum(g.delete_markers), u.uploads + sum(g.uploads),
                    u.parts + sum(g.parts), u.part_bytes + sum(g.part_bytes), u.text_bytes + sum(g.text_bytes),
                    u.kept_versions + sum(g.kept_versions), u.kept_chunk_bytes + sum(g.kept_chunk_bytes),
                    u.kept_catalog_bytes + sum(g.kept_catalog_bytes)
                FROM gone g)
            WHERE u.key = bucket_key AND u.stripe = idle[1];
    END LOOP;
END $$;

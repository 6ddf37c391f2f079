-- A cheaper PUT, fixed vacuum thresholds and the merge of usage rows (ADR 98). No row changes its layout, so every released
-- gateway runs on this schema, and it needs no finalization.

-- With OUT parameters instead, PostgreSQL would derive this type from the function's parameter list at each call.
CREATE TYPE commit_result AS (status smallint, sequence bigint, wall_ms bigint, kept smallint, length bigint);

-- A PUT. It has the effect of check_fast_path, replaced_text, put_version, count_text and log_change, and their parameters and
-- statuses. Starting a statement costs more than running it, so this reads in two statements and writes each row once. `done :=`
-- calls a function without the statement that PERFORM would start.
--
-- The gateway has checked the new attributes. It names what it knows of the bucket: the keys of its configuration, and a value
-- that sorts after every record of a known format.
CREATE FUNCTION put_version_2(
    lane bigint, number bigint, own_stripe smallint, ids bigint[], are_shared boolean[], required_format bigint, requester bytea,
    bucket_key bytea, row_key bytea, others_key bytea, condition smallint, etags bytea[], grace_ms bigint, pieces_max integer,
    abandoned_value bytea, session_key bytea, session_lane bigint, new_etag bytea, new_checksum bytea, new_class smallint,
    new_attributes bytea, kind smallint, bytes bytea, incarnations bigint[], blob_keys bytea[], blob_missing smallint[],
    blob_contents bytea[], new_extents bytea, new_length bigint,
    known_config bytea[], unknown_bucket bytea, version_kinds bytea, object_key bytea, event integer, change bytea
) RETURNS commit_result LANGUAGE plpgsql AS $$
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
        RETURN (CASE WHEN kept IS NULL THEN 2 ELSE 3 END, NULL, NULL, NULL, NULL)::commit_result;
    END IF;
    SELECT * INTO old FROM current_versions v WHERE v.key = row_key;
    IF FOUND OR kept = 2 OR condition <> 0 THEN
        -- Attributes that equal the new ones are known.
        IF kept = 2 OR old.attributes <> new_attributes OR old.body > 3 OR old.foreign_id IS NOT NULL THEN
            done := check_fast_path('{}', '{}', NULL, version_kinds, 1, bucket_key, row_key, others_key, '', '', '', NULL, NULL) IS NULL;
        END IF;
        IF old.key IS NULL THEN
            IF condition >= 2 THEN RETURN (5, NULL, NULL, NULL, NULL)::commit_result; END IF;
        ELSIF condition = 1 OR (condition = 3 AND NOT old.etag = ANY (etags)) THEN
            RETURN (4, NULL, NULL, NULL, NULL)::commit_result;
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
        IF kept <> 1 AND NOT old.has_id THEN
            more_text := octet_length(new_attributes) - octet_length(old.attributes);
        ELSIF kept = 2 THEN
            more_text := more_text - (replaced_text('{}', bucket_key, row_key, others_key, octet_length(object_key))).bytes;
        END IF;
        IF kept = 0 AND NOT old.has_id AND old.object_lock IS NULL THEN
            done := let_go(old.body, old.owner, old.blobs, now_ms + grace_ms, pieces_max, abandoned_value) IS NULL;
            more_objects := 0;
            more_bytes := new_length - old.length;
        ELSE
            room := make_room(kept, old, row_key, others_key, now_ms + grace_ms, pieces_max, abandoned_value);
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

    -- Format 4 has added both (U1).
    IF store_format < int8send(4::bigint) THEN
        more_text := 0;
        requester := '';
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
    IF is_bounded THEN
        done := check_quota(bucket_key, more_objects + more_noncurrent, more_objects, more_bytes + more_noncurrent_bytes) IS NULL;
    END IF;
    IF has_subscribers THEN
        done := log_change(0::smallint, new_sequence, wall_ms, kept, new_length, bucket_key, object_key, event, change || requester) IS NULL;
    END IF;
    -- As in end_commit (P2).
    UPDATE lanes l SET committed = number, used_ms = now_ms, answer_sequence = new_sequence, answer_ms = wall_ms, answer_kept = kept,
        answer_length = new_length WHERE l.id = put_version_2.lane AND l.fence < number;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'this lane is fenced off' USING ERRCODE = 'CN002';
    END IF;
    RETURN (0, new_sequence, wall_ms, kept, new_length)::commit_result;
END $$;

-- Whether a row was written before the transaction `horizon`. The ID in a frozen row may have wrapped around.
CREATE FUNCTION is_older(written xid, horizon bigint) RETURNS boolean LANGUAGE sql AS
    $$ SELECT abs(age(written)::bigint) > age(horizon::text::xid8::xid) $$;

-- Replaces the idle usage rows of each of these buckets by their sum, so every snapshot has the same totals. It waits for no row,
-- and cannot deadlock. The sum goes to an existing row, because a concurrent deletion of the bucket would miss a new one.
CREATE FUNCTION merge_usage(bucket_keys bytea[], horizon bigint) RETURNS void LANGUAGE plpgsql AS $$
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
            SET (objects, object_bytes, noncurrent_versions, noncurrent_bytes, delete_markers, uploads, parts, part_bytes, text_bytes) = (
                SELECT u.objects + sum(g.objects), u.object_bytes + sum(g.object_bytes), u.noncurrent_versions + sum(g.noncurrent_versions),
                    u.noncurrent_bytes + sum(g.noncurrent_bytes), u.delete_markers + sum(g.delete_markers), u.uploads + sum(g.uploads),
                    u.parts + sum(g.parts), u.part_bytes + sum(g.part_bytes), u.text_bytes + sum(g.text_bytes)
                FROM gone g)
            WHERE u.key = bucket_key AND u.stripe = idle[1];
    END LOOP;
END $$;

-- The storage parameters that each growing table with deletions still lacks. A parameter that has any value is left alone.
CREATE FUNCTION missing_vacuum_parameters() RETURNS TABLE (table_name text, parameters text)
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    thresholds text[] := '{autovacuum_vacuum_scale_factor=0, autovacuum_vacuum_threshold=5000}';
    wanted text[];
    present text[];
    of_toast text[];
    has_toast boolean;
BEGIN
    FOREACH table_name IN ARRAY ARRAY['abandoned', 'blobs', 'changes', 'completed', 'completed_due', 'current_versions', 'foreign_ids',
        'import_reports', 'imported_keys', 'inline_bodies', 'manifests', 'meters', 'note_entries', 'null_versions', 'other_versions',
        'parts', 'retained', 'set_aside', 'uploads', 'usage_deltas']
    LOOP
        SELECT coalesce(c.reloptions, '{}'), c.reltoastrelid <> 0, (SELECT t.reloptions FROM pg_class t WHERE t.oid = c.reltoastrelid)
            INTO present, has_toast, of_toast FROM pg_class c WHERE c.oid = table_name::regclass;
        -- Until set_vacuum_parameters has changed the table, this value is that of migration 7.
        IF table_name IN ('changes', 'meters') AND present::text NOT LIKE '%vacuum_index_cleanup=%' THEN
            present := array_remove(present, 'autovacuum_vacuum_scale_factor=0.01');
        END IF;
        wanted := thresholds;
        -- A range scan steps over dead index entries, which vacuum leaves while under 2 % of the table's pages have any. Requests
        -- read the other tables by key. Truncation would lock out commits, each time that a queue is empty.
        IF table_name NOT IN ('foreign_ids', 'inline_bodies', 'manifests', 'null_versions') THEN
            wanted := wanted || '{vacuum_index_cleanup=on, vacuum_truncate=false}';
        END IF;
        -- A TOAST table follows its table only while it has no parameter at all. It must keep following an administrator's.
        IF has_toast AND (of_toast IS NOT NULL OR NOT EXISTS (SELECT FROM unnest(present) p WHERE p ~ 'autovacuum' AND p <> ALL (thresholds))) THEN
            wanted := wanted || ARRAY (SELECT 'toast.' || p FROM unnest(thresholds) p);
            present := present || ARRAY (SELECT 'toast.' || p FROM unnest(of_toast) p);
        END IF;
        SELECT string_agg(w, ', ') INTO parameters FROM unnest(wanted) w
            WHERE split_part(w, '=', 1) NOT IN (SELECT split_part(p, '=', 1) FROM unnest(present) p);
        IF parameters IS NOT NULL THEN RETURN NEXT; END IF;
    END LOOP;
END $$;

-- Sets them. Its lock conflicts with a vacuum, but not with reads and writes. It skips a locked table, because a wait would cancel
-- an autovacuum, and gateways call it again later. The timeout is for the lock on the TOAST table.
CREATE FUNCTION set_vacuum_parameters() RETURNS void LANGUAGE plpgsql SET search_path FROM CURRENT SET lock_timeout = '10ms' AS $$
DECLARE
    locked text[];
    missing record;
BEGIN
    FOR missing IN SELECT * FROM missing_vacuum_parameters() LOOP
        BEGIN
            EXECUTE format('LOCK %I IN SHARE UPDATE EXCLUSIVE MODE NOWAIT', missing.table_name);
            locked := locked || missing.table_name;
        EXCEPTION WHEN lock_not_available THEN
        END;
    END LOOP;
    -- An administrator may have set a parameter before the lock.
    FOR missing IN SELECT * FROM missing_vacuum_parameters() m WHERE m.table_name = ANY (locked) LOOP
        BEGIN
            EXECUTE format('ALTER TABLE %I SET (%s)', missing.table_name, missing.parameters);
        EXCEPTION WHEN lock_not_available THEN
        END;
    END LOOP;
END $$;
SELECT set_vacuum_parameters();

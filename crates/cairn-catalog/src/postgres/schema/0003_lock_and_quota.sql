-- A bucket's quota, and `is_judged`: whether its writes need the state machine, as with a default retention or in the trash.
ALTER TABLE buckets ADD COLUMN is_judged boolean NOT NULL DEFAULT false, ADD COLUMN objects_max bigint, ADD COLUMN bytes_max bigint;

-- The days on which the retention periods of a bucket's versions end.
CREATE TABLE retained (key bytea PRIMARY KEY, value bytea NOT NULL);

-- Rejects a commit that takes a bucket over its quota. Call it after changing the usage. Concurrent commits do not see each
-- other.
CREATE FUNCTION check_quota(bucket_key bytea, new_versions bigint, new_objects bigint, new_bytes bigint) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    bucket record;
    held record;
BEGIN
    SELECT b.objects_max, b.bytes_max INTO bucket FROM buckets b WHERE b.key = bucket_key;
    IF bucket.objects_max IS NULL AND bucket.bytes_max IS NULL THEN RETURN; END IF;
    SELECT sum(u.objects) AS objects, sum(u.object_bytes + u.noncurrent_bytes + u.part_bytes) AS bytes INTO held
        FROM usage_deltas u WHERE u.key = bucket_key;
    -- A noncurrent version that becomes current again is not new.
    IF (new_bytes > 0 AND held.bytes > bucket.bytes_max) OR (new_versions > 0 AND new_objects > 0 AND held.objects > bucket.objects_max) THEN
        RAISE EXCEPTION 'the quota is used up' USING ERRCODE = 'CN005';
    END IF;
END $$;

-- Adds the checks of `is_judged` and of the quota.
CREATE OR REPLACE FUNCTION change_usage(
    bucket_key bytea, stripe smallint, objects bigint, object_bytes bigint, noncurrent bigint, noncurrent_bytes bigint, markers bigint, parts bigint,
    part_bytes bigint
) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    bucket record;
BEGIN
    INSERT INTO usage_deltas AS u VALUES (bucket_key, stripe, objects, object_bytes, noncurrent, noncurrent_bytes, markers, 0, parts, part_bytes)
        ON CONFLICT ON CONSTRAINT usage_deltas_pkey DO UPDATE SET objects = u.objects + excluded.objects,
            object_bytes = u.object_bytes + excluded.object_bytes, noncurrent_versions = u.noncurrent_versions + excluded.noncurrent_versions,
            noncurrent_bytes = u.noncurrent_bytes + excluded.noncurrent_bytes, delete_markers = u.delete_markers + excluded.delete_markers,
            parts = u.parts + excluded.parts, part_bytes = u.part_bytes + excluded.part_bytes;
    SELECT b.is_judged, b.objects_max IS NOT NULL OR b.bytes_max IS NOT NULL AS is_bounded INTO bucket FROM buckets b WHERE b.key = bucket_key;
    -- An additional delete marker is always allowed.
    IF bucket.is_judged AND markers <= 0 THEN
        PERFORM other_case('the bucket is judged by the state machine');
    END IF;
    IF bucket.is_bounded THEN
        PERFORM check_quota(bucket_key, objects + noncurrent, objects, object_bytes + noncurrent_bytes + part_bytes);
    END IF;
END $$;

-- Adds :objects clones of the objects `template/NNNNNNNN` to their bucket, under the keys of `cairn-load --filled`. Each clone
-- has its own version row and its own inline body, so a gateway can read, overwrite and delete it.
--
-- Two sessions run this at once, one with `versions` true and one with it false. Both use the numbers from :first.
SET search_path = cairn;
SET synchronous_commit = off;
CREATE TEMPORARY TABLE templates AS
    SELECT convert_from(right_part, 'UTF8')::int AS number, substring(v.key FOR 8) AS bucket, v.*, i.value
    FROM current_versions v JOIN inline_bodies i ON i.key = int8send(v.owner), substring(v.key FROM 18) AS right_part
    WHERE v.key > (SELECT key || 'template/' FROM buckets);
ANALYZE templates;
-- A hash join returns the rows in the order of the series, as a gateway would have written them.
SET enable_mergejoin = off;
SET enable_nestloop = off;
CREATE TEMPORARY VIEW clones AS
    SELECT n, :first + 2 * n AS id, t.* FROM (SELECT generate_series(0::bigint, :objects - 1) AS n) AS series
    JOIN templates t ON t.number = n % :templates;

\if :versions
INSERT INTO current_versions (key, sequence, has_id, modified_ms, created_ms, length, etag, checksum, storage_class, body, owner, attributes)
    SELECT bucket || convert_to(
        CASE WHEN n < :objects / 10 THEN 'many/' || lpad(n::text, 8, '0')
        ELSE 'folder-' || lpad(((n - :objects / 10) % 90)::text, 2, '0') || '/' || lpad(((n - :objects / 10) / 90)::text, 8, '0') END,
        'UTF8'), id + 1, has_id, modified_ms, created_ms, length, etag, checksum, storage_class, body, id, attributes
    FROM clones;
UPDATE usage_deltas SET objects = objects + :objects, object_bytes = object_bytes + :objects * (SELECT max(length) FROM templates)
    WHERE stripe = (SELECT min(stripe) FROM usage_deltas);
VACUUM (ANALYZE) current_versions;
\else
INSERT INTO inline_bodies (key, value) SELECT int8send(id), value FROM clones;
VACUUM (ANALYZE) inline_bodies;
\endif

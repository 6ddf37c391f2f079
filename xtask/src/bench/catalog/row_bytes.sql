-- Prints the bytes that one more object like :name adds to `current_versions`, `blobs` and `inline_bodies`, with their indexes.
-- It inserts many copies of the object's rows and rolls them back. Their keys have 48 bytes and arrive in random order.
SET search_path = cairn;
\set copies 50000
BEGIN;
CREATE TEMPORARY VIEW sizes AS SELECT name, pg_total_relation_size(name::regclass) AS bytes
    FROM unnest(ARRAY['current_versions', 'blobs', 'inline_bodies']) AS name;
CREATE TEMPORARY TABLE earlier AS TABLE sizes;
CREATE TEMPORARY TABLE copies AS
    SELECT v.*, substring(v.key FOR 8) || convert_to(rpad(:'name', 16, '/') || md5(n::text), 'UTF8') AS new_key,
        (1::bigint << 62) + v.length * :copies + n AS id
    FROM current_versions v, generate_series(1, :copies) AS n
    WHERE v.key = (SELECT key || convert_to(:'name', 'UTF8') FROM buckets) ORDER BY n;
INSERT INTO current_versions
    (key, sequence, has_id, modified_ms, created_ms, length, etag, checksum, storage_class, body, owner, extents, blobs, attributes)
    SELECT new_key, sequence, has_id, modified_ms, created_ms, length, etag, checksum, storage_class, body, owner, extents, blobs, attributes
    FROM copies;
INSERT INTO blobs (key, refs, missing, content)
    SELECT int8send(id) || int8send(id), b.refs, 0, b.content FROM copies c JOIN blobs b ON b.key = c.blobs ORDER BY id;
INSERT INTO inline_bodies (key, value)
    SELECT int8send(id), i.value FROM copies c JOIN inline_bodies i ON i.key = int8send(c.owner) ORDER BY id;
SELECT json_object_agg(name, (sizes.bytes - earlier.bytes) / :copies) FROM sizes JOIN earlier USING (name);
ROLLBACK;

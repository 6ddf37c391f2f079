-- Prepares store format 2 (ADR 24). Gateways of format 1 keep working on this schema until raise_fence is called.

-- Heartbeats of running gateways queue behind ALTER TABLE lanes, so it must time out well within their lease of 3 s (P4).
SET LOCAL lock_timeout = '500ms';

CREATE TABLE bucket_config (key bytea PRIMARY KEY, value bytea NOT NULL);

-- Gateways that support nothing as new as `format` are locked out (U2). `had_older`: the fence has locked out a gateway, which may
-- have held a lease.
CREATE TABLE fence (
    single boolean PRIMARY KEY DEFAULT true CHECK (single),
    format integer NOT NULL,
    had_older boolean NOT NULL
);
INSERT INTO fence (format, had_older) VALUES (1, false);

-- The newest format that the lane's gateway supports. Gateways of format 1 do not know the column and get the default.
ALTER TABLE lanes ADD COLUMN format integer NOT NULL DEFAULT 1;

-- Every heartbeat and every commit needs a lane, so a gateway that cannot create one serves nothing. The row lock makes
-- raise_fence wait for a lane that is being created, which its DELETE would otherwise miss.
CREATE FUNCTION check_fence() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    required integer;
BEGIN
    -- A trigger runs with its caller's search_path, which may name another schema.
    EXECUTE format('SELECT f.format FROM %I.fence f FOR SHARE', TG_TABLE_SCHEMA) INTO STRICT required;
    IF NEW.format < required THEN
        RAISE EXCEPTION 'the store was upgraded to format %, and this gateway supports only format %: upgrade the gateway',
            required, NEW.format USING ERRCODE = 'CN006';
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER check_fence BEFORE INSERT ON lanes FOR EACH ROW EXECUTE FUNCTION check_fence();

-- Locks out older gateways. The DELETE waits for their open commits, and later ones fail for lack of a lane. A gateway that knows
-- fewer than `schema_version` migrations no longer starts. Returns whether an older gateway may still hold a lease.
CREATE FUNCTION raise_fence(new_format integer, schema_version integer) RETURNS boolean LANGUAGE plpgsql
SET lock_timeout = '500ms' AS $$
BEGIN
    UPDATE fence f SET format = greatest(f.format, new_format);
    DELETE FROM lanes l WHERE l.format < new_format;
    IF FOUND THEN
        UPDATE fence SET had_older = true;
    END IF;
    UPDATE migrations m SET oldest = schema_version WHERE m.version = schema_version;
    RETURN (SELECT f.had_older FROM fence f);
END $$;

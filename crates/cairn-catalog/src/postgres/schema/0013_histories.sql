-- Numbers that differ between the histories of a store (S8). No row changes its layout, so every released gateway runs on this
-- schema, and it needs no finalization.

-- Commits take numbers between nextval and setval. The sequence would go back if they took more than `amount`, or if two skips
-- overlapped. has_forgotten takes the same lock.
CREATE FUNCTION skip_numbers(new_session_lock bigint, amount bigint) RETURNS void LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(new_session_lock);
    PERFORM setval('numbers', nextval('numbers') + amount);
END $$;

-- has_forgotten skips a constant, so two restores of one backup would assign the same numbers. A running gateway also compares the
-- settings epoch with those of its cached keys and buckets (R3), so the epoch must not reach a value of the lost history.
CREATE FUNCTION leave_history() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    INSERT INTO meta (key, value) VALUES ('epoch', int8send(setval('numbers', nextval('numbers') + 2147483648 + (random_id() & 4294967295))))
        ON CONFLICT (key) DO UPDATE SET value = excluded.value;
    RETURN NULL;
END $$;
CREATE TRIGGER leave_history AFTER UPDATE OF generation ON identity FOR EACH ROW EXECUTE FUNCTION leave_history();

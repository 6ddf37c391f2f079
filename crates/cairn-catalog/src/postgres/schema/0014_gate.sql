-- Which gateways obey the promotion gate (P14). Every released gateway runs on this schema, and it needs no finalization.

-- Commits and heartbeats queue behind ALTER TABLE, so it must time out well within a lease of 3 s (P4).
SET LOCAL lock_timeout = '250ms';

-- A gateway that reads the record of approvals sets the parameter on each of its connections. The first default is that of the
-- existing rows.
ALTER TABLE sessions ADD obeys_gate boolean NOT NULL DEFAULT false;
ALTER TABLE sessions ALTER obeys_gate SET DEFAULT coalesce(current_setting('cairn.obeys_gate', true) = 'true', false);

CREATE FUNCTION has_ungated_sessions() RETURNS boolean LANGUAGE sql SET search_path FROM CURRENT AS
    $$ SELECT EXISTS (SELECT FROM sessions s WHERE NOT s.obeys_gate) $$;

-- Such a gateway may have used an unapproved primary before this timeline's first heartbeat. Its session may be closed by the time
-- that a gateway considers attesting the timeline (P5).
ALTER TABLE timelines ADD had_ungated_sessions boolean NOT NULL DEFAULT true;
ALTER TABLE timelines ALTER had_ungated_sessions SET DEFAULT has_ungated_sessions();

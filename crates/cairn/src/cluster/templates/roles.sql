-- {{ header }}
-- cairn-host runs it on a primary that is at an earlier step of a rotation of the secrets.
SET log_min_error_statement = panic;
SET log_statement = none;
SET log_min_duration_statement = -1;
-- While no standby is connected, later attempts must not pile up behind the first.
SET lock_timeout = '5s';
BEGIN;
{% for generation in accepted %}
{% for role in ["cairn", "replicator", "rewinder"] %}
{% set name = role ~ generation.suffix %}
SELECT 'CREATE ROLE {{ name }}' WHERE to_regrole('{{ name }}') IS NULL \gexec
ALTER ROLE {{ name }} LOGIN PASSWORD '{{ secrets[generation.directory ~ role ~ "-password"] }}';
{% endfor %}
{% if generation.suffix %}
GRANT cairn TO cairn{{ generation.suffix }};
ALTER ROLE cairn{{ generation.suffix }} SET role = cairn;
{% endif %}
ALTER ROLE replicator{{ generation.suffix }} REPLICATION;
-- The superuser has only one password, so the promotion gate queries the other servers with this role during a rotation.
GRANT pg_monitor TO replicator{{ generation.suffix }};
GRANT EXECUTE ON FUNCTION pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean), pg_read_binary_file(text),
    pg_read_binary_file(text, bigint, bigint, boolean) TO rewinder{{ generation.suffix }};
{% endfor %}
ALTER ROLE postgres PASSWORD '{{ secrets[used.directory ~ "postgres-password"] }}';
SELECT format('ALTER ROLE %I PASSWORD NULL', rolname) FROM pg_roles WHERE rolname ~ '^(cairn|replicator|rewinder)(_[0-9]+)?$'
    AND regexp_replace(rolname, '^[a-z]+', '') NOT IN ('{{ accepted | map(attribute="suffix") | join("', '") }}') \gexec
COMMENT ON ROLE postgres IS 'rotation step {{ rotation }}';
COMMIT;

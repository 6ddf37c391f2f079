-- {{ header }}
-- Patroni runs it once, when it creates the cluster.
SET log_min_error_statement = panic;
CREATE ROLE cairn LOGIN PASSWORD '{{ secrets[used.directory ~ "cairn-password"] }}';
-- Gateways read the standbys' positions.
GRANT pg_read_all_stats TO cairn;
CREATE DATABASE cairn OWNER cairn TEMPLATE template0;

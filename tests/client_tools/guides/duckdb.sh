#!/bin/sh
# Installs DuckDB's S3 extension from its pinned package, so that DuckDB does not download it.

set_up() {
    python -c 'import duckdb_extensions; duckdb_extensions.import_extension("httpfs")'
}

after() { :; }

tear_down() { :; }

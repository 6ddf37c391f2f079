#!/bin/sh
# The backup that docs/reference/backups.md serves from a scratch directory.

# shellcheck source=/dev/null
. "${FIXTURE%/*}/store.sh"

set_up() {
    start_store cairn-data
    cairn admin --data cairn-data master-key export master.key
    cairn backup --data cairn-data create backup
}

after() { :; }

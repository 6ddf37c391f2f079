#!/bin/sh
# The store that docs/operations/backup-and-restore.md backs up, and the deletion that a restore undoes.

# shellcheck source=/dev/null
. "${FIXTURE%/*}/store.sh"

set_up() {
    head -c 100000 /dev/urandom > object
    start_store cairn-data
    client 'aws s3 mb s3://data; aws s3 cp object s3://data/reports/annual; aws s3 cp object s3://data/other'
}

after() {
    case $1 in
        test) client 'aws s3 rm --recursive s3://data' ;;
        'restore a part')
            client 'aws s3 cp --recursive s3://data restored'
            cmp object restored/reports/annual
            [ ! -e restored/other ]
            ;;
    esac
}

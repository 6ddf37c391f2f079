#!/bin/sh
# The store of docs/operations/choose-a-history.md, and the accident that makes its zones disagree.

# shellcheck source=/dev/null
. "${FIXTURE%/*}/store.sh"

set_up() {
    head -c 100000 /dev/urandom > object
    start_store cairn-data
    # A history is described by its last write, so the export comes first.
    cairn admin --data cairn-data master-key export master.key
    client 'aws s3 mb s3://data; aws s3 cp object s3://data/before-the-backup'
    stop_store cairn-data
    cp -a cairn-data copy
    start_store copy
    stop_store copy
    start_store cairn-data
    client 'aws s3 cp object s3://data/after-the-backup'
    stop_store cairn-data
    rm -r cairn-data/gland cairn-data/lucerne
    cp -a copy/gland copy/lucerne cairn-data
}

after() {
    case $1 in
        choose | survivor)
            start_store cairn-data
            for key in before-the-backup after-the-backup; do
                client "aws s3 cp s3://data/$key restored"
                cmp object restored
            done
            stop_store cairn-data
            rm -r cairn-data/gland cairn-data/lucerne
            ;;
    esac
}

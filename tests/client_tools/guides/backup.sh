#!/bin/sh
# The store that docs/operations/backup-and-restore.md backs up, and the accident that makes its zones disagree.

start_store() {
    : > serve.log
    # The gateway outlives the process group of this call.
    setsid cairn serve --data "$1" --listen 127.0.0.1:0 --console-listen off > serve.log 2>&1 &
    echo $! > gateway.pid
    cairn admin --data "$1" zone wait --timeout 2m
    cairn admin --data "$1" data-audit start
}

# The gateway may be the child of an earlier shell, so this waits for the lock of its data directory.
stop_store() {
    [ -e gateway.pid ] || return 0
    kill "$(cat gateway.pid)"
    rm gateway.pid
    flock "$1/lock" true
}

# Runs the AWS CLI against the gateway.
client() {
    endpoint=$(sed -n 's/^Cairn serves S3 at \(http[^ ]*\).*/\1/p' serve.log)
    env -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY AWS_SHARED_CREDENTIALS_FILE=cairn-data/root-credentials \
        AWS_ENDPOINT_URL="$endpoint" sh -euc "$1"
}

set_up() {
    head -c 100000 /dev/urandom > object
    start_store cairn-data
    client 'aws s3 mb s3://data; aws s3 cp object s3://data/before-the-backup'
}

after() {
    case $1 in
        scratch)
            # A history is described by its last write, which would otherwise be the backup's note.
            client 'aws s3 cp object s3://data/before-the-backup'
            stop_store cairn-data
            cp -a cairn-data copy
            start_store copy
            stop_store copy
            start_store cairn-data
            client 'aws s3 cp object s3://data/after-the-backup'
            stop_store cairn-data
            rm -r cairn-data/gland cairn-data/lucerne
            cp -a copy/gland copy/lucerne cairn-data
            ;;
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

tear_down() {
    stop_store cairn-data
}

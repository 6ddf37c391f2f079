#!/bin/sh
# A store in `cairn-data`, for the fixtures of the pages about backups and copies.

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

tear_down() {
    stop_store cairn-data
}

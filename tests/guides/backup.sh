#!/bin/sh
# The store that docs/operations/backup-and-restore.md backs up, and the accident that makes its zones disagree.

# Runs the AWS CLI against a gateway on cairn-data, and stops the gateway.
with_store() {
    : > serve.log
    cairn serve --data cairn-data --listen 127.0.0.1:0 --console-listen off > serve.log 2>&1 &
    gateway=$!
    status=0
    cairn admin --data cairn-data zone wait --timeout 2m &&
        cairn admin --data cairn-data audit &&
        endpoint=$(sed -n 's/^Cairn serves S3 at \(http[^ ]*\).*/\1/p' serve.log) &&
        env -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY AWS_SHARED_CREDENTIALS_FILE=cairn-data/root-credentials \
            AWS_ENDPOINT_URL="$endpoint" sh -euc "$1" || status=$?
    kill "$gateway"
    wait "$gateway"
    return "$status"
}

set_up() {
    head -c 100000 /dev/urandom > object
    with_store 'aws s3 mb s3://data; aws s3 cp object s3://data/before-the-backup'
}

after() {
    case $1 in
        test)
            with_store 'aws s3 cp object s3://data/after-the-backup'
            rm -r cairn-data/gland cairn-data/lucerne
            cp -a scratch/gland scratch/lucerne cairn-data
            ;;
        choose)
            with_store 'aws s3 cp s3://data/after-the-backup restored'
            cmp object restored
            ;;
    esac
}

tear_down() {
    :
}

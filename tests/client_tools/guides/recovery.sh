#!/bin/sh
# The store of docs/operations/recover-one-machine.md, and its three losses. A directory stands for each disk.

start_store() {
    # The gateway outlives the process group of this call.
    setsid cairn serve --config "$CONFIG" > serve.log 2>&1 &
    echo $! > gateway.pid
    eventually grep '^Cairn serves S3' serve.log
}

# The gateway is the child of an earlier shell, so this waits for the lock of its data directory.
kill_store() {
    [ -e gateway.pid ] || return 0
    kill -KILL "$(cat gateway.pid)"
    rm gateway.pid serve.log
    flock machine/lock true
}

# Runs the AWS CLI with the root key from before the first loss.
client() {
    endpoint=$(sed -n 's/^Cairn serves S3 at \(http[^ ]*\).*/\1/p' serve.log)
    env -u AWS_ACCESS_KEY_ID -u AWS_SECRET_ACCESS_KEY AWS_SHARED_CREDENTIALS_FILE=root-credentials \
        AWS_ENDPOINT_URL="$endpoint" aws s3 "$@"
}

# write PREFIX [OPTION...]: the sizes give objects in the catalog, in chunks and in several parts.
write() {
    prefix=$1
    shift
    mkdir -p "objects/$prefix"
    for size in 0 100 16000 300000 9000000; do
        head -c "$size" /dev/urandom > "objects/$prefix/$size"
    done
    client sync --quiet "objects/$prefix" "s3://data/$prefix" "$@"
}

# A client can read from two zones, so only the audit shows that the third has its copies again.
compare() {
    rm -rf downloads
    client sync --quiet s3://data downloads
    diff -r objects downloads
    cairn admin data-audit start --settle 2s
}

# Like a lazy unmount, this leaves the gateway's files open.
lose_a_disk() {
    mv disks/b failed-disk
    eventually sh -c 'cairn admin zone status | grep "^b .*\(offline\|rejected\|rebuilding\)"'
    write without-a-disk
    mkdir -p disks/b
}

lose_the_machine() {
    write before-the-crash
    kill_store
    rm -r machine disks/a
    mkdir machine disks/a
    cp -p root-credentials machine
    start_store
}

lose_the_catalog() {
    cairn admin master-key export master.key
    cairn backup create "$BACKUP"
    kill_store
    rm -r disks/*/log-* disks/*/checkpoint-*
    status=0
    timeout 60 cairn serve --config "$CONFIG" || status=$?
    [ "$status" = 1 ]
    mv disks old-disks
    mkdir -p disks/a disks/b disks/c
}

set_up() {
    export CONFIG="$PWD/cairn.toml" BACKUP="$PWD/backup" CAIRN_DATA="$PWD/machine"
    export CAIRN_CONFIG="$CONFIG"
    printf 'data = "machine"\ns3.listen = "127.0.0.1:0"\nconsole.listen = "off"\n' > "$CONFIG"
    for zone in a b c; do
        mkdir -p "disks/$zone"
        printf '[[zones]]\nname = "%s"\ndirectory = "disks/%s"\n' "$zone" "$zone" >> "$CONFIG"
    done
    start_store
    cairn admin zone wait --timeout 2m
    cp -p machine/root-credentials .
    client mb s3://data
    write plain
    write encrypted --sse AES256
    lose_a_disk
}

after() {
    case $1 in
        rebuild)
            compare
            lose_the_machine
            ;;
        move)
            compare
            cairn admin catalog status | grep 'needs no review'
            lose_the_catalog
            ;;
        restore) start_store ;;
        confirm)
            cairn admin zone wait --timeout 2m
            compare
            ;;
    esac
}

tear_down() {
    kill_store
}

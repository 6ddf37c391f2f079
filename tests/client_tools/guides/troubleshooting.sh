#!/bin/sh
# The clients that docs/how-to/troubleshoot-a-client.md watches. Each repeats its request until the next one starts.

# Sends a request as the key pair ID:SECRET.
request() {
    pair=$1 path=$2
    shift 2
    curl --silent --output /dev/null --aws-sigv4 aws:amz:us-east-1:s3 --user "$pair" \
        --header "x-amz-content-sha256: UNSIGNED-PAYLOAD" "$@" "$ENDPOINT/$path"
}

client() {
    echo $$ > client.pid
    for _ in $(seq 300); do
        request "$@" || break
        sleep 0.2
    done
}

# The client needs its own session, because the suite kills a command's process group when the command ends.
repeat() {
    tear_down
    # shellcheck disable=SC2016 # the inner shell expands them
    setsid sh -c '. "$FIXTURE"; client "$@"' sh "$@" > /dev/null 2>&1 &
    eventually test -s client.pid
}

set_up() {
    root=$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY
    head -c 3145728 /dev/zero > film.mp4
    request "$root" downloads --fail --request PUT
    request "$root" downloads/film.mp4 --fail --upload-file film.mp4
    cairn admin bucket set downloads --bandwidth 1MiB
    request "$root" photos --fail --request PUT
    aws s3api put-bucket-versioning --bucket photos --versioning-configuration Status=Enabled
    request "$root" photos/cat.jpg --fail --request PUT --data cat
    reader=$(cairn admin key create --bucket photos --read-only --json |
        python -c 'import json, sys; print("{accessKeyId}:{secretAccessKey}".format(**json.load(sys.stdin)))')
    repeat "$reader" photos/cat.jpg --request PUT --data dog
}

after() {
    case $1 in
        denied) repeat "$root " photos/cat.jpg ;;
        signature) repeat "$root" downloads/film.mp4 ;;
        summary)
            tear_down
            MC_HOST_cairn="http://$root@127.0.0.1:$PORT" mc rm cairn/photos/cat.jpg
            ;;
    esac
}

tear_down() {
    if [ -e client.pid ]; then
        kill "$(cat client.pid)" 2> /dev/null || true
        rm client.pid
    fi
}

#!/bin/sh
# The Vault and the store of docs/how-to/vault.md, and the restarts that the page describes.

free_port() {
    python -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])'
}

# The gateway may be the child of an earlier shell, so this waits for the lock of its data directory.
stop_store() {
    [ -e gateway.pid ] || return 0
    kill "$(cat gateway.pid)"
    rm gateway.pid
    flock "$CAIRN_DATA/lock" true
}

# restart COMMAND...: the servers outlive the process group of this call.
restart() {
    stop_store
    setsid "$@" --listen 127.0.0.1:0 --console-listen off >> serve.log 2>&1 &
    echo $! > gateway.pid
    cairn admin zone wait --timeout 2m
}

# shows TEXT: whether every key's line of the status ends with the text.
shows() {
    cairn admin master-key status > status.txt && ! grep -E 'current|retired' status.txt | grep -qv "$1\$"
}

set_up() {
    listen=127.0.0.1:$(free_port)
    export VAULT_ADDR="http://$listen" CAIRN_VAULT_ADDRESS="http://$listen" CAIRN_DATA="$PWD/store"
    # It saves its root token in ~/.vault-token.
    setsid vault server -dev -dev-listen-address="$listen" > vault.log 2>&1 &
    echo $! > vault.pid
    eventually grep -q 'Root Token' vault.log
    restart env -u CAIRN_VAULT_ADDRESS cairn serve
}

after() {
    case $1 in
        wrap | add)
            restart cairn serve --config cairn.toml
            eventually shows 'wrapped by Vault'
            ;;
        unwrap)
            restart env -u CAIRN_VAULT_ADDRESS cairn serve --master-key-file master-key
            eventually shows '3 shares'
            ;;
    esac
}

tear_down() {
    [ ! -e vault.pid ] || kill "$(cat vault.pid)"
    stop_store
}

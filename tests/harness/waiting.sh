#!/bin/sh
# The bounded wait of the shell tests.

# Repeats a command until it succeeds, for at most WAIT_SECONDS. Only the output of a last, failed attempt is shown.
eventually() {
    wait_end=$(($(date +%s) + ${WAIT_SECONDS:-120}))
    while [ "$(date +%s)" -lt "$wait_end" ]; do
        if "$@" > /dev/null 2>&1; then return 0; fi
        sleep 0.2
    done
    "$@"
}

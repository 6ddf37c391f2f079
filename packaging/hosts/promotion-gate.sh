#!/bin/sh
# Keeps elections possible in a rollback to a release without the promotion gate, whatever the order of its steps (ADR 108).
# The gate has its own directory and its own copy of the binary, which neither that release's package nor its install.sh replaces.
set -eu
installed=/usr/local/lib/cairn/cairn
copy=/usr/local/lib/cairn/promotion-gate/cairn
patroni=/etc/cairn/patroni

# The copy follows the installed binary, unless that has no gate.
update() {
    if "$installed" promotion-gate --help >/dev/null 2>&1 && ! cmp -s "$installed" "$copy"; then
        install -D -m 755 "$installed" "$copy.new"
        sync "$copy.new"
        mv "$copy.new" "$copy"
    fi
}

# Runs before Patroni reads its files. A member without the hook would promote its server, which gateways would then refuse.
retire() {
    if [ -e "$copy" ] && ! grep -q cairn_gate "$patroni/patroni.yml"; then
        "$copy" promotion-gate disable "$patroni"
        systemctl disable --quiet --no-reload cairn-promotion-gate
        systemctl stop --no-block cairn-promotion-gate
        rm "$copy"
    fi
}

case ${1-} in
update) update ;;
retire) retire ;;
*)
    echo "usage: $0 update|retire" >&2
    exit 2
    ;;
esac

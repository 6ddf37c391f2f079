#!/usr/bin/env bash
# Prints the text that must accompany the binary: Cairn's licence, the crates in the binary, and each distinct licence file of
# those crates. The argument is Rust's name for the target. It is a script so that the image's build need not compile xtask.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export LC_ALL=C
target=${1:?usage: copyright.sh TARGET}

# The lines of Cairn's own crates have a path before the colon.
crates=$(cargo tree --locked --package=cairn --edges=normal,no-proc-macro --prefix=none --color=never --target "$target" \
    --format '{p}: {l}' | sed 's/ (\*)$//' | grep -E '^[^ ]+ v[^ ]+: ' | sort --unique)
manifests=$(cargo metadata --format-version=1 --locked --filter-platform "$target" |
    grep -o '"manifest_path":"[^"]*"' | cut -d '"' -f 4)

cat LICENSE
cat <<END

The binary contains the GNU C Library (LGPL-2.1-or-later) of the machine that built it, the Rust standard
library (MIT OR Apache-2.0), and these crates:

$crates
END

declare -A files users
while read -r name version _; do
    version=${version%:}
    # `cargo vendor` omits the version from a directory's name if it can.
    manifest=$(grep -F -m 1 "/$name-${version#v}/Cargo.toml" <<<"$manifests" || grep -F -m 1 "/$name/Cargo.toml" <<<"$manifests")
    # Subdirectories hold the licences of bundled C libraries.
    while read -r digest file; do
        files[$digest]=$file
        users[$digest]+="$name $version"$'\n'
    done < <(find "${manifest%/*}" -type f -regextype posix-extended -iregex '.*/(licen[sc]e|copying|copyright|notice)[^/]*' \
        ! -name '*.rs' -exec sha256sum {} +)
done <<<"$crates"

for digest in $(printf '%s\n' "${!files[@]}" | sort); do
    printf '\n%s\n' "$(printf '%080d' 0 | tr 0 -)"
    printf '%s' "${users[$digest]}" | uniq
    printf '\n%s\n' "$(<"${files[$digest]}")"
done

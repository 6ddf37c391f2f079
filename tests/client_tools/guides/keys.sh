#!/bin/sh
# The files that docs/how-to/keys-and-tenants.md backs up and imports, and the checks that the page does not show.

set_up() {
    mkdir documents
    echo "a letter" > documents/letter.txt
    echo "an-imported-secret" > secret-file
}

after() {
    case $1 in
        "restic backup")
            [ -z "$(restic list locks --no-lock --quiet)" ]
            ;;
        delete)
            restic forget latest --prune || true
            restic restore latest:/documents --target restored --quiet
            cmp documents/letter.txt restored/letter.txt
            ;;
    esac
}

tear_down() {
    :
}

#!/bin/sh
# A PostgreSQL server on a Unix socket, with the table that docs/tools/barman.md backs up.

set_up() {
    if [ "$(id -u)" = 0 ]; then
        # PostgreSQL refuses to run as root, and another user may not be able to read the installed barman. In a user namespace,
        # root's own processes and files have another user ID.
        mkdir ~/bin
        for program in initdb pg_ctl; do
            printf '#!/bin/sh\nexec unshare --map-user=nobody %s "$@"\n' "$(command -v $program)" > ~/bin/$program
            chmod +x ~/bin/$program
        done
        PATH=~/bin:$PATH
    fi
    export PGHOST="$TMPDIR" PGDATA="$PWD/postgresql" PGUSER=postgres
    initdb --auth trust --username postgres --no-sync --wal-segsize 1 > /dev/null
    printf "listen_addresses = ''\nunix_socket_directories = '%s'\nfsync = off\n" "$PGHOST" >> "$PGDATA/postgresql.conf"
    pg_ctl start --log postgresql.log
    psql -c 'CREATE TABLE orders AS SELECT id, md5(id::text) AS note FROM generate_series(1, 50000) id'
}

contents() {
    psql -Atc 'SELECT * FROM orders WHERE id > 0 ORDER BY id'
}

after() {
    case $1 in
        archive) contents > original ;;
        recover) contents | cmp original - ;;
    esac
}

tear_down() {
    for directory in postgresql recovered; do
        [ ! -e $directory/postmaster.pid ] || pg_ctl stop --pgdata $directory --mode immediate
    done
}

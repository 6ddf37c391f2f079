#!/bin/sh
# A MariaDB server on a Unix socket, with the database that docs/tools/mariadb.md backs up.

set_up() {
    printf '[client]\nsocket=%s/socket\nuser=root\ndefault-character-set=utf8mb4\n' "$TMPDIR" > ~/.my.cnf
    mariadb-install-db --no-defaults --datadir="$PWD/mariadb" --auth-root-authentication-method=normal --skip-test-db > /dev/null
    setsid --fork mariadbd --no-defaults --user="$(id -un)" --datadir="$PWD/mariadb" --socket="$TMPDIR/socket" --skip-networking
    eventually mariadb-admin --silent ping
    mariadb --execute "
        CREATE DATABASE shop CHARACTER SET utf8mb4;
        USE shop;
        CREATE TABLE orders (id BIGINT PRIMARY KEY, customer TEXT, total DECIMAL(12, 2), receipt BLOB);
        INSERT INTO orders SELECT seq, CONCAT('Kunde «', seq, '»'), seq / 7, UNHEX(SHA2(seq, 256)) FROM seq_1_to_50000"
}

contents() {
    mariadb --skip-column-names --execute "SELECT id, customer, total, HEX(receipt) FROM $1.orders ORDER BY id"
}

after() {
    [ "$1" = restore ] || return 0
    contents shop > original
    contents shop_restored > restored
    [ "$(wc -l < restored)" = 50000 ]
    cmp original restored
}

tear_down() {
    mariadb-admin shutdown
}

#!/bin/sh
# Installs Cairn's services on the host that host.env describes, and starts those that are not running.
# It checks everything before it changes anything. It restarts nothing that serves requests and deletes no data, so you can run it
# again. It succeeds only if the host works, or waits for other hosts.
# With --without-gateway it does not start the gateway, which would create a store in the target of a migration.
# With --rejoin it brings a zone's first host back into the cluster after its system was reinstalled.
# With --restore it prepares a first host for `cairn-host restore-catalog` after the loss of two or three first hosts. It stops
# the gateway and Patroni, and replaces the etcd cluster, which has no majority.
set -eu
cd "$(dirname "$0")"
PATH=$PATH:/usr/local/bin:/usr/local/sbin:/usr/sbin:/sbin
host='' address='' identity='' volume_mib='' backup_path='' store_path='' restore_from='' services=''
# shellcheck source=/dev/null
. ./host.env
programs=/usr/local/lib/cairn
systemd=/etc/systemd/system
tool=/usr/local/sbin/cairn-host
problems=0 links='' devices='' started='' outdated='' processes='' found='' postgresql=''

problem() {
    echo "error: $*" >&2
    problems=$((problems + 1))
}

# each FUNCTION: calls it with the fields of each service.
each() {
    while read -r unit user configuration parent data; do "$1"; done <<END
$services
END
}

# is_at_least VERSION MINIMUM
is_at_least() {
    [ "$(printf '%s\n' "$1" "$2" | sort --version-sort | head -n 1)" = "$2" ]
}

unprivileged() {
    setpriv --reuid=65534 --regid=65534 --clear-groups "$@"
}

# require NAME PATH ADVICE MINIMUM ARGUMENT: checks a program, and the version that it prints for the argument.
require() {
    version=
    if [ ! -x "$2" ]; then
        problem "$1 is not installed. $3"
    elif case $(readlink -f "$2" | cut -d / -f 2) in home | root | tmp) true ;; *) false ;; esac ||
        ! version=$(cd / && unprivileged "$2" "$5" 2>/dev/null); then
        problem "a service cannot run $2. Install it for all users, for example in /usr/local/bin."
    else
        version=$(echo "$version" | grep -oE '[0-9]+(\.[0-9]+)+' | head -n 1 || true)
        is_at_least "${version:-0}" "$4" || problem "$2 has version $version, and Cairn needs $4 or later. $3"
    fi
}

# program NAME ADVICE MINIMUM ARGUMENT
program() {
    path=$(command -v "$1" || readlink "$programs/$1" || true)
    require "$1" "$path" "$2" "$3" "$4"
    links="$links $1=$path"
}

# dependency TITLE NAME ADVICE ARGUMENT: a program in cairn-host/versions.json.
dependency() {
    program "$2" "$3" 0 "$4"
    found="$found $1=$version"
}

# check_etcd_support PATRONI: Debian's package accepts the client of any one store, and apt may choose that of Consul.
check_etcd_support() {
    python=$(head -n 1 "$1" | sed -n 's/^#! *\(.*python.*\)/\1/p')
    # shellcheck disable=SC2086 # The interpreter's line can have arguments.
    [ -z "$python" ] || (cd / && unprivileged $python -c 'import patroni.dcs.etcd3' 2>/dev/null) ||
        problem "$1 cannot use etcd. Install the package python3-etcd, or patroni[etcd3] from PyPI."
}

check_programs() {
    program cairn "Install the package cairn, or its tarball (docs/getting-started/install.md)." 0.7.0 --version
    require python3 /usr/bin/python3 "Install the package python3." 3.9 --version
    [ -d etc/seaweedfs ] || return 0
    dependency SeaweedFS weed "Put it in /usr/local/bin, from a SeaweedFS release or the conda-forge package seaweedfs." version
    [ -d etc/patroni ] || return 0
    dependency Patroni patroni "Install the package patroni from Debian 13 or PostgreSQL's repository, or patroni[etcd3] from PyPI." --version
    [ -z "$version" ] || check_etcd_support "$path"
    links="$links patronictl=$(dirname "$(readlink -f "$path")")/patronictl"
    [ ! -d etc/backup ] || dependency pgBackRest pgbackrest "Install the package pgbackrest." version
    dependency etcd etcd "Install the package etcd-server (Debian, Ubuntu) or etcd." --version
    # A new cluster gets the newest version. check_cluster finds that of an existing one.
    postgresql=$(readlink -e "$programs/postgresql" || find /usr/lib/postgresql/*/bin /usr/pgsql-*/bin -name initdb -printf '%h\n' 2>/dev/null | sort --version-sort | tail -n 1)
    postgresql=${postgresql:-$(dirname "$(command -v initdb || echo /missing/initdb)")}
    require PostgreSQL "$postgresql/initdb" "Install the package postgresql (Debian, Ubuntu) or postgresql-server." 0 --version
}

check_cluster() {
    # shellcheck disable=SC2086 # Each program is one argument.
    postgresql=$(/usr/bin/python3 -BEs cairn-host/main.py check-before ${restores:+--restore} etc "$postgresql" $found) ||
        problems=$((problems + 1))
    [ -z "$postgresql" ] || links="$links postgresql=$postgresql"
}

# Whether these files are for another step of a rotation of the secrets.
rotates() {
    [ "$(cat etc/rotation)" != "$(head -n 1 /etc/cairn/rotation 2>/dev/null || echo 0)" ]
}

# The step counts as installed only after all its files. The services that run now may have read the earlier ones.
record_rotation() {
    { cat etc/rotation && systemctl show --value --property InvocationID 'cairn*.service'; } >/etc/cairn/rotation.new
    sync --file-system /etc/cairn
    mv /etc/cairn/rotation.new /etc/cairn/rotation
}

check_directory() {
    if [ ! -d "$parent" ]; then
        problem "$parent does not exist. Mount the disk there."
    elif findmnt --fstab --mountpoint "$parent" >/dev/null && ! mountpoint --quiet "$parent"; then
        problem "$parent is in /etc/fstab, but is not mounted. Mount it."
    elif [ -n "$(ls -A "$data" 2>/dev/null)" ] && [ "$(cat "$data.identity" 2>/dev/null)" != "$identity" ]; then
        problem "$data holds data of another store or host. Move it away."
    elif [ "${unit#cairn-volume}" != "$unit" ]; then
        [ "$(df -Pm "$parent" | awk 'END { print $2 }')" -ge $((volume_mib * 6)) ] ||
            problem "$parent is smaller than six volumes of $volume_mib MiB. Use a larger disk, or lower volume_size in the cluster file."
        device=$(stat -c %d "$parent")
        case " $devices " in *" $device "*) problem "$parent is on the same file system as another disk. Mount its own." ;; esac
        devices="$devices $device"
        [ "$device" != "$(stat -c %d /)" ] || echo "warning: $parent is on the root file system, which it can fill." >&2
    fi
}

# pgBackRest and the gateway each get a directory in the destination. While nothing is mounted, they cannot create it again in the
# mount point, and fail instead of filling the system disk.
check_backup_paths() {
    mount=$(dirname "${store_path:-$backup_path}") writers="each zone's database host"
    [ -z "$store_path" ] || writers="every host"
    if ! device=$(timeout --signal=KILL 10 stat -c %d "$mount/." 2>/dev/null); then
        problem "the backup destination $mount is missing or does not respond. Mount it on $writers."
    elif [ "$device" = "$(stat -c %d /)" ]; then
        problem "the backup destination $mount is on the root file system. Mount the same storage there on $writers."
    else
        check_backup_owner postgres "$backup_path" "each zone's database host"
        check_backup_owner cairn "$store_path" "every host"
    fi
}

# check_backup_owner USER PATH HOSTS
check_backup_owner() {
    if [ -d "$2" ] && id "$1" >/dev/null 2>&1 && ! as_user "$1" test -w "$2"; then
        problem "$1 cannot write to $2. Give that user the same ID on $3."
    fi
}

check_restore_directory() {
    if ! timeout --signal=KILL 10 stat "$restore_from" >/dev/null 2>&1; then
        problem "$restore_from is missing or does not respond. Mount it on every host, or remove restore_from from the cluster file if the store is restored."
    elif id cairn >/dev/null 2>&1 && ! as_user cairn test -r "$restore_from/cairn-backup"; then
        problem "cairn cannot read a backup in $restore_from. Check the path, and that this user has the ID of the files' owner."
    fi
}

# as_user USER COMMAND...
as_user() {
    account=$1
    shift
    setpriv --reuid="$account" --regid="$account" --init-groups "$@"
}

# install_backup_path USER PATH MODE
install_backup_path() {
    [ -d "$2" ] || as_user "$1" mkdir -m "$3" "$2" 2>/dev/null || install -d -o "$1" -g "$1" -m "$3" "$2" || true
    as_user "$1" test -w "$2" || problem "$1 cannot write to $2. Let that user enter and write ${2%/*}."
}

# keys_in FILE: prints the master keys without comments.
keys_in() {
    grep -soE '^[[:space:]]*([0-9a-fA-F]{64}|vault:v[^[:space:]]+)' "$1" | tr -d '[:blank:]'
}

# check_secret FILE PATTERN NAME: the lines that match must equal the installed ones, which the other hosts rely on.
check_secret() {
    [ -e "/etc/cairn/$1" ] || return 0
    [ "$(grep -s "$2" "etc/$1" | tr -d '[:space:]')" = "$(grep "$2" "/etc/cairn/$1" | tr -d '[:space:]')" ] ||
        problem "/etc/cairn/$1 has another $3. Restore the original output directory, or delete this file if the change is intended."
}

check_host() {
    ip -o address | grep -qF " $address/" || problem "this is the directory of $host, but this machine lacks its address $address."
    [ -d /run/systemd/system ] || problem "systemd is not running."
    installed=$(cat /etc/cairn/identity 2>/dev/null || echo "$identity")
    if [ "$installed" != "$identity" ]; then
        problem "this machine is \"$installed\", but these files are for \"$identity\". Run \`cairn cluster init\` with its original output directory."
        return
    fi
    if keys_in /etc/cairn/gateway/master-key | grep -qvixFf "$keys"; then
        problem "/etc/cairn/gateway/master-key has a key that secrets/master-key lacks. Add it there, or delete it here if it is retired."
    fi
    if ! rotates; then
        check_secret gateway/ca.crt . "CA certificate"
        check_secret gateway/postgresql-password . "database password"
        check_secret patroni/patroni.yml '^ *password:' "database password"
    fi
    [ ! -d etc/backup ] || check_secret backup/pgbackrest.conf '^repo1-cipher-pass' "backup passphrase"
    [ -z "$rejoins" ] || [ -d etc/etcd ] || problem "--rejoin is for a zone's database host. Install $host without it."
    [ -z "$restores" ] || [ -d etc/backup ] || problem "--restore is for a zone's database host in a cluster that has a backup."
    [ -z "$restores" ] || [ -z "$rejoins$skipped" ] || problem "--restore cannot be combined with another option."
}

# put SOURCE TARGET GROUP MODE: installs a file if it differs.
put() {
    cmp -s "$1" "$2" || {
        install -o root -g "$3" -m "$4" "$1" "$2.new"
        mv "$2.new" "$2"
    }
}

# mark FILE: writes the identity if it is missing. A crash must not leave an empty file, which the next run would refuse.
mark() {
    [ "$(cat "$1" 2>/dev/null)" != "$identity" ] || return 0
    echo "$identity" >"$1.new"
    sync "$1.new"
    mv "$1.new" "$1"
}

# postgresql_sizes DISK_MIB MEMORY_MIB: prints the settings of a new cluster. While a standby is down, its replication slot may
# take a quarter of the disk. PostgreSQL shares the memory with SeaweedFS and the gateway.
postgresql_sizes() {
    printf 'bootstrap: {dcs: {postgresql: {parameters: {max_slot_wal_keep_size: %dMB, max_wal_size: %dMB, shared_buffers: %dMB}}}}\n' \
        $(($1 / 4)) $(($1 < 10240 ? 1024 : $1 > 163840 ? 16384 : $1 / 10)) $(($2 < 1024 ? 128 : $2 > 65536 ? 8192 : $2 / 8))
}

install_service() {
    getent passwd "$user" >/dev/null || useradd --system --user-group --home-dir /nonexistent --shell /usr/sbin/nologin "$user"
    install -d -o root -g "$user" -m 750 "/etc/cairn/$configuration"
    for file in "etc/$configuration"/*; do
        case $file in */pg_rewind | */pg_basebackup) mode=750 ;; *) mode=640 ;; esac
        [ ! -e "$file" ] || put "$file" "/etc/cairn/${file#etc/}" "$user" "$mode"
    done
    if [ "$unit" = cairn-promotion-gate ]; then
        # Patroni's file comes next. Its tag must not survive a power cut without the files that it promises.
        sync --file-system /etc/cairn "$programs"
    fi
    mark "$data.identity"
    install -d -o "$user" -g "$user" -m 700 "$data"
    # A reinstalled system may have given the user another ID.
    [ -z "$(find "$data" -maxdepth 1 ! -user "$user" -print -quit)" ] || chown -R "$user:$user" "$data"
    put "units/$unit.service" "$systemd/$unit.service" root 644
    if [ "$unit" = cairn-patroni ] && [ ! -e /etc/cairn/patroni/wal-limit.yml ]; then
        memory=$(awk '/^MemTotal:/ { printf "%d", $2 / 1024 }' /proc/meminfo)
        postgresql_sizes "$(df -Pm "$data" | awk 'END { print $2 }')" "$memory" >/etc/cairn/patroni/wal-limit.yml
    fi
    # WAL that waits for a dead repository may take a quarter of the disk. pgBackRest then drops it, and cairn-backup takes a new backup.
    if [ "$unit" = cairn-backup ] && [ ! -e /etc/cairn/backup/conf.d/wal-limit.conf ]; then
        mkdir -p /etc/cairn/backup/conf.d
        df -Pm "$data" | awk 'END { printf "[global]\narchive-push-queue-max=%dMiB\n", $2 / 4 }' >/etc/cairn/backup/conf.d/wal-limit.conf
    fi
}

process_of() {
    systemctl show --value --property MainPID "$1"
}

# is_outdated PATH...: a service needs a restart if one of its files is newer than its process. The gateway reloads s3.pem, and
# the files for the backup's bucket.
is_outdated() {
    [ -n "$(find "$@" -type f ! -name s3.pem ! -name 'backup-*' -newermt "$(($(ps -o etimes= -p "$pid") - 1)) seconds ago" -print -quit)" ]
}

start_service() {
    [ "$unit" != "$skipped" ] || return 0
    pid=$(process_of "$unit")
    set -- "$systemd/$unit.service" "/etc/cairn/$configuration"
    [ "$unit" != cairn ] || set -- "$@" /etc/cairn/cairn.toml
    systemctl enable --quiet "$unit"
    if [ -n "$restores" ] && { [ "$unit" = cairn ] || [ "$unit" = cairn-patroni ]; }; then
        # Patroni would create an empty catalog. The restore starts both services.
        return 0
    elif [ "$pid" = 0 ]; then
        systemctl restart "$unit" 2>/dev/null || true
        started="$started $unit"
    elif [ "$unit" = cairn-upkeep ] || [ "$unit" = cairn-backup ]; then
        ! is_outdated "$@" /etc/cairn/host.json "$programs/host" || systemctl restart "$unit"
    elif [ "$unit" = cairn-promotion-gate ]; then
        ! is_outdated "$@" /etc/cairn/patroni || systemctl restart "$unit"
    elif is_outdated "$@"; then
        outdated="$outdated $unit"
    fi
    processes="$processes $unit=$(process_of "$unit")"
}

# Release 0.7.0 installed these files. Until its restart, Patroni runs the hook that it has read from the earlier patroni.yml.
remove_old_gate() {
    rm -f /etc/cairn/promotion-gate/promotion-gate.sh /etc/cairn/promotion-gate/patroni-drop-in.conf
    case "$outdated " in
    *" cairn-patroni "*) ;;
    *) rm -rf /etc/cairn/promotion-gate/holds_lock.py "$programs/promotion-gate" ;;
    esac
}

# systemd reports success once it has executed a program. Patroni does not start without etcd, so `cairn-host` checks it.
check_processes() {
    sleep 4
    for process in $processes; do
        unit=${process%=*} pid=${process#*=}
        if [ "$unit" = cairn-patroni ] || { [ "$pid" != 0 ] && [ "$pid" = "$(process_of "$unit")" ]; }; then
            continue
        elif [ "$unit" = cairn-etcd ]; then
            problem "$unit does not stay running. If this system was reinstalled, add --rejoin. See: journalctl -u $unit"
        else
            problem "$unit does not stay running. See: journalctl -u $unit"
        fi
    done
}

skipped='' rejoins='' restores=''
for option in "$@"; do
    case $option in
    --without-gateway) skipped=cairn ;;
    --rejoin) rejoins=yes ;;
    --restore) restores=yes ;;
    *) problem "usage: sudo sh $0 [--without-gateway] [--rejoin] [--restore]" ;;
    esac
done
[ "$(id -u)" = 0 ] || {
    echo "error: run this as root: sudo sh $0" >&2
    exit 1
}
for needed in ip:iproute2 ps:procps setpriv:util-linux findmnt:util-linux systemctl:systemd useradd:passwd; do
    command -v "${needed%:*}" >/dev/null || problem "${needed%:*} is not installed. Install the package ${needed#*:}."
done
[ $problems = 0 ] || exit 1
umask 077
keys=$(mktemp)
trap 'rm -f "$keys"' EXIT
keys_in etc/gateway/master-key >"$keys"
check_host
check_programs
each check_directory
[ -z "$backup_path$store_path" ] || check_backup_paths
case $restore_from in /*) check_restore_directory ;; esac
[ $problems != 0 ] || check_cluster
if [ $problems != 0 ]; then
    echo "Nothing was changed." >&2
    exit 1
fi

umask 022
install -d -m 755 /etc/cairn "$programs" "$programs/host" "${tool%/*}"
mark /etc/cairn/identity
for link in $links; do
    ln -sfn "${link#*=}" "$programs/${link%%=*}"
done
for file in cairn-host/*; do
    put "$file" "$programs/host/${file##*/}" root 755
done
ln -sfn "$programs/host/main.py" "$tool"
# A new host has no earlier step, even if this run is interrupted.
[ -e /etc/cairn/host.json ] || record_rotation
put etc/host.json /etc/cairn/host.json root 644
each install_service
[ -z "$backup_path" ] || install_backup_path postgres "$backup_path" 750
[ -z "$store_path" ] || install_backup_path cairn "$store_path" 700
[ -e etc/gateway/backup-credentials ] || rm -f /etc/cairn/gateway/backup-credentials
if [ -e /etc/cairn/cairn.toml ] && ! cmp -s etc/cairn.toml /etc/cairn/cairn.toml; then
    cp -p /etc/cairn/cairn.toml /etc/cairn/cairn.toml.previous
fi
put etc/cairn.toml /etc/cairn/cairn.toml root 644
! rotates || record_rotation
install -d -m 755 /etc/sysctl.d /etc/needrestart/conf.d
put needrestart.conf /etc/needrestart/conf.d/cairn.conf root 644
put sysctl.conf /etc/sysctl.d/60-cairn.conf root 644
sysctl --quiet --load /etc/sysctl.d/60-cairn.conf ||
    echo "warning: cannot apply /etc/sysctl.d/60-cairn.conf. In a container, set it on the host. Until then, writes are slower." >&2
for file in "$systemd"/cairn-volume-*.service "$systemd/cairn-backup.service"; do
    if [ -e "$file" ] && ! echo "$services" | grep -q "^$(basename "$file" .service) "; then
        systemctl disable --quiet --now "${file##*/}"
        rm "$file"
        echo "Removed ${file##*/}. Its data is still on its disk."
    fi
done
[ -z "$rejoins" ] || "$tool" rejoin-etcd
[ -z "$restores" ] || "$tool" prepare-restore
# This drop-in of release 0.7.0 must go before its script, without which Patroni could not start.
rm -f "$systemd/cairn-patroni.service.d/promotion-gate.conf"
systemctl daemon-reload
each start_service
# A power cut would otherwise truncate the programs and files that were just installed.
sync --file-system /etc/cairn "$programs"/*
remove_old_gate
check_processes
[ $problems = 0 ] || exit 1
[ -n "$restores" ] || "$tool" check-started ${skipped:+--without-gateway} ${restore_from:+--may-restore}
[ -z "$rejoins$restores" ] || "$tool" resume-volume-growth
[ -z "$started" ] || echo "Started on $host:$started"
if [ -n "$outdated" ]; then
    echo "These services still use their old files:$outdated. Run: sudo cairn-host restart"
elif [ -z "$started" ]; then
    echo "$host is up to date."
fi
[ -z "$restores" ] || echo "When all three database hosts are prepared, run on one of them: sudo cairn-host restore-catalog"
echo "$PWD holds secrets, so delete it now."

#!/bin/bash
# Follows docs/getting-started/three-datacentres.md on three containers with systemd, one in each datacentre of an empty lab.
#
# It runs in the lab's client network, in a directory with the page's blocks as files. The containers have no package sources, so
# the test tools take the place of the packages.
# shellcheck disable=SC2016 # The hosts expand the commands in single quotes.
set -euxo pipefail
: "${LAB:?}" "${XTASK:?}" "${TOOLS:?}" "${PATRONI:?}" "${WEED:?}"
container=$(dirname "$0")/../packages/container.sh
zones=(geneva gland lucerne)
export AWS_EC2_METADATA_DISABLED=true HOME=$PWD
sed -i -E 's/10\.0\.([1239])\.10/10.90.\1.1/' cluster.toml

address() { grep -A 2 "name = \"$1-1\"" cluster.toml | grep -oE '10\.90[.0-9]+'; }
init_of() { pgrep --ns "$(ip netns pids "cairn-$LAB-$1" | head -n 1)" --nslist net --exact systemd; }
# on ZONE COMMAND: runs a shell command in the home directory of that zone's host.
on() { nsenter --target "$(init_of "$1")" --all env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin HOST="$1-1" bash -ec "cd /srv; $2"; }
copy() { tar -C "${2:-cluster}/hosts" -c "$1-1" | on "$1" 'rm -rf "$HOST"; tar -x'; }
# refused TEXT COMMAND...: the command must fail and print the text.
refused() {
    if "${@:2}" >output 2>&1; then return 1; fi
    grep -F "$1" output
}
eventually() {
    local end=$((SECONDS + 240))
    until "$@"; do
        ((SECONDS < end)) || return 1
        sleep 2
    done
}
healthy() { for zone in "${zones[@]}"; do eventually on "$zone" 'bash -e /opt/test/check'; done; }
finish() {
    for zone in "${zones[@]}"; do
        on "$zone" 'tail -n 200 /var/log/cairn*.log' >"$zone.log" || true
        on "$zone" 'kill "$(cat /run/ready)"' || true
    done
    [ -z "${balancer:-}" ] || kill "$balancer" || true
    wait
}
trap finish EXIT

cat >sudo <<'END'
#!/bin/sh
[ "$1" != -u ] || { user=$2 && shift 2 && exec setpriv --reuid "$user" --regid "$user" --init-groups "$@"; }
exec "$@"
END
for zone in "${zones[@]}"; do
    NETWORK=/run/netns/cairn-$LAB-$zone "$container" "$PWD" "$TOOLS" bash -c 'echo $$ >/run/ready; exec sleep 899' &
done
bash -e init
for zone in "${zones[@]}"; do
    eventually on "$zone" 'test -e /run/ready'
    on "$zone" 'install /opt/test/sudo /usr/local/bin
        mkdir /etc/systemd/system/service.d /mnt/disk{1,2,3}
        printf "[Service]\nStandardOutput=append:/var/log/%%n.log\n" >/etc/systemd/system/service.d/log.conf
        for disk in /mnt/disk*; do mount -t tmpfs -o size=1T,mode=755 tmpfs "$disk"; done'
    copy "$zone"
done

refused 'patroni is not installed. Install the package patroni' on geneva 'bash -e /opt/test/install'
grep -F 'weed is not installed' output
on geneva 'test ! -e /etc/cairn'
tar -C cluster/hosts -c gland-1 | on geneva 'tar -x'
refused 'this machine lacks its address' on geneva 'sh gland-1/install.sh'

# Patroni's interpreter may be in a home directory, which services cannot read.
python=$("$(dirname "$PATRONI")/python" -c 'import sys; print(sys.base_prefix)')
packages=$("$(dirname "$PATRONI")/python" -c 'import sysconfig; print(sysconfig.get_path("purelib"))')
for zone in "${zones[@]}"; do
    on "$zone" "install /opt/test/bin/cairn $WEED /usr/local/bin
        mkdir /opt/python /opt/patroni && mount --bind $python /opt/python && mount --bind $packages /opt/patroni
        for program in patroni patronictl; do
            echo '#!/usr/bin/env -S LD_LIBRARY_PATH=/opt/python/lib PYTHONPATH=/opt/patroni /opt/python/bin/python3' >/usr/local/bin/\$program
            cat $(dirname "$PATRONI")/\$program >>/usr/local/bin/\$program && chmod 755 /usr/local/bin/\$program
        done"
    on "$zone" 'mount -t tmpfs tmpfs /opt/patroni/etcd'
    refused 'cannot use etcd' on "$zone" 'bash -e /opt/test/install'
    on "$zone" 'umount /opt/patroni/etcd; bash -e /opt/test/install'
    [ -z "$(on "$zone" 'systemd-analyze verify /etc/systemd/system/cairn*.service 2>&1')" ]
done
on geneva 'bash -e /opt/test/wait'
healthy
bash -e use | grep -x 'Hello, Cairn'
on geneva 'sh "$HOST/install.sh"' | grep -F 'is up to date'
on geneva 'bash -e /opt/test/members' | grep -F Leader

# Only S3 and PostgreSQL, which check a secret, accept a client without a certificate. Nothing accepts one without TLS.
host=$(address gland)
ports=$(on gland "ss -Htln" | awk '$4 !~ /^127\./ { sub(/.*:/, "", $4); print $4 }' | sort -n | xargs)
[ "$ports" = '2379 2380 5432 8008 8080 8081 9000 9333 18080 18081 19333' ]
for port in $ports; do
    refused curl: curl --fail --max-time 5 "http://$host:$port/"
    if [ "$port" != 9000 ] && [ "$port" != 5432 ]; then
        refused curl: curl --max-time 5 --cacert cluster/client/ca.crt "https://$host:$port/"
    fi
done
PGPASSWORD=$(cat cluster/secrets/cairn-password) refused 'no encryption' psql "host=$host user=cairn sslmode=disable"
[ -z "$(on gland 'find /etc/cairn -mindepth 1 -maxdepth 1 -type d -perm /o=rwx')" ]

# shellcheck source=/dev/null
. cluster/client/env
sed -e '/^ *\(user\|group\|stats\) /d' -e "s|/etc/haproxy/cairn-ca.crt|$AWS_CA_BUNDLE|" cluster/haproxy.cfg >haproxy.cfg
haproxy -db -f haproxy.cfg &
balancer=$!
export AWS_ENDPOINT_URL=https://10.90.9.1
head -c 9M /dev/urandom >large
for zone in "${zones[@]}"; do
    "$XTASK" lab --name "$LAB" cut "$zone"
    on "$zone" 'systemctl kill --signal KILL "cairn*"'
    aws s3 cp --quiet large "s3://first/without-$zone"
    aws s3 cp "s3://first/without-$zone" - | cmp - large
    "$XTASK" lab --name "$LAB" heal "$zone"
    healthy
done

# A new disk starts without a restart. A new endpoint changes the certificates, so the printed steps restart every service.
sha256sum cluster/secrets/* >sums
sed -i 's|"/mnt/disk2"|&, "/mnt/disk3"|' cluster.toml
bash -e init >steps
[ "$(grep -c restart steps)" = 0 ]
sha256sum --check --quiet sums
for zone in "${zones[@]}"; do
    copy "$zone"
    on "$zone" 'bash -e /opt/test/install' | grep -x "Started on $zone-1: cairn-volume-3"
done
sed -i 's|^endpoints = \[|&"other.example", |' cluster.toml
bash -e init >steps
for zone in "${zones[@]}"; do
    copy "$zone"
    restart=$(sed -n "s/.*On $zone-1: //p" steps)
    on "$zone" 'bash -e /opt/test/install' | grep -F "run: $restart"
    on "$zone" "$restart"
    healthy
done
for zone in "${zones[@]}"; do aws s3 cp "s3://first/without-$zone" - | cmp - large; done

# The package's default configuration must not start an empty store, and the script must report a service that stops at once.
on geneva 'echo "data = \"/var/lib/cairn\"" >/etc/cairn/cairn.toml'
refused 'cairn.service' on geneva 'systemctl restart cairn'
on geneva 'grep -F "is not the generated file" /var/log/cairn.service.log
    mkdir /etc/systemd/system/cairn.service.d
    printf "[Service]\nEnvironment=CAIRN_LOG_FORMAT=none\n" >/etc/systemd/system/cairn.service.d/broken.conf'
refused 'cairn does not stay running' on geneva 'bash -e /opt/test/install'
on geneva 'echo other >"$HOST/etc/gateway/postgresql-password"; echo other >"$HOST/etc/gateway/ca.crt"'
refused 'has another database password' on geneva 'bash -e /opt/test/install'
grep -F 'has another CA certificate' output

# An administrator who has lost the output directory must not replace the master key.
cairn cluster init --output again
copy geneva again
refused 'its original output directory' on geneva 'bash -e /opt/test/install'

#!/bin/bash
# Runs one scenario of the suites `packages` and `cargo-install`. It installs packages, so it runs only in container.sh.
set -euxo pipefail
[ "$PWD" = /opt/test ] && [ "${container:-}" = other ] || exit 2
# shellcheck source=/dev/null
. ./waiting.sh
export WAIT_SECONDS=300
HOME=$(mktemp --directory)
export HOME AWS_EC2_METADATA_DISABLED=true AWS_DEFAULT_REGION=us-east-1 DEBIAN_FRONTEND=noninteractive
log=/var/log/cairn-test.log
trap '[ ! -e $log ] || cat $log' EXIT
cd
# The scenarios already run as root.
ln -sf /usr/bin/env /usr/local/bin/sudo

# Runs a block of the install page or the README.
block() { bash -eux "/opt/test/$1"; }
s3() { aws --endpoint-url http://127.0.0.1:9000 s3 "$@"; }
wait_for_service() { cairn admin --config /etc/cairn/cairn.toml zone wait --timeout 2m; }
zone_status_matches() { cairn admin --config /etc/cairn/cairn.toml zone status | grep -E "$1"; }
property() { systemctl show --value --property "$1" cairn; }

tour() {
    cairn --version
    cairn admin zone wait --timeout 2m
    block tour | tee printed
    grep -x 1000000 printed
    export AWS_SHARED_CREDENTIALS_FILE=$PWD/cairn-data/root-credentials
    [ "$(s3 cp s3://first/hello.txt -)" = 'Hello, Cairn' ]
    # Unlike the tour's objects, this one takes a multipart upload.
    head -c 20M /dev/urandom >large
    s3 cp --quiet large s3://first/large
    s3 cp s3://first/large - | cmp - large
    cairn admin zone wait --timeout 2m
    cairn admin zone status | grep -E '^gland +voting +incarnation [2-9]'
}

serve_and_tour() {
    cairn serve &>"$log" &
    tour
    kill $!
    wait $!
}

install_package() {
    cp /opt/test/dist/* .
    block verify
    block "$1"
    man cairn-admin-zone-wait | grep -e --timeout
    # The container has no journal.
    mkdir /etc/systemd/system/cairn.service.d
    printf '[Service]\nStandardOutput=append:%s\n' "$log" >/etc/systemd/system/cairn.service.d/log.conf
    systemctl daemon-reload
}

# Each page that the installed binary names is installed too.
has_named_pages() {
    grep -aoE 'docs/[a-z/-]+\.md' "$1/bin/cairn" | sort -u >pages
    [ -s pages ]
    (cd "$1/share/doc/cairn" && xargs ls) <pages
}

tarball() {
    install_package tarball
    [ "$(command -v cairn)" = /usr/local/bin/cairn ]
    [ "$(readelf --sections /usr/local/bin/cairn | grep -cE 'symtab|debug_info|interp')" = 0 ]
    grep '^aws-lc-sys ' /usr/local/share/doc/cairn/copyright
    has_named_pages /usr/local
    serve_and_tour
}

cargo_install() {
    PATH=/opt/test/cargo/bin:$PATH
    serve_and_tour
}

debian() {
    install_package debian
    [ "$(property ActiveState)" = inactive ]
    [ -z "$(dpkg --verify cairn)" ]
    has_named_pages /usr
    [ -z "$(systemd-analyze verify cairn.service 2>&1)" ]
    systemd-analyze security --offline=true --threshold=15 cairn.service | tail -n 1
    block start
    block credentials
    [ "$(stat -c '%U %a' /var/lib/cairn)" = 'cairn 700' ]
    pid=$(property MainPID)
    grep -E '^Seccomp:\s+2' "/proc/$pid/status"
    findmnt --task "$pid" --options ro /
    systemctl reload cairn
    ln -s /var/lib/cairn cairn-data
    tour
    [ "$(property MainPID)" = "$pid" ]

    # An upgrade restarts the service, and keeps the configuration and the objects.
    echo '# edited' >>/etc/cairn/cairn.toml
    dpkg --install cairn_*.deb
    wait_for_service
    [ "$(property MainPID)" != "$pid" ]
    grep 'All acknowledged writes are durable' "$log"
    grep -x '# edited' /etc/cairn/cairn.toml

    dpkg --purge cairn
    [ "$(pgrep --count --uid cairn)" = 0 ]
    [ ! -e /etc/cairn ]
    block debian
    block start
    s3 cp s3://first/large - | cmp - large
}

# The commented settings of the configuration file, the drop-in for port 443, and a disk that is missing at startup.
debian_disks() {
    install_package debian
    for zone in a b c; do
        install -d -o cairn "/mnt/$zone"
        mount -t tmpfs -o "uid=$(id -u cairn),mode=700" tmpfs "/mnt/$zone"
    done
    sed -i -E '/tls_/! s/^#([^ ])/\1/; s/:9000/:443/' /etc/cairn/cairn.toml
    cp /opt/test/override.conf /etc/systemd/system/cairn.service.d
    mkdir -p /data
    block start
    eventually grep 'S3 at http://127.0.0.1:443' "$log"
    systemctl stop cairn
    umount /mnt/b
    systemctl start cairn
    eventually zone_status_matches '^b .*mount'
    [ ! -e /mnt/b/segments ]
}

chart() {
    helm template cairn /opt/test/dist/cairn-*.tgz --set image.repository=registry.example/cairn \
        --set metrics.prometheusRule.enabled=true,metrics.dashboard.enabled=true >manifests
    grep 'alert: CairnDown' manifests
    grep '"panels"' manifests
}

"$1"

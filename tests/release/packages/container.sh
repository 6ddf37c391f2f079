#!/bin/bash
# Runs a command in a temporary container that has its own systemd, and only a loopback network.
#
# Usage: container.sh FILES TOOLS COMMAND...
#
# The container's root is an in-memory overlay on this machine's, so nothing that it installs remains. The command starts in
# /opt/test, which is the directory FILES. TOOLS keeps its path. Both are read-only.
set -euo pipefail
files=$1 tools=$2
shift 2

# Runs as process 1 of the new namespaces.
boot() {
    mount -t tmpfs tmpfs "$layers"
    cd "$layers"
    mkdir upper scratch merged
    mount -t overlay overlay -o lowerdir=/,upperdir=upper,workdir=scratch merged
    cd merged
    # None of the machine's services may start. Container images also disable service restarts and man pages.
    rm -rf {etc,usr/lib}/systemd/system{,-generators} usr/sbin/policy-rc.d etc/dpkg/dpkg.cfg.d
    mkdir -p {etc,usr/lib}/systemd/system opt/test ".$tools"
    for target in sysinit basic multi-user; do
        printf '[Unit]\nDefaultDependencies=no\n' >"usr/lib/systemd/system/$target.target"
    done
    mount --bind -o ro "$files" opt/test
    mount --bind -o ro "$tools" ".$tools"
    mount -t proc proc proc
    mount --bind -o ro proc/sys proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    for directory in dev run mnt; do
        mount -t tmpfs -o mode=755 tmpfs "$directory"
    done
    cp -a /dev/{null,zero,full,random,urandom,tty} dev
    mkdir dev/pts
    mount -t devpts -o newinstance devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    pivot_root . .
    umount --lazy .
    cd /
    mount --make-rshared /
    container=other exec setpriv --bounding-set -sys_time,-sys_module,-sys_boot,-sys_rawio,-audit_control,-syslog \
        /usr/lib/systemd/systemd --unit=multi-user.target --default-standard-output=null
}

stop() {
    # The kernel ends every process of the container with its process 1.
    kill -KILL "$(pgrep --parent "$supervisor")" || true
    wait
    find "$cgroup" -depth -type d -delete
    rmdir "$layers"
}

inside() {
    nsenter --target "$(pgrep --parent "$supervisor")" --mount --pid --net --uts --ipc env --chdir=/opt/test "$@"
}

hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET) || { echo 'cgroup v2 is not mounted' >&2; exit 1; }
cgroup=$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/cairn-package-test-$$
mkdir "$cgroup"
layers=$(mktemp --directory)
(
    echo "$BASHPID" >"$cgroup/cgroup.procs"
    export files tools layers
    exec unshare --net --mount --pid --uts --ipc --cgroup --kill-child bash -euc "$(declare -f boot); boot"
) &
supervisor=$!
trap stop EXIT
# The first check keeps the second from reaching the machine's own systemd before the root has changed.
until [ "$(ps -o comm= --ppid "$supervisor")" = systemd ] && inside systemctl --quiet is-active multi-user.target 2>/dev/null; do
    if ((SECONDS > 120)) || ! kill -0 "$supervisor"; then
        echo 'systemd did not start in the container' >&2
        exit 1
    fi
    sleep 0.2
done
inside container=other timeout 15m "$@"

#!/bin/bash
# Boots a Debian root file system under its own systemd, and boots it again after a reboot.
#
# Usage: boot.sh NAME ROOT DIRECTORY
#
# The host uses the network namespace NAME. DIRECTORY has the ext4 images of its disks: system.img takes the changes to ROOT, and
# each other image is mounted below /mnt. DIRECTORY/../share becomes /mnt/backup. The file DIRECTORY/off keeps the host down.
set -euo pipefail
export name=$1 root=$2 directory=$3

# Runs as process 1 of the new namespaces.
boot() {
    cd "$directory"
    mkdir -p system merged
    mount -o loop system.img system
    mkdir -p system/{upper,work}
    mount -t overlay overlay -o "lowerdir=$root,upperdir=system/upper,workdir=system/work" merged
    for image in disk*.img; do
        mount --mkdir -o loop "$image" "merged/mnt/${image%.img}"
    done
    mount --mkdir --bind ../share merged/mnt/backup
    cd merged
    echo "$name" >etc/hostname
    hostname "$name"
    echo "127.0.1.1 $name" | cat "$root/etc/hosts" - >etc/hosts
    mount -t proc proc proc
    # Of the kernel's settings, only those of the host's own network are writable.
    mount --bind proc/sys/net proc/sys/net
    mount --rbind proc/sys proc/sys
    mount -o remount,bind,ro proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs -o mode=755 tmpfs dev
    mount -t tmpfs -o mode=755 tmpfs run
    # The test cuts the power of the system disk through this directory.
    mount --mkdir --bind ../system run/system-disk
    cp -a /dev/{null,zero,full,random,urandom,tty} dev
    mount --mkdir -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
    ln -s pts/ptmx dev/ptmx
    pivot_root . .
    umount --lazy .
    cd /
    mount --make-rshared /
    exec env -i container=other setpriv --bounding-set -sys_time,-sys_module,-sys_boot,-sys_rawio,-audit_control,-syslog /sbin/init
}

hierarchy=$(findmnt --noheadings --first-only --types cgroup2 --output TARGET)
cgroup=$hierarchy$(sed -n 's/^0:://p' /proc/self/cgroup)/cairn-host-$name-$RANDOM
until [ -e "$directory/off" ]; do
    mkdir "$cgroup"
    (
        echo "$BASHPID" >"$cgroup/cgroup.procs"
        exec nsenter "--net=/run/netns/$name" unshare --mount --pid --uts --ipc --cgroup --kill-child \
            bash -euc "$(declare -f boot); boot"
    ) || true
    find "$cgroup" -depth -type d -delete
    # The kernel releases the loop devices a moment later.
    while [ -n "$(losetup --associated "$directory/system.img")" ]; do sleep 0.2; done
    sleep 1
done

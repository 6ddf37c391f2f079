//! Finds what is below a zone's directory: its file system, and the devices under its partitions, volumes and loop devices.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use cairn_catalog::embedded::log::replicated::ZoneLocation;

use super::finding::Finding;

const CHECK: &str = "fileSystem";
const USE_A_DISK: &str = "For production data, put the zone on a local disk with ext4 or XFS.";
/// Ends the search if a loop device's file appears to be on that device.
const LAYERS_MAX: u32 = 8;

/// The mounts and block devices of a machine.
pub struct Machine {
    /// The contents of `/proc/self/mountinfo`.
    mounts: String,
    sysfs: PathBuf,
}

/// A line of `mountinfo`.
struct Mount<'a> {
    /// The major and minor number.
    device: &'a str,
    point: PathBuf,
    kind: &'a str,
    source: &'a str,
    options: &'a str,
}

impl<'a> Mount<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (mount, file_system) = line.split_once(" - ")?;
        let mut mount = mount.split(' ');
        let mut file_system = file_system.split(' ');
        let device = mount.nth(2)?;
        let point = mount.nth(1)?;
        let point = point.replace(r"\040", " ").replace(r"\011", "\t").replace(r"\012", "\n").replace(r"\134", r"\").into();
        Some(Self { device, point, kind: file_system.next()?, source: file_system.next()?, options: file_system.next()? })
    }
}

/// Whether this file system type or block device loses its contents at a reboot.
fn is_memory(name: &str) -> bool {
    let name = name.trim_end_matches(|character: char| character.is_ascii_digit());
    matches!(name, "tmpfs" | "devtmpfs" | "ramfs" | "rootfs" | "hugetlbfs" | "zram" | "ram")
}

impl Machine {
    pub fn this() -> Self {
        let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
        Self { mounts: String::from_utf8_lossy(&mounts).into_owned(), sysfs: "/sys".into() }
    }

    /// The mount that holds a path, which need not exist yet.
    fn mount_of(&self, path: &Path) -> Option<Mount<'_>> {
        let resolve = |parent: &Path| Some(parent.canonicalize().ok()?.join(path.strip_prefix(parent).ok()?));
        let path = path.ancestors().find_map(resolve)?;
        let mounts = self.mounts.lines().filter_map(Mount::parse).filter(|mount| path.starts_with(&mount.point));
        // The innermost mount is the one with the longest path.
        mounts.max_by_key(|mount| mount.point.components().count())
    }

    /// The names of the lowest devices below a path. Empty if they are unknown. `layer` counts the devices above it so far.
    fn devices(&self, path: &Path, layer: u32) -> BTreeSet<String> {
        let Some(mount) = self.mount_of(path) else { return BTreeSet::new() };
        if is_memory(mount.kind) {
            return BTreeSet::from([mount.kind.to_owned()]);
        }
        // A ZFS dataset has no block device, so its pool stands for one. The dataset's name starts with the pool's name.
        if mount.kind == "zfs" {
            return mount.source.split('/').take(1).map(|pool| format!("the ZFS pool {pool}")).collect();
        }
        let by_number = self.sysfs.join("dev/block").join(mount.device);
        if by_number.exists() {
            return self.devices_below(&by_number, layer);
        }
        // Btrfs reports a device number that no block device has, so find the device by the mount's source instead.
        if let Ok(source) = fs::canonicalize(mount.source)
            && source.starts_with("/dev")
            && let Some(name) = source.file_name()
        {
            return self.devices_below(&self.sysfs.join("class/block").join(name), layer);
        }
        BTreeSet::new()
    }

    /// Follows a device's sysfs directory down: from a partition to its disk, from a loop device to its file, and from a RAID or
    /// logical volume to its members.
    fn devices_below(&self, device: &Path, layer: u32) -> BTreeSet<String> {
        if layer >= LAYERS_MAX {
            return BTreeSet::new();
        }
        let Ok(mut device) = device.canonicalize() else { return BTreeSet::new() };
        if device.join("partition").exists() {
            device.pop();
        }
        if let Ok(file) = fs::read_to_string(device.join("loop/backing_file")) {
            return self.devices(Path::new(file.trim_end()), layer + 1);
        }
        let members: Vec<_> = fs::read_dir(device.join("slaves")).into_iter().flatten().flatten().collect();
        if members.is_empty() {
            return device.file_name().map(|name| name.to_string_lossy().into_owned()).into_iter().collect();
        }
        members.iter().flat_map(|member| self.devices_below(&member.path(), layer + 1)).collect()
    }

    /// Whether `O_DIRECT` is known to bypass the page cache here. Some file systems, such as ZFS and tmpfs, can accept the flag
    /// and ignore it. A loop device reads through the page cache of its backing file.
    pub fn honours_direct_reads(&self, path: &Path) -> bool {
        let Some(mount) = self.mount_of(path) else { return false };
        // Loop devices have the major number 7.
        let is_loop_device = mount.device.starts_with("7:");
        let journals_data = mount.options.contains("data=journal");
        matches!(mount.kind, "ext4" | "xfs") && !journals_data && !is_loop_device
    }

    /// Whether a zone's file system keeps what Cairn has synced.
    pub fn durability(&self, zone: &ZoneLocation) -> Finding {
        let name = &zone.name;
        let Some(Mount { kind, options, .. }) = self.mount_of(&zone.path) else {
            let found = format!("The file system of zone {name} is unknown, because /proc/self/mountinfo does not list it.");
            return Finding::warning(CHECK, found, "It may be in memory.", "Run the doctor where /proc is mounted.");
        };
        if let Some(device) = self.devices(&zone.path, 0).into_iter().find(|device| is_memory(device)) {
            let found = format!("Zone {name} is in memory ({device}).");
            return Finding::warning(CHECK, found, "A reboot or a power failure erases the zone.", USE_A_DISK);
        }
        if let Some(option) = options.split(',').find(|option| matches!(*option, "nobarrier" | "barrier=0")) {
            let found = format!("Zone {name} is on {kind}, mounted with {option}.");
            let means = "A sync does not flush the disk's cache, so a power failure can lose acknowledged writes.";
            return Finding::warning(CHECK, found, means, "Mount it without that option.");
        }
        let found = format!("Zone {name} is on {kind}.");
        match kind.split('.').next().unwrap_or(kind) {
            "overlay" | "aufs" => Finding::warning(
                CHECK,
                found,
                "That is usually a container's own file system, which is deleted with the container.",
                "Put the zone on a volume.",
            ),
            "fakeowner" | "virtiofs" | "9p" | "drvfs" | "vboxsf" | "prl_fs" | "vmhgfs" => Finding::warning(
                CHECK,
                found,
                "That is a folder which a host shares with a virtual machine. Its syncs, locks and renames may not be reliable.",
                "In a container, put the zone on a named volume. For production data, use a local disk with ext4 or XFS.",
            ),
            "nfs" | "nfs4" | "cifs" | "smb3" | "ceph" | "fuse" | "fuseblk" => Finding::warning(
                CHECK,
                found,
                "Syncs, locks and renames depend on a server or a FUSE driver, which may not make them durable or atomic.",
                USE_A_DISK,
            ),
            "vfat" | "msdos" | "exfat" | "ext2" => {
                Finding::warning(CHECK, found, "It has no journal, so a power failure can corrupt the zone.", USE_A_DISK)
            }
            "ext3" | "ext4" | "xfs" | "btrfs" | "zfs" | "f2fs" => Finding::good(CHECK, found),
            _ => Finding::warning(CHECK, found, "Cairn does not know whether this file system keeps synced data.", USE_A_DISK),
        }
    }

    /// The warning for zones whose separate file systems are on one device.
    pub fn shared_device(&self, zones: &[ZoneLocation]) -> Option<Finding> {
        let devices: Vec<BTreeSet<String>> = zones.iter().map(|zone| self.devices(&zone.path, 0)).collect();
        for device in devices.iter().flatten().filter(|device| !is_memory(device)) {
            let on_device = zones.iter().zip(&devices).filter(|(_, own)| own.contains(device));
            let names: Vec<&str> = on_device.map(|(zone, _)| zone.name.as_str()).collect();
            if names.len() > 1 {
                let found = format!("The zones {} have separate file systems on one device, {device}.", names.join(", "));
                let remedy = "For production data, put each zone on its own disk.";
                return Some(Finding::warning("disks", found, "A failure of that device can lose all of them.", remedy));
            }
        }
        None
    }
}

/// Panics unless every field of a parsed line of `mountinfo` is one word.
#[cfg(feature = "fuzz")]
pub fn fuzz(line: &str) {
    if let Some(Mount { device, kind, source, options, .. }) = Mount::parse(line) {
        assert!([device, kind, source, options].iter().all(|field| !field.contains(' ')));
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;
    use crate::doctor::finding::Level;

    const MOUNTS: &str = r"1 0 8:1 / / rw - ext4 none rw
2 1 0:20 / /zones/in\040memory rw shared:3 - tmpfs tmpfs rw,size=4k
3 1 7:0 / /zones/loop rw - xfs none rw
4 1 252:0 / /zones/zram rw - ext4 none rw
5 1 253:0 / /zones/volume rw - xfs none rw
6 1 0:21 / /zones/second rw - tmpfs tmpfs rw
7 6 8:16 / /zones/second rw - ext4 none rw
8 1 8:16 / /zones/fast rw - ext4 none rw,nobarrier
9 1 0:22 / /zones/container rw - overlay overlay rw
10 1 0:23 / /zones/remote rw - fuse.sshfs host: rw
11 1 0:24 / /zones/mac rw - fakeowner /run/host_mark/Users rw
12 1 0:25 / /zones/unknown rw - newfs none rw
13 1 0:26 / /zones/pool rw - zfs tank rw
14 1 0:27 / /zones/dataset rw - zfs tank/cairn/b rw
15 1 0:28 / /zones/other rw - zfs tank2/c rw";

    fn machine(sysfs: &Path) -> Machine {
        fs::create_dir_all(sysfs.join("dev/block")).unwrap();
        let devices =
            [("8:1", "sda/sda1"), ("8:2", "sda/sda2"), ("8:16", "sdb"), ("7:0", "loop0"), ("252:0", "zram0"), ("253:0", "dm-0")];
        for (number, name) in devices {
            fs::create_dir_all(sysfs.join(name).join("slaves")).unwrap();
            symlink(sysfs.join(name), sysfs.join("dev/block").join(number)).unwrap();
        }
        fs::create_dir(sysfs.join("loop0/loop")).unwrap();
        fs::write(sysfs.join("loop0/loop/backing_file"), "/zones/in memory/image\n").unwrap();
        fs::write(sysfs.join("sda/sda1/partition"), "1").unwrap();
        fs::write(sysfs.join("sda/sda2/partition"), "2").unwrap();
        symlink(sysfs.join("sda/sda2"), sysfs.join("dm-0/slaves/sda2")).unwrap();
        Machine { mounts: MOUNTS.to_owned(), sysfs: sysfs.to_owned() }
    }

    fn zone(name: &str, directory: &str) -> ZoneLocation {
        ZoneLocation { name: name.parse().unwrap(), path: Path::new("/zones").join(directory).join("cairn") }
    }

    #[test]
    fn a_file_system_that_may_lose_synced_data_is_a_warning() {
        let sysfs = tempfile::tempdir().unwrap();
        let machine = machine(sysfs.path());
        for (directory, level, found) in [
            ("in memory", Level::Warning, "in memory (tmpfs)"),
            ("loop", Level::Warning, "in memory (tmpfs)"),
            ("zram", Level::Warning, "in memory (zram0)"),
            ("fast", Level::Warning, "on ext4, mounted with nobarrier"),
            ("container", Level::Warning, "on overlay"),
            ("remote", Level::Warning, "on fuse.sshfs"),
            ("mac", Level::Warning, "on fakeowner"),
            ("unknown", Level::Warning, "on newfs"),
            ("dataset", Level::Good, "on zfs"),
            ("second", Level::Good, "on ext4"),
            ("volume", Level::Good, "on xfs"),
            ("loop2", Level::Good, "on ext4"),
        ] {
            let finding = machine.durability(&zone("gland", directory));
            assert_eq!((finding.level, finding.found), (level, format!("Zone gland is {found}.")), "{directory}");
        }
        let unknown = Machine { mounts: String::new(), ..machine }.durability(&zone("gland", "second"));
        assert_eq!(unknown.level, Level::Warning);
    }

    #[test]
    fn only_a_local_disk_is_trusted_to_bypass_the_page_cache() {
        let sysfs = tempfile::tempdir().unwrap();
        let machine = machine(sysfs.path());
        for (directory, expected) in
            [("second", true), ("volume", true), ("in memory", false), ("loop", false), ("remote", false)]
        {
            assert_eq!(machine.honours_direct_reads(&zone("gland", directory).path), expected, "{directory}");
        }
    }

    #[test]
    fn a_partition_and_a_volume_on_one_device_are_not_separate_disks() {
        let sysfs = tempfile::tempdir().unwrap();
        let machine = machine(sysfs.path());
        let zones = [zone("geneva", "root"), zone("gland", "second"), zone("lucerne", "volume")];
        let found = machine.shared_device(&zones).unwrap().found;
        assert_eq!(found, "The zones geneva, lucerne have separate file systems on one device, sda.");
        assert_eq!(machine.shared_device(&zones[..2]), None);
    }

    #[test]
    fn the_datasets_of_one_zfs_pool_are_not_separate_disks() {
        let sysfs = tempfile::tempdir().unwrap();
        let machine = machine(sysfs.path());
        let zones = [zone("geneva", "pool"), zone("gland", "dataset"), zone("lucerne", "other")];
        let found = machine.shared_device(&zones).unwrap().found;
        assert_eq!(found, "The zones geneva, gland have separate file systems on one device, the ZFS pool tank.");
        assert_eq!(machine.shared_device(&zones[1..]), None);
    }
}

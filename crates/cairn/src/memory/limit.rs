//! Reads the memory limits and usage of the process from the kernel, in bytes.

use std::fs::read_to_string;
use std::path::Path;

/// In cgroup v1, a group without a limit reports a number above this.
const UNLIMITED: u64 = 1 << 62;

/// A container's limit, or systemd's `MemoryMax=` or `MemoryHigh=`.
pub(super) fn cgroup() -> Option<u64> {
    of_groups(Path::new("/sys/fs/cgroup"), &read_to_string("/proc/self/cgroup").ok()?)
}

pub(super) fn machine() -> Option<u64> {
    field(&read_to_string("/proc/meminfo").ok()?, "MemTotal:")
}

/// The resident memory that no file backs.
pub(super) fn anonymous() -> Option<u64> {
    field(&read_to_string("/proc/self/status").ok()?, "RssAnon:")
}

/// The lowest limit of the process's cgroups and their ancestors.
fn of_groups(root: &Path, membership: &str) -> Option<u64> {
    membership.lines().filter_map(|line| of_hierarchy(root, line)).min()
}

/// The lowest limit in one hierarchy. `line` is `ID:CONTROLLERS:/GROUP`, and has no controllers in cgroup v2.
fn of_hierarchy(root: &Path, line: &str) -> Option<u64> {
    let (_, rest) = line.split_once(':')?;
    let (controllers, own) = rest.split_once(":/")?;
    if controllers.is_empty() {
        // Above `memory.high`, the kernel throttles the process.
        return ["memory.max", "memory.high"].into_iter().filter_map(|file| lowest(root, own, file, "")).min();
    }
    if !controllers.split(',').any(|name| name == "memory") {
        return None;
    }
    // This is cgroup v1. A container cannot see the groups above its own, and only `memory.stat` has their limit.
    let files = [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit ")];
    files.into_iter().filter_map(|(file, label)| lowest(&root.join("memory"), own, file, label)).min()
}

/// The lowest number after `label` in this file of a group and its ancestors.
fn lowest(root: &Path, own: &str, file: &str, label: &str) -> Option<u64> {
    let limit = |group: &Path| {
        let text = read_to_string(root.join(group).join(file)).ok()?;
        text.lines().find_map(|line| line.strip_prefix(label))?.trim().parse().ok()
    };
    Path::new(own).ancestors().filter_map(limit).filter(|bytes| *bytes < UNLIMITED).min()
}

fn field(text: &str, name: &str) -> Option<u64> {
    let kibibytes = text.lines().find_map(|line| line.strip_prefix(name))?.trim().strip_suffix(" kB")?;
    kibibytes.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_cgroup_limit_applies() {
        let root = tempfile::tempdir().unwrap();
        let service = root.path().join("system.slice/cairn.service");
        std::fs::create_dir_all(&service).unwrap();
        let limited = |path: &Path, message: &str| std::fs::write(path.join("memory.max"), message).unwrap();
        let found = || of_groups(root.path(), "4:memory:/elsewhere\n0::/system.slice/cairn.service\n");
        assert_eq!(found(), None);
        limited(&service, "max\n");
        assert_eq!(found(), None);
        limited(&root.path().join("system.slice"), "2147483648\n");
        assert_eq!(found(), Some(2 << 30));
        limited(&service, "1073741824\n");
        assert_eq!(found(), Some(1 << 30));
        for (high, limit) in [("max\n", 1 << 30), ("4294967296\n", 1 << 30), ("536870912\n", 512 << 20)] {
            std::fs::write(service.join("memory.high"), high).unwrap();
            assert_eq!(found(), Some(limit), "{high}");
        }
        // A container sees its own cgroup as the root.
        limited(root.path(), "4096\n");
        assert_eq!(of_groups(root.path(), "0::/\n"), Some(4096));
    }

    #[test]
    fn a_limit_of_cgroup_v1_applies() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("memory")).unwrap();
        for (text, limit) in [("9223372036854771712\n", None), ("268435456\n", Some(256 << 20))] {
            std::fs::write(root.path().join("memory/memory.limit_in_bytes"), text).unwrap();
            // Docker mounts the container's group as the root, but the process sees its path on the host.
            assert_eq!(of_groups(root.path(), "5:cpu:/other\n4:memory:/docker/1f\n0::/\n"), limit);
        }
    }

    #[test]
    fn the_limit_of_a_hidden_parent_in_cgroup_v1_applies() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir(root.path().join("memory")).unwrap();
        std::fs::write(root.path().join("memory/memory.limit_in_bytes"), "9223372036854771712\n").unwrap();
        for (number, limit) in [("9223372036854771712", None), ("536870912", Some(512 << 20))] {
            let statistics = format!("cache 4096\nhierarchical_memory_limit {number}\nhierarchical_memsw_limit 8192\n");
            std::fs::write(root.path().join("memory/memory.stat"), statistics).unwrap();
            assert_eq!(of_groups(root.path(), "4:memory:/ecs/task/1f\n"), limit);
        }
    }

    #[test]
    fn total_memory_is_read_from_meminfo() {
        assert_eq!(field("MemFree: 1 kB\nMemTotal:       24684500 kB\n", "MemTotal:"), Some(24_684_500 * 1024));
        assert!(machine().is_some_and(|bytes| bytes > 64 << 20));
    }
}

//! Detects the process's memory limit, from which cache sizes are derived.

use std::path::Path;

/// The default size of the chunk cache in clustered mode: an eighth of the usable memory, from 256 MiB to 4 GiB.
pub fn for_chunks(usable: Option<u64>) -> usize {
    let share = usable.map_or(0, |usable| usable / 8);
    usize::try_from(share.clamp(256 << 20, 4 << 30)).unwrap_or(usize::MAX)
}

/// The machine's memory in bytes, or a lower cgroup limit (a container's limit, systemd's `MemoryMax=`). `None` if neither is
/// known.
pub fn usable() -> Option<u64> {
    let group = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let machine = std::fs::read_to_string("/proc/meminfo").unwrap_or_default();
    of_groups(Path::new("/sys/fs/cgroup"), &group).into_iter().chain(of_machine(&machine)).min()
}

/// The lowest limit of the process's cgroup and its ancestors. In cgroup v2, `memory.max` is a number or `max`.
fn of_groups(root: &Path, membership: &str) -> Option<u64> {
    let own = membership.lines().find_map(|line| line.strip_prefix("0::/"))?;
    let limit = |group: &Path| std::fs::read_to_string(root.join(group).join("memory.max")).ok()?.trim().parse().ok();
    Path::new(own).ancestors().filter_map(limit).min()
}

fn of_machine(meminfo: &str) -> Option<u64> {
    let kibibytes = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.trim().strip_suffix(" kB")?;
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
        // A container sees its own cgroup as the root.
        limited(root.path(), "4096\n");
        assert_eq!(of_groups(root.path(), "0::/\n"), Some(4096));
    }

    #[test]
    fn chunks_have_an_eighth_within_bounds() {
        let mebibytes = |usable: Option<u64>| for_chunks(usable.map(|mebibytes| mebibytes << 20)) >> 20;
        assert_eq!([None, Some(512), Some(8_192), Some(1 << 20)].map(mebibytes), [256, 256, 1_024, 4_096]);
    }

    #[test]
    fn total_memory_is_read_from_meminfo() {
        assert_eq!(of_machine("MemFree: 1 kB\nMemTotal:       24684500 kB\n"), Some(24_684_500 * 1024));
        assert!(usable().is_some_and(|bytes| bytes > 64 << 20));
    }
}

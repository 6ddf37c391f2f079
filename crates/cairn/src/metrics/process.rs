//! Process statistics from `proc(5)`.

use std::fs;

/// `USER_HZ`: the tick rate in `/proc`, regardless of the kernel's internal rate.
const TICKS_PER_SECOND: u64 = 100;

/// A snapshot of this process's resource usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process {
    /// CPU time in hundredths of a second.
    pub cpu_ticks: u64,
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    pub threads: u64,
    /// The start time in seconds since the Unix epoch.
    pub start_seconds: u64,
    /// Open file descriptors.
    pub files: u64,
    /// The limit on file descriptors, if there is one.
    pub files_max: Option<u64>,
}

impl Process {
    /// Returns `None` if `/proc` is unavailable.
    pub fn read() -> Option<Self> {
        let stat = fs::read_to_string("/proc/self/stat").ok()?;
        let boot = fs::read_to_string("/proc/stat").ok()?;
        // Listing the directory uses one descriptor itself.
        let files = (fs::read_dir("/proc/self/fd").ok()?.count() as u64).saturating_sub(1);
        let files_max = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
        Self::parse(&stat, &boot, rustix::param::page_size() as u64).map(|process| Self { files, files_max, ..process })
    }

    fn parse(stat: &str, boot: &str, page_bytes: u64) -> Option<Self> {
        // The second field is the program's name in parentheses, and may itself contain parentheses and spaces.
        let fields: Vec<&str> = stat.get(stat.rfind(')')? + 1..)?.split_ascii_whitespace().collect();
        // `field` takes the numbers of proc_pid_stat(5), in which the first field after the name is number 3.
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        let booted = boot.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse::<u64>().ok()?;
        Some(Self {
            cpu_ticks: field(14)? + field(15)?,
            threads: field(20)?,
            start_seconds: booted + field(22)? / TICKS_PER_SECOND,
            virtual_bytes: field(23)?,
            resident_bytes: field(24)? * page_bytes,
            files: 0,
            files_max: None,
        })
    }

    #[allow(clippy::cast_precision_loss, reason = "tick counts stay far below 2^53")]
    pub fn cpu_seconds(&self) -> f64 {
        self.cpu_ticks as f64 / TICKS_PER_SECOND as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_program_name_may_contain_any_character() {
        let stat =
            "42 (a) b ( c) S 1 42 42 0 -1 4194560 100 0 0 0 150 50 0 0 20 0 9 0 12345 1000000 250 18446744073709551615 1 1\n";
        let process = Process::parse(stat, "cpu 1\nbtime 1700000000\nprocesses 1\n", 4096).unwrap();
        assert_eq!((process.cpu_ticks, process.threads, process.start_seconds), (200, 9, 1_700_000_123));
        assert_eq!((process.virtual_bytes, process.resident_bytes), (1_000_000, 1_024_000));
        assert_eq!(Process::parse("42 (a", "btime 1", 4096), None);
    }

    #[test]
    fn the_current_process_has_plausible_statistics() {
        let process = Process::read().unwrap();
        assert!(process.resident_bytes > 100_000 && process.files >= 3 && process.threads >= 1, "{process:?}");
    }
}

//! Runs libFuzzer on the target that `CAIRN_FUZZ_TARGET` names. Without that variable, it lists the targets.
//!
//! - `CAIRN_FUZZ_SEEDS`: a directory that first receives the target's seeds and regression inputs, for use as a corpus.
//! - `CAIRN_FUZZ_CPU_SECONDS`: stops after this much CPU time, so that the machine's load does not affect how much is tested.

#![no_main]

use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use cairn_fuzz::{Target, all, exercise};

static TARGET: OnceLock<Target> = OnceLock::new();

/// Reports the CPU time and sends SIGINT to this process once it has used `seconds` of it.
fn end_after(seconds: u64) {
    let used = || rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime).tv_sec as u64;
    std::thread::spawn(move || {
        while used() < seconds {
            std::thread::sleep(Duration::from_millis(100));
        }
        // A single write, because libFuzzer also writes to standard error.
        let line = format!("\nstat::cpu_seconds: {}\n", used());
        eprint!("{line}");
        let _ = rustix::process::kill_process(rustix::process::getpid(), rustix::process::Signal::INT);
    });
}

fn choose() -> Target {
    let targets = all();
    let name = std::env::var("CAIRN_FUZZ_TARGET").unwrap_or_else(|_| {
        targets.iter().for_each(|target| println!("{}", target.name));
        std::process::exit(0)
    });
    if let Some(seconds) = std::env::var("CAIRN_FUZZ_CPU_SECONDS").ok().and_then(|text| text.parse().ok()) {
        end_after(seconds);
    }
    let target = targets.into_iter().find(|target| target.name == name).unwrap_or_else(|| panic!("there is no target {name}"));
    if let Ok(directory) = std::env::var("CAIRN_FUZZ_SEEDS") {
        let mut seeds = target.seeds();
        seeds.extend(exercise::regressions(&target));
        for (number, seed) in seeds.iter().enumerate() {
            std::fs::write(Path::new(&directory).join(format!("seed-{number}")), seed).expect("a seed can be written");
        }
    }
    target
}

libfuzzer_sys::fuzz_target!(
    init: {
        TARGET.get_or_init(choose);
    },
    |data: &[u8]| TARGET.get_or_init(choose).run(data)
);

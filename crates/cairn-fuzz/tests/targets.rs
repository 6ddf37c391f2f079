//! Runs every target on its seeds, its regressions and mutations of both. Checks its properties and its allocation limit.
//!
//! `CAIRN_FUZZ_ROUNDS` sets the number of mutations per cheap part (`CAIRN_LONG=1` raises the default). `CAIRN_SEED` sets
//! the seed, and `CAIRN_FUZZ_TARGET` selects one target.

use std::alloc::System;

use cairn_fuzz::exercise::exercise;
use cairn_fuzz::{Target, all};
use cairn_testkit::seeds;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap_or_else(|_| panic!("{variable} is not a number: {text}")))
}

// Keep this the only test, so that nothing else allocates while a target is measured.
#[test]
fn targets_hold_their_properties_within_their_memory_limits() {
    let rounds = number("CAIRN_FUZZ_ROUNDS").unwrap_or(seeds::size(1_000, 30_000));
    let seed = seeds::first();
    let only = std::env::var("CAIRN_FUZZ_TARGET").ok();
    let targets: Vec<Target> = all().into_iter().filter(|target| only.as_ref().is_none_or(|name| name == target.name)).collect();
    assert!(!targets.is_empty(), "there is no target {only:?}");
    let mut failures = Vec::new();
    for target in &targets {
        let rounds = rounds * target.parts.len() as u64 / target.cost;
        println!("{}: {rounds} rounds from seed {seed}", target.name);
        let mut peak = 0;
        let outcome = exercise(target, rounds, seed, |input, run| {
            let region = Region::new(ALLOCATOR);
            run();
            let allocated = region.change().bytes_allocated;
            peak = peak.max(allocated);
            let allowed = target.allocated_max(input);
            assert!(allocated <= allowed, "{allocated} bytes were allocated for an input of {}", input.len());
        });
        println!("{}: at most {peak} bytes were allocated", target.name);
        if let Err(error) = outcome {
            failures.push(error.to_string());
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

//! Tests of the budget's source, its division and its warnings.

use cairn_store::StoreConfig;

use super::*;
use crate::cli::Command;

const MACHINE: Option<u64> = Some(1 << 40);

fn container(mebibytes: u64) -> Budget {
    Budget::new(None, Some(mebibytes * MIB), MACHINE)
}

fn options(flags: &str) -> ServeOptions {
    let arguments: Vec<_> = ["cairn", "serve"].into_iter().chain(flags.split_whitespace()).map(Into::into).collect();
    match crate::config::parse(&arguments).unwrap().command {
        Command::Serve(options) => options,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_option_comes_before_the_lowest_limit() {
    let budget = |configured, cgroup, machine| Budget::new(configured, cgroup, machine).to_string();
    assert_eq!(budget(Some(MINIMUM), Some(STANDARD), MACHINE), "256 MiB (--memory)");
    assert_eq!(budget(None, Some(STANDARD), MACHINE), "4096 MiB (the cgroup's limit)");
    assert_eq!(budget(None, Some(STANDARD), Some(MINIMUM)), "256 MiB (the machine's memory)");
    assert_eq!(budget(None, None, None), "4096 MiB (assumed, because the limit is unknown)");
}

#[test]
fn a_large_machine_has_the_defaults_and_a_large_container_has_more() {
    let machine = Budget::new(None, None, MACHINE);
    assert_eq!(format!("{:?}", machine.store(StoreConfig::default())), format!("{:?}", StoreConfig::default()));
    assert_eq!(machine.key_value().cache_bytes, 384 * MIB);
    assert_eq!(container(16_384).key_value().cache_bytes, 1536 * MIB);
    assert_eq!(container(500_000).store(StoreConfig::default()).replicator.write_memory, 3 << 30);
    assert_eq!([512, 8_192, 500_000].map(|size| container(size).chunk_cache() >> 20), [64, 1_024, 4_096]);
    assert_eq!([machine, container(256)].map(|budget| budget.reduced_workers(128)), [None, Some(4)]);
}

#[test]
fn caches_and_buffers_leave_a_quarter_of_any_budget() {
    for budget in [256, 300, 512, 1_024, 4_096, 10_000, 100_000].map(container) {
        let rows = budget.key_value();
        let engines = budget.engines(rows.clone());
        let StoreConfig { replicator, buffers, settings, .. } = budget.store(StoreConfig::default());
        let limits = budget.s3_limits();
        let memtables = 3 * (1 + rows.sealed_memtables as u64) * rows.memtable_bytes;
        let catalog = rows.cache_bytes + memtables + engines.log.sequencer.lag_bytes_max;
        let transfers = replicator.write_memory + replicator.download_memory + replicator.read_memory;
        let total = catalog.max(budget.chunk_cache() as u64)
            + (transfers + buffers.history + buffers.server_logs + limits.buffered_responses_bytes_max) as u64
            + settings.bytes_max as u64
            + limits.body_bytes_max
            + limits.http2.wide_windows_bytes_max;
        assert!(total <= budget.bytes / 4 * 3, "{} MiB of {budget}", total / MIB);
        let most_listings = cairn_catalog::embedded::machine::ReadSettings::SCANS_MAX;
        assert!(
            3 * (engines.segments.blocking_max + engines.reads.blocking_reads_max + most_listings) < budget.blocking_threads()
        );
    }
}

#[test]
fn explicit_limits_keep_their_effect() {
    let limits = options("--max-requests 5000 --max-body-memory 1GiB --digest-threads 9").limits.limits(container(256));
    assert_eq!((limits.requests_max, limits.body_bytes_max, limits.digest_threads), (5000, 1 << 30, Some(9)));
    assert_eq!(limits.connections_max, 1024);
}

#[test]
fn a_budget_that_cannot_be_kept_gets_a_warning() {
    let warning = |budget: Budget, flags| budget.warnings(&options(flags)).concat();
    assert_eq!(warning(container(256), "--catalog-cache-size 32MiB"), "");
    assert!(warning(container(128), "").ends_with("below the minimum of 256 MiB"));
    assert!(warning(Budget::new(Some(STANDARD), Some(MINIMUM), MACHINE), "").ends_with("can get only 256 MiB"));
    assert!(warning(container(512), "--catalog-cache-size 384MiB").contains("--catalog-cache-size can take 384 MiB"));
}

#[test]
fn a_budget_without_a_unit_is_refused_with_that_reason() {
    for (value, lacks_unit) in [("512", true), ("1MiB", false)] {
        let arguments = ["cairn", "serve", "--memory", value].map(Into::into);
        let error = crate::config::parse(&arguments).unwrap_err().to_string();
        assert!(error.contains("256MiB or more"), "{error}");
        assert_eq!(error.contains("add a unit"), lacks_unit, "{error}");
    }
}

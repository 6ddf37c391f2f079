//! Mutation tests of the simulation: each kind of fsync is disabled in turn, and some seed must fail. Otherwise the simulation
//! would prove nothing about that fsync.
//!
//! A kind covers the syncs of one type of file, or of one type of directory entry, wherever the code makes them.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;

use cairn_testkit::sim_disk::IsIgnored;
use parking_lot::Mutex;

use crate::settings::ZONES;
use crate::world;

/// The most seeds that are tried before a mutation counts as undetected.
const SEEDS: u64 = 400;
/// The same limit for the exhaustive test, which tries all these seeds for each redundant sync.
const SEEDS_PER_CLASS: u64 = 4;
const LONG_SEEDS_PER_CLASS: u64 = 60;

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|name| name.to_str()).unwrap_or_default()
}

fn parent_name(path: &Path) -> &str {
    path.parent().map_or_default(file_name)
}

fn is_zone(path: &Path) -> bool {
    path.parent() == Some(Path::new("/data"))
}

/// Describes the first seed that fails without these syncs.
fn first_failing_seed(ignored: &IsIgnored, seeds: u64) -> Option<String> {
    (0..seeds).find_map(|seed| {
        let outcome = std::panic::catch_unwind(AssertUnwindSafe(|| world::run(seed, Some(ignored.clone()))));
        let message = match outcome.map(|outcome| outcome.result) {
            Ok(Ok(())) => return None,
            Ok(Err(reason)) => reason,
            Err(_) => "a panic".to_owned(),
        };
        let message: String = message.lines().next().unwrap_or_default().chars().take(160).collect();
        Some(format!("seed {seed}: {message}"))
    })
}

fn assert_detected(what: &str, ignored: impl Fn(&Path, &[&str]) -> bool + Send + Sync + 'static) {
    let detected = first_failing_seed(&(Arc::new(ignored) as IsIgnored), SEEDS);
    println!("without {what}: {}", detected.unwrap_or_else(|| panic!("no seed of {SEEDS} notices that {what} is left out")));
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_the_log_a_seed_fails() {
    assert_detected("the sync of the log's files", |path, _| parent_name(path).starts_with("log-"));
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_the_logs_names_a_seed_fails() {
    assert_detected("the sync of the log's directory", |path, _| file_name(path).starts_with("log-"));
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_segments_a_seed_fails() {
    assert_detected("the sync of segments", |path, _| file_name(path).starts_with("segment-"));
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_the_segments_names_a_seed_fails() {
    assert_detected("the sync of the segments' directory", |path, _| file_name(path) == "segments");
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_the_identity_a_seed_fails() {
    assert_detected("the sync of the identity", |path, _| file_name(path) == "identity.new");
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_the_identitys_name_a_seed_fails() {
    assert_detected("the sync of the identity's name", |path, names| is_zone(path) && names.contains(&"identity"));
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_key_shares_a_seed_fails() {
    assert_detected("the sync of key shares", |path, _| file_name(path).starts_with("key-share-"));
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_the_key_shares_names_a_seed_fails() {
    let is_share = |name: &&str| name.starts_with("key-share-");
    assert_detected("the sync of key shares' names", move |path, names| is_zone(path) && names.iter().any(is_share));
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_the_name_of_a_log_a_seed_fails() {
    let is_log = |name: &&str| name.starts_with("log-");
    assert_detected("the sync of a log's own name", move |path, names| is_zone(path) && names.iter().any(is_log));
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_the_name_of_a_checkpoint_a_seed_fails() {
    let is_checkpoint = |name: &&str| name.starts_with("checkpoint-");
    assert_detected("the sync of a checkpoint's own name", move |path, names| is_zone(path) && names.iter().any(is_checkpoint));
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_the_name_of_the_segments_a_seed_fails() {
    assert_detected("the sync of the segments' own name", |path, names| is_zone(path) && names.contains(&"segments"));
}

#[test]
#[ignore = "suite: mutations"]
fn without_the_sync_of_a_zones_own_name_a_seed_fails() {
    assert_detected("the sync of a zone's own name", |path, _| path == Path::new("/data") || path == Path::new("/"));
}

/// Classifies a sync by its file, or by its directory and new entries, with numbers removed from the names. One class corresponds
/// to roughly one call site.
fn classify_sync(path: &Path, names: &[&str]) -> String {
    let plain = |name: &str| -> String {
        let name = if ZONES.contains(&name) { "ZONE" } else { name };
        // Generations and slots are hexadecimal, either after a dash or as the whole name.
        let stem = name.strip_suffix(".log.new").or_else(|| name.strip_suffix(".log")).filter(|stem| stem.len() == 16);
        if let Some(stem) = stem {
            return format!("N{}", &name[stem.len()..]);
        }
        match name.rsplit_once('-') {
            Some((front, back)) if back.starts_with(|first: char| first.is_ascii_hexdigit()) => {
                let rest = back.trim_start_matches(|digit: char| digit.is_ascii_hexdigit());
                format!("{front}-N{rest}")
            }
            _ => name.to_owned(),
        }
    };
    let path: Vec<String> = path.components().map(|part| plain(&part.as_os_str().to_string_lossy())).collect();
    let names: BTreeSet<String> = names.iter().map(|name| plain(name)).collect();
    format!("{} {names:?}", path.join("/"))
}

/// Disables each class of sync that a few seeds encounter. Undetected classes are printed for review.
#[test]
#[ignore = "suite: mutations"]
fn each_class_of_sync_is_disabled_in_turn() {
    let met: Arc<Mutex<BTreeMap<String, u64>>> = Arc::default();
    for seed in 0..12 {
        let met = met.clone();
        let note: IsIgnored = Arc::new(move |path, names| {
            *met.lock().entry(classify_sync(path, names)).or_default() += 1;
            false
        });
        assert_eq!(world::run(seed, Some(note)).result, Ok(()), "seed {seed}");
    }
    let mut detected_count = 0;
    for (what, count) in met.lock().iter() {
        let left_out = what.clone();
        let ignored: IsIgnored = Arc::new(move |path, names| classify_sync(path, names) == left_out);
        let detected = first_failing_seed(&ignored, cairn_testkit::seeds::size(SEEDS_PER_CLASS, LONG_SEEDS_PER_CLASS));
        println!("{count:6} times in 12 seeds: {what}: {}", detected.as_deref().unwrap_or("NOT NOTICED"));
        detected_count += u64::from(detected.is_some());
    }
    assert!(detected_count >= 8, "only {detected_count} classes of syncs are detected when they are disabled");
}

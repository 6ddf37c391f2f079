use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use cairn_disk::Disk;
use cairn_disk::zone_directory::ZoneDirectory;
use cairn_testkit::sim_disk::SimDisk;
use cairn_testkit::sim_environment::simulate;
use cairn_testkit::zone_identity::identity;
use cairn_types::StoreId;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::super::batch::{Batch, Marks, Position};
use super::{Base, LogSettings, OpenError, ZoneLog};

const STORE: StoreId = StoreId(77);
const ZONE: &str = "/data/geneva";
const SETTINGS: LogSettings = LogSettings { file_bytes: 16 << 10, spare_files: 1, nonce_seed: 5 };

async fn create(disk: &SimDisk) -> ZoneLog {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    disk.create_directory(Path::new("/data")).await.unwrap();
    disk.sync_directory(Path::new("/")).await.unwrap();
    let directory = ZoneDirectory::create(disk, Path::new(ZONE), identity(STORE, 0)).await.unwrap();
    let path = directory.log_path();
    ZoneLog::create(Arc::new(directory), path, SETTINGS, Base::default(), 0).await.unwrap()
}

async fn open(disk: &SimDisk) -> Result<ZoneLog, OpenError> {
    let directory = ZoneDirectory::open(Arc::new(disk.clone()), Path::new(ZONE), &identity(STORE, 0)).await?;
    ZoneLog::open(Arc::new(directory), SETTINGS, None).await
}

fn batch(random: &mut ChaCha8Rng, previous: Position, epoch: u64) -> Arc<Batch> {
    let mut payload = vec![0; random.random_range(0..3000)];
    random.fill(payload.as_mut_slice());
    Arc::new(Batch::new(STORE, previous, epoch, previous.index * 10, Marks::default(), &payload))
}

/// Checks that the log holds exactly what was appended, in order and without gaps.
async fn check(log: &ZoneLog, model: &BTreeMap<u64, Arc<Batch>>, context: &str) {
    let read = log.read(log.base_index() + 1, u64::MAX).await.unwrap();
    assert_eq!(read.len() as u64, log.last().index - log.base_index(), "{context}");
    for (expected, found) in (log.base_index() + 1..).zip(&read) {
        assert_eq!(model.get(&expected), Some(found), "{context}");
        assert_eq!(log.position_at(expected).await.unwrap(), Some(found.position));
    }
}

/// A recycled file holds old bytes. An append must write whole blocks, so that none has to be read from the disk first.
#[test]
fn an_append_pads_its_last_block_with_zeros() {
    simulate(async {
        let disk = SimDisk::new(3);
        let mut log = create(&disk).await;
        let mut random = ChaCha8Rng::seed_from_u64(3);
        let file = log.active().file.clone();
        let length = SETTINGS.file_bytes;
        log.active_mut().length = length;
        file.write_at(log.active().end, &[Bytes::from(vec![0xFF; (length - log.active().end) as usize])]).await.unwrap();
        for _ in 0..3 {
            let next = batch(&mut random, log.last(), 1);
            log.append(&[next]).await.unwrap();
            let end = log.active().end;
            let block_end = log.active().end.next_multiple_of(super::BLOCK_BYTES);
            let rest = file.read_at(end, (length - end) as usize).await.unwrap();
            let (block, beyond) = rest.split_at((block_end - end) as usize);
            assert!(block.iter().all(|byte| *byte == 0), "the block that ends at {block_end}");
            assert!(beyond.iter().all(|byte| *byte == 0xFF), "nothing beyond {block_end} is touched");
        }
    });
}

#[test]
fn a_log_takes_space_as_it_grows_and_its_files_stay_small_on_a_small_disk() {
    const FILE_BYTES: u64 = 1 << 20;
    for (capacity, is_small) in [(100 * FILE_BYTES, false), (10 * FILE_BYTES, true)] {
        simulate(async {
            let disk = SimDisk::new(3);
            let mut random = ChaCha8Rng::seed_from_u64(3);
            let created = create(&disk).await;
            disk.set_capacity(Path::new("/"), Some(capacity));
            let settings = LogSettings { file_bytes: FILE_BYTES, ..SETTINGS };
            let mut log = ZoneLog::open(created.directory.clone(), settings, None).await.unwrap();
            let spares = log.spares();
            let mut written = 0;
            for goal in [FILE_BYTES / 8, FILE_BYTES * 3 / 4] {
                while written < goal {
                    let next = batch(&mut random, log.last(), 1);
                    written += next.frame_length();
                    log.append(&[next]).await.unwrap();
                }
                tokio::time::timeout(std::time::Duration::from_secs(60), log.spares().run()).await.unwrap_err();
                let lengths: Vec<u64> = disk.files(&log.path).into_iter().map(|(_, length)| length).collect();
                if is_small {
                    assert!(spares.is_short() && lengths.iter().all(|length| *length <= FILE_BYTES / 8), "{lengths:?}");
                } else if goal < FILE_BYTES / 4 {
                    assert!(matches!(lengths[..], [length] if length < 3 * written), "{lengths:?}");
                } else {
                    assert_eq!(lengths, [FILE_BYTES; 2], "the log's file and a spare");
                }
            }
        });
    }
}

/// Appends, syncs, truncates and trims at random, with power losses and kills during and between the operations.
async fn run(seed: u64, rounds: usize) -> Result<(), String> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut disk = SimDisk::new(seed);
    let mut log = create(&disk).await;
    let mut model: BTreeMap<u64, Arc<Batch>> = BTreeMap::new();
    let mut durable = 0;
    let mut trimmed = 0;
    let mut epoch = 1;
    for round in 0..rounds {
        let context = format!("seed {seed} round {round}");
        disk.crash_after(random.random_range(1..120));
        // The lowest index at which an interrupted truncation may have left the log.
        let mut durable_floor = durable;
        loop {
            let result = match random.random_range(0..12) {
                0..8 => {
                    let mut batches = Vec::new();
                    let mut previous = log.last();
                    for _ in 0..random.random_range(1..4) {
                        let next = batch(&mut random, previous, epoch);
                        previous = next.position;
                        model.insert(previous.index, next.clone());
                        batches.push(next);
                    }
                    model.retain(|index, _| *index <= previous.index);
                    match log.append(&batches).await {
                        Ok(()) if random.random_bool(0.7) => {
                            log.sync().await.map(|index| (durable, durable_floor) = (index, index))
                        }
                        other => other,
                    }
                }
                8 => {
                    let to = random.random_range(log.base_index()..=log.last().index).max(trimmed);
                    epoch += 1;
                    durable_floor = durable_floor.min(to);
                    match log.cut_after(to, epoch).await {
                        Ok(()) => {
                            durable = durable.min(to);
                            if to < log.last().index {
                                return Err(format!("{context}: the cut left a tail"));
                            }
                            model.retain(|index, _| *index <= to.max(log.last().index));
                            Ok(())
                        }
                        Err(OpenError::Io(error)) => Err(error),
                        Err(error) => return Err(format!("{context}: {error}")),
                    }
                }
                9 => {
                    let to = random.random_range(0..=durable);
                    let result = log.trim(to).await;
                    trimmed = trimmed.max(log.base_index());
                    result
                }
                10 => {
                    let spares = log.spares();
                    tokio::select! {
                        result = spares.run() => result,
                        () = tokio::task::yield_now() => Ok(()),
                    }
                }
                _ => {
                    check(&log, &model, &context).await;
                    Ok(())
                }
            };
            if result.is_err() || !disk.is_alive() {
                break;
            }
            if random.random_ratio(1, 60) {
                disk.kill();
                break;
            }
        }
        if disk.is_alive() {
            return Err(format!("{context}: an error without a crash"));
        }
        drop(log);
        disk = disk.boot();
        log = open(&disk).await.map_err(|error| format!("{context}: {error}"))?;
        if log.last().index < durable_floor {
            return Err(format!("{context}: batch {durable_floor} was durable, the log ends with {}", log.last().index));
        }
        check(&log, &model, &context).await;
        model.retain(|index, _| *index <= log.last().index);
        durable = log.synced_index();
    }
    Ok(())
}

#[test]
fn synced_batches_survive_crashes_and_stale_frames_never_return() {
    for seed in cairn_testkit::seeds::range(150, 2000) {
        println!("CAIRN_SEED={seed}");
        simulate(run(seed, 12)).unwrap();
    }
}

#[test]
fn a_missing_sync_is_noticed() {
    use cairn_mutation::{Rule, disable_rule};
    disable_rule(Some(Rule::Sync));
    let failed = (0..40).filter(|seed| simulate(run(*seed, 12)).is_err()).count();
    disable_rule(None);
    assert!(failed > 10, "only {failed} of 40 seeds noticed");
}

/// L5: a flipped bit in synced data is reported as corruption, and is never truncated as a torn tail.
#[test]
fn corruption_of_synced_data_is_not_a_torn_tail() {
    let mut corrupt = 0;
    for seed in 0..300 {
        simulate(async {
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let disk = SimDisk::new(seed);
            let mut log = create(&disk).await;
            let mut model = BTreeMap::new();
            for _ in 0..random.random_range(3..20) {
                let next = batch(&mut random, log.last(), 1);
                model.insert(next.position.index, next.clone());
                log.append(&[next]).await.unwrap();
                log.sync().await.unwrap();
            }
            let recorded = log.last().index - 1;
            drop(log);
            let disk = disk.kill();
            let files = disk.files(Path::new("/data/geneva/log-0"));
            let (name, length) = &files[random.random_range(0..files.len())];
            disk.flip_bit(name, random.random_range(0..length * 8));
            match open(&disk).await {
                Err(OpenError::Corruption(_)) => corrupt += 1,
                Err(error) => panic!("seed {seed}: {error}"),
                Ok(log) => {
                    assert!(log.last().index >= recorded, "seed {seed}: {} of {recorded}", log.last().index);
                    check(&log, &model, &format!("seed {seed}")).await;
                }
            }
        });
    }
    assert!(corrupt > 30, "{corrupt}");
}

/// L6: the sync of a file in a removed or replaced directory does not count.
#[test]
fn a_sync_in_a_removed_directory_does_not_count() {
    simulate(async {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let disk = SimDisk::new(1);
        let mut log = create(&disk).await;
        let backup = disk.backup(Path::new(ZONE));
        let first = batch(&mut random, log.last(), 1);
        log.append(&[first]).await.unwrap();
        log.sync().await.unwrap();
        disk.remove_tree(Path::new("/data/geneva/log-0"));
        let second = batch(&mut random, log.last(), 1);
        log.append(&[second]).await.unwrap();
        assert!(log.sync().await.unwrap_err().to_string().contains("removed while in use"));
        disk.remove_tree(Path::new(ZONE));
        assert!(log.sync().await.unwrap_err().to_string().contains("is gone"));
        disk.restore(Path::new(ZONE), &backup);
        assert!(log.sync().await.unwrap_err().to_string().contains("replaced"));
    });
}

/// L1: a batch that follows a gap or belongs to a divergent log is rejected.
#[test]
fn batches_are_accepted_in_order_only() {
    simulate(async {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let disk = SimDisk::new(1);
        let mut log = create(&disk).await;
        let first = batch(&mut random, log.last(), 1);
        let second = batch(&mut random, first.position, 1);
        assert!(log.append(std::slice::from_ref(&second)).await.is_err());
        log.append(&[first]).await.unwrap();
        let foreign = batch(&mut random, Position { checksum: 5, ..log.last() }, 1);
        assert!(log.append(&[foreign]).await.is_err());
        log.append(&[second]).await.unwrap();
    });
}

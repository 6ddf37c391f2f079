//! Scenarios that random schedules rarely reach. Each one motivates a rule, and most also run without the rule to show the loss
//! that it prevents.

use std::time::Duration;

use cairn_catalog::embedded::log::replicated::StartError;
use cairn_catalog::embedded::log::supervisor::ZonePhase;
use cairn_mutation::{Rule, disable_rule};
use cairn_testkit::sim_environment::simulate;

use crate::faults::{all_vote, crash_with_geneva_ahead, new_store, recovers, some_appends, start, start_voting};
use crate::world::{ALL, World, append, path};

/// Runs the scenario with the rule and expects success, then without it and expects a loss.
pub fn with_and_without<F: Future<Output = Result<(), String>>>(rule: Rule, schedule: impl Fn() -> F) {
    assert_eq!(simulate(schedule()), Ok(()));
    disable_rule(Some(rule));
    let without = simulate(schedule());
    disable_rule(None);
    assert!(without.is_err(), "nothing was lost without {rule:?}");
}

/// With Gland offline, the startup is refused for this reason or loses nothing. With Gland back, the store recovers.
async fn needs_gland(world: &mut World, reason: &str) -> Result<(), String> {
    let gland = world.take_offline(1);
    match world.start().await {
        Ok(process) => {
            world.check(&process).await?;
            world.end(process, false).await;
        }
        Err(StartError::Refused(refusal)) => assert!(refusal.to_string().contains(reason), "{refusal}"),
        Err(error) => return Err(error.to_string()),
    }
    world.disk = world.disk.kill();
    world.disk.lift(gland);
    recovers(world).await
}

/// L7: a zone restored to an older state must not vote while the most up-to-date zone is offline.
#[test]
fn a_zone_restored_from_an_old_backup_does_not_vote() {
    with_and_without(Rule::L7, || async {
        let (mut world, process) = new_store(1, 10).await;
        process.store.stop().await;
        world.end(process, true).await;
        let backup = world.disk.backup(&path(2));

        // Lucerne acknowledges more batches. Geneva records that, and goes offline before the last ones.
        let process = start_voting(&mut world).await;
        some_appends(&world, &process, 10).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let geneva = world.take_offline(0);
        some_appends(&world, &process, 10).await;
        world.end(process, true).await;
        world.disk.restore(&path(2), &backup);

        // Now Gland, which has every batch, is offline.
        world.disk.lift(geneva);
        needs_gland(&mut world, "lucerne: has lost its data: its log ends with batch").await
    });
}

/// L5: corruption in an acknowledged batch costs the zone its vote. Treating it as a torn tail would lose the batch.
#[test]
fn corruption_near_the_end_of_a_log_is_not_a_torn_tail() {
    with_and_without(Rule::L5, || async {
        let (mut world, process) = new_store(10, 5).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        // Geneva and Gland acknowledge a batch without Lucerne, and an empty batch records that it is durable.
        let lucerne = world.take_offline(2);
        append(&process.store, &world.responses, 0).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        world.end(process, false).await;
        let (file, offset, _) = world.frames(0).into_iter().nth_back(1).unwrap();
        world.disk.flip_bit(&file, (offset + 100) * 8);
        world.disk.lift(lucerne);
        needs_gland(&mut world, "geneva: cannot vote: the log file").await
    });
}

/// L6: a zone whose directory is gone does not count, although its open files still take writes and syncs.
#[test]
fn a_removed_zone_does_not_count_for_the_quorum() {
    with_and_without(Rule::L6, || async {
        let (mut world, process) = new_store(9, 1).await;
        let before = world.acknowledged();
        let gland = world.disk.hang(&path(1), &ALL);
        world.wipe(0);
        append(&process.store, &world.responses, 0).await;
        if world.acknowledged() != before {
            return Err("acknowledged with one zone only".to_owned());
        }
        world.disk.lift(gland);
        world.converge(&process).await
    });
}

/// L2: two startups must not use the same epoch. The first writes its epoch's batch to one zone only, and the second does not see
/// that zone.
#[test]
fn an_epoch_is_never_used_twice() {
    with_and_without(Rule::L2, || async {
        let mut failed = Ok(());
        for operations in 1..400 {
            let (mut world, process) = new_store(2, 5).await;
            world.end(process, true).await;

            // A startup without Lucerne crashes at some point, which may leave Geneva ahead of Gland.
            let lucerne = world.take_offline(2);
            world.disk.crash_after(operations);
            let started = tokio::time::timeout(Duration::from_secs(2), world.start()).await;
            let was_alive = world.disk.is_alive();
            if let Ok(Ok(process)) = started {
                world.end(process, true).await;
            }
            world.disk.cancel_crash();
            world.disk = if was_alive { world.disk.kill() } else { world.disk.boot() };
            world.disk.lift(lucerne);

            // A startup without Geneva must acknowledge under an epoch that Geneva has not seen.
            let used = world.batches(0).iter().map(|position| position.epoch).max();
            let geneva = world.take_offline(0);
            let process = start(&mut world).await;
            if Some(process.store.epoch()) <= used {
                failed = Err(format!("after {operations} operations: epoch {} is used twice", process.store.epoch()));
            }
            append(&process.store, &world.responses, 0).await;
            world.end(process, true).await;
            world.disk.lift(geneva);
            let process = start(&mut world).await;
            world.check(&process).await?;
            world.end(process, true).await;
            if failed.is_err() {
                break;
            }
        }
        failed
    });
}

/// A batch is durable in only one zone at a crash. That zone stays offline during new writes, which win when it returns.
#[test]
fn acknowledged_batches_win_over_a_batch_in_one_zone() {
    simulate(async {
        let (mut world, process) = new_store(3, 5).await;
        crash_with_geneva_ahead(&mut world, process).await;
        let geneva = world.take_offline(0);
        let process = start(&mut world).await;
        some_appends(&world, &process, 20).await;
        world.disk.lift(geneva);
        all_vote(&process.store).await;
        world.check(&process).await.unwrap();
        world.converge(&process).await.unwrap();
    });
}

/// L8: if two initialized zones are lost, the third must not initialize a new store.
#[test]
fn a_store_that_lost_two_zones_is_not_reinitialized() {
    simulate(async {
        let mut world = World::new(4);
        let process = start(&mut world).await;
        append(&process.store, &world.responses, 0).await;
        world.end(process, true).await;
        world.wipe(0);
        world.wipe(1);
        let before = world.disk.backup(&path(2));
        let message = world.start().await.err().unwrap().to_string();
        assert!(message.contains("needs two zones that can vote, and 1 can. Nothing was changed."), "{message}");
        assert!(message.contains("geneva: empty"), "{message}");
        assert!(world.disk.backup(&path(2)) == before, "a refused start changed something");
        assert!(world.disk.files(&path(0)).is_empty());
    });
}

/// L8: the next startup finishes an interrupted initialization, and acknowledged writes then survive the loss of any one zone.
#[test]
fn interrupted_initialization_is_finished() {
    simulate(async {
        for operations in 1..150 {
            let mut world = World::new(operations);
            world.disk.crash_after(operations);
            if let Ok(process) = world.start().await {
                world.end(process, true).await;
            } else {
                world.disk = world.disk.boot();
            }
            world.disk.cancel_crash();
            let process = start(&mut world).await;
            append(&process.store, &world.responses, 0).await;
            world.end(process, true).await;
            world.wipe((operations % 3) as usize);
            recovers(&mut world).await.unwrap();
        }
    });
}

/// L9: an unmounted zone is refused, not rebuilt on its parent's file system, and joins again once it is mounted.
#[test]
fn a_zone_off_its_mount_is_refused() {
    with_and_without(Rule::L9, || async {
        let mut world = World::new(5);
        world.disk.mount(&path(2));
        let process = start_voting(&mut world).await;
        append(&process.store, &world.responses, 0).await;
        process.store.stop().await;
        world.end(process, true).await;
        let mounted = world.disk.backup(&path(2));
        world.disk.unmount(&path(2));
        let process = start(&mut world).await;
        append(&process.store, &world.responses, 0).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        let phase = process.phases()[2].clone();
        if !matches!(&phase, ZonePhase::Refused(reason) if reason.contains("is not mounted")) {
            return Err(format!("{phase:?}"));
        }
        assert!(world.disk.files(&path(2)).is_empty(), "nothing was written on the parent's file system");
        world.disk.mount(&path(2));
        world.disk.restore(&path(2), &mounted);
        world.converge(&process).await
    });
}

/// L9: foreign and swapped zones are never modified. The store serves from the other two zones or refuses to start.
#[test]
fn foreign_and_swapped_zones_are_not_modified() {
    simulate(async {
        let mut other = World::new(6);
        let process = start(&mut other).await;
        append(&process.store, &other.responses, 0).await;
        other.end(process, true).await;
        let foreign = other.disk.backup(&path(1));

        let (mut world, process) = new_store(7, 1).await;
        world.end(process, true).await;
        let own: Vec<_> = (0..3).map(|zone| world.disk.backup(&path(zone))).collect();

        world.disk.restore(&path(1), &foreign);
        let process = start(&mut world).await;
        append(&process.store, &world.responses, 0).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let phase = process.phases()[1].clone();
        assert!(matches!(&phase, ZonePhase::Refused(reason) if reason.contains("another store")), "{phase:?}");
        assert!(world.disk.backup(&path(1)) == foreign, "a zone of another store was touched");
        world.end(process, true).await;

        let newer = world.disk.backup(&path(0));
        world.disk.restore(&path(0), &own[1]);
        world.disk.restore(&path(1), &newer);
        let message = world.start().await.err().unwrap().to_string();
        assert!(message.contains("geneva: refused: it holds the zone gland, not geneva: were directories swapped?"), "{message}");
        assert!(message.contains("Nothing was changed."), "{message}");
        world.disk = world.disk.kill();
        world.disk.restore(&path(0), &newer);
        world.disk.restore(&path(1), &own[1]);
        recovers(&mut world).await.unwrap();
    });
}

/// L10: a second process on the same directories is kept out.
#[test]
fn a_second_process_is_kept_out() {
    simulate(async {
        let (mut world, process) = new_store(8, 0).await;
        let second = world.start().await.err().unwrap().to_string();
        assert!(second.contains("Nothing was changed."), "{second}");
        append(&process.store, &world.responses, 0).await;
        world.check(&process).await.unwrap();
    });
}

//! U2 for the embedded catalog: once the fence is raised, an older binary never finds two zones that it may open.

use std::time::Duration;

use cairn_disk::zone_directory::{Inspection, inspect};
use cairn_testkit::sim_environment::simulate;
use cairn_types::StoreFormat;

use crate::faults::{all_vote, new_store, some_appends, start, start_voting};
use crate::world::{World, path};

/// The format in each zone's identity file.
async fn formats(world: &World) -> Vec<u32> {
    let mut formats = Vec::new();
    for zone in 0..3 {
        let Inspection::Identity(identity) = inspect(&world.disk, &path(zone)).await.unwrap() else {
            panic!("zone {zone} is empty")
        };
        formats.push(identity.format);
    }
    formats
}

/// U1, U2: restarts leave the format alone. The fence survives a power loss, and a zone that missed it gets it when it returns.
#[test]
fn the_fence_is_durable_in_two_zones_and_reaches_the_third() {
    for seed in 0..8 {
        simulate(async move {
            let (mut world, process) = new_store(seed, 0).await;
            world.end(process, true).await;
            let process = start_voting(&mut world).await;
            assert_eq!(formats(&world).await, [1, 1, 1]);

            world.take_offline(0);
            some_appends(&world, &process, 3).await;
            process.store.raise_fence(StoreFormat::OLDEST).await;
            world.end(process, true).await;
            assert_eq!(formats(&world).await, [1, 5, 5]);

            // Only one of the two voters has the fence.
            let offline = world.take_offline(1);
            let process = start(&mut world).await;
            assert_eq!(process.store.fence(), StoreFormat::OLDEST);
            world.disk.lift(offline);
            all_vote(&process.store).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(formats(&world).await, [5, 5, 5]);
        });
    }
}

/// U2: with format 1, a rebuilt zone and a zone that missed the fence would let an older binary start.
#[test]
fn a_rebuilt_zone_gets_the_fence() {
    simulate(async {
        let (mut world, process) = new_store(1, 0).await;
        process.store.raise_fence(StoreFormat::OLDEST).await;
        world.end(process, true).await;
        world.wipe(2);
        let process = start(&mut world).await;
        while !matches!(inspect(&world.disk, &path(2)).await, Ok(Inspection::Identity(_))) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(formats(&world).await[2], 5);
        all_vote(&process.store).await;
    });
}

/// U2: one zone is not enough to keep an older binary out, so the caller waits.
#[test]
fn the_fence_needs_two_zones() {
    simulate(async {
        let (world, process) = new_store(1, 0).await;
        world.take_offline(0);
        world.take_offline(1);
        assert!(tokio::time::timeout(Duration::from_secs(30), process.store.raise_fence(StoreFormat::OLDEST)).await.is_err());
    });
}

//! Applications that keep writing while an administrator waits: to the source before the switch, and to the copy after it. The
//! oracle reads the stores directly. Each wait must end, and its counts must be exact.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use cairn_s3_wire::client::Request;
use cairn_s3_wire::text::date;
use cairn_store::api::Author;
use cairn_testkit::sim_environment::simulate;
use cairn_types::BucketId;
use http::Method;

use super::{BUCKET, Faults, World, versions, wait, write};
use crate::remotes::{Endpoint, until_ok};

/// An application overwrites this key with data of varying length.
const STATE: &str = "state";
/// An application creates and deletes this key, always with the same data.
const LOCK: &str = "lock";
/// How many keys no application changes before the switch.
const QUIET_KEYS: u64 = 12;

type History = BTreeMap<String, Vec<Option<Bytes>>>;

fn quiet_key(number: u64) -> String {
    format!("quiet{number:02}")
}

fn put(key: &str, body: String) -> Request {
    Request::object(Method::PUT, BUCKET, key).body(body.into())
}

/// Permanently deletes a key's versions, except the newest few.
async fn prune(store: &Endpoint, key: &str, spared: usize) {
    for (_, id, _) in versions(store).await.into_iter().filter(|version| version.0 == key).skip(spared) {
        store.call(Request::object(Method::DELETE, BUCKET, key).query("versionId", id.as_deref())).await.unwrap();
    }
}

/// Runs `work` while a client makes one write after another.
async fn during<T>(writes: impl AsyncFn(u64), work: impl Future<Output = T>) -> T {
    let is_done = Cell::new(false);
    let client = async {
        let mut number = 0;
        while !is_done.get() {
            writes(number).await;
            number += 1;
        }
    };
    let work = async {
        let result = Box::pin(work).await;
        is_done.set(true);
        result
    };
    tokio::join!(biased; Box::pin(client), work).1
}

/// I10: no pass fails, and each has everything that was not being changed. Returns how many changing keys were named.
async fn wait_before_the_switch(seed: u64, world: &World, id: BucketId) -> usize {
    let real = &world.source.real;
    let application = async |number: u64| {
        tokio::time::sleep(Duration::from_millis(5 + real.random_below(40))).await;
        real.call(put(STATE, number.to_string().repeat(1 + number as usize % 7))).await.unwrap();
        prune(real, STATE, 1).await;
        if number.is_multiple_of(2) {
            real.call(put(LOCK, "held".to_owned())).await.map(drop).unwrap();
        } else {
            prune(real, LOCK, 0).await;
        }
    };
    let administrator = async {
        let mut named = 0;
        for _ in 0..2 {
            let began = date::iso8601_string(world.environment.clock.wall_time().0);
            let status = wait(seed, &world.imports, id).await;
            let reported = world.imports.reported_keys(id, None, 100).await.unwrap().items;
            assert!(status.last_pass.unwrap().failed_keys == 0 && reported.is_empty(), "seed {seed}: {reported:?}");
            assert!(status.changing_keys.iter().all(|key| key == STATE || key == LOCK), "seed {seed}: {status:?}");
            assert!(status.checked_at >= Some(began), "seed {seed}: {status:?}");
            let [mut copied, mut original] = [versions(&world.copy).await, versions(real).await];
            let has_state = copied.iter().any(|version| version.0 == STATE);
            assert!(has_state || status.changing_keys.iter().any(|key| key == STATE), "seed {seed}: a key is left out silently");
            for all in [&mut copied, &mut original] {
                all.retain(|version| version.0.starts_with("quiet"));
            }
            assert_eq!(copied, original, "seed {seed}");
            named += status.changing_keys.len();
        }
        named
    };
    during(application, administrator).await
}

/// Deletes some keys or their older versions on the source, as a cleanup does. Returns what the source has lost.
async fn clean_up(real: &Endpoint) -> History {
    let mut lost = real.history(BUCKET).await;
    for _ in 0..4 {
        prune(real, &quiet_key(real.random_below(QUIET_KEYS)), usize::from(real.random_below(3) == 0)).await;
    }
    let left = real.history(BUCKET).await;
    lost.retain(|key, rows| {
        rows.drain(..left.get(key).map_or(0, Vec::len));
        !rows.is_empty()
    });
    lost
}

/// Reads the second bucket, whose policy must deny that at first.
async fn read_kept(seed: u64, client: &Endpoint, kept: &str) -> History {
    assert_eq!(client.call(Request::bucket(Method::GET, kept)).await.unwrap_err().code, "AccessDenied", "seed {seed}");
    client.call(Request::bucket(Method::DELETE, kept).subresource("policy")).await.unwrap();
    client.history(kept).await
}

/// I9: the verdict counts exactly what the source has lost, and all of it can be read.
async fn wait_after_the_switch(seed: u64, world: &World, id: BucketId, is_versioned: bool) {
    let World { source, store, imports, client, .. } = world;
    let real = &source.real;
    assert_eq!(wait(seed, imports, id).await.changing_keys, [""; 0], "seed {seed}");
    store.jobs().set_paused(Author::TEST, "import", true).await.unwrap();
    // The application's keys have lost versions before the switch too.
    let kept = imports.status(id).await.unwrap().removed.and_then(|removed| removed.bucket);
    let mut earlier = History::new();
    if let Some(kept) = &kept {
        earlier = read_kept(seed, client, kept).await;
        assert!(earlier.keys().all(|key| key == STATE || key == LOCK), "seed {seed}: {earlier:?}");
    }
    if !is_versioned {
        earlier.entry(STATE.to_owned()).or_default().splice(..0, real.history(BUCKET).await.remove(STATE).unwrap());
    }
    write(real, STATE, false).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    imports.switch(Author::TEST, id).await.unwrap();
    let mut lost = clean_up(real).await;
    let late = quiet_key(QUIET_KEYS);
    let is_overwritten = !is_versioned && real.random_below(2) == 0;
    if is_overwritten {
        lost.insert(late.clone(), real.history(BUCKET).await.remove(&late).unwrap());
        tokio::time::sleep(Duration::from_secs(2)).await;
        write(real, &late, false).await;
    }
    *source.faults.lock() = Faults { is_lossy: true, ..Faults::default() };
    store.jobs().set_paused(Author::TEST, "import", false).await.unwrap();

    // The clients compete with the job and with each other for the keys that have lost versions.
    let contested: Vec<_> = lost.keys().filter(|key| **key != late).collect();
    let application = async |number: u64| {
        tokio::time::sleep(Duration::from_millis(real.random_below(200))).await;
        let key = contested.get(number as usize).map_or_else(|| format!("new{number}"), ToString::to_string);
        until_ok(seed, "a client's write", async || client.call(put(&key, "client".to_owned())).await).await;
    };
    let administrator = async {
        let is_complete = async || {
            let status = wait(seed, imports, id).await;
            if status.last_pass.unwrap().failed_keys == 0 { Ok(status) } else { Err(status) }
        };
        until_ok(seed, "the import", is_complete).await
    };
    let status = during(application, administrator).await;

    let pass = status.last_pass.unwrap();
    assert_eq!(pass.versions, versions(real).await.len() as u64, "seed {seed}");
    assert_eq!((pass.changed_keys, status.source_can_be_turned_off), (is_overwritten.into(), !is_overwritten), "seed {seed}");
    lost.extend(earlier);
    let removed = status.removed.unwrap_or_default();
    let count = |has_data| lost.values().flatten().filter(|row| row.is_some() == has_data).count() as u64;
    assert_eq!((removed.versions, removed.delete_markers), (count(true), count(false)), "seed {seed}");
    let found = match (&kept, &removed.bucket) {
        (Some(kept), _) => client.history(kept).await,
        (None, Some(kept)) => read_kept(seed, client, kept).await,
        (None, None) => History::new(),
    };
    assert_eq!(found, lost, "seed {seed}");
}

async fn run(seed: u64) -> usize {
    let is_versioned = seed.is_multiple_of(2);
    let world = World::new(seed, is_versioned).await;
    let real = &world.source.real;
    write(real, STATE, false).await;
    for number in 0..=QUIET_KEYS {
        for row in 0..=if is_versioned { real.random_below(3) } else { 0 } {
            write(real, &quiet_key(number), row == 1).await;
        }
    }
    let id = world.start_import(None).await;
    let named = Box::pin(wait_before_the_switch(seed, &world, id)).await;
    Box::pin(wait_after_the_switch(seed, &world, id, is_versioned)).await;
    named
}

#[test]
fn each_wait_ends_under_traffic_with_exact_counts() {
    let named: Vec<_> = cairn_testkit::seeds::range(4, 200).map(|seed| simulate(Box::pin(run(seed)))).collect();
    assert!(named.len() == 1 || named.iter().any(|keys| *keys > 0), "no key changed while it was copied");
}

/// I10: an application adds keys at the end of the listing twice as fast as the bandwidth limit lets the job copy them.
#[test]
fn a_wait_ends_although_an_application_outruns_the_copy() {
    simulate(Box::pin(async {
        let world = World::new(0, false).await;
        let real = &world.source.real;
        let append = async |number: u64| {
            tokio::time::sleep(Duration::from_millis(250)).await;
            real.call(put(&format!("log{number:05}"), "x".repeat(50))).await.unwrap();
        };
        for number in 0..20 {
            append(number).await;
        }
        world.source.faults.lock().page_size = Some(16);
        let before = versions(real).await;
        let id = world.start_import(Some(100)).await;
        let status = during(async |number| append(20 + number).await, wait(0, &world.imports, id)).await;
        assert_eq!(status.last_pass.unwrap().failed_keys, 0);
        let copied = versions(&world.copy).await;
        assert!(copied.starts_with(&before) && copied.len() < versions(real).await.len(), "{copied:?}");
    }));
}

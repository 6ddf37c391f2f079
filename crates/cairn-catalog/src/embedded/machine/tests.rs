use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cairn_disk::ThreadExecutor;

use super::permits::{PendingRead, ReadSettings};
use super::reads::ScanPool;
use crate::CatalogError;
use crate::embedded::keyvalue::model::ModelEngine;
use crate::embedded::keyvalue::{KeyValue, KeyValueEngine};

fn store(name: &str) -> Arc<dyn KeyValue> {
    ModelEngine::new().open(name.as_ref()).expect("a store")
}

fn pool() -> ScanPool {
    ScanPool::new(Arc::new(ThreadExecutor::default()), ReadSettings::default())
}

async fn scan<T: Send + 'static>(
    pool: &ScanPool,
    state: &Arc<dyn KeyValue>,
    scan: impl FnOnce() -> T + Send + 'static,
) -> PendingRead<T> {
    let permits = pool.permits(state);
    let permit = permits.free.clone().acquire_owned().await.expect("a permit");
    pool.start(permits, permit, Arc::default(), scan)
}

const LONG: Duration = Duration::from_secs(60);

/// Blocked scans do not starve the runtime, their number is limited for each store, and they do not delay scans of another store.
#[tokio::test(flavor = "current_thread")]
async fn blocked_scans_are_limited_and_do_not_delay_others() {
    let pool = Arc::new(pool());
    let stores = [store("one"), store("other")];
    let started = Arc::new(AtomicUsize::new(0));
    let (release, released) = std::sync::mpsc::channel::<()>();
    let released = Arc::new(parking_lot::Mutex::new(released));
    let mut scans = Vec::new();
    for number in 0..80 {
        let pool = pool.clone();
        let state = stores[number % 2].clone();
        let started = started.clone();
        let released = released.clone();
        scans.push(tokio::spawn(async move {
            let blocking = move || {
                started.fetch_add(1, Ordering::SeqCst);
                // Blocks its thread until the test releases it.
                let _ = released.lock().recv();
            };
            scan(&pool, &state, blocking).await.wait(LONG).await.expect("a scan")
        }));
    }
    while started.load(Ordering::SeqCst) < 32 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(started.load(Ordering::SeqCst), 32, "no more scans than permits");
    for state in &stores {
        assert!(pool.permits(state).free.try_acquire().is_err(), "a store keeps its permits across failovers");
    }
    let third = store("third");
    assert_eq!(scan(&pool, &third, || 3).await.wait(LONG).await.expect("a scan"), Ok(3));
    drop(release);
    for scan in scans {
        assert_eq!(scan.await.expect("a scan"), Ok(()));
    }
    assert_eq!(started.load(Ordering::SeqCst), 80);
}

#[tokio::test(flavor = "current_thread")]
async fn cancelled_and_panicked_scans_release_their_permits() {
    let pool = pool();
    let state = store("one");
    for _ in 0..20 {
        let mut broken = scan::<()>(&pool, &state, || panic!("on purpose")).await;
        assert!(matches!(broken.wait(LONG).await, Ok(Err(CatalogError::Unavailable(_)))));
        drop(scan(&pool, &state, || ()).await);
    }
}

/// A slow scan is not hung while it makes progress. Waiters count as hung if no permit is released.
#[tokio::test(flavor = "current_thread")]
async fn a_scan_without_progress_is_hung() {
    let settings = ReadSettings { hangs_after: Duration::from_millis(100), scans_max: 1, ..ReadSettings::default() };
    let pool = ScanPool::new(Arc::new(ThreadExecutor::default()), settings);
    let state = store("one");
    let progress = Arc::<super::permits::Progress>::default();
    let (release, released) = std::sync::mpsc::channel::<()>();
    let permits = pool.permits(&state);
    let permit = permits.free.clone().acquire_owned().await.expect("a permit");
    let mut reading = pool.start(permits.clone(), permit, progress.clone(), move || {
        let _ = released.recv();
    });
    let mut waiting = super::permits::HangDetector::new(None, permits, settings.hangs_after);
    assert!(!waiting.hangs(), "the wait has only just started");
    for _ in 0..10 {
        assert!(reading.wait(Duration::from_millis(40)).await.is_err());
        progress.step();
        assert!(!reading.hangs());
    }
    assert!(waiting.hangs(), "no permit was released");
    assert!(reading.wait(Duration::from_millis(150)).await.is_err());
    assert!(reading.hangs());
    drop(release);
    assert_eq!(reading.wait(LONG).await.expect("a scan"), Ok(()));
}

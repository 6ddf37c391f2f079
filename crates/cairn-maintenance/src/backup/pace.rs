//! Pauses a run for a part of the time, if that raises the rate of the gateway's clients (ADR 126).

use std::time::Duration;

use cairn_store::Store;
use tokio::time::{Instant, sleep, sleep_until};

use super::BackupResult;
use super::create::BackupRun;

/// One turn of work and the pause after it.
const PERIOD: Duration = Duration::from_secs(5);
/// The share of their rate that the clients should lose to a run. The copies that are in flight when a pause begins add to it.
const LOSS_MAX: f64 = 0.1;
/// The shares of a period in which the run works. The pause that remains must be long enough to measure a rate.
const SHARE_MIN: f64 = 0.1;
const SHARE_MAX: f64 = 0.8;
/// The clients count as idle once no operation has ended for this long.
const IDLE_AFTER: Duration = Duration::from_secs(20);

impl BackupRun {
    /// Waits for the end of a pause, and fails if the run is stopped.
    pub(super) async fn proceed(&self) -> BackupResult<()> {
        let paused_until = *self.paused_until.lock();
        if let Some(end) = paused_until.filter(|end| *end > Instant::now()) {
            sleep_until(end).await;
        }
        self.check_stop()
    }

    /// Sets the pauses for the clients of this gateway, and never returns. The pauses end once half of the hold has passed, so
    /// that the run still ends in time.
    pub async fn keep_pace(&self, store: &Store) {
        self.pace(|| store.storage().replicator().clients().operations()).await;
    }

    async fn pace(&self, operations: impl Fn() -> u64) {
        let rate = async |duration: Duration| {
            let (before, began) = (operations(), Instant::now());
            sleep(duration).await;
            f64::from((operations() - before) as u32) / began.elapsed().as_secs_f64()
        };
        // The run assumes the worst at first.
        let mut share = SHARE_MIN;
        let mut average_loss = 1.0;
        let mut last_active = None;
        while self.control.duration() < self.options.hold / 2 {
            let while_working = rate(PERIOD.mul_f64(share)).await;
            if while_working > 0.0 {
                last_active = Some(Instant::now());
            }
            if last_active.is_none_or(|time| time.elapsed() > IDLE_AFTER) {
                continue;
            }
            let pause = PERIOD.mul_f64(1.0 - share);
            *self.paused_until.lock() = Some(Instant::now() + pause);
            // The copies in flight end first.
            sleep(pause / 4).await;
            let while_pausing = rate(pause * 3 / 4).await;
            let loss = if while_pausing > while_working { 1.0 - while_working / while_pausing } else { 0.0 };
            average_loss = f64::midpoint(loss, average_loss);
            share = (LOSS_MAX / average_loss).clamp(SHARE_MIN, SHARE_MAX);
        }
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    use cairn_disk::Environment;
    use cairn_types::StoreId;

    use super::super::{Directory, RunOptions, Start};
    use super::*;

    /// The share of ten minutes in which a run works, and the operations that the clients complete in a tenth of a second.
    async fn outcome(alone: u64, beside_the_run: u64, hold: Duration) -> (f64, f64) {
        let environment = Environment::real();
        let medium = Directory::at(Arc::clone(&environment.disk), "unused");
        let run = BackupRun::new(environment, StoreId(1), medium, RunOptions { start: Start::Create, hold, keep: None });
        let operations = AtomicU64::new(0);
        let mut working = 0;
        let clients = async {
            for _ in 0..6000 {
                let is_paused = run.paused_until.lock().is_some_and(|end| end > Instant::now());
                working += u32::from(!is_paused);
                operations.fetch_add(if is_paused { alone } else { beside_the_run }, Ordering::Relaxed);
                sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            () = clients => {}
            () = run.pace(|| operations.load(Ordering::Relaxed)) => {}
        }
        (f64::from(working) / 6000.0, f64::from(operations.into_inner() as u32) / 6000.0)
    }

    #[tokio::test(start_paused = true)]
    async fn a_run_pauses_only_as_much_as_helps_its_clients() {
        let hold = Duration::from_hours(6);
        assert!(outcome(0, 0, hold).await.0 > 0.99);
        assert!(outcome(100, 100, hold).await.0 > 0.75);
        for beside_the_run in [70, 40, 5] {
            let (share, rate) = outcome(100, beside_the_run, hold).await;
            assert!(share > 0.09 && rate > 85.0, "{beside_the_run}: {share}, {rate}");
        }
        assert!(outcome(100, 5, Duration::from_mins(2)).await.0 > 0.89);
    }
}

//! Changes a part of a setting: reads it, sends a conditional change, and starts over if another change came first (R4).

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use cairn_admin_api::{Endpoint, Failure, FailureCode, Setting};

use crate::{Client, ClientResult};

/// An attempt is outdated only if another change has succeeded, so this many simultaneous commands all succeed.
const ATTEMPTS_MAX: u64 = 256;
const PAUSE_STEP_MS: u64 = 20;
const PAUSE_MAX_MS: u64 = 400;

/// Repeats a read and its conditional change while they fail because the read is outdated.
pub async fn repeat_while<T, E, Attempt>(is_outdated: fn(&E) -> bool, attempt: impl Fn() -> Attempt) -> Result<T, E>
where
    Attempt: Future<Output = Result<T, E>>,
{
    for number in 1..ATTEMPTS_MAX {
        match attempt().await {
            Err(error) if is_outdated(&error) => {}
            outcome => return outcome,
        }
        // Without jitter, the same clients would collide again.
        let pause = RandomState::new().hash_one(number) % (number * PAUSE_STEP_MS).min(PAUSE_MAX_MS);
        tokio::time::sleep(Duration::from_millis(pause)).await;
    }
    attempt().await
}

pub(crate) fn is_outdated(failure: &Failure) -> bool {
    failure.code == FailureCode::Outdated
}

impl Client {
    /// Reads a setting with `read`, builds a change from it with `derive`, and sends that change. Starts over if the setting has
    /// changed in between.
    pub(crate) async fn update<Read: Endpoint<Response: Setting>, Change: Endpoint>(
        &self,
        read: Read,
        derive: impl Fn(Read::Response) -> ClientResult<Change>,
    ) -> ClientResult<Change::Response> {
        repeat_while(is_outdated, || async {
            let current: Read::Response = self.send(&Read::OPERATION, &read.inputs(), None).await?;
            let revision = current.revision();
            self.call_if(Some(&revision), derive(current)?).await
        })
        .await
    }
}

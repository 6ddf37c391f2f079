//! Tells tenants and administrators that a bucket's logs have stopped or lack lines (H4).

use std::sync::Arc;
use std::time::Duration;

use cairn_store::api::{Bucket, StoreResult};
use cairn_store::log_gaps::{Cause, Gap};
use cairn_store::metering::Addition;

use super::{ServerLogs, logging_of};
use crate::text::date;

/// For how long a loss needs an administrator's attention after its cause has ended.
const RECENT: Duration = Duration::from_hours(1);

/// A sentence about the logs of one bucket.
pub struct Warning {
    /// The bucket whose requests are logged.
    pub bucket: Arc<Bucket>,
    /// What is missing, why, and the next step.
    pub text: String,
}

fn reason(cause: Cause) -> &'static str {
    match cause {
        Cause::QuotaExceeded => "a full quota of the target bucket or the tenant",
        Cause::NoSuchBucket => "a deleted target bucket",
        Cause::KeyUnusable => "an unusable encryption key of the target bucket",
        Cause::InvalidBucketState => "a setting of the target bucket",
        Cause::ServiceUnavailable => "a store that accepted no writes",
    }
}

fn stopped(cause: Cause) -> String {
    let step = match cause {
        Cause::QuotaExceeded => "Raise the quota, or delete objects.",
        Cause::NoSuchBucket => "Restore it, or set the logging configuration again, even if a new bucket has its name.",
        Cause::KeyUnusable => "Enable the key, or change the default encryption.",
        Cause::InvalidBucketState => "Check its default retention, and whether it is being imported.",
        Cause::ServiceUnavailable => "Check the zones and the catalog.",
    };
    format!("Server access logs cannot be written because of {}. {step}", reason(cause))
}

fn describe(gap: &Gap) -> String {
    if gap.lines == 0 {
        return stopped(gap.cause);
    }
    let [from, to] = [gap.from_ms, gap.to_ms].map(date::iso8601_string);
    let noun = if gap.lines == 1 { "line" } else { "lines" };
    format!("Server access logs lost {} {noun} between {from} and {to} because of {}.", gap.lines, reason(gap.cause))
}

impl ServerLogs {
    /// Returns why the target would refuse the bucket's next log object, if that is known without an attempt to write it.
    async fn obstacle(&self, bucket: &Bucket) -> StoreResult<Option<Cause>> {
        let Some(logging) = logging_of(bucket) else { return Ok(None) };
        let target = self.config.objects.bucket_by_id(logging.target_id).await?;
        let Some(target) = target.filter(|target| target.tenant == bucket.tenant) else { return Ok(Some(Cause::NoSuchBucket)) };
        let has_room = self.config.metering.has_room(&target, Addition { data: Some(1), metadata: 1 }).await?;
        Ok((!has_room).then_some(Cause::QuotaExceeded))
    }

    /// Why the bucket gets no logs now, and each of its recorded losses.
    pub async fn warnings_of(&self, bucket: &Bucket) -> Vec<String> {
        let found = async {
            let obstacle = self.obstacle(bucket).await?;
            let mut gaps = self.gaps().await?.0;
            // A gap without lines only reports a refusal. It is omitted if the obstacle reports the same cause.
            gaps.retain(|gap| gap.bucket == bucket.id && (gap.lines > 0 || Some(gap.cause) != obstacle));
            StoreResult::Ok(obstacle.map(stopped).into_iter().chain(gaps.iter().map(describe)).collect())
        };
        // The error can name a server, which a tenant must not see.
        match found.await {
            Ok(warnings) => warnings,
            Err(_) if logging_of(bucket).is_some() => {
                vec!["Whether the server access logs are complete is unknown. Try again.".to_owned()]
            }
            Err(_) => Vec::new(),
        }
    }

    /// One warning for each bucket whose logs are refused now, or have lost lines recently.
    pub async fn warnings(&self) -> StoreResult<Vec<Warning>> {
        const CHECKS_AT_ONCE: usize = 16;
        let mut gaps = self.gaps().await?.0;
        gaps.sort_by_key(|gap| (gap.bucket, gap.lines));
        let buckets: Vec<_> = gaps.chunk_by(|one, other| one.bucket == other.bucket).collect();
        let mut warnings = Vec::new();
        for some in buckets.chunks(CHECKS_AT_ONCE) {
            let checks = futures::future::try_join_all(some.iter().map(|gaps| self.warning(gaps)));
            warnings.extend(checks.await?.into_iter().flatten());
        }
        Ok(warnings)
    }

    /// The warning about the gaps of one bucket.
    async fn warning(&self, gaps: &[Gap]) -> StoreResult<Option<Warning>> {
        let Some(bucket) = self.config.objects.bucket_by_id(gaps[0].bucket).await? else { return Ok(None) };
        let obstacle = self.obstacle(&bucket).await?;
        let recent = gaps.iter().filter(|gap| gap.age(self.now()) < RECENT && (gap.lines > 0 || obstacle.is_none()));
        let text = obstacle.map(stopped).into_iter().chain(recent.map(describe)).collect::<Vec<_>>().join(" ");
        Ok((!text.is_empty()).then_some(Warning { bucket, text }))
    }
}

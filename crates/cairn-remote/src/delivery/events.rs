//! Turns changes into S3's event messages, and sends those of one key in order (N2).

use std::collections::BTreeMap;

use cairn_catalog::Change;
use cairn_s3_wire::text::{date, percent};
use cairn_types::records::{NotificationRule, QueueRecord};
use cairn_types::{VersionId, WallTime};
use futures::future::join_all;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::worker::{Delivered, Worker};
use crate::remotes::{Client, Remote};
use crate::{RemoteError, RemoteResult};

/// The number of requests that one queue sends to a webhook at once.
const WEBHOOK_LANES: usize = 32;
/// A hundred events with the longest keys fit Kafka's default limit for a batch.
const KAFKA_BATCH: usize = 100;

pub struct Notification {
    pub sequence: u64,
    /// `BUCKET/KEY`.
    pub subject: String,
    pub time: WallTime,
    /// One member of `Records`.
    pub record: String,
}

/// The message that holds these events.
pub fn message(events: &[Notification]) -> String {
    format!("{{\"Records\":[{}]}}", events.iter().map(|event| event.record.as_str()).collect::<Vec<_>>().join(","))
}

pub fn not_allowed(remote: &str) -> RemoteError {
    RemoteError::Invalid(format!("the remote {remote} no longer allows this bucket's tenant to use it"))
}

impl Worker {
    pub async fn notify(&self, queue: &QueueRecord, rules: &[NotificationRule], changes: &[Change]) -> RemoteResult<Delivered> {
        let remote = self.remotes.connected(&queue.remote).await?;
        if !remote.record.allows(queue.tenant, None) {
            return Err(not_allowed(&queue.remote));
        }
        let lane_count = match &remote.client {
            Client::Kafka(kafka) => kafka.partitions().await?.len(),
            _ => WEBHOOK_LANES,
        };
        // The bucket may have been restored from the trash under another name.
        let bucket = self.remotes.objects.bucket_by_id(queue.bucket).await?;
        let name = bucket.as_ref().map_or(&queue.bucket_name, |bucket| &bucket.name);
        let tenant =
            self.remotes.store(0)?.tenant(queue.tenant).await.map_err(|error| RemoteError::Unavailable(error.to_string()))?;
        let mut record = json!({
            "eventVersion": "2.1",
            "eventSource": "aws:s3",
            "awsRegion": &*self.region,
            "userIdentity": { "principalId": "" },
            "requestParameters": { "sourceIPAddress": "" },
            "responseElements": {},
            "s3": {
                "s3SchemaVersion": "1.0",
                "bucket": {
                    "name": name.as_str(),
                    "ownerIdentity": { "principalId": queue.owner.to_string() },
                    "arn": format!("arn:aws:s3:::{name}"),
                },
            },
            "cairn": { "tenant": tenant.map(|tenant| tenant.name.to_string()) },
        });
        let subscriptions: Vec<_> = rules.iter().map(|rule| (rule.subscription(self.queue), rule.id.as_str())).collect();
        let mut lanes: BTreeMap<usize, Vec<Notification>> = BTreeMap::new();
        for change in changes {
            let (event, key, time) = (change.record.event, &change.record.key, change.record.time);
            let rule = subscriptions.iter().find(|(subscription, _)| subscription.selects(event, key.as_bytes()));
            record["eventTime"] = date::iso8601_string(time.0).into();
            record["eventName"] = event.name().into();
            record["s3"]["configurationId"] = rule.map_or("", |(_, id)| id).into();
            record["s3"]["object"] = object(change, change.version_id(queue.bucket));
            let notification =
                Notification { sequence: change.sequence, subject: format!("{name}/{key}"), time, record: record.to_string() };
            lanes.entry((xxh3_64(key.as_bytes()) % lane_count as u64) as usize).or_default().push(notification);
        }
        let lanes = join_all(lanes.iter().map(|(lane, events)| send(&remote, (*lane, lane_count), events))).await;
        Ok(lanes.into_iter().fold(Delivered::default(), Delivered::and))
    }
}

fn object(change: &Change, version_id: Option<VersionId>) -> Value {
    // AWS encodes the key like a form value, and keeps its slashes.
    let key = percent::encode(change.record.key.as_str(), true).replace("%20", "+");
    let mut object = json!({ "key": key, "sequencer": format!("{:016X}", change.sequence) });
    if let Some(etag) = change.record.etag {
        (object["size"], object["eTag"]) = (change.record.length.into(), etag.to_string().into());
    }
    if let Some(id) = version_id {
        object["versionId"] = id.to_string().into();
    }
    object
}

/// Sends the events of one lane in order, up to the first failure. `lane` is its number and the number of lanes.
async fn send(remote: &Remote, lane: (usize, usize), events: &[Notification]) -> Delivered {
    let mut delivered = Delivered::default();
    let batch_length = if let Client::Webhook(webhook) = &remote.client { webhook.events_per_request } else { KAFKA_BATCH };
    for batch in events.chunks(batch_length.max(1)) {
        let _permit = remote.requests.acquire().await;
        let sent = match &remote.client {
            Client::Webhook(webhook) => webhook.send(message(batch)).await,
            Client::Kafka(kafka) => kafka.send(lane, batch).await,
            Client::S3(_) => Err(RemoteError::Invalid("an S3 service cannot receive notifications".to_owned())),
        };
        if let Err(error) = sent {
            return Delivered { error: Some(error), ..delivered };
        }
        delivered.sequences.extend(batch.iter().map(|event| event.sequence));
    }
    delivered
}
